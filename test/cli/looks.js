// What the tests of the overview, of the queues and of the frame ask of a page.
'use strict';

const { assert } = require('./browser');

// A name that is also HTML, an address with parameters, and a template.
const HOSTILE = `<img src=x onerror=alert(1)>"'&name=b#{{title}}`;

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

// Follows a link to an action and confirms it, which leads back.
async function confirm(page, link, fields = {}) {
  await link.click();
  for (const [name, value] of Object.entries(fields)) await page.locator(`#action [name=${name}]`).fill(value);
  await page.locator('#action .primary').click();
  await page.locator('#flash.ok').waitFor();
}

async function assertFitsPhone(page) {
  await page.setViewportSize({ width: 375, height: 700 });
  assert.equal(await page.evaluate('document.documentElement.scrollWidth'), 375, page.url());
}

module.exports = { HOSTILE, assertFitsPhone, confirm, rowsOf, textOf, tilesOf };
