// What queen.js and the stylesheet give every page: keys, themes, live regions, times and copying.
// tier: more
'use strict';

const { assert, main, test, until } = require('./browser');
const { textOf, tilesOf } = require('./looks');

const add = (t, queue) => t.sql(`SELECT queen.enqueue('${queue}', '1'); SELECT queen.collect()`);
const focused = (page) => page.evaluate('document.activeElement.ariaLabel ?? document.activeElement.textContent');

// A page whose timers run only in tick.
async function openStill(t, address, options) {
  const page = await t.open(address, options);

  await page.clock.install({ time: 0 });
  await page.clock.pauseAt(3600000);
  await page.reload();
  return page;
}

// Lets a refresh fall due and end.
async function tick(page) {
  await page.clock.fastForward(60000);
  await until(() => page.evaluate('!live.isBusy'));
}

test('keys skip to the content, search, move through a list and go to pages', async (t) => {
  ['a', 'b', 'c'].forEach((queue) => add(t, queue));
  const page = await t.open('/');
  const press = async (...keys) => {
    for (const key of keys) await page.keyboard.press(key);
    return focused(page);
  };

  assert.equal(await press('Tab'), 'Skip to the content');
  assert.equal(await press('/'), 'Find a queue');
  await press('g', 'q');
  assert.equal(await page.getByLabel('Find a queue').inputValue(), 'gq');
  await press('Escape', '?');
  assert.ok(await page.getByRole('dialog').isVisible());
  await press('Escape', 'g');
  await Promise.all([page.waitForURL('**/queues'), page.keyboard.press('q')]);
  assert.equal(await press('j', 'j', 'j', 'j', 'k'), 'b');
  await Promise.all([page.waitForURL('**/queue?name=b'), page.keyboard.press('Enter')]);
});

test('the theme follows the system until it is switched, and both have contrast', async (t) => {
  add(t, 'mail');
  const page = await t.open('/queue?name=mail', { colorScheme: 'dark' });
  const luminance = async (colour) => {
    const text = await page.evaluate(`(document.body.style.color = 'var(--${colour})', getComputedStyle(document.body).color)`);
    const [red, green, blue] = text.match(/\d+/g).map((part) => ((part / 255 + 0.055) / 1.055) ** 2.4);

    return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
  };

  for (const isDark of [true, false]) {
    assert.equal(await luminance('page') < 0.5, isDark);
    for (const ground of ['page', 'card', 'hover'])
      for (const text of ['text', 'muted', 'accent', 'green', 'amber', 'red', 'blue']) {
        const pair = [await luminance(ground), await luminance(text)];

        assert.ok(Math.max(...pair) / Math.min(...pair) >= 4.5, `${text} on ${ground}`);
      }
    await page.getByLabel('Switch between light and dark').click();
    await page.reload();
  }
});

test('live regions refresh, but not while paused or hidden', async (t) => {
  add(t, 'mail');
  const page = await openStill(t, '/queue?name=mail');
  const ready = async () => {
    add(t, 'mail');
    await tick(page);
    return (await tilesOf(page)).Ready;
  };

  assert.equal(await ready(), '2');
  await page.getByRole('button', { name: 'Live' }).click();
  assert.equal(await ready(), '2');
  await page.getByRole('button', { name: 'Paused' }).click();
  await until(async () => (await tilesOf(page)).Ready === '3');
  await page.evaluate("Object.defineProperty(document, 'hidden', { value: true, configurable: true })");
  assert.equal(await ready(), '3');
  await page.evaluate("delete document.hidden; document.dispatchEvent(new Event('visibilitychange'))");
  await until(async () => (await tilesOf(page)).Ready === '4');
});

test('a refresh keeps the focus, a selection and open details', async (t) => {
  add(t, 'mail');
  const page = await openStill(t, '/queue?name=mail');

  await until(async () => await page.reload() && await page.locator('.chart').count());
  await page.locator('.chart details').first().evaluate((details) => { details.open = true; });
  await page.locator('.stat.dead').focus();
  add(t, 'mail');
  await tick(page);
  assert.equal((await tilesOf(page)).Ready, '2');
  assert.match(await focused(page), /^Dead/);
  assert.equal(await page.locator('details[open]').count(), 1);

  await page.locator('.stat.ready b').selectText();
  add(t, 'mail');
  await tick(page);
  assert.equal(await page.evaluate('String(getSelection())'), '2');

  await page.goto('/schedules?queue=mail');
  await page.keyboard.press('/');
  t.sql("SELECT queen.schedule('mail', 'reminder', '1', delay => '1 day')");
  await tick(page);
  assert.equal(await page.evaluate('document.activeElement.name'), 'key');
});

test('a job is followed until it is gone, also after a click on Copy', async (t) => {
  const id = t.sql("SELECT queen.enqueue('mail', '1')");
  const page = await openStill(t, `/message?id=${id}`, { permissions: ['clipboard-write'] });

  await page.getByRole('button', { name: 'Copy' }).first().click();
  t.sql("SELECT queen.complete(message_id, receipt) FROM queen.dequeue('mail')");
  await tick(page);
  assert.deepEqual([await textOf(page, 'h1'), await textOf(page, '#live')], ['No such message', 'Live']);
});

test('a page says when it cannot be refreshed, keeps what it has, and recovers', async (t) => {
  add(t, 'mail');
  const page = await openStill(t, '/');
  const allow = (is) => t.sql(`ALTER DATABASE ${t.database} ALLOW_CONNECTIONS ${is};
    SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name LIKE 'queen%' AND backend_type = 'client backend'`,
  { PGDATABASE: 'postgres' });

  allow(false);
  await tick(page);
  assert.match(await textOf(page, '#away'), /^The database does not answer\. This page is from /);
  assert.deepEqual([await textOf(page, '#live'), (await tilesOf(page)).Ready], ['Offline', '1']);
  allow(true);
  await until(async () => await tick(page) ?? await textOf(page, '#away') === '');
  await t.server.stop();
  await tick(page);
  assert.match(await textOf(page, '#away'), /^queen ui does not answer/);
});

test('times are relative with a script and absolute without; a statement can be copied', async (t) => {
  const page = await t.open('/', { permissions: ['clipboard-read', 'clipboard-write'] });

  await page.getByRole('button', { name: 'Copy' }).click();
  await until(async () => await page.evaluate('navigator.clipboard.readText()') === `SELECT queen.enqueue('mail', '{"to": "ann@example.com"}');`);

  add(t, 'mail');
  await page.reload();
  await page.clock.setFixedTime(Date.parse(await page.locator('#summary time').getAttribute('datetime')) + 3 * 3600000);
  await page.reload();
  assert.equal(await textOf(page, '#summary time'), '3h ago');

  const plain = await t.open('/', { javaScriptEnabled: false });
  assert.match(await textOf(plain, '#summary time'), /^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d/);
  assert.equal(await plain.locator('button:visible').count(), 0);
});

main();
