"use strict";
// Links to other languages keep the rest of the address. Behind the "#" is the code of the member, or
// an envelope.
for (const link of document.querySelectorAll("a.language")) {
  const query = new URLSearchParams(location.search);
  query.set("lang", link.lang);
  link.search = query;
  link.hash = location.hash;
}
// "Skip to content" must not replace that part of the address either, or a reload would lose it.
document.querySelector(".skip").addEventListener("click", event => {
  const main = document.querySelector("main");
  event.preventDefault();
  main.tabIndex = -1;
  main.style.outline = "none";
  main.focus();
});
