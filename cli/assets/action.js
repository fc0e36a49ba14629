// Keeps the SQL of a confirmation in step with its fields, and lets a double click act once.
/* global enhance -- of queen.js */
"use strict";

(() => {
  const form = document.getElementById("action");
  let timer;
  let edits = 0;
  let isSent = false;

  async function update(edit) {
    const body = new URLSearchParams([...new FormData(form), ["preview", "yes"]]);
    const text = await fetch(form.action, { method: "POST", body, headers: { "X-Queen-Refresh": "1" } })
      .then((response) => response.text(), () => "");
    const page = new DOMParser().parseFromString(text, "text/html");

    if (edit !== edits) return;
    for (const id of ["facts", "sql"]) {
      const shown = document.getElementById(id);
      const fresh = page.getElementById(id);

      // SQL that no longer fits the fields must not stay
      shown.hidden = fresh?.hidden ?? true;
      shown.replaceChildren(...(fresh?.childNodes ?? []));
      enhance(shown);
    }
  }

  form.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(update, 250, ++edits);
  });
  form.addEventListener("submit", (event) => {
    if (isSent) event.preventDefault();
    isSent = true;
    clearTimeout(timer);
  });
  // also after the browser's back button
  addEventListener("pageshow", () => { isSent = false; });
  if (form.querySelector("button.primary")) document.getElementById("preview")?.remove();
})();
