// The page of cron rules and timers.
// tier: more
'use strict';

const { test, main, assert, literal, until } = require('./browser');
const { succeed } = require('./looks');

const HOSTILE = '=<img src=x onerror=alert(1)>\'"&timer=x';
const TENANT = '6f1c9a52-31c8-4f4e-9c1d-2b7a0e4f8d10';

const texts = (page, selector) => page.locator(selector).allInnerTexts();
const click = (within, name) => within.getByRole('link', { name, exact: true }).click();

async function act(page, row, name) {
  await click(row, name);
  await succeed(page);
}

test('rules and timers of both kinds of queue are shown, run and cancelled', async (t) => {
  const page = await t.open('/schedules');

  await page.getByText('No cron rules').waitFor();
  await page.getByText('No timers').waitFor();
  t.sql(`SELECT queen.create_queue('mail', 'work'), queen.create_queue('orders');
    SELECT queen.schedule(q, k, to_jsonb(q || ' ' || k), deliver_at => at::timestamptz)
    FROM unnest('{mail,orders}'::text[]) q, (VALUES ('a', '2200-01-02Z'), (${literal(HOSTILE)}, '2200-01-03Z'), ('z', '2200-01-01Z')) v (k, at);
    SELECT queen.declare_cron('orders', ${literal(HOSTILE)}, '@every 24h', '"rule"')`);
  await page.reload();

  const timers = (queue) => page.getByRole('region', { name: queue });

  assert.deepEqual(await timers('mail').locator('time').evaluateAll((times) => times.map((time) => new Date(time.dateTime).getUTCDate())), [1, 2, 3]);
  assert.deepEqual(await texts(timers('orders'), 'td.optional'), [HOSTILE, 'a', 'z']);
  assert.equal(await page.locator('main img').count(), 0);
  for (const queue of ['mail', 'orders']) {
    await act(page, timers(queue).getByRole('row', { name: '<img' }), 'Cancel');
    await act(page, timers(queue).getByRole('row', { name: `${queue} a` }), 'Run now');
  }
  await act(page, page.locator('#rules'), 'Run now');
  await act(page, page.locator('#rules'), 'Remove');
  await page.getByText('No cron rules').waitFor();
  await until(() => t.sql("SELECT message FROM queen.list_messages('orders') ORDER BY 1") === '"orders a"\n"rule"');
  assert.equal(t.sql("SELECT state, message FROM queen.list_jobs('mail')"), 'ready|"mail a"\nscheduled|"mail z"');
  assert.equal(t.sql("SELECT timer_key FROM queen.list_timers('orders')"), 'z');
  t.sql("SELECT queen.cancel('mail', 'z'), queen.postpone(message_id, receipt, '1 hour') FROM queen.dequeue('mail')");
  await page.reload();
  assert.deepEqual(await texts(timers('mail'), 'a code'), ['"mail a"']);
});

test('pages have each rule and timer once, and a key is found', async (t) => {
  t.sql(`SELECT queen.create_queue('Mail', 'work'), queen.create_queue('logs');
    SELECT queen.declare_cron('q' || q, 'r' || n, '@every 24h', '1') FROM generate_series(1, 2) q, generate_series(1, 30) n;
    SELECT queen.create_queue('q' || q) FROM generate_series(1, 11) q;
    SELECT queen.schedule('q' || q, 't', '1', delay => '1 day') FROM generate_series(1, 11) q;
    SELECT queen.schedule(q, 't' || n, to_jsonb(n), delay => '1 hour') FROM unnest('{Mail,logs}'::text[]) q, generate_series(1, 52) n`);

  const page = await t.open('/schedules');

  async function all(target, part, cells) {
    await page.goto(target);

    const first = await texts(page, cells);

    await page.goto(await page.locator(`${part} [rel=next]`).getAttribute('href'));
    assert.equal(await page.locator(`${part} [rel=next]`).count(), 0);
    return [first.length, new Set([...first, ...await texts(page, cells)]).size];
  }

  assert.deepEqual(await all('/schedules', '#rules', '#rules tbody th'), [50, 60]);
  assert.deepEqual(await all('/schedules', '#schedules > nav', 'section[aria-label] h2 a'), [10, 13]);
  for (const queue of ['Mail', 'logs']) {
    assert.deepEqual(await all(`/schedules?queue=${queue}`, '#timers', '#timers a code'), [50, 52]);
    await page.getByLabel('Key', { exact: true }).fill('t7');
    await page.getByRole('button', { name: 'Find', exact: true }).click();
    await page.waitForURL(/key/);
    assert.deepEqual(await texts(page, '#timers a code'), ['7']);
  }
});

test('few rights, a second tenant, and --read-only', async (t) => {
  t.sql(`CREATE ROLE worker LOGIN; SELECT queen.grant_consumer('worker');
    CREATE ROLE tenant LOGIN; ALTER ROLE tenant SET queen.tenant = '${TENANT}'; SELECT queen.grant_admin('tenant')`);
  for (const [whose, environment] of [['theirs', {}], ['mine', { PGUSER: 'tenant' }]]) {
    t.sql(`SELECT queen.create_queue('mail', 'work'), queen.enqueue('mail', '"${whose}"', delay => '1 hour'),
      queen.declare_cron('mail', '${whose}', '@every 24h', '1')`, environment);
  }

  const worker = await t.open('/schedules?queue=mail', { environment: { PGUSER: 'worker' } });

  assert.match(await worker.locator('#rules').innerText(), /reader right/);
  assert.match(await worker.locator('#timers').innerText(), /theirs[^]*cron/);

  const tenant = await t.open('/schedules', { args: ['--read-only'], environment: { PGUSER: 'tenant' } });

  assert.match(await tenant.locator('main').innerText(), /mine[^]*"mine"/);
  assert.doesNotMatch(await tenant.locator('main').innerText(), /theirs|Run now/);
});

main();
