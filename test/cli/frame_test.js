// What queen.js and the stylesheet give every page: keys, themes, live regions, times and copying.
// tier: more
'use strict';

const { assert, main, test, until } = require('./browser');
const { deaths, textOf, tilesOf } = require('./looks');
const { openStill, tick } = require('./outages');

const add = (t, queue) => t.sql(`SELECT queen.enqueue('${queue}', '1'); SELECT queen.collect()`);
const focused = (page) => page.evaluate('document.activeElement.ariaLabel ?? document.activeElement.textContent');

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

test('a page names the zone in which it shows times', async (t) => {
  add(t, 'mail');
  const page = await t.open('/', { timezoneId: 'Asia/Tokyo' });

  await page.getByText('Times are in Asia/Tokyo.').waitFor();
  await page.goto('/dead');
  assert.ok(await page.locator('#zone').isHidden());
});

test('a button for the selected letters does nothing without one, also by keyboard and without a script', async (t) => {
  t.sql(deaths('mail', 'Invoice', 1, 'no tax rate'));
  const page = await t.open('/dead?queue=mail');
  const plain = await t.open('/dead?queue=mail', { javaScriptEnabled: false });

  await page.evaluate("addEventListener('submit', (event) => { window.isSent = !event.defaultPrevented; })");
  for (const control of [page.getByText('Retry selected'), page.getByText('Discard selected'), page.getByRole('checkbox')]) {
    await page.evaluate('window.isSent = null');
    await control.press('Enter');
    assert.equal(await page.evaluate('window.isSent'), false);
  }
  assert.ok(await plain.getByText('Retry selected').isHidden());
  for (const one of [page, plain]) {
    await one.getByRole('checkbox').check();
    await one.getByText('Retry selected').press('Enter');
    await one.locator('#action').waitFor();
  }
});

test('on a phone, a tap on a chart shows its value until something else is tapped', async (t) => {
  add(t, 'mail');
  const page = await openStill(t, '/queue?name=mail', { viewport: { width: 375, height: 700 }, hasTouch: true, isMobile: true });

  await until(async () => await page.reload() && await page.locator('.chart').count());
  const plot = page.locator('.plot').first();
  const { width } = await plot.boundingBox();

  for (const share of [0.02, 0.49, 0.51, 0.99]) {
    await plot.tap({ position: { x: share * width, y: 40 } });
    assert.match(await textOf(page, '.tooltip'), /^\d\d:\d\d.* Added /i);
    const box = await page.locator('.tooltip').boundingBox();

    assert.ok(box.x >= 0 && box.x + box.width <= 375, `at ${share}: ${JSON.stringify(box)}`);
  }
  await page.locator('h1').tap();
  assert.equal(await page.locator('.tooltip').count(), 0);
});

main();
