"use strict";
// Asks each second which lines of the page have changed. Pages work without this.
const problem = document.getElementById("problem");
const ahead = Date.now() / 1000 - document.body.dataset.now;  // this clock, and that of the node
const ANSWER_MS_MAX = 30000;  // a tunnel can go silent without closing the connection
let version = 0, lines = [];
async function refresh() {
  if (document.hidden || !getSelection().isCollapsed) return;  // somebody copies text
  const answer = await fetch(`live${location.search || "?"}&version=${version}`, {signal: AbortSignal.timeout?.(ANSWER_MS_MAX)});
  if (!answer.ok) throw new Error(await answer.text());
  const update = await answer.json();
  if (update.version !== version) {
    if (!update.changes.some(([at, removed]) => at || removed)) lines = [];  // the whole page
    for (const [at, removed, fresh] of update.changes) lines.splice(at, removed, ...fresh);
    version = update.version;
    show(new DOMParser().parseFromString(lines.join("\n"), "text/html"));
  }
  tick();
}
// Times count up here: else each line would change each second.
function tick() {
  for (const time of document.querySelectorAll("time")) {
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
function show(page) {
  for (const time of page.querySelectorAll("time")) time.textContent = span(Math.abs(Date.now() / 1000 - ahead - time.dataset.at));
  for (const old of document.querySelectorAll("[data-live]")) {
    const fresh = page.getElementById(old.id);
    if (!fresh || old.innerHTML === fresh.innerHTML) continue;
    const active = old.contains(document.activeElement) ? document.activeElement : null;
    old.innerHTML = fresh.innerHTML;
    if (active) [...old.querySelectorAll(active.tagName)].find(one => one.href === active.href && one.value === active.value)?.focus();
  }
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
document.addEventListener("submit", event => {
  const path = document.getElementById("path").textContent;
  if (event.submitter.value === "stop" && !confirm(`Stop ${path}?`)) event.preventDefault();
});
