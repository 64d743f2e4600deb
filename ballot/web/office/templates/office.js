"use strict";
// Signs in with the token of a link, also where somebody else is signed in, and takes it out of the
// address line. Without this script, officers paste their link.
const TOKEN = /[\w-]{20,}/;
function signIn() {
  const found = TOKEN.exec(location.hash);  // mail programs add signs to the end of a link
  if (!found || document.getElementById(location.hash.slice(1))) return false;  // a place on the page
  history.replaceState(null, "", location.pathname + location.search);
  const form = document.createElement("form"), field = document.createElement("input");
  Object.assign(form, {method: "post", action: "/office", hidden: true});
  Object.assign(field, {type: "hidden", name: "token", value: found[0]});
  form.append(field);
  document.body.append(form);
  form.submit();
  return true;
}
// Asks at the click, since old browsers do not say which button has sent a form.
document.addEventListener("click", event => {
  const button = event.target.closest("[data-sure]");
  if (button && !confirm(button.dataset.sure)) event.preventDefault();
});
document.addEventListener("submit", event => {
  if (event.target.dataset.stays) return;  // the answer is a download, and no page
  setTimeout(() => event.target.querySelectorAll("button").forEach(button => button.disabled = true));
});
addEventListener("pageshow", () => document.querySelectorAll("button").forEach(button => button.disabled = false));
for (const button of document.querySelectorAll("[data-print]")) {
  button.hidden = false;
  button.addEventListener("click", () => print());
}
addEventListener("hashchange", signIn);
signIn();
// The server may stand in another time zone than the officer.
const zone = document.getElementById("time_zone");
if (zone && !zone.value && zone.list) {
  const here = Intl.DateTimeFormat().resolvedOptions().timeZone;
  zone.value = [...zone.list.options].find(option => (option.dataset.name ?? option.value) === here)?.value ?? "";
}
// A browser cannot point at a wrong field that is folded away.
document.addEventListener("invalid", event => event.target.closest("details")?.setAttribute("open", ""), true);
// "None of these" needs a single seat: see `QuestionForm.has_one_seat`.
document.addEventListener("input", event => {
  const question = event.target.closest(".question-form");
  if (!question) return;
  const seats = question.querySelector("[name^=seats]").value.trim();
  const hasOneSeat = question.querySelector("[data-one-seat]:checked") || ["", "1"].includes(seats);
  const option = question.querySelector(".for-one-seat");
  option.hidden = !hasOneSeat && !option.control.checked;
});
// Votes by share cannot be secret, and new votes are.
document.addEventListener("change", event => {
  const secret = document.querySelector("input[name=secret]");
  if (secret && event.target.name === "shares" && event.target.value) secret.checked = false;
});
