/*
 * queen.js: what the pages add where scripts run: live regions, local times, colours in JSON and SQL, copy buttons and keys.
 * Every page works without it. It is loaded in the head, so that the chosen theme is set before the first paint.
 */
"use strict";

const root = document.documentElement;
const one = (selector, within = document) => within.querySelector(selector);
const all = (selector, within = document) => [...within.querySelectorAll(selector)];

function element(tag, className, ...children) {
  const made = Object.assign(document.createElement(tag), { className });
  made.append(...children);
  return made;
}

function icon(name) {
  const copy = one(".sprite").cloneNode();
  copy.setAttribute("class", "icon");
  copy.appendChild(document.createElementNS(copy.namespaceURI, "use")).setAttribute("href", `#i-${name}`);
  return copy;
}

/* A browser may refuse storage; a choice then lasts as long as the page. */
function stored(storage, key, value) {
  try {
    return value === undefined ? window[storage].getItem(key) : window[storage].setItem(key, value);
  } catch {
    return null;
  }
}

/* Theme */

root.dataset.theme = stored("localStorage", "theme") ?? "";

/* Switching back to the system's theme follows the system again. */
function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (root.dataset.theme || system) === "dark" ? "light" : "dark";
  root.dataset.theme = next === system ? "" : next;
  stored("localStorage", "theme", root.dataset.theme);
}

/* Times */

const twoDigits = (number) => String(number).padStart(2, "0");
const clock = (date) => `${twoDigits(date.getHours())}:${twoDigits(date.getMinutes())}`;
const localTime = (date) =>
  `${date.getFullYear()}-${twoDigits(date.getMonth() + 1)}-${twoDigits(date.getDate())} ${clock(date)}:${twoDigits(date.getSeconds())}`;

function relativeTime(date) {
  const seconds = Math.abs(date - Date.now()) / 1000;
  if (seconds < 1) return "now";
  const [size, unit] = seconds >= 172800 ? [86400, "d"] : seconds >= 5400 ? [3600, "h"] : seconds >= 59.5 ? [60, "m"] : [1, "s"];
  const amount = Math.round(seconds / size) + unit;
  return date < Date.now() ? `${amount} ago` : `in ${amount}`;
}

function showTimes(within) {
  for (const time of all("time[datetime]", within)) {
    const date = new Date(time.dateTime.replace(" ", "T").replace(/(:\d\d(\.\d+)?[+-]\d\d)$/, "$1:00"));
    if (isNaN(date)) continue;
    const [exact, relative] = [localTime(date), relativeTime(date)];
    const text = time.matches(".exact") ? exact : relative;
    if (time.textContent !== text && !getSelection().containsNode(time, true)) time.textContent = text;
    time.title = `${time.matches(".exact") ? relative : exact} (${time.dateTime})`;
  }
}

/* JSON and SQL. The text is never parsed, so that numbers keep all their digits. */

const tokens = {
  json: /(?<key>"(?:[^"\\]|\\.)*"(?=:))|(?<string>"(?:[^"\\]|\\.)*")|(?<number>-?\d[\d.eE+-]*|true|false|null)/g,
  sql: /(?<string>E'(?:[^'\\]|\\.|'')*'|'(?:[^']|'')*')|(?<word>\b[A-Z]{2,}\b)|(?<number>\b\d+\b)/g,
};

function colour(block) {
  const text = block.textContent;
  if (text.length > 50000) return;
  const parts = document.createDocumentFragment();
  let end = 0;
  for (const match of text.matchAll(block.matches(".json") ? tokens.json : tokens.sql)) {
    const kind = Object.keys(match.groups).find((name) => match.groups[name]);
    parts.append(text.slice(end, match.index), element("span", `token-${kind}`, match[0]));
    end = match.index + match[0].length;
  }
  block.replaceChildren(parts, text.slice(end));
}

function addCopyButton(source) {
  const button = element("button", "quiet copy", icon("copy"));
  Object.assign(button, { type: "button", title: "Copy", ariaLabel: "Copy" });
  button.onclick = async () => {
    /* There is no clipboard on a plain HTTP address other than loopback; the text is then selected. */
    if (!navigator.clipboard) return getSelection().selectAllChildren(source);
    await navigator.clipboard.writeText(source.dataset.copy || source.textContent);
    button.replaceChildren(icon("check"));
    setTimeout(() => button.replaceChildren(icon("copy")), 1500);
  };
  if (!source.matches("pre")) return source.after(button);
  const frame = element("div", "copyable");
  source.replaceWith(frame);
  frame.append(source, button);
}

/* Charts. The values come from the table that each one has, latest first. */

function showTooltip(plot, event) {
  const { tHead, tBodies: [{ rows }] } = one("table", plot.parentElement);
  const box = plot.getBoundingClientRect();
  const at = Math.max(0, Math.min(rows.length - 1, Math.floor(((event.clientX - box.left) / box.width) * rows.length)));
  const [time, ...values] = [...rows[rows.length - 1 - at].cells].map((cell) => cell.textContent);
  const lines = all("th[class]", tHead).map((series, index) =>
    element("div", "", element("span", `key ${series.className}`, series.textContent), element("b", "", values[index])));
  const [cursor, tooltip] = [element("div", "cursor"), element("div", "tooltip", element("b", "", time), ...lines)];
  const percent = (steps) => `${(100 * steps) / rows.length}%`;
  Object.assign(cursor.style, { left: percent(at), width: percent(1) });
  Object.assign(tooltip.style, at < rows.length / 2 ? { left: percent(at + 1.3) } : { right: percent(rows.length - at + 0.3) });
  hideTooltip(plot);
  plot.append(cursor, tooltip);
}

function hideTooltip(plot) {
  for (const part of all(".cursor, .tooltip", plot)) part.remove();
}

/* Not every browser lets the keyboard reach a box that scrolls. */
function addTabStops(within) {
  for (const box of all(".table, pre", within))
    if (box.scrollWidth > box.clientWidth || box.scrollHeight > box.clientHeight) box.tabIndex = 0;
}

function enhance(within) {
  showTimes(within);
  for (const label of all("[data-time]", within)) {
    const date = new Date(1000 * label.dataset.time);
    label.textContent = "dated" in label.dataset ? localTime(date).slice(0, -3) : clock(date);
  }
  for (const plot of all(".plot", within)) {
    plot.onpointermove = plot.onpointerdown = (event) => showTooltip(plot, event);
    plot.onpointerleave = () => hideTooltip(plot);
  }
  all("pre.json, pre.sql, code.json", within).forEach(colour);
  all("pre.json, pre.sql, [data-copy]", within).forEach(addCopyButton);
  addTabStops(within);
}

/* Live regions */

const live = { isPaused: stored("sessionStorage", "paused") === "yes", trouble: "", timer: 0, isBusy: false, freshAt: new Date(), sources: new Map() };

function showLiveState() {
  const button = one("#live");
  button.textContent = button.dataset.state = live.isPaused ? "Paused" : live.trouble ? "Offline" : "Live";
  const notice = live.trouble && `${live.trouble} This page is from ${localTime(live.freshAt)}.`;
  if (one("#away").textContent !== notice) one("#away").textContent = notice;
}

function isEdited(field) {
  if (field.options) return field.selectedIndex !== Math.max(0, [...field.options].findLastIndex((option) => option.defaultSelected));
  return field.matches("[type=checkbox], [type=radio]") ? field.checked !== field.defaultChecked : field.value !== field.defaultValue;
}

/* A region stays as it is while the reader has something in it that its successor cannot take over. */
function replaceRegion(region, fresh) {
  const source = fresh.outerHTML;
  const selection = getSelection();
  const focused = region.contains(document.activeElement) ? document.activeElement : null;
  const heir = focused?.matches("a") && all("a", fresh).find((link) => link.getAttribute("href") === focused.getAttribute("href"));
  /* A click leaves the focus on its button, where nobody sees or needs it. */
  const wouldLoseFocus = !heir && focused?.matches(":focus-visible");
  if (source === live.sources.get(region.id) || wouldLoseFocus || (!selection.isCollapsed && selection.containsNode(region, true))) return;
  if (one("details[open], :active, .tooltip", region) || all("input, select, textarea", region).some(isEdited)) return;

  const scrolled = all(".table, pre", region).map((box) => [box.scrollLeft, box.scrollTop]);
  live.sources.set(region.id, source);
  region.replaceWith(fresh);
  enhance(fresh);
  all(".table, pre", fresh).forEach((box, index) => scrolled[index] && box.scrollTo(...scrolled[index]));
  if (heir) heir.focus({ preventScroll: true });
}

async function fetchRegions() {
  let response, page;
  try {
    response = await fetch(location.href, { headers: { "X-Queen-Refresh": "1" }, signal: AbortSignal.timeout(60000) });
    page = new DOMParser().parseFromString(await response.text(), "text/html");
  } catch {
    return "queen ui does not answer.";
  }
  if (response.status === 401 || response.redirected) return "Your session has ended: reload to log in.";
  if (response.status === 503) return "The database does not answer.";
  /* The page of a message that is gone has status 404, and says so in its region. */
  if (!response.ok && !one("[data-live]", page)) return `Refreshing failed: ${one("h1", page)?.textContent ?? response.status}.`;
  if (live.isPaused) return "";
  for (const region of all("[data-live], #warnings")) {
    const fresh = page.getElementById(region.id);
    if (fresh) replaceRegion(region, document.adoptNode(fresh));
  }
  document.title = page.title;
  live.freshAt = new Date();
  return "";
}

/* A page that is slow to make keeps the server busy for a tenth of the time at most. */
function scheduleRefresh(took = 0) {
  const wanted = 1000 * Math.min(...all("[data-live]").map((region) => Number(region.dataset.live) || 5));
  clearTimeout(live.timer);
  live.timer = setTimeout(refresh, Math.min(Math.max(wanted, 9 * took), 60000));
}

async function refresh() {
  if (live.isPaused || live.isBusy || document.hidden) return;
  const began = performance.now();
  live.isBusy = true;
  try {
    live.trouble = await fetchRegions();
  } finally {
    live.isBusy = false;
    showLiveState();
    scheduleRefresh(performance.now() - began);
  }
}

function startLive() {
  for (const region of all("[data-live]")) live.sources.set(region.id, region.outerHTML);
  if (!live.sources.size || !one("#live")) return;
  offer("#live", () => {
    live.isPaused = !live.isPaused;
    stored("sessionStorage", "paused", live.isPaused ? "yes" : "no");
    showLiveState();
    refresh();
  });
  document.addEventListener("visibilitychange", refresh);
  showLiveState();
  scheduleRefresh();
}

/* Keys */

const isShown = (node) => node.checkVisibility();

function moveInList(step) {
  const target = (row) => all("a[href], button", row).find(isShown);
  const rows = all("main tbody tr, main .finding").filter(target);
  const at = rows.findIndex((row) => row.contains(document.activeElement));
  const next = rows[at < 0 ? 0 : at + step];
  if (next) target(next).focus();
}

const shortcuts = {
  "/": () => [...all("main input[type=search]"), ...all(".jump input")].find(isShown)?.focus(),
  "?": () => one("#keys").showModal(),
  j: () => moveInList(1),
  k: () => moveInList(-1),
  p: () => one("#live")?.click(),
  t: switchTheme,
};
let previousKey = "";

function onKey(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || one("dialog[open]")) return;
  if (event.target.matches("input, select, textarea")) return void (event.key === "Escape" && event.target.blur());
  const page = previousKey === "g" && all(".top nav a").find((link) => link.textContent[0].toLowerCase() === event.key);
  previousKey = event.key;
  if (page) page.click();
  else if (Object.hasOwn(shortcuts, event.key)) {
    event.preventDefault();
    shortcuts[event.key]();
  }
}

/* Buttons that need this script are hidden until it runs. */
function offer(selector, onclick) {
  Object.assign(one(selector) ?? {}, { hidden: false, onclick });
}

document.addEventListener("DOMContentLoaded", () => {
  startLive();
  enhance(document);
  offer("#theme", switchTheme);
  offer("#show-keys", shortcuts["?"]);
  document.addEventListener("keydown", onKey);
  addEventListener("resize", () => addTabStops(document));
  setInterval(() => document.hidden || showTimes(document), 5000);
});
