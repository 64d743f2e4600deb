// A button that copies an example. Prompts (`$ `) and output are left out.
document.addEventListener("DOMContentLoaded", () => {
  for (const block of document.querySelectorAll("div.highlight")) {
    const button = document.createElement("button");
    button.className = "copy";
    button.type = "button";
    button.textContent = "copy";
    button.addEventListener("click", async () => {
      const lines = block.querySelector("pre").textContent.trimEnd().split("\n");
      const typed = lines.filter((line) => line.startsWith("$ ")).map((line) => line.slice(2));
      await navigator.clipboard.writeText((typed.length ? typed : lines).join("\n") + "\n");
      button.textContent = "copied";
      setTimeout(() => (button.textContent = "copy"), 1500);
    });
    block.append(button);
  }
});

// On a phone, a row of a table with three columns becomes a small list (see style.css).
document.addEventListener("DOMContentLoaded", () => {
  for (const table of document.querySelectorAll("table.docutils")) {
    const heads = [...table.querySelectorAll("th")].map((head) => head.textContent);
    if (heads.length !== 3) continue;
    table.classList.add("rows");
    for (const cell of table.querySelectorAll("tbody td")) {
      const head = heads[cell.cellIndex];
      if (head && cell.cellIndex > 0 && cell.textContent) cell.dataset.head = head.endsWith("?") ? `${head} ` : `${head}: `;
    }
  }
});
