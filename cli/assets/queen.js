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

/* When the clocks go back, an hour comes twice, and only an offset tells which one is meant. */
function exactTime(date) {
  const comesTwice = [-3600000, 3600000].some((hour) => clock(new Date(date.getTime() + hour)) === clock(date));
  return localTime(date) + (comesTwice ? /[+-]\d{4}/.exec(date.toTimeString())[0] : "");
}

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
    const [exact, relative] = [exactTime(date), relativeTime(date)];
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

function showTooltip(plot, x) {
  for (const part of all(".cursor, .tooltip")) part.remove();
  if (!plot) return;
  const { tHead, tBodies: [{ rows }] } = one("table", plot.parentElement);
  const box = plot.getBoundingClientRect();
  const at = Math.max(0, Math.min(rows.length - 1, Math.floor(((x - box.left) / box.width) * rows.length)));
  const [time, ...values] = [...rows[rows.length - 1 - at].cells].map((cell) => cell.textContent);
  const lines = all("th[class]", tHead).map((series, index) =>
    element("div", "", element("span", `key ${series.className}`, series.textContent), element("b", "", values[index])));
  const [cursor, tooltip] = [element("div", "cursor"), element("div", "tooltip", element("b", "", time), ...lines)];
  const percent = (steps) => `${(100 * steps) / rows.length}%`;
  Object.assign(cursor.style, { left: percent(at), width: percent(1) });
  const [side, steps] = at < rows.length / 2 ? ["left", at + 1.3] : ["right", rows.length - at + 0.3];
  plot.append(cursor, tooltip);
  tooltip.style[side] = `min(${percent(steps)}, 100% - ${tooltip.offsetWidth}px)`;
  tooltip.dataset.x = x;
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
  all("pre.json, pre.sql, code.json", within).forEach(colour);
  all("pre.json, pre.sql, [data-copy]", within).forEach(addCopyButton);
  addTabStops(within);
}

/* Live regions */

/* Ages go by the wall clock, because the others stand still while a laptop sleeps. */
const live = {
  isPaused: stored("sessionStorage", "paused") === "yes", isBusy: false, isHeld: false, isDoubted: false, trouble: "",
  askedAt: Date.now(), freshAt: Date.now(), took: 0, usuallyTakes: 0, sources: new Map(),
};
const since = (time) => Math.abs(Date.now() - time);

/* A page that is slow to make keeps the server busy for a tenth of the time at most. */
function refreshPeriod() {
  const wanted = 1000 * Math.min(...all("[data-live]").map((region) => Number(region.dataset.live) || 5));
  return Math.min(Math.max(wanted, 10 * live.usuallyTakes), 60000);
}

/* The button's word and the banner's sentence. */
function liveState() {
  const from = `This page is from ${localTime(new Date(live.freshAt))}.`;
  if (live.isPaused) return ["Paused", ""];
  if (live.trouble) return ["Offline", `${live.trouble} ${from}`];
  if (live.isDoubted || since(live.freshAt) > refreshPeriod() + live.usuallyTakes + 4000)
    return ["Waiting", live.isBusy && since(live.askedAt) > 2000 ? `No answer has come yet. ${from}` : ""];
  return live.isHeld ? ["Held", "The text that you have selected has changed. Clear the selection to see how."] : ["Live", ""];
}

/* The stylesheet hides good news in any state but Live. */
function showLiveState() {
  const [state, notice] = liveState();
  if (root.dataset.state !== state) one("#live").textContent = root.dataset.state = state;
  if (one("#away").textContent !== notice) one("#away").textContent = notice;
}

/* What makes an element the same one in the next version of its region. */
function identity(node) {
  const name = node.getAttribute("href") ?? (node.name ? `${node.name}=${node.defaultValue}` : node.className);
  return `${name} ${node.closest(".chart")?.querySelector("h3").textContent}`;
}

function successor(node, region, fresh, describe = identity) {
  const wanted = describe(node);
  const [before, after] = [region, fresh].map((within) => all(node.localName, within).filter((other) => describe(other) === wanted));
  return before.length === after.length ? after[before.indexOf(node)] : undefined;
}

/* The new version takes over what the reader has opened, typed, selected or pointed at. False if selected text has changed. */
function replaceRegion(region, fresh) {
  const source = fresh.outerHTML;
  if (source === live.sources.get(region.id)) return true;
  enhance(fresh);

  const selection = getSelection();
  const ends = [selection.anchorNode, selection.anchorOffset, selection.focusNode, selection.focusOffset];
  const around = !selection.isCollapsed && selection.containsNode(region, true) && selection.getRangeAt(0).commonAncestorContainer;
  const selected = around instanceof Text ? around.parentElement : around;
  const sameText = selected && successor(selected, region, fresh, (node) => node.className + node.innerHTML);
  if (selected && !sameText) return false;

  const pairs = (selector) => all(selector, region).map((node) => [node, successor(node, region, fresh)]).filter(([, next]) => next);
  const scrolled = pairs(".table, pre").map(([box, next]) => [box === selected ? box : next, box.scrollLeft, box.scrollTop]);
  const [[plot, nextPlot] = []] = pairs(".plot:has(.tooltip)");
  const focused = region.contains(document.activeElement) && document.activeElement;
  const heir = focused && successor(focused, region, fresh);
  for (const [details, next] of pairs("details")) next.open = details.open;
  for (const [field, next] of pairs("input:not([type=hidden]), select, textarea"))
    if (!selected || !selected.contains(field)) next.replaceWith(field);
  if (selected) sameText.replaceWith(selected);

  live.sources.set(region.id, source);
  region.replaceWith(fresh);
  addTabStops(fresh);
  for (const [box, left, top] of scrolled) box.scrollTo(left, top);
  if (plot) showTooltip(nextPlot, one(".tooltip", plot).dataset.x);
  /* The focus never passes to a neighbour, on which Enter would do something else. */
  if (focused) ([focused, heir].find((node) => node?.isConnected) ?? Object.assign(fresh, { tabIndex: -1 })).focus({ preventScroll: true });
  if (selected) selection.setBaseAndExtent(...ends);
  return true;
}

/* Returns what has gone wrong, if anything. */
async function fetchRegions() {
  let response, page;
  try {
    response = await fetch(location.href, { headers: { "X-Queen-Refresh": "1" }, signal: AbortSignal.timeout(60000) });
    page = new DOMParser().parseFromString(await response.text(), "text/html");
  } catch {
    return "queen ui does not answer.";
  }
  if (response.status === 401 || response.redirected) return "Your session has ended: reload to log in.";
  /* A reverse proxy's error page lacks this element. */
  if (!one("#away", page)) return "queen ui does not answer.";
  if (response.status === 503) return "The database does not answer.";
  /* The page of a message that is gone has status 404, and says so in its region. */
  if (!response.ok && !one("[data-live]", page)) return `Refreshing failed: ${one("h1", page)?.textContent ?? response.status}.`;
  /* A click is lost if its link is replaced while the button is down. */
  if (live.isPaused || one("[data-live]:active")) return "";

  const regions = all("[data-live], #warnings").map((region) => [region, page.getElementById(region.id)]);
  if (regions.some(([, fresh]) => !fresh)) return location.reload() ?? "";
  live.isHeld = regions.map(([region, fresh]) => replaceRegion(region, document.adoptNode(fresh))).includes(false);
  Object.assign(live, { freshAt: live.askedAt, isDoubted: false });
  document.title = page.title;
  return "";
}

async function refreshIfDue() {
  showLiveState();
  if (live.isPaused || live.isBusy || document.hidden || since(live.askedAt) < refreshPeriod()) return;
  Object.assign(live, { isBusy: true, askedAt: Date.now() });
  const began = performance.now();
  try {
    live.trouble = await fetchRegions();
  } finally {
    /* Neither an outage nor one late answer shows that the page is slow to make. */
    const took = live.trouble.endsWith("not answer.") ? 0 : performance.now() - began;
    Object.assign(live, { isBusy: false, took, usuallyTakes: Math.min(took, live.took) });
    showLiveState();
  }
}

/* Anything may have happened while the page was hidden, paused or left. */
function lookAgain() {
  live.isDoubted = true;
  if (!live.isBusy) live.askedAt = 0;
  refreshIfDue();
}

function startLive() {
  if (!one("[data-live]") || !one("#live")) return;
  for (const region of all("[data-live], #warnings")) live.sources.set(region.id, region.outerHTML);
  offer("#live", () => {
    live.isPaused = !live.isPaused;
    stored("sessionStorage", "paused", live.isPaused ? "yes" : "no");
    lookAgain();
  });
  document.addEventListener("visibilitychange", lookAgain);
  addEventListener("pageshow", (event) => event.persisted && lookAgain());
  setInterval(refreshIfDue, 250);
  showLiveState();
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
  one("#zone").textContent = `Times are in ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`;
  document.addEventListener("keydown", onKey);
  /* A finger leaves a chart as soon as it is lifted, so a tooltip stays until something else is pointed at. */
  document.onpointermove = document.onpointerdown = (event) => showTooltip(event.target.closest?.(".plot"), event.clientX);
  /* A button that the stylesheet has disabled for the pointer is disabled for Enter too. */
  document.onsubmit = (event) => !event.submitter || getComputedStyle(event.submitter).pointerEvents !== "none";
  addEventListener("resize", () => addTabStops(document));
  setInterval(() => document.hidden || showTimes(document), 5000);
});
