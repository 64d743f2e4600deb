"use strict";
// Sends the file with each answer and correction, and shows what the page then says. Without this
// script, people choose the file again each time.
const form = document.getElementById("count"), file = document.getElementById("file");
const trouble = document.getElementById("trouble");
let chosen = null, sent = 0;
function complain(text) {
  trouble.textContent = text;
  trouble.hidden = !text;
}
async function send(button) {
  if (!chosen) return;
  if (chosen.size > Number(form.dataset.most)) {
    return complain(form.dataset.large);
  }
  const data = new FormData(form), number = ++sent;
  data.set("file", chosen);
  if (button && button.name) data.append(button.name, button.value);
  if (button && button.name === "method") document.getElementById("method").value = button.value;
  form.setAttribute("aria-busy", "true");
  try {
    const response = await fetch(location.pathname, {method: "POST", body: data});
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (number !== sent) return;  // a later answer is on its way
    const answer = page.getElementById("answer"), focus = document.activeElement.id;
    if (!answer) throw new Error(page.body.textContent);
    document.getElementById("answer").replaceChildren(...answer.childNodes);
    if (focus) document.getElementById(focus)?.focus();
    complain("");
  } catch (error) {
    if (number === sent) complain(form.dataset.lost);
  }
  if (number === sent) form.removeAttribute("aria-busy");
}
function choose(files) {
  if (!files.length) return;
  const isAnother = !chosen || chosen.name !== files[0].name;
  chosen = files[0];
  if (isAnother) document.getElementById("answer").replaceChildren();  // with the answers about it
  send();
}
form.addEventListener("change", event => event.target === file ? choose(file.files) : send());
form.addEventListener("submit", event => event.preventDefault());
form.addEventListener("click", event => {
  if (event.target === file) file.value = "";  // else a file that was corrected is no change
  if (event.target.matches("button")) send(event.target);
});
addEventListener("dragover", event => event.preventDefault());
addEventListener("drop", event => {
  event.preventDefault();
  choose(event.dataTransfer.files);
});
