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
  if (losesText(event.target)) return;  // the browser asks first, and the officer may stay
  setTimeout(() => event.target.querySelectorAll("button").forEach(button => button.disabled = true));
});
addEventListener("pageshow", () => document.querySelectorAll("button").forEach(button => button.disabled = false));
for (const button of document.querySelectorAll("[data-print]")) {
  button.hidden = false;
  button.addEventListener("click", () => print());
}
addEventListener("hashchange", signIn);
signIn();
// The server may stand in another time zone than the author. Other officers must be able to look at
// the form without changing it.
const zone = document.getElementById("time_zone");
if (zone && !zone.value && "guess" in zone.dataset) {
  const here = Intl.DateTimeFormat().resolvedOptions().timeZone;
  zone.value = [...zone.list.options].find(option => (option.dataset.name ?? option.value) === here)?.value ?? "";
}
// A link, or a button of another form, would drop what was typed. So would leaving a merged ballot paper.
const TYPED = ".paper *, textarea, input:not([type=search], [type=radio], [type=checkbox], [type=password])";
const unsent = new Set(document.querySelectorAll("#others ~ form.paper"));
const losesText = sent => !sent?.dataset.stays && [...unsent].some(form => form !== sent);
let leavesWith = null;  // the form that is being sent
document.addEventListener("input", ({target}) => {
  if (target.form?.getAttribute("method") === "post" && !target.form.dataset.stays && target.matches(TYPED)) unsent.add(target.form);
});
document.addEventListener("submit", event => leavesWith = event.target);
addEventListener("beforeunload", event => {
  if (losesText(leavesWith)) event.preventDefault();
  else unsent.delete(leavesWith);
  leavesWith = null;
});
// A browser cannot point at a wrong field that is folded away.
document.addEventListener("invalid", event => event.target.closest("details")?.setAttribute("open", ""), true);
// Votes by share cannot be secret, and new votes are.
document.addEventListener("change", event => {
  const secret = document.querySelector("input[name=secret]");
  if (secret && event.target.name === "shares" && event.target.value) secret.checked = false;
});
