// A page shows good news only while it is fresh, and follows the database whatever its reader has in hand.
// tier: more
'use strict';

const { assert, main, test, until } = require('./browser');
const { completions, deaths, retries, textOf, tilesOf } = require('./looks');
const { answered, openStill, pgCtl, tick, whileHung } = require('./outages');

const add = (t) => t.sql("SELECT queen.enqueue('mail', '1'); SELECT queen.collect()");
const WELL = ['Live', true];

// The word on the button, and whether good news can be seen.
const stateOf = async (page) => [await textOf(page, '#live'), await page.locator('.empty.ok :is(h2, h3)').isVisible()];

async function openWell(t, address = '/') {
  t.sql(`${completions('mail', 'Receipt', 1)} SELECT queen.collect()`);
  const page = await openStill(t, address);

  await until(async () => await page.reload() && await page.locator('.empty.ok').count());
  assert.deepEqual(await stateOf(page), WELL);
  return page;
}

// Keeps the answers from the page meanwhile.
async function beforeAnswer(page, run) {
  let release;
  const released = new Promise((resolve) => { release = resolve; });

  await page.route('**', async (route) => await released ?? route.continue());
  await run();
  release();
  await answered(page);
  await page.unroute('**');
}

async function openCharts(t, address) {
  t.sql(`${completions('mail', 'Receipt', 1)} SELECT queen.collect()`);
  const page = await openStill(t, address, { environment: { PGOPTIONS: '-c queen.failing_after=0' } });

  await until(async () => await page.reload() && await page.locator('.chart').count());
  return page;
}

test('good news goes while the database is down, the session has ended or queen ui is down', async (t) => {
  const pages = [await openWell(t), await openWell(t, '/dead'), await openWell(t, '/dead?queue=mail')];
  const expect = async (state, banner) => {
    for (const page of pages) {
      await tick(page);
      assert.deepEqual(await stateOf(page), state, page.url());
      assert.match(await textOf(page, '#away'), banner);
    }
  };

  pgCtl('stop');
  await expect(['Offline', false], /^The database does not answer/).finally(() => pgCtl('start'));
  await until(async () => await tick(pages[0]) ?? (await stateOf(pages[0]))[1]);
  await expect(WELL, /^$/);
  for (const page of pages) await page.context().clearCookies();
  await expect(['Offline', false], /^Your session has ended/);
  await t.server.stop();
  await expect(['Offline', false], /^queen ui does not answer/);
});

test('good news goes within ten seconds of a hang, and is back as soon as the database is', async (t) => {
  const page = await openWell(t);

  await whileHung(t, async () => {
    await page.clock.runFor(10000);
    assert.deepEqual(await stateOf(page), ['Waiting', false]);
    assert.match(await textOf(page, '#away'), /^No answer has come yet\. This page is from /);
    await page.clock.runFor(30000);
  });
  await answered(page);
  // the late answer may tell of the time before the hang
  assert.deepEqual(await stateOf(page), ['Waiting', false]);
  await tick(page, 1000);
  assert.deepEqual([await stateOf(page), await textOf(page, '#away')], [WELL, '']);
});

test('a page that is slow to make is asked for less often, and an outage does not count as slow', async (t) => {
  const page = await openWell(t);
  const isAskedWithin = async (milliseconds) => {
    const before = await page.evaluate('live.askedAt');

    await tick(page, milliseconds);
    return await page.evaluate('live.askedAt') !== before;
  };
  const answerTwiceAfter = async (milliseconds) => {
    for (let round = 0; round < 2; round++)
      await beforeAnswer(page, async () => await page.clock.fastForward(60000) ?? page.clock.fastForward(milliseconds));
  };

  await answerTwiceAfter(3000);
  assert.deepEqual([await isAskedWithin(20000), await stateOf(page), await isAskedWithin(10000)], [false, WELL, true]);
  pgCtl('stop');
  await answerTwiceAfter(20000).finally(() => pgCtl('start'));
  assert.ok(await isAskedWithin(5000));
});

test('good news waits for a new answer after a pause, a hidden tab, a sleep and the way back', async (t) => {
  const page = await openWell(t);

  for (const leaveAndReturn of [
    async () => {
      await page.keyboard.press('p');
      assert.deepEqual(await stateOf(page), ['Paused', false]);
      await page.keyboard.press('p');
    },
    () => page.evaluate(`Object.defineProperty(document, 'hidden', { value: true, configurable: true });
      document.dispatchEvent(new Event('visibilitychange'));
      delete document.hidden;
      document.dispatchEvent(new Event('visibilitychange'))`),
    // in a sleep only the wall clock goes on
    async () => await page.clock.setSystemTime(await page.evaluate('Date.now()') + 3600000) ?? page.clock.runFor(500),
    // Playwright turns the back/forward cache off
    () => page.evaluate("dispatchEvent(new PageTransitionEvent('pageshow', { persisted: true }))"),
  ]) {
    await beforeAnswer(page, async () => {
      await leaveAndReturn();
      assert.deepEqual(await stateOf(page), ['Waiting', false], String(leaveAndReturn));
    });
    assert.deepEqual(await stateOf(page), WELL, String(leaveAndReturn));
  }
});

test('"No dead letters" gives way to the first one', async (t) => {
  const pages = [await openWell(t, '/dead'), await openWell(t, '/dead?queue=mail')];

  t.sql(deaths('mail', 'Invoice', 1, 'no tax rate'));
  for (const page of pages) {
    await page.clock.fastForward(60000);
    await page.getByText('no tax rate').first().waitFor();
  }
});

test("a type's page follows, and keeps its open values, their scrolling, the focus, a tooltip and a selection", async (t) => {
  const page = await openCharts(t, '/type?queue=mail&name=Receipt');
  const chart = page.locator('.chart').first();

  await chart.getByText('Values').press('Enter');
  await chart.locator('.table').evaluate((box) => box.scrollTo(0, 90));
  await page.locator('.plot').first().hover();
  await page.locator('#charts h2').selectText();
  await chart.getByText('Values').focus();
  t.sql(`${retries('mail', 'Receipt', 9, 'disk full')} SELECT queen.collect()`);
  await until(async () => await tick(page) ?? /failing/.test(await textOf(page, 'h1')));
  assert.deepEqual([await textOf(page, '#live'), await page.evaluate('String(getSelection())')], ['Live', 'History']);
  assert.equal(await page.locator('details[open]').count(), 1);
  assert.equal(await chart.locator('details[open] .table').evaluate((box) => box.scrollTop), 90);
  assert.equal(await chart.locator('summary:focus').count(), 1);
  assert.equal(await page.locator('.plot').first().locator('.tooltip').count(), 1);
});

test('a list follows while a field in it is typed into', async (t) => {
  t.sql("SELECT queen.create_queue('mail', 'work')");
  const page = await openStill(t, '/schedules?queue=mail');

  for (const key of ['/', 'r', 'm', 'ArrowLeft']) await page.keyboard.press(key);
  t.sql("SELECT queen.schedule('mail', 'reminder', '1', delay => '1 day')");
  await tick(page);
  await page.keyboard.press('e');
  assert.match(await textOf(page, '#schedules'), /reminder/);
  assert.equal(await page.locator('#schedules input:focus').inputValue(), 'rem');
});

test("the focus stays on its link, and does not pass to another job's when its job goes", async (t) => {
  const [first, second] = [1, 2].map((n) => t.sql(`SELECT queen.enqueue('mail', '${n}', delay => '1 day')`));
  const page = await openStill(t, '/messages?queue=mail');
  const link = page.locator(`#results a[href*="cancel-job&"][href*="${first}"]`);

  await link.focus();
  add(t);
  await tick(page);
  assert.equal(await page.locator('#results tbody tr').count(), 3);
  assert.equal(await link.and(page.locator(':focus')).count(), 1);
  t.sql(`SELECT queen.cancel_job('mail', '${first}')`);
  await tick(page);
  assert.deepEqual([await link.count(), await page.evaluate('document.activeElement.id')], [0, 'results']);
  assert.ok(await page.locator(`#results a[href*="${second}"]`).count());
});

test('selected text that has changed is held, which the page says in place of good news', async (t) => {
  const page = await openWell(t);

  await page.locator('.stat.scheduled b').selectText();
  t.sql("SELECT queen.enqueue('mail', '1', delay => '1 day'); SELECT queen.collect()");
  await tick(page);
  assert.deepEqual([await stateOf(page), await page.evaluate('String(getSelection())')], [['Held', false], '0']);
  assert.match(await textOf(page, '#away'), /Clear the selection/);
  await page.evaluate('getSelection().empty()');
  await tick(page);
  assert.deepEqual([await stateOf(page), (await tilesOf(page)).Scheduled], [WELL, '1']);
});

main();
