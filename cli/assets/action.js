// Keeps a confirmation in step with its fields. It sends the form itself, so that a refusal loses nothing that was typed,
// and leaves no entry in the browser's history.
/* global all, element, enhance, one, stored -- of queen.js */
"use strict";

(() => {
  const form = one("#action");
  const fields = all(".field [name]", form);
  const initial = fields.map((field) => field.defaultValue ?? one("[selected]", field)?.value ?? "");
  const draft = `draft ${form.action}`;
  let timer;
  let requests = 0;
  let isSent = false;

  // The name alone would fail on a server that does not know it.
  function zone() {
    const west = new Date().getTimezoneOffset();
    const offset = `${west < 0 ? "-" : "+"}${Math.trunc(Math.abs(west) / 60)}:${Math.abs(west) % 60}`;
    return `${Intl.DateTimeFormat().resolvedOptions().timeZone} UTC${offset}`;
  }

  function showTrouble(...content) {
    one("#consequences").replaceChildren(element("div", "notice warning problem", ...content));
    one("#sql").hidden = true;
  }

  // After another login, the form's token is refused. A reverse proxy may redirect to a login of its own.
  const hasSessionEnded = (response, page) => response?.status === 401 || response?.type === "opaqueredirect"
    || (response?.status === 403 && page.body.textContent.includes("belongs to another session"));

  function show(response, page, isPreview) {
    if (page.getElementById("action")) {
      for (const shown of all("[data-follows]", form)) {
        const fresh = page.getElementById(shown.id);
        const hadFocus = shown.contains(document.activeElement);
        if (!fresh) continue;
        shown.replaceWith(fresh);
        enhance(fresh);
        if (hadFocus) one("button, a", fresh)?.focus();
      }
      one("#preview")?.remove();
      document.title = page.title;
      if (!isPreview) one("#consequences").scrollIntoView({ block: "nearest" });
    } else if (hasSessionEnded(response, page)) {
      stored("sessionStorage", draft, JSON.stringify(fields.map((field) => [field.name, field.value])));
      if (!isPreview) return location.reload();
      showTrouble("Your session has ended. ", Object.assign(element("a", "", "Log in again"), { href: "" }), ", and go on with what you have typed.");
    } else if (one(".problem", page)) showTrouble(...one(".problem", page).childNodes);
    else if (isPreview) showTrouble("queen ui does not answer, so what this would do is unknown.");
    else showTrouble("No answer has come. The action may or may not have been done. Look at the queue before you repeat it.");
  }

  async function send(isPreview) {
    const request = ++requests;
    const body = new URLSearchParams([...new FormData(form), ...(isPreview ? [["preview", "yes"]] : [])]);
    let response, text = "";
    if (one("[data-takes-time]", form)) body.set("zone", zone());
    try {
      response = await fetch(form.action, { method: "POST", body, redirect: "manual", headers: { "X-Queen-Refresh": "1" } });
      text = await response.text();
    } catch {
      // show says so
    }
    if (request !== requests) return;
    if (response?.type === "opaqueredirect" && !isPreview) return location.assign(one("#back").href);
    form.ariaBusy = isSent = false;
    show(response, new DOMParser().parseFromString(text, "text/html"), isPreview);
  }

  function follow(delay) {
    if (isSent) return;
    requests++;
    form.ariaBusy = true;
    clearTimeout(timer);
    timer = setTimeout(send, delay, true);
  }

  form.addEventListener("input", () => follow(250));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    if (isSent) return;
    clearTimeout(timer);
    form.ariaBusy = isSent = true;
    send(false);
  });
  // Enter ends the typing. Only a second one, on the button, destroys something.
  form.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || !event.target.matches("input, select, button")) return;
    if (event.repeat) return event.preventDefault();
    if (event.target.matches("button") || !one("button.danger", form)) return;
    event.preventDefault();
    one("button.danger", form).focus();
  });
  // A browser refills the fields after Back or a reload, and the preview must then be of those values.
  addEventListener("pageshow", (event) => {
    const typed = new Map(JSON.parse(stored("sessionStorage", draft) || "[]"));
    if (typed.size > 0) stored("sessionStorage", draft, "");
    for (const field of fields) field.value = typed.get(field.name) ?? field.value;
    isSent = false;
    if (event.persisted || one("[data-takes-time]", form) || fields.some((field, index) => field.value !== initial[index])) follow(0);
  });
  one("#preview")?.remove();
})();
