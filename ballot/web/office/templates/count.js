"use strict";
// Sends the file with each answer and correction, and shows what the page then says. Without this
// script, people choose the file again each time.
const form = document.getElementById("count");
const file = document.getElementById("file");
const method = document.getElementById("method");
const answer = document.getElementById("answer");
const trouble = document.getElementById("trouble");
// What the person has done since the page last answered, by control, in the order of time.
const pending = new Map();
// The fields of the layout that are changed but not sent, by id. Each answer replaces the fields.
const drafts = new Map();
let chosen = null;
let sent = 0;

function complain(text) {
  trouble.textContent = text;
  trouble.hidden = !text;
}

function act(control, value) {
  pending.delete(control);
  pending.set(control, value);
}

async function send() {
  if (!chosen) return;
  const number = ++sent;
  if (chosen.size > Number(form.dataset.most)) {
    form.removeAttribute("aria-busy");
    return complain(form.dataset.large);
  }

  const data = new FormData(form);
  data.set("file", chosen);
  data.delete("answer");  // the form has its menus in the order of the columns
  for (const value of pending.values()) data.append("answer", value);
  form.setAttribute("aria-busy", "true");
  try {
    const response = await fetch(location.pathname, {method: "POST", body: data});
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (number !== sent) return;  // a later answer is on its way
    if (!page.getElementById("answer")) throw new Error(page.body.textContent);
    show(page);
  } catch {
    if (number !== sent) return;
    complain(form.dataset.lost);
    trouble.scrollIntoView({block: "nearest"});
  }
  form.removeAttribute("aria-busy");
}

function show(page) {
  const focused = answer.contains(document.activeElement) ? document.activeElement : null;
  const wasOpen = document.getElementById("layout")?.open ?? false;
  const wasClicked = pending.has("question") || pending.has("layout");
  pending.clear();
  complain("");
  method.value = page.getElementById("method").value;
  answer.replaceChildren(...page.getElementById("answer").childNodes);

  const layout = document.getElementById("layout");
  if (layout) {
    layout.open = wasOpen;
    for (const [id, value] of drafts) document.getElementById(id).value = value;
  }

  const successor = focused && (document.getElementById(focused.id) ?? answer);
  successor?.focus({preventScroll: true});
  // A question or an error stands at the top, which can be far above a menu or the last answer.
  const hasNews = wasClicked || answer.querySelector(":scope > :is(.problem, .next)");
  if (focused && hasNews && answer.getBoundingClientRect().top < 0) answer.scrollIntoView();
  else successor?.closest("tr")?.scrollIntoView({block: "nearest"});
}

function choose(files) {
  if (!files.length) return;
  if (chosen?.name !== files[0].name) {
    drafts.clear();
    act("file", "undo-all");
    // The earlier answers stay until the page has answered: one of them has the chosen method.
    answer.replaceChildren(...answer.querySelectorAll("[name=earlier]"));
  }
  chosen = files[0];
  showFileName();
  send();
}

function showFileName() {
  const list = new DataTransfer();
  if (chosen) list.items.add(chosen);
  file.files = list.files;
}

form.addEventListener("input", ({target}) => {
  if (target.closest("#layout")) drafts.set(target.id, target.value);
});
form.addEventListener("change", ({target}) => {
  if (target === file) return choose(file.files);
  if (target.closest("#layout")) return;  // its fields are one answer, which its button gives
  if (target === method) act("method", "method");
  if (target.name === "answer") act(target.id, target.value);
  send();
});
form.addEventListener("keydown", event => {
  if (event.key !== "Enter" || !event.target.matches("#layout input")) return;
  event.preventDefault();
  document.getElementById("use-layout").click();
});
form.addEventListener("submit", event => event.preventDefault());
form.addEventListener("click", ({target}) => {
  if (target === file) file.value = "";  // else a file that was corrected is no change
  if (!target.matches("button")) return;
  if (target.id === "use-layout") drafts.clear();
  // A second answer to the same question replaces the first. "Undo" must come after it.
  if (target.name) act(target.closest(".answers") ? "question" : target.value, target.value);
  send();
});
file.addEventListener("cancel", showFileName);
addEventListener("dragover", event => event.preventDefault());
addEventListener("drop", event => {
  event.preventDefault();
  choose(event.dataTransfer.files);
});
