// The questions of someone on call, for an admin who is no superuser: each takes one command, or at most three
// clicks from the overview, the confirmation included. Running a worker and copying a queue are only for commands.
//    1 which jobs wait?           6 retry all with this error     11 what was the throughput?
//    2 where is this order?       7 correct a job and retry it    12 skip a poison message
//    3 cancel a job               8 the last messages of a log    13 one worker for five queues
//    4 run it now                 9 follow a log                  14 a higher limit for a customer
//    5 run it in ten minutes     10 which workers are there?      15 copy a queue
// tier: more
'use strict';

const { execFileSync, spawn } = require('node:child_process');
const { once } = require('node:events');
const { test, main, assert, until } = require('./browser');

const ON_CALL = { PGUSER: 'on_call' };
const INCIDENT = `
  DO $$ BEGIN CREATE ROLE on_call LOGIN; EXCEPTION WHEN duplicate_object THEN END $$;
  SELECT queen.grant_admin('on_call');
  SELECT queen.create_queue('mail', 'work', '{"keep_finished": "1 day", "max_in_flight_per_key": 1}');
  SELECT queen.enqueue_batch('mail', '[{"order": 4711, "to": "ann@"}, {"order": 4712}, {"order": 4713}]');
  SELECT queen.fail(message_id, receipt, CASE WHEN message ? 'to' THEN 'invalid address' ELSE 'timeout after 5003 ms' END)
  FROM queen.dequeue('mail', 3);
  SELECT queen.enqueue_many('mail', '[{"message": {"order": 4714}, "key": "big-corp"},
    {"message": {"order": 4715}, "key": "big-corp"}, {"message": {"order": 4716}, "delay": "1 day"}]');
  SELECT queen.dequeue('mail', visibility => '1 hour');
  SELECT queen.push('orders', jsonb_build_object('event', n), 'customer-7') FROM generate_series(1, 25) n;
  SELECT queen.nack(lease, error => 'no such product', delay => '1 hour') FROM queen.pop('orders', 'billing', partition => 'customer-7');
  SELECT queen.collect()`;

const jobOf = (t, order, columns = 'state') => t.sql(`SELECT ${columns} FROM queen.list_jobs('mail', containing => '{"order": ${order}}')`);

// What each of the questions that change something must have done.
const effects = {
  3: (t) => assert.equal(jobOf(t, 4715), 'cancelled'),
  4: (t) => assert.equal(jobOf(t, 4716), 'ready'),
  5: (t) => assert.equal(jobOf(t, 4716, "state, run_at <= now() + '10 minutes'"), 'scheduled|t'),
  6: (t) => assert.deepEqual([4711, 4712, 4713].map((order) => jobOf(t, order)), ['dead', 'ready', 'ready']),
  7: (t) => assert.equal(jobOf(t, 4711, 'state, message'), 'ready|{"to": "ann@example.com", "order": 4711}'),
  12: (t) => assert.equal(t.sql("SELECT msg_offset, error FROM queen.search_dead('orders')"), '0|no such product'),
  14: (t) => assert.equal(t.sql("SELECT key, options FROM queen.list_key_limits('mail')"), 'big-corp|{"max_in_flight_per_key": 10}'),
};

test('one command for each', async (t) => {
  t.sql(INCIDENT);

  const env = { ...process.env, ...ON_CALL, PGDATABASE: t.database };
  const shell = (command) => execFileSync('bash', ['-o', 'pipefail', '-c', command], { env, encoding: 'utf8', stdio: 'pipe' });
  const rows = (command) => shell(command).trim().split('\n').map((line) => JSON.parse(line));
  const id = (order) => jobOf(t, order, 'message_id');

  assert.deepEqual(rows('queen ls mail --state ready,retrying,scheduled').map((job) => job.message.order), [4715, 4716]);

  const [found] = rows('queen ls mail --containing \'{"order": 4711}\'');

  assert.deepEqual([found.state, found.last_error, typeof found.duration], ['dead', 'invalid address', 'number']);
  for (const [question, command] of [
    [3, `queen cancel mail ${id(4715)}`],
    [4, `queen run mail ${id(4716)}`],
    [5, `queen run mail ${id(4716)} --delay 10min`],
    [6, 'queen dead mail --retry --error timeout'],
    [7, `queen run mail ${id(4711)} --merge '{"to": "ann@example.com"}'`],
    [12, 'queen skip orders --group billing --partition customer-7'],
    [14, 'queen limit mail big-corp --max-in-flight 10'],
  ]) {
    shell(command);
    effects[question](t);
  }

  const events = rows('queen ls orders -n 20').map((row) => row.message.event);

  assert.deepEqual([events.length, Math.min(...events)], [20, 6]);

  const tail = spawn('queen', ['tail', 'orders'], { env });
  const ended = once(tail, 'close');
  let followed = '';

  tail.stdout.on('data', (data) => { followed += data; });
  try {
    await until(() => followed !== '');
    t.sql("SELECT queen.push('orders', '\"live\"')");
    await until(() => followed.includes('"live"'));
  } finally {
    tail.kill();
    await ended;
  }
  assert.ok(rows('queen workers').some((worker) => worker.queue === 'mail' && worker.held === 1));
  await until(() => rows('queen throughput mail').some((step) => step.added > 0));

  t.sql('CREATE DATABASE elsewhere');
  t.sql("CREATE EXTENSION queen; SELECT queen.grant_admin('on_call')", { PGDATABASE: 'elsewhere' });
  shell('queen export mail | queen import -d elsewhere');
  assert.equal(t.sql("SELECT message FROM queen.list_jobs('mail', 'scheduled')", { PGDATABASE: 'elsewhere' }), '{"order": 4716}');
  t.sql('DROP DATABASE elsewhere WITH (FORCE)');

  t.sql("SELECT queen.enqueue(q, '1') FROM unnest('{sms,images,reports,exports}'::text[]) q");
  t.sql(`SELECT queen.cancel_job('mail', '${id(4714)}', force => true)`);
  shell('queen ls mail --state scheduled | queen run mail -');
  shell('queen work mail sms images reports exports --until-empty -- true');
  assert.equal(t.sql("SELECT sum(count) FROM unnest('{mail,sms,images,reports,exports}'::text[]) q, queen.count_jobs(q, 'ready')"), '0');
  assert.equal(jobOf(t, 4716), 'completed');
});

test('three clicks for each', async (t) => {
  t.sql(INCIDENT);

  const page = await t.open('/', { environment: ON_CALL });
  const link = (name, within = page.locator('main')) => within.getByRole('link', { name, exact: true });
  const row = (text) => page.getByRole('row').filter({ hasText: text });
  const menu = (name) => link(name, page.getByRole('navigation', { name: 'Pages' }));
  const queue = (name) => link(name, page.locator('#busiest'));
  const counter = (part) => page.locator('#busiest').getByRole('row').filter({ hasText: 'mail' }).locator(`a[href*="${part}"]`);
  const confirmation = page.locator('#action button.primary');

  // A step is something to click, or a field with what is typed into it.
  async function fromOverview(...steps) {
    assert.ok(steps.filter((step) => !Array.isArray(step)).length <= 3);
    await page.goto('/');
    for (const step of steps) await (Array.isArray(step) ? step[0].fill(step[1]) : step.click());
  }

  async function change(question, ...steps) {
    await fromOverview(...steps, confirmation);
    await page.locator('#flash.ok').waitFor();
    effects[question](t);
  }

  await fromOverview(counter('state=ready'));
  await row('"order": 4715').getByText('max_in_flight_per_key').waitFor();
  await fromOverview(menu('Messages'), [page.getByLabel('Content or id'), '4711'], page.getByRole('button', { name: 'Search' }),
    row('"order": 4711').getByRole('link').first());
  await page.locator('.timeline').getByText('invalid address').first().waitFor();
  await page.getByText('Duration').waitFor();
  await change(3, counter('state=ready'), link('Cancel', row('"order": 4715')));
  await change(4, menu('Schedules'), link('Run now', row('"order": 4716')));
  t.sql(`SELECT queen.run_job('mail', '${jobOf(t, 4716, 'message_id')}', delay => '1 day')`);
  await change(5, menu('Schedules'), link('Run now', row('"order": 4716')), [page.getByLabel('Delay'), '10 minutes']);
  await change(6, menu('Dead letters'), link('Retry', row('timeout')));
  await change(7, counter('/dead'), link('Correct', row('"order": 4711')),
    [page.getByLabel('Message', { exact: true }), '{"order": 4711, "to": "ann@example.com"}']);
  await fromOverview(queue('orders'), link('Messages'));
  await row('"event": 25').first().waitFor();
  await row('"event": 6}').waitFor();
  t.sql("SELECT queen.push('orders', '\"live\"')");
  await row('"live"').waitFor();
  await fromOverview(queue('mail'));
  await page.locator('#workers').getByText('disconnected').waitFor();
  await page.locator('#charts figure').first().waitFor();
  await change(12, queue('orders'), link('Skip'));
  await change(14, queue('mail'), link("Set a key's limit"), [page.getByLabel('Key', { exact: true }), 'big-corp'],
    [page.getByLabel('Jobs at once'), '10']);
});

main();
