// The pages messages and message.
// tier: more
'use strict';

const { execSync } = require('node:child_process');
const fs = require('node:fs');
const { assert, literal, main, test } = require('./browser');
const { succeed } = require('./looks');

// The queues of an incident.
function shop(t) {
  t.sql(`
    SELECT queen.create_queue('mail', 'work', '{"keep_finished": "1 day", "max_in_flight_per_key": 1}');
    SELECT queen.enqueue('mail', '{"order": 4711}', headers => '{"trace": "t-1"}');
    SELECT queen.retry(message_id, receipt, '0', 'timeout') FROM queen.dequeue('mail');
    SELECT queen.fail(message_id, receipt, 'invalid address') FROM queen.dequeue('mail');
    SELECT queen.enqueue_many('mail', '[{"message": {"order": 4714}, "key": "big-corp"},
      {"message": {"order": 4715}, "key": "big-corp"}, {"message": {"order": 4716}, "delay": "1 day"}]');
    SELECT queen.dequeue('mail', visibility => '1 hour');
    SELECT queen.create_queue('orders', 'log', '{"retry_delay": "10 minutes"}');
    SELECT queen.push('orders', '{"ref": "order-4711"}', partition => 'customer-7');
    SELECT queen.push('orders', '{"ref": "order-4712"}', partition => 'customer-8');
    SELECT queen.nack(lease, error => 'no such product') FROM queen.pop('orders', 'billing', partition => 'customer-7');
    SELECT queen.subscribe('orders', 'audit');
    SELECT queen.ack(lease) FROM queen.pop('orders', 'audit', partition => 'customer-7');`);
}

const contents = (page) => page.locator('#results tbody code').allTextContents();
const tabs = async (page) => (await page.locator('.tabs a').allTextContents()).join(', ');
const shows = async (page, selector, pattern) => assert.match(await page.locator(selector).innerText(), pattern);
const idOf = (t, order) => t.sql(`SELECT message_id FROM queen.list_jobs('mail', containing => '{"order": ${order}}')`);

async function follow(page, name) {
  await page.goto(await page.getByRole('link', { name }).first().getAttribute('href'));
}

test('a typed number finds a job and a message, and the job tells its story', async (t) => {
  shop(t);
  const page = await t.open('/queues?search=4712');

  await follow(page, 'Search the messages');
  assert.deepEqual(await contents(page), ['{"ref": "order-4712"}']);
  await page.getByLabel('Content or id').fill('4711');
  await page.keyboard.press('Enter');
  await page.waitForURL(/search=4711/);
  assert.deepEqual(await contents(page), ['{"order": 4711}', '{"ref": "order-4711"}']);
  await follow(page, '{"order": 4711}');
  await shows(page, '#why', /dead letter after 2 attempts/);
  await shows(page, '.timeline', /Created.*Attempt 1 failed.*timeout.*Attempt 2 failed.*invalid address.*Dead/s);
  await shows(page, 'main', /"trace": "t-1"/);
  await follow(page, 'Retry');
  await succeed(page);
  await shows(page, 'h1', /ready/);
});

test('tabs count and select, and so does each field', async (t) => {
  shop(t);
  t.sql('SELECT queen.collect()');
  const page = await t.open('/messages?queue=mail');

  assert.match(await tabs(page), /^All, Scheduled 1, Ready 1, Running 1, Retrying 0, Dead 1, Completed/);
  await follow(page, /^Ready/);
  assert.deepEqual(await contents(page), ['{"order": 4715}']);
  for (const [query, orders] of [['key=big-corp', '4715,4714'], ['partition=customer-8', '4712'], ['error=address', '4711'],
    [`search=${idOf(t, 4716)}`, '4716'], [`search=${idOf(t, 4715).slice(-8)}`, '4715'],
    ['search={"order":4714}', '4714'], ['state=retained', '4712,4711']]) {
    await page.goto(`/messages?${query}`);
    assert.equal((await contents(page)).map((text) => text.match(/\d+/)).join(), orders, query);
  }
  await page.goto('/messages?queue=mail&search=address');
  await shows(page, '.empty', /Nothing matches/);
  await follow(page, 'Search the errors');
  assert.deepEqual(await contents(page), ['{"order": 4711}']);
  await page.goto('/messages?search={broken');
  await shows(page, '.problem', /json/);
  assert.equal(await page.getByLabel('Content or id').inputValue(), '{broken');
});

test('pages lead through a queue once, and through all queues', async (t) => {
  t.sql(`SELECT queen.push_batch('log', (SELECT jsonb_agg(n) FROM generate_series(1, 70) n));
    SELECT queen.schedule('log', 't' || n, to_jsonb(n), delay => '1 day') FROM generate_series(71, 120) n;
    SELECT queen.enqueue('q' || n, to_jsonb(n)) FROM generate_series(121, 180) n;`);
  const page = await t.open('/messages?queue=log');
  const walk = async () => {
    const seen = await contents(page);

    for (const next = page.locator('[rel=next]'); await next.count(); seen.push(...await contents(page))) {
      await page.goto(await next.getAttribute('href'));
    }
    return [seen.length, new Set(seen).size];
  };

  assert.deepEqual(await walk(), [120, 120]);
  await page.goto('/messages');
  await shows(page, '#results', /More in log/);
  assert.deepEqual(await walk(), [70, 70]);
});

test('an empty page says what to do, and fills by itself', async (t) => {
  const page = await t.open('/messages');

  await shows(page, '.empty', /No queues yet.*queen send/s);
  execSync(await page.locator('.empty pre').innerText(), { env: { ...process.env, PGDATABASE: t.database }, stdio: 'pipe' });
  await page.getByRole('link', { name: '{"order": 4711}' }).waitFor();
});

test('a failed job is found from the overview, retried with its error in one line, and seen to end', async (t) => {
  const traceback = `Traceback (most recent call last):\n${'  File "a.py", line 1\n    run()\n'.repeat(20)}`;

  t.sql(`
    SELECT queen.enqueue('rails', '1'), queen.enqueue('celery', '2');
    SELECT queen.retry(message_id, receipt, '1 hour', E'no file\\n/app/job.rb:7') FROM queen.dequeue('rails');
    SELECT queen.fail(message_id, receipt, ${literal(`${traceback}KeyError: 1\n\n${traceback}OSError: no order 4711\n`)})
    FROM queen.dequeue('celery');
    SELECT queen.collect();`);
  const id = t.sql("SELECT message_id FROM queen.list_jobs('rails')");
  const page = await t.open('/dead?queue=celery');

  await page.getByText('OSError: no order 4711', { exact: true }).waitFor();
  await page.goto('/');
  await page.locator('.stat.retrying').click();
  await page.getByRole('cell', { name: id.slice(-8) }).getByRole('link').click();
  await page.locator('#why').waitFor();
  await follow(page, 'Run now');
  await shows(page, '#facts', /Last error\s+no file$/);
  await succeed(page);
  t.sql("SELECT queen.complete(message_id, receipt) FROM queen.dequeue('rails')");
  await page.getByRole('heading', { name: 'It was completed or removed' }).waitFor();
});

test('a job says why it waits, and can be run and cancelled, alone or with all that match', async (t) => {
  shop(t);
  const page = await t.open(`/message?id=${idOf(t, 4715)}`);
  const states = () => t.sql("SELECT string_agg(state, ',' ORDER BY message) FROM queen.list_jobs('mail')");

  await shows(page, '#why', /Why is it not running\? Its key has reached the max_in_flight_per_key of 1/);
  await follow(page, "Change the key's limit");
  await shows(page, 'form.confirm', /big-corp/);
  await page.goto('/messages?queue=mail&state=scheduled');
  await follow(page, 'Run now');
  await succeed(page);
  assert.equal(states(), 'dead,running,ready,ready');
  await page.goto('/messages?queue=mail&state=ready&search=4716');
  await follow(page, 'Cancel all');
  await succeed(page);
  assert.equal(states(), 'dead,running,ready,cancelled');
  await page.goto('/messages?queue=mail&state=dead');
  await follow(page, 'Retry all');
  await succeed(page);
  t.sql(`SELECT queen.configure('mail', '{"keep_finished": "off"}')`);
  await page.goto(`/message?queue=mail&id=${idOf(t, 4715)}`);
  await follow(page, 'Cancel');
  await succeed(page);
  await shows(page, '.empty', /It was completed or removed/);
});

test('Run all now runs the matching jobs of every page, and no others', async (t) => {
  t.sql(`SELECT queen.enqueue('mail', jsonb_build_object('to', CASE WHEN n <= 70 THEN 'ann' ELSE 'bo' END), delay => '1 day')
    FROM generate_series(1, 75) n`);
  const page = await t.open('/messages?queue=mail&state=scheduled&search=ann');

  await follow(page, 'Run all now');
  await shows(page, 'form.confirm', /70 jobs/);
  await succeed(page);
  assert.equal(t.sql("SELECT string_agg(count::text, ',' ORDER BY state) FROM queen.count_jobs('mail', 'ready, scheduled')"), '70,5');
});

test('a message of a log shows where each group stands, and can be skipped and retried', async (t) => {
  shop(t);
  const page = await t.open('/messages?queue=orders');

  await follow(page, 'order-4711');
  await shows(page, '#groups', /audit\s+done.*billing\s+retrying.*no such product/s);
  await follow(page, /^Skip$/);
  await succeed(page);
  await shows(page, '#groups', /billing\s+dead/);
  await follow(page, 'Retry');
  await succeed(page);
  assert.equal(t.sql("SELECT count(*) FROM queen.search_dead('orders')"), '0');
});

test('markup, escapes and bytes stay text', async (t) => {
  const nasty = '"><img src=x onerror=alert(1)>{{id}}&amp;';
  const [queue, text] = [literal(nasty), literal(`${nasty}\x1b[31m`)];

  t.sql(`SELECT queen.enqueue(${queue}, to_jsonb(${text}::text), key => ${queue});
    SELECT queen.fail(message_id, receipt, ${text}) FROM queen.dequeue(${queue});`);
  const page = await t.open(`/messages?${new URLSearchParams({ queue: nasty, key: nasty, error: nasty })}`);

  for (const link of [/onerror.*u001b/, 'Messages']) {
    assert.ok((await page.locator('main').innerText()).includes(`${nasty}\\x1b[31m`));
    assert.equal(await page.locator('main img').count(), 0);
    await follow(page, link);
  }
  await page.goto(`/message?id=${t.sql(String.raw`SELECT queen.enqueue_bytes('bytes', '\x00ff3c623e')`)}`);
  await shows(page, '#content pre', /00 ff 3c 62 3e +\.\.<b>/);
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByText('Download').click()]);

  assert.equal(fs.readFileSync(await download.path(), 'hex'), '00ff3c623e');
});

test('few rights, a second tenant and --read-only each show their part', async (t) => {
  shop(t);
  t.sql(`CREATE ROLE reader LOGIN; SELECT queen.grant_consumer('reader', queue => 'orders');
    CREATE ROLE other LOGIN; SELECT queen.grant_admin('other');
    ALTER ROLE other SET queen.tenant = '6f1c9a52-31c8-4f4e-9c1d-2b7a0e4f8d10';`);
  const reader = await t.open('/messages?search=4711', { environment: { PGUSER: 'reader' } });

  assert.deepEqual(await contents(reader), ['{"ref": "order-4711"}']);
  await shows(reader, '#results', /need the reader or admin right/);
  await follow(reader, 'order-4711');
  await shows(reader, '#content', /order-4711/);
  await shows(reader, '#groups', /admin/);
  await shows(await t.open(`/message?id=${idOf(t, 4711)}`, { environment: { PGUSER: 'other' } }), 'h1', /No such message/);
  const watcher = await t.open('/messages?queue=mail&state=scheduled', { args: ['--read-only'] });

  assert.equal(await watcher.locator('a[href*="/action"]').count(), 0);
  await follow(watcher, '4716');
  assert.equal(await watcher.locator('a[href*="/action"]').count(), 0);
});

main();
