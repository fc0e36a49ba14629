// Every page on a desktop and a phone, light and dark: axe-core, the width, and the keyboard.
// tier: more
'use strict';

const axe = require('axe-core');
const { assert, main, test } = require('./browser');
const { completions, deaths, retries, startWorker, textOf } = require('./looks');
const { startCluster, testWithCluster } = require('./outages');

const PHONE = { width: 390, height: 844 };
const LONG = `Billing::${'Invoice'.repeat(12)}Job`;
const ERROR = `no tax rate for ${'W'.repeat(80)}${'\n  app/jobs/invoice.rb:7'.repeat(40)}`;

async function findings(page) {
  const found = [];

  await page.evaluate(axe.source);
  for (const viewport of [{ width: 1280, height: 800 }, PHONE]) {
    await page.setViewportSize(viewport);
    await page.evaluate('new Promise(requestAnimationFrame)');
    if (await page.evaluate('document.documentElement.scrollWidth') > viewport.width) found.push(`wider than ${viewport.width}`);
    // only colours differ in the dark
    for (const [colorScheme, runOnly] of [['light'], ['dark', ['color-contrast', 'link-in-text-block']]]) {
      await page.emulateMedia({ colorScheme });
      const violations = await page.evaluate(async (options) => (await globalThis.axe.run(options)).violations,
        { runOnly, resultTypes: ['violations'], preload: false });

      for (const { id, impact, nodes } of violations)
        if (impact === 'serious' || impact === 'critical')
          found.push(`${viewport.width} ${colorScheme} ${id}: ${nodes[0].html} ${nodes[0].failureSummary}`);
    }
  }
  return found.map((finding) => `${page.url()} ${finding}`);
}

test('no page has a serious finding of axe-core, or is wider than a phone', async (t) => {
  t.sql(`${completions('mail', 'Receipt', 1)} SELECT queen.collect(); ${retries('mail', LONG, 3, ERROR)} ${deaths('mail', LONG, 2, ERROR)}
    SELECT queen.enqueue('mail', '1'), queen.declare_cron('mail', 'digest', '0 8 1 1 *', '{}');
    SELECT queen.create_queue('orders', 'log', '{"retry_delay": "1 hour"}'), queen.push('orders', '{}', 'p');
    SELECT queen.nack(lease, error => 'no such product') FROM queen.pop('orders', 'billing');`);
  await startWorker(t, 'mailer');
  const running = t.sql(`SELECT message_id FROM queen.enqueue('import', '1', headers => '{"queen_progress": {"at": 1e14, "done": 4, "total": 9, "text": "${LONG}"}}') message_id;
    DO $$ BEGIN PERFORM queen.dequeue('import'), queen.pause_cron('mail', 'digest'); END $$`);
  await t.connect('script')("SELECT queen.dequeue('mail'); SELECT queen.collect()");
  const id = t.sql("SELECT message_id FROM queen.list_jobs('mail', 'dead') LIMIT 1");
  const flow = [{ name: 'first' }, { name: LONG, needs: ['first'] }, { name: 'sum', needs: [LONG] }, { needs: ['sum'] }];
  const waiting = t.sql(`SELECT message_id FROM queen.enqueue_flow(
    '${JSON.stringify(flow.map((job) => ({ queue: 'mail', message: LONG, ...job })))}') WHERE name = 'sum'`);
  const page = await t.open('/', { environment: { PGOPTIONS: '-c queen.failing_after=0' } });
  const listed = await page.locator('.top nav a').evaluateAll((all) => all.map((link) => link.pathname));
  const found = [];

  await page.keyboard.press('p');
  for (const target of [...listed, '/queue?name=mail', '/queue?name=orders', `/type?queue=mail&name=${LONG}`, '/dead?queue=mail',
    `/message?id=${id}`, `/message?id=${waiting}`, '/action?do=cancel-jobs&queue=mail&state=retrying', '/nowhere',
    `/message?id=${running}`, '/flows?queue=mail', '/cron?queue=mail&key=digest', '/queue?name=mail&period=1w']) {
    assert.equal((await page.goto(target)).ok(), target !== '/nowhere', target);
    found.push(...await findings(page));
  }
  await page.context().clearCookies();
  await page.goto('/');
  assert.deepEqual([...found, ...await findings(page)], []);
});

test('on a phone, a list shows the error, and the keyboard alone retries the job', async (t) => {
  t.sql(deaths('mail', 'Invoice', 1, 'no tax rate'));
  const page = await t.open('/dead?queue=mail', { viewport: PHONE });
  const choose = async (text) => {
    for (let stops = 0; !await page.evaluate(`document.activeElement.innerText.trim() === '${text}'`); stops++) {
      assert.ok(stops < 60, `Tab does not reach ${text}`);
      await page.keyboard.press('Tab');
    }
    await Promise.all([page.waitForEvent('load'), page.keyboard.press('Enter')]);
  };

  assert.match(await textOf(page, '#letters'), /Invoice {"order": 1}.*no tax rate/);
  await choose('Messages');
  assert.match(await textOf(page, '#results'), /Invoice {"order": 1}.*no tax rate/);
  for (const text of ['Invoice {"order": 1}', 'Retry', 'Retry']) await choose(text);
  assert.match(await textOf(page, 'h1'), /^Invoice .* ready$/);
});

async function onCluster(t) {
  const { proxy } = await startCluster(t, 1);
  const page = await t.open('/cluster', { args: ['-d', proxy, '--mask', 'order'] });

  assert.deepEqual(await findings(page), []);
  for (const [target, text] of [['/cluster', /Nodes up 1/], ['/workers', /postgres idle/], ['/types', /no order \?/],
    ['/dead?queue=mail', /"\[masked]"} no order \?/]]) {
    await page.goto(target);
    assert.match(await textOf(page, 'main'), text);
    assert.equal(await page.locator('.problem, #sessions, a[href^="/action"]').count(), 0, target);
  }
}

testWithCluster("the cluster's page has no serious finding, and a proxy serves a reader masked pages", onCluster);

test('nor has a confirmation that warns of what is typed', async (t) => {
  t.sql(`SELECT queen.push('orders', jsonb_build_object('order', n)) FROM generate_series(1, 30) n; SELECT queen.subscribe('orders', 'billing');
    SELECT queen.declare_cron('mail', 'nightly', '@every 24h', '1'), count(*) FROM queen.enqueue_flow('[
      {"queue": "mail", "name": "a", "message": 1}, {"queue": "books", "message": 2, "needs": ["a"], "headers": {"queen_type": "${LONG}"}}]')`);
  for (const [action, field, text] of [['configure&queue=orders&option=retention', 'value', '0'],
    ['move-group&queue=orders&group=billing', 'position', '2999-01-01'], ['cancel-jobs&queue=mail&all=yes']]) {
    const page = await t.open(`/action?do=${action}`, { timezoneId: 'Europe/Berlin' });

    if (field) await page.locator(`#input-${field}`).fill(text);
    await page.locator('#action:not([aria-busy=true]) .consequence').first().waitFor();
    assert.deepEqual(await findings(page), []);
  }
});

main();
