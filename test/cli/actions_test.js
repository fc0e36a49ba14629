// Every action through the page /action: its count, its SQL, and its effect.
// tier: more
'use strict';

const { test, main, assert, until } = require('./browser');
const { press, succeed } = require('./looks');

// A ready, a scheduled and two dead jobs; a log with a dead letter and a blocked partition; timers and rules in both.
const SHOP = `
  SELECT queen.create_queue('mail', 'work', '{"max_in_flight": 5}'), queen.configure_key('mail', 'big', '{"rate_limit_per_key": 7}');
  SELECT queen.enqueue_batch('mail', '[{"to": "ann@"}, {"to": "bob@"}]');
  SELECT queen.fail(message_id, receipt, 'invalid address') FROM queen.dequeue('mail', 2);
  SELECT queen.enqueue('mail', '"ready"', key => 'big'), queen.enqueue('mail', '"later"', delay => '1 day');
  SELECT queen.push_bytes('orders', '\\x00ff'), queen.push('orders', '"poison"'), queen.push('orders', '"next"');
  SELECT queen.nack(lease, dead => true) FROM queen.pop('orders', 'billing');
  SELECT queen.nack(lease, delay => '1 hour') FROM queen.pop('orders', 'billing');
  SELECT queen.schedule(q, 't', '"timer"', delay => '1 day'), queen.declare_cron(q, 'r', '@every 24h', '"rule"')
  FROM unnest('{mail,orders}'::text[]) q`;

const idOf = (t, message) => t.sql(`SELECT message_id FROM queen.list_jobs('mail', containing => '${message}')`);
const states = (t, message) => t.sql(`SELECT state FROM queen.list_jobs('mail', containing => '${message}')`);
const address = (action, parameters) => `/action?${new URLSearchParams({ do: action, ...parameters, back: '/schedules' })}`;

// Opens an action, fills in its inputs, waits for that SQL, and confirms it.
async function act(page, action, parameters, { touches, sql, fill = {} }) {
  await page.goto(address(action, parameters));
  assert.deepEqual(await page.locator('#touches').allInnerTexts(), touches ? [touches] : []);
  for (const [name, value] of Object.entries(fill)) {
    const field = page.locator(`#input-${name}`);

    await (await field.locator('option').count() > 0 ? field.selectOption(value) : field.fill(value));
  }
  await page.locator('#sql').getByText(sql).waitFor();
  await succeed(page);
}

async function openShop(t) {
  t.sql(SHOP);
  return t.open('/schedules');
}

test('jobs', async (t) => {
  const page = await openShop(t);
  const queue = 'mail';
  const id = idOf(t, '"later"');

  await act(page, 'run-job', { queue, id }, { touches: '1 job', sql: `SELECT queen.run_job('mail', '${id}');` });
  assert.equal(states(t, '"later"'), 'ready');
  await act(page, 'run-job', { queue, id }, { touches: '1 job', fill: { delay: '10 minutes' }, sql: "delay => '10 minutes'" });
  assert.equal(states(t, '"later"'), 'scheduled');
  await act(page, 'cancel-job', { queue, id }, { touches: '1 job', sql: `SELECT queen.cancel_job('mail', '${id}');` });
  assert.equal(states(t, '"later"'), '');
  t.sql("SELECT queen.dequeue('mail', visibility => '1 hour')");
  await act(page, 'cancel-jobs', { queue, key: 'big' }, { touches: '1 job (1 running)', fill: { force: 'yes' }, sql: /key => 'big'.*force => true/ });
  assert.equal(t.sql("SELECT count FROM queen.count_jobs('mail', 'running')"), '0');
  assert.equal(states(t, '{}'), 'dead\ndead');
});

test('dead letters', async (t) => {
  const page = await openShop(t);
  const id = idOf(t, '{"to": "ann@"}');

  await page.goto(address('correct', { queue: 'mail', id }));
  assert.deepEqual(JSON.parse(await page.locator('#input-message').inputValue()), { to: 'ann@' });
  await page.locator('#input-message').fill('{"to": oops');
  await page.locator('#action button.primary').click();
  await page.locator('.problem').waitFor();
  assert.equal(await page.locator('#input-message').inputValue(), '{"to": oops');
  await act(page, 'correct', { queue: 'mail', id }, { touches: '1 job', fill: { message: '{\n"to": "ann@example.com"\n}' }, sql: 'message => \'{"to": "ann@example.com"}\'' });
  assert.equal(states(t, '{"to": "ann@example.com"}'), 'ready');
  await act(page, 'retry-dead', { queue: 'mail', error: 'invalid' },
    { touches: '1 dead letter', fill: { delay: '1h' }, sql: /retry_dead\('mail', before => '.*', error => 'invalid', max_rows => 1, delay => '1h'\)/ });
  assert.equal(states(t, '{"to": "bob@"}'), 'scheduled');
  await act(page, 'correct', { queue: 'orders', id: 3 }, { touches: '1 dead letter', fill: { payload: '\\x01', out_of_order: 'yes' },
    sql: /push_bytes.*x01.*delete_dead/ });
  assert.equal(t.sql("SELECT payload FROM queen.list_messages('orders', 1); SELECT FROM queen.search_dead('orders')"), '\\x01');
});

test('a discard leaves the letters that came after its preview', async (t) => {
  const page = await openShop(t);

  await page.goto(address('discard-dead', { queue: 'mail', all: 'yes' }));
  assert.match(await page.locator('#action').innerText(), /2 dead letters[^]*cannot be undone[^]*delete_dead/);
  t.sql(`SELECT queen.cancel_job('mail', '${idOf(t, '{"to": "bob@"}')}');
    SELECT queen.fail(message_id, receipt, 'later') FROM queen.dequeue('mail')`);
  assert.deepEqual(await press(page), [true, 'Discarded 1 dead letter.']);
  assert.equal(t.sql("SELECT error FROM queen.search_dead('mail')"), 'later');
});

test('queues, groups and keys', async (t) => {
  const page = await openShop(t);
  const group = { queue: 'orders', group: 'billing' };
  const paused = () => t.sql("SELECT paused FROM queen.list_groups('orders')");

  await act(page, 'skip', { ...group, partition: 'Default' }, { touches: '1 message', sql: "SELECT queen.skip('orders', 'billing', 'Default', 1);" });
  assert.equal(t.sql("SELECT message FROM queen.pop('orders', 'billing')"), '"next"');
  await act(page, 'pause', group, { sql: "SELECT queen.pause('orders', consumer_group => 'billing');" });
  assert.equal(paused(), 't');
  await act(page, 'resume', group, { sql: 'queen.resume' });
  assert.equal(paused(), 'f');
  await page.goto(address('configure', { queue: 'mail', option: 'max_in_flight' }));
  assert.equal(await page.locator('#input-value').inputValue(), '5');
  await act(page, 'configure', { queue: 'mail' }, { fill: { option: 'max_in_flight', value: '9' }, sql: '{"max_in_flight": 9}' });
  assert.equal(t.sql("SELECT options -> 'max_in_flight' FROM queen.describe_queues('mail')"), '9');
  await act(page, 'limit', { queue: 'mail' }, { fill: { key: 'big', max_in_flight: '10' }, sql: '\'big\', \'{"max_in_flight_per_key": 10}\'' });
  assert.equal(t.sql("SELECT options FROM queen.list_key_limits('mail')"), '{"rate_limit_per_key": 7, "max_in_flight_per_key": 10}');
  await act(page, 'limit', { queue: 'mail', key: 'big' }, { fill: { rate_limit: 'default' }, sql: '"max_in_flight_per_key": 10, "rate_interval_per_key": null, "rate_limit_per_key": null' });
  assert.equal(t.sql("SELECT options FROM queen.list_key_limits('mail')"), '{"max_in_flight_per_key": 10}');
  await act(page, 'create-queue', {}, { fill: { queue: 'sms' }, sql: "SELECT queen.create_queue('sms', 'work');" });
  assert.equal(t.sql("SELECT kind FROM queen.describe_queues('sms')"), 'work');
});

test('timers and cron rules', async (t) => {
  const page = await openShop(t);

  await act(page, 'run-timer', { queue: 'orders', timer: 't' }, { touches: '1 timer', sql: 'queen.schedule' });
  await act(page, 'run-cron', { queue: 'orders', timer: 'r' }, { touches: '1 cron rule', sql: 'queen.push' });
  await until(() => t.sql("SELECT message FROM queen.list_messages('orders', 2) ORDER BY 1") === '"rule"\n"timer"');
  await act(page, 'cancel-timer', { queue: 'mail', timer: 't' }, { touches: '1 timer', sql: "SELECT queen.cancel('mail', 't');" });
  await act(page, 'run-cron', { queue: 'mail', timer: 'r' }, { touches: '1 cron rule', sql: 'queen.run_job' });
  await act(page, 'remove-cron', { queue: 'mail', timer: 'r' }, { touches: '1 cron rule', sql: "SELECT queen.unschedule_cron('mail', 'r');" });
  assert.deepEqual([states(t, '"timer"'), states(t, '"rule"')], ['', 'ready']);
});

test('too late is no success, and touches nothing else', async (t) => {
  const page = await openShop(t);
  const id = idOf(t, '"ready"');

  for (const [action, parameters, meanwhile] of [
    ['run-job', { queue: 'mail', id }, "SELECT queen.dequeue('mail', visibility => '1 hour')"],
    ['skip', { queue: 'orders', group: 'billing', partition: 'Default' }, "SELECT queen.skip('orders', 'billing', 'Default')"],
    ['discard-dead', { queue: 'mail', id: 1 }, "SELECT queen.retry_dead('mail', error => 'invalid')"],
    ['run-timer', { queue: 'orders', timer: 't' }, "SELECT queen.cancel('orders', 't')"],
    ['run-cron', { queue: 'mail', timer: 'r' }, `SELECT queen.run_job('mail', '${idOf(t, '"rule"')}')`],
  ]) {
    await page.goto(address(action, parameters));
    t.sql(meanwhile);

    const [succeeded, sentence] = await press(page);

    assert.ok(!succeeded && sentence.endsWith('Nothing was changed.'), `${action}: ${sentence}`);
  }
  assert.deepEqual([states(t, '{}'), states(t, '"rule"')], ['ready\nready', 'ready\nscheduled']);
  assert.equal(t.sql("SELECT message FROM queen.pop('orders', 'billing')"), '"next"');
  await page.goto(address('run-job', { queue: 'mail', id }));
  assert.match(await page.locator('#action').innerText(), /is running/);
  assert.equal(await page.locator('#action button.primary').count(), 0);
});

test('a missing, empty or misspelt filter is refused', async (t) => {
  const page = await openShop(t);

  for (const action of ['discard-dead', 'retry-dead', 'cancel-jobs']) {
    for (const filters of [{}, { all: 'no' }, { delay: '1m' }, { all: 'yes', error: '' }, { key: 'big', eror: 'x' }]) {
      assert.equal((await page.request.get(address(action, { queue: 'mail', ...filters }))).status(), 400);
    }
  }
});

main();
