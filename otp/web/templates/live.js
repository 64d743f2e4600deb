"use strict";
// Asks each second which lines of the page have changed. Pages work without this.
const problem = document.getElementById("problem");
const ahead = Date.now() / 1000 - document.body.dataset.now;  // this clock, and that of the node
const ANSWER_MS_MAX = 30000;  // a tunnel can go silent without closing the connection
const PRESS_MS_MAX = 2000;  // a longer press is no click
let version = 0, lines = [], page = null, isBehind = false, pressedAt = -Infinity;
async function refresh() {
  if (document.hidden) return;
  const answer = await fetch(`live${location.search || "?"}&version=${version}`, {signal: AbortSignal.timeout?.(ANSWER_MS_MAX)});
  if (!answer.ok) throw new Error(await answer.text());
  const update = await answer.json();
  if (update.version !== version) {
    if (!update.changes.some(([at, removed]) => at || removed)) lines = [];  // the whole page
    for (const [at, removed, fresh] of update.changes) lines.splice(at, removed, ...fresh);
    version = update.version;
    page = new DOMParser().parseFromString(lines.join("\n"), "text/html");
    isBehind = true;
  }
  // A click is lost if its target moves between the press and the release.
  if (performance.now() - pressedAt < PRESS_MS_MAX) return;
  if (isBehind) show();
  tick(document);
}
// Times count up here: else each line would change each second.
function tick(root) {
  for (const time of root.querySelectorAll("time")) {
    const text = span(Math.abs(Date.now() / 1000 - ahead - time.dataset.at));
    if (time.textContent !== text) time.textContent = text;
  }
}
function span(seconds) {
  const two = number => String(number).padStart(2, "0");
  const minutes = Math.floor(seconds / 60), hours = Math.floor(seconds / 3600), days = Math.floor(seconds / 86400);
  if (days) return `${days}d${two(hours % 24)}h`;
  if (hours) return `${hours}h${two(minutes % 60)}m`;
  return minutes ? `${minutes}m${two(Math.floor(seconds % 60))}s` : `${Math.floor(seconds)}s`;
}
function show() {
  tick(page);
  isBehind = false;
  const active = document.activeElement;
  for (const old of document.querySelectorAll("[data-live]")) {
    const fresh = page.getElementById(old.id);
    if (!fresh) continue;
    if (old.id === "log") {
      // Its lines would move away from whoever reads or copies them.
      const selection = getSelection();
      const isSelected = !selection.isCollapsed && selection.containsNode(old, true);
      isBehind = (isSelected || old.parentElement.scrollTop < -1) && !old.isEqualNode(fresh);
      document.getElementById("paused").hidden = !isBehind;
      if (isBehind) continue;
    }
    patch(old, fresh);
  }
  if (!active.isConnected) [...document.querySelectorAll(active.tagName)].find(one => identity(one) === identity(active))?.focus();
}
// Changes only what differs, so that the rest keeps its selection and its focus.
function patch(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (old.nodeType !== Node.ELEMENT_NODE) {
    old.data = fresh.data;
    return;
  }
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const {name, value} of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);

  let next = old.firstChild;
  for (const wanted of fresh.childNodes) {
    const id = identity(wanted);
    let same = next;
    while (same && identity(same) !== id) same = wanted.nodeType === Node.ELEMENT_NODE ? same.nextSibling : null;
    if (!same) {
      old.insertBefore(wanted.cloneNode(true), next);
      continue;
    }
    while (next !== same) next = removed(next);
    patch(same, wanted);
    next = same.nextSibling;
  }
  while (next) next = removed(next);
}
function removed(node) {
  const next = node.nextSibling;
  node.remove();
  return next;
}
// A link or a button never turns into another one, and a row stays that of its process.
function identity(node) {
  const link = node.matches?.("tr, article") ? node.querySelector("a") : node;
  return `${node.nodeName} ${link?.getAttribute?.("href") ?? ""} ${node.nodeName === "BUTTON" ? node.value : ""}`;
}
async function live() {
  try {
    await refresh();
  } catch (error) {
    const isLost = error instanceof TypeError || error instanceof DOMException;
    problem.textContent = isLost ? "No connection: the node may have stopped." : error.message;
    version = 0;  // the next answer then removes this text, even if the page has not changed
  }
  setTimeout(live, 1000);
}
setTimeout(live, 1000);
document.addEventListener("pointerdown", () => pressedAt = performance.now());
for (const name of ["pointerup", "pointercancel"]) document.addEventListener(name, () => pressedAt = -Infinity);
document.addEventListener("submit", event => {
  const question = event.submitter.dataset.question;
  if (question && !confirm(question)) event.preventDefault();
});
