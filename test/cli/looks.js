// What several tests ask of a page, and do with one.
'use strict';

const crypto = require('node:crypto');
const { assert, literal } = require('./browser');

// A name that is also HTML, an address with parameters, and a template.
const HOSTILE = `<img src=x onerror=alert(1)>"'&name=b#{{title}}`;

// SQL that adds so many jobs of a type, takes them, and ends each by a call such as "complete(message_id, receipt)".
function attempts(queue, type, count, end) {
  return `SELECT count(queen.enqueue(${literal(queue)}, jsonb_build_object('order', n),
      headers => ${literal(JSON.stringify({ queen_type: type }))})) FROM generate_series(1, ${count}) n;
    SELECT count(queen.${end}) FROM queen.dequeue(${literal(queue)}, ${count});`;
}

const completions = (queue, type, count) => attempts(queue, type, count, 'complete(message_id, receipt)');
const retries = (queue, type, count, error) => attempts(queue, type, count, `retry(message_id, receipt, '1 hour', ${literal(error)})`);
const deaths = (queue, type, count, error) => attempts(queue, type, count, `fail(message_id, receipt, ${literal(error)})`);

// A worker process of the queue "mail" with two sessions, each of which takes a job.
async function startWorker(t, name) {
  const id = crypto.randomUUID();
  const declaration = JSON.stringify({ name, host: 'web-1', pid: 77, library: 'pg-queen', version: '1.3.0', slots: 4, sources: [{ queue: 'mail' }] });

  for (const run of [t.connect(name), t.connect(name)])
    await run(`SELECT queen.worker_declare('${id}', ${literal(declaration)}); SELECT queen.worker_take('${id}', '{mail}', slots => 1)`);
}

const tidy = (text) => text.replace(/\s+/g, ' ').trim();

async function textOf(page, selector) {
  return tidy(await page.locator(selector).innerText());
}

// The texts of the cells of each row of a table.
async function rowsOf(page, selector) {
  const rows = await page.locator(`${selector} tbody tr`).evaluateAll((all) => all.map((row) => [...row.cells].map((cell) => cell.textContent)));

  return rows.map((cells) => cells.map(tidy));
}

// { label: figure } of the stat tiles.
async function tilesOf(page) {
  return Object.fromEntries(await page.locator('.stat').evaluateAll(
    (all) => all.map((tile) => [tile.children[0].textContent, tile.children[1].textContent])));
}

// Confirms the action that the page shows, and returns [succeeded, sentence] once the next page has loaded.
async function press(page) {
  await page.locator('#action button.primary').click();
  await page.locator('#flash').waitFor();
  await page.waitForLoadState();
  return [await page.locator('#flash.ok').count() === 1, await page.locator('#flash').innerText()];
}

// The same for an action that must succeed.
async function succeed(page) {
  assert.ok(...await press(page));
}

// Follows a link to an action and confirms it, which leads back.
async function confirm(page, link, fields = {}) {
  await link.click();
  for (const [name, value] of Object.entries(fields)) await page.locator(`#action [name=${name}]`).fill(value);
  await succeed(page);
}

async function assertFitsPhone(page) {
  await page.setViewportSize({ width: 375, height: 700 });
  assert.equal(await page.evaluate('document.documentElement.scrollWidth'), 375, page.url());
}

module.exports = {
  HOSTILE, assertFitsPhone, attempts, completions, confirm, deaths, press, retries, rowsOf, startWorker, succeed, textOf, tilesOf,
};
