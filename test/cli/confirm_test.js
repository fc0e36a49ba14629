// Each form that can destroy something: what its preview says while somebody types, against what then happens.
// The browser is in Berlin, and the server in UTC.
// tier: more
'use strict';

const { test, main, assert, until } = require('./browser');
const { assertFitsPhone, deaths, press, retries, succeed, textOf } = require('./looks');

const address = (action, parameters) => `/action?${new URLSearchParams({ do: action, ...parameters, back: '/queues' })}`;
const open = (t, action, parameters, options = {}) => t.open(address(action, parameters), { timezoneId: 'Europe/Berlin', ...options });
const pushes = (count, from = 1) => `SELECT count(queen.push('orders', to_jsonb(n), partition => (n % 3)::text)) FROM generate_series(${from}, ${from + count - 1}) n;`;
const consume = (t, group) => t.sql(`SELECT count(queen.ack(lease)) FROM (SELECT DISTINCT lease FROM queen.pop('orders', '${group}', 1000, max_partitions => 10)) l`);
const lag = (t) => t.sql("SELECT lag FROM queen.list_groups('orders') WHERE consumer_group = 'billing'");
const retained = (t) => t.sql("SELECT coalesce(sum(messages), 0) FROM queen.list_partitions('orders')");
const jobs = (t, state) => t.sql(`SELECT sum(count) FROM queen.count_jobs('mail', '${state}')`);
const LOG = "SELECT queen.create_queue('orders'), queen.subscribe('orders', 'billing');";
const GROUP = { queue: 'orders', group: 'billing' };
const FLOW = `SELECT count(*) FROM queen.enqueue_flow('[{"queue": "mail", "name": "a", "message": "a"},
  {"queue": "books", "name": "b", "message": "b", "needs": ["a"], "headers": {"queen_type": "Bind"}},
  {"queue": "books", "name": "c", "message": "c", "needs": ["a"], "on_failure": "run", "headers": {"queen_type": "Report"}}]');`;

// Types into a field, and returns what the form then says.
async function type(page, name, text) {
  await page.locator(`#input-${name}`).fill(text);
  await page.locator('#action:not([aria-busy=true])').waitFor();
  return textOf(page, '#action');
}

// Presses the button of a form that must come back undone, and returns what it then says.
async function refused(page) {
  await page.locator('#action button.primary').click();
  await page.locator('#action .problem').waitFor();
  return textOf(page, '#action');
}

const cleanUp = (t, isDone) => until(() => {
  t.sql('CALL queen.maintain()');
  return isDone();
});
const isRed = async (page) => await page.locator('#action button.danger').count() === 1;

test('a shorter retention shows what it deletes, and a longer one nothing', async (t) => {
  t.sql(LOG + pushes(20));
  consume(t, 'billing');
  t.sql(`${pushes(50, 21)} SELECT pg_sleep(1.1)`);

  const page = await open(t, 'configure', { queue: 'orders', option: 'retention' });

  assert.match(await textOf(page, '#help-value'), /^Deletes messages of that age, consumed or not\. It takes a duration.* restores off/);
  let text = await type(page, 'value', '1s');
  assert.match(text, /70 messages.*yet to complete 50 of these.*will be deleted, and that cannot be undone.*New retention 00:00:01/);
  assert.doesNotMatch(text, /change it back/);
  assert.ok(await isRed(page));
  assert.match(await textOf(page, '#sample'), /unread/);
  await assertFitsPhone(page);
  assert.match(await type(page, 'value', ' 7 Days'), /0 messages.*New retention 7 days/);
  assert.equal(await page.locator('#sample').count(), 0);
  text = await type(page, 'value', 'Off');
  assert.match(text, /you can change it back/);
  assert.ok(!await isRed(page));
  text = await type(page, 'value', 'soon');
  assert.match(text, /invalid value "soon" for retention It takes a duration/);
  assert.doesNotMatch(text, /change it back|SELECT/);
  assert.match(await type(page, 'value', '7 '), /Add a unit/);

  await type(page, 'value', '1s');
  t.sql(`${pushes(30, 71)} SELECT pg_sleep(1.1)`);
  assert.match(await refused(page), /more than was shown.*100 messages.*yet to complete 80 of/);
  assert.equal(retained(t), '100');
  await succeed(page);
  await cleanUp(t, () => retained(t) === '0');
});

test('completed_retention and group_expiry spare what a group needs', async (t) => {
  t.sql(LOG + pushes(20));
  consume(t, 'billing');
  t.sql(`${pushes(9, 21)} SELECT pg_sleep(1.1)`);

  const page = await open(t, 'configure', { queue: 'orders', option: 'completed_retention' });
  const text = await type(page, 'value', '0');

  assert.match(text, /up to 20 messages/);
  assert.doesNotMatch(text, /yet to complete/);
  await succeed(page);
  await cleanUp(t, () => retained(t) === '9');
  await page.goto(address('configure', { queue: 'orders', option: 'group_expiry' }));
  assert.match(await type(page, 'value', '1 day'), /0 messages/);
  assert.match(await type(page, 'value', '1s'), /up to 9 messages.*yet to complete 9 of.*idle for that long/);
});

test('dead_retention and keep_finished', async (t) => {
  t.sql(`SELECT queen.create_queue('mail', 'work', '{"keep_finished": "1 day"}'); ${FLOW}
    SELECT queen.fail(message_id, receipt, 'old') FROM queen.dequeue('mail'); ${deaths('mail', 'Old', 4, 'old')} ${deaths('mail', 'New', 3, 'new')}
    UPDATE queen.dead_letters SET dead_at = dead_at - interval '2 days' WHERE error = 'old';
    SELECT queen.enqueue('mail', '1'); SELECT queen.complete(message_id, receipt) FROM queen.dequeue('mail')`);

  const page = await open(t, 'configure', { queue: 'mail', option: 'dead_retention' });

  assert.match(await type(page, 'value', '1d'), /5 dead letters to delete now 4 Old, 1 without a type.*1 other job will die.*Bind/);
  await succeed(page);
  await cleanUp(t, () => jobs(t, 'dead') === '3');
  await page.goto(address('configure', { queue: 'mail', option: 'keep_finished' }));
  assert.match(await type(page, 'value', 'OFF'), /1 finished job.*cannot be undone/);
  await page.goto(address('configure', { queue: 'mail', option: 'message_ttl' }));
  assert.match(await type(page, 'value', '1h'), /not done within 01:00:00 is deleted/);
});

test('values as people type them', async (t) => {
  t.sql(`SELECT queen.create_queue('mail', 'work', '{"retry_delay_max": "1h"}')`);

  const page = await t.open('/queues');

  for (const [option, typed, value] of [
    ['max_delivery_attempts', '7 ', '7'], ['max_in_flight', '10,000', '10000'], ['max_in_flight', ' Off', 'off'], ['notify', 'Yes', 'true'],
    ['on_expiry', 'Dead', 'dead'], ['visibility_timeout', '1H 30M', '01:30:00'], ['visibility_timeout', 'Default', '00:00:30'],
    ['retry_delay_base', '2 hours', '02:00:00'],
  ]) {
    await page.goto(address('configure', { queue: 'mail', option }));
    assert.ok((await type(page, 'value', typed)).includes(`New ${option} ${value}`), typed);
    await succeed(page);
    assert.equal(t.sql(`SELECT options ->> '${option}' FROM queen.describe_queues('mail')`), value);
  }
  assert.equal(t.sql("SELECT options ->> 'retry_delay_max' FROM queen.describe_queues('mail')"), '02:00:00');
  await page.goto(address('configure', { queue: 'mail', option: 'max_in_flight' }));
  assert.match(await type(page, 'value', '1,5'), /invalid value "1,5" for max_in_flight It takes a whole number, or off/);

  const helps = new Set();
  const options = t.sql("SELECT name FROM queen.list_options('mail')").split('\n');

  for (const option of options) {
    await page.goto(address('configure', { queue: 'mail', option }));
    helps.add((await textOf(page, '#help-value')).split('. It takes')[0]);
  }
  assert.equal(helps.size, options.length);
});

test('a move to the end skips what it has shown, and one Enter does not do it', async (t) => {
  t.sql(LOG + pushes(30));

  const page = await open(t, 'move-group', GROUP);

  assert.match(await type(page, 'position', 'now'), /30 skipped.*this skips messages. It is refused unless you allow a gap/);
  assert.match(await type(page, 'position', ' End'), /to the end.*30 messages \(30 skipped, 0 delivered again\).*Among them.*skipped/);
  await page.keyboard.press('Enter');
  assert.equal(await page.evaluate('document.activeElement.textContent'), 'Move the group');
  assert.equal(lag(t), '30');
  t.sql(pushes(7, 31));
  await page.keyboard.press('Enter');
  await page.locator('#flash.ok').waitFor();
  assert.equal(t.sql("SELECT string_agg(message::text, ' ' ORDER BY message) FROM queen.pop('orders', 'billing', 100, max_partitions => 10)"),
    '31 32 33 34 35 36 37');
});

test('a time is read in the zone in which the pages print it', async (t) => {
  t.sql(`${LOG + pushes(12)} SELECT pg_sleep(1.1); ${pushes(30, 13)}`);
  const printed = t.sql(`SELECT to_char(min(enqueued_at) AT TIME ZONE 'Europe/Berlin', 'YYYY-MM-DD HH24:MI:SS')
    FROM queen.list_messages('orders') WHERE message::integer > 12`);

  consume(t, 'billing');
  for (const timezoneId of ['Asia/Calcutta', 'America/St_Johns']) {
    const page = await open(t, 'move-group', GROUP, { timezoneId });

    await type(page, 'position', '2026-01-31 09:00');
    assert.equal(await textOf(page, '#facts time'), '2026-01-31 09:00:00');
  }

  const page = await open(t, 'move-group', GROUP);

  await page.getByText('Times are in Europe/Berlin, unless').waitFor();
  for (const typed of ['1h', '1 Hour ago', '60m ago', 'BEGINNING'])
    assert.match(await type(page, 'position', typed), /42 messages \(0 skipped, 42 delivered again\)/, typed);
  assert.match(await type(page, 'position', '2999-01-01'), /in the future/);
  assert.equal(await page.evaluate("getComputedStyle(document.getElementById('buttons')).position"), 'static');
  assert.match(await type(page, 'position', '05.01.2027 15:00'), /could begin with the day or the month/);
  for (const twice of ['2026-10-25 02:30:00+0200', '2026-10-25 02:30:00+0100']) {
    await type(page, 'position', twice);
    assert.equal(await textOf(page, '#facts time'), twice);
  }
  assert.match(await type(page, 'position', 'last week'), /invalid value "last week" for "Move to"/);
  assert.match(await type(page, 'position', printed), /30 messages \(0 skipped, 30 delivered again\)/);
  assert.equal(await textOf(page, '#facts time'), printed);
  await succeed(page);
  assert.equal(lag(t), '30');
});

test('a replay from before what is retained is incomplete', async (t) => {
  t.sql(`${LOG + pushes(5)} SELECT queen.configure('orders', '{"retention": 0}')`);
  await cleanUp(t, () => retained(t) === '0');
  t.sql(`SELECT queen.configure('orders', '{"retention": "off"}'); ${pushes(4)}`);
  consume(t, 'billing');

  const page = await open(t, 'move-group', GROUP);

  assert.match(await type(page, 'position', '1 day'), /4 delivered again.*This replay is incomplete.*unless you allow a gap.*Deleted up to/);
  assert.match(await refused(page), /yes for "Allow a gap"/);
  await page.locator('#input-allow_gap').selectOption('yes');
  await page.locator('#sql').getByText('allow_gap').waitFor();
  await succeed(page);
  assert.equal(lag(t), '4');
  await page.goBack();
  await page.locator('#action').waitFor();
});

test('what is sent before its preview has come is only shown', async (t) => {
  t.sql(LOG + pushes(30));
  for (const javaScriptEnabled of [true, false]) {
    const page = await open(t, 'move-group', GROUP, { javaScriptEnabled });

    await page.route('**/action?*', (route) => (route.request().postData()?.includes('preview=yes') ? undefined : route.continue()));
    await page.locator('#input-position').fill('end');
    assert.match(await refused(page), /Nothing was changed yet.*30 skipped/);
    assert.equal(lag(t), '30');
  }
});

test('cancelling names the cron rules whose runs it skips', async (t) => {
  t.sql(`${retries('mail', 'Send', 3, 'timeout')} SELECT queen.declare_cron('mail', 'nightly', '@every 24h', '1')`);

  const rule = () => t.sql("SELECT message_id FROM queen.list_cron_rules('mail')");
  const first = rule();
  const page = await open(t, 'cancel-job', { queue: 'mail', id: first });

  assert.match(await textOf(page, '#action'), /skips the next run of 1 cron rule: "nightly".*each repeat skips another/);
  await page.goto(address('cancel-jobs', { queue: 'mail', state: 'retrying' }));
  assert.doesNotMatch(await textOf(page, '#action'), /cron/);
  await page.goto(address('run-jobs', { queue: 'mail', state: 'scheduled' }));
  assert.match(await textOf(page, '#action'), /moves the next run of 1 cron rule/);
  await page.goto(address('cancel-jobs', { queue: 'mail', all: 'yes' }));
  assert.match(await textOf(page, '#action'), /4 jobs.*skips the next run of 1 cron rule: "nightly"/);
  assert.deepEqual(await press(page), [true, 'Cancelled 4 jobs.']);
  assert.notEqual(rule(), first);
  assert.equal(jobs(t, 'scheduled, retrying'), '1');
});

test('cancelling and running leave the jobs that came, or began to match, after the preview', async (t) => {
  t.sql(`${retries('mail', 'Send', 3, 'timeout')} SELECT queen.enqueue('mail', '"healthy"')`);

  const page = await open(t, 'cancel-jobs', { queue: 'mail', state: 'retrying' });

  assert.equal(await textOf(page, '#touches'), '3 jobs (3 retrying)');
  t.sql(`SELECT queen.retry(message_id, receipt, '1 hour', 'later') FROM queen.dequeue('mail'); ${retries('mail', 'Send', 2, 'later')}
    SELECT queen.cancel_job('mail', message_id) FROM queen.list_jobs('mail', error => 'timeout', max_rows => 1)`);
  assert.deepEqual(await press(page), [true, 'Cancelled 2 jobs.']);
  assert.equal(t.sql("SELECT string_agg(last_error, ' ') FROM queen.list_jobs('mail')"), 'later later later');

  await page.goto(address('run-jobs', { queue: 'mail', state: 'scheduled, retrying' }));
  t.sql("SELECT queen.enqueue('mail', '\"tomorrow\"', delay => '1 day')");
  assert.match(await type(page, 'delay', 'in 10 Min'), /4 jobs.*Delay 00:10:00/);
  await type(page, 'delay', '');
  t.sql("SELECT queen.enqueue('mail', '\"next week\"', delay => '7 days')");
  assert.deepEqual(await press(page), [true, '4 jobs can run now.']);
  assert.equal(t.sql("SELECT message FROM queen.list_jobs('mail', 'scheduled')"), '"next week"');
});

test('jobs that were enqueued before the preview, and commit after it, make it ask again', async (t) => {
  const producer = t.connect('producer');

  t.sql("SELECT queen.enqueue('mail', '1')");
  await producer("BEGIN; SELECT queen.enqueue('mail', '2'), queen.enqueue('mail', '3')");

  const page = await open(t, 'cancel-jobs', { queue: 'mail', all: 'yes' });

  assert.equal(await textOf(page, '#touches'), '1 job (1 ready)');
  await producer('COMMIT');
  assert.match(await refused(page), /more than was shown.*3 jobs/);
  assert.deepEqual(await press(page), [true, 'Cancelled 3 jobs.']);
});

test('jobs that were shown are cancelled through their next attempts', async (t) => {
  t.sql(retries('mail', 'Send', 4, 'timeout'));

  const page = await open(t, 'cancel-jobs', { queue: 'mail', state: 'retrying', error: 'timeout' });

  t.sql(`SELECT queen.run_job(queue, message_id) FROM queen.list_jobs('mail'); SELECT queen.dequeue('mail', visibility => '1h');
    SELECT queen.retry(message_id, receipt, '1 hour', 'refused') FROM queen.dequeue('mail', 2)`);
  assert.deepEqual(await press(page), [true, 'Cancelled 4 jobs.']);
});

test('of very many failing jobs, the preview says which may get away or join', async (t) => {
  t.sql(`${retries('mail', 'Send', 1000, 'timeout').repeat(5)} ${retries('mail', 'Send', 1, 'timeout')}`);

  const receipt = t.sql("SELECT FROM queen.enqueue('mail', '1'); SELECT format('%L, %L', message_id, receipt) FROM queen.dequeue('mail', visibility => '1h')");
  const page = await open(t, 'cancel-jobs', { queue: 'mail', state: 'retrying' });

  assert.match(await textOf(page, '#action'), /5,001 jobs.*run again before you confirm are left alone.*Up to 1 that are running now/);
  t.sql(`SELECT queen.retry(${receipt}, '1 hour', 'timeout'); ${retries('mail', 'Send', 7, 'later')}`);
  assert.deepEqual(await press(page), [true, 'Cancelled 5,002 jobs.']);
});

test('what cannot be counted again is not done unasked', async (t) => {
  t.sql(LOG + pushes(5));

  const page = await open(t, 'purge', { queue: 'orders' }, { args: ['--timeout', '15s'] });
  const admin = t.connect('admin');

  await admin('BEGIN; LOCK queen.log_starts');
  assert.match(await refused(page), /more than was shown.*an unknown number of messages/);
  await admin('COMMIT');
  assert.equal(retained(t), '5');
});

test('discarding and cancelling name the jobs that need these', async (t) => {
  t.sql(`${deaths('mail', 'Send', 20, 'boom')} ${FLOW}`);

  const id = t.sql("SELECT message_id FROM queen.list_jobs('mail', 'ready')");
  const named = /1 other job will die.*: Bind \w+ of queue "books".*1 other job will go on without.*: Report \w+ of queue "books"/;
  const page = await open(t, 'cancel-job', { queue: 'mail', id });

  assert.match(await textOf(page, '#action'), named);
  await page.goto(address('purge', { queue: 'mail' }));
  assert.match(await textOf(page, '#action'), named);
  await page.goto(address('cancel-jobs', { queue: 'books', all: 'yes' }));
  assert.match(await textOf(page, '#action'), /These jobs wait for 1 other job.*of queue "mail"/);
  t.sql("SELECT queen.fail(message_id, receipt, 'boom') FROM queen.dequeue('mail')");
  await page.goto(address('discard-dead', { queue: 'mail', type: 'Send' }));
  assert.doesNotMatch(await textOf(page, '#action'), /other job/);
  for (const selection of [{ id }, { all: 'yes' }]) {
    await page.goto(address('discard-dead', { queue: 'mail', ...selection }));
    assert.match(await textOf(page, '#action'), /1 other job will die.*: Bind/);
  }
  await succeed(page);
  await until(() => t.sql("SELECT string_agg(message || ' ' || state, ', ' ORDER BY message) FROM (SELECT message #>> '{}' AS message, state FROM queen.list_jobs('books')) j") === 'b dead, c ready');
});

test('a purge counts what it deletes, and asks again if that has grown', async (t) => {
  t.sql(`${retries('mail', 'Send', 3, 'timeout')} SELECT queen.enqueue('mail', '1', delay => '1 day'),
    queen.schedule('mail', 't', '2', delay => '1 day'), queen.declare_cron('mail', 'r', '@every 24h', '3')`);

  const page = await open(t, 'purge', { queue: 'mail' });

  assert.equal(await textOf(page, '#touches'), '4 jobs (1 scheduled, 3 retrying)');
  t.sql("SELECT queen.enqueue('mail', '4')");
  assert.match(await refused(page), /more than was shown.*5 jobs.*What arrives until you confirm goes too/);
  t.sql("SELECT queen.enqueue('mail', '5')");
  await succeed(page);
  assert.equal(t.sql("SELECT string_agg(timer_key, ' ' ORDER BY timer_key), count(*) FROM queen.list_jobs('mail')"), 'r t|2');
});

test('a correction outlasts the end of the login', async (t) => {
  t.sql(deaths('mail', 'Send', 1, 'boom'));

  const page = await open(t, 'correct', { queue: 'mail', id: t.sql("SELECT message_id FROM queen.list_jobs('mail')") });

  await page.context().clearCookies();
  assert.match(await type(page, 'message', '{"order": 2}'), /Your session has ended/);
  await page.locator('#action button.primary').click();
  await page.locator('[name=token]').fill(new URL(t.server.address).searchParams.get('token'));
  await page.keyboard.press('Enter');
  await page.locator('#sql').getByText('{"order": 2}').waitFor();
  assert.equal(jobs(t, 'dead'), '1');
  await succeed(page);
  assert.equal(t.sql("SELECT message FROM queen.list_jobs('mail', 'ready')"), '{"order": 2}');
});

main();
