"use strict";
// Updates the page when an election on it has changed. Pages work without this.
const script = document.currentScript;
const RETRY_MS_MIN = 2000, RETRY_MS_MAX = 60000, SILENCE_MS_MAX = 30000, ANSWER_MS_MAX = 60000;
const STABLE_MS = 10000;  // a connection that ends sooner does not reset the delay
let waiting = 0, loading = false, again = false, stale = false;
function soon() {  // many elections can change at once, and many pages are open
  waiting = waiting || setTimeout(refresh, 100 + 400 * Math.random());
}
async function refresh() {
  waiting = 0;
  again = true;
  if (loading) return;
  loading = true;
  try {
    while (again) {
      again = false;
      stale = true;
      const answer = await fetch(location.href, {signal: AbortSignal.timeout && AbortSignal.timeout(ANSWER_MS_MAX)});
      if (!answer.ok) continue;
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      document.title = page.title;
      merge(document.querySelector("main"), page.querySelector("main"));
      stale = false;
    }
  } catch (error) {  // the site does not answer
    console.warn(error);
  } finally {
    loading = false;
  }
}
// Changes only what differs, so that the focus stays, and a screen reader says only what is new.
// Children belong together if they have the same id, or else the same place.
function merge(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (old.nodeType !== 1 || old.nodeName !== fresh.nodeName || old.id !== fresh.id) {
    old.replaceWith(fresh);
    return;
  }
  for (const {name} of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const {name, value} of fresh.attributes) old.setAttribute(name, value);
  const ids = new Map([...old.children].filter(child => child.id).map(child => [child.id, child]));
  let next = old.firstChild;
  for (const child of [...fresh.childNodes]) {
    const same = child.id ? ids.get(child.id) : next && !next.id && next;
    if (!same) old.insertBefore(child, next);
    else if (same !== next) old.insertBefore(same, next);
    else next = next.nextSibling;
    if (same) merge(same, child);
  }
  while (next) {
    const last = next;
    next = next.nextSibling;
    last.remove();
  }
}
setInterval(() => {  // other communities may still be counting, or the last try has failed
  if (stale || document.querySelector(".missing")) soon();
  renewIfSilent();
}, 15000);
const note = document.getElementById("connection");
let changes = null, last = script.dataset.after, retry = 0, delay = RETRY_MS_MIN, heardAt = 0, openedAt = Infinity;
function say(text) {  // a screen reader says it again if it is written again
  if (note.textContent !== text) note.textContent = text;
}
function connectionEnded() {
  if (performance.now() - openedAt >= STABLE_MS) delay = RETRY_MS_MIN;
  openedAt = Infinity;
}
// A hidden page has no connection: the site has few places, and a browser without HTTP/2 only six.
function connect() {
  clearTimeout(retry);
  if (changes) changes.close();
  connectionEnded();
  if (document.hidden) return;
  heardAt = performance.now();
  const source = changes = new EventSource(`/api/events?key=${script.dataset.key}&after=${last}`);
  source.addEventListener("open", () => {
    openedAt = performance.now();
    say("");
  });
  source.addEventListener("error", () => {  // also for a moment, when the site restarts
    connectionEnded();
    say(note.dataset.away);
    // The browser reconnects after a lost connection, but not after an answer such as 502 or 503.
    if (source.readyState !== EventSource.CLOSED) return;
    clearTimeout(retry);
    retry = setTimeout(() => { connect(); soon(); }, delay * (0.5 + Math.random() / 2));
    delay = Math.min(2 * delay, RETRY_MS_MAX);
  });
  for (const name of ["restart", "election", "map"]) {
    source.addEventListener(name, event => {
      last = event.lastEventId;
      heardAt = performance.now();
      soon();
    });
  }
}
// A script never sees the heartbeats, so it cannot tell a quiet stream from a dead one.
function renewIfSilent() {
  if (!changes || changes.readyState === EventSource.CLOSED || performance.now() - heardAt < SILENCE_MS_MAX) return;
  if (changes.readyState === EventSource.CONNECTING) say(note.dataset.away);
  connect();
}
document.addEventListener("visibilitychange", connect);
connect();
document.addEventListener("submit", async event => {  // kills a node on the map of a demo
  if (!event.submitter) return;  // an old browser, which sends the form by itself
  event.preventDefault();
  const body = new URLSearchParams(new FormData(event.target));
  body.append(event.submitter.name, event.submitter.value);
  await fetch(event.target.action, {method: "POST", body});
  refresh();
});
