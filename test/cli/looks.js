// What several tests ask of a page, and do with one.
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

module.exports = { HOSTILE, assertFitsPhone, confirm, press, rowsOf, succeed, textOf, tilesOf };
