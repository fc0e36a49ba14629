// The page of dead letters.
// tier: more
'use strict';

const fs = require('node:fs');
const { test, main, assert, literal } = require('./browser');
const { succeed } = require('./looks');

const HOSTILE = '=1+1<img src=x onerror=alert(1)>\'"&x=\x1b[2J';
const TENANT = '6f1c9a52-31c8-4f4e-9c1d-2b7a0e4f8d10';

// Makes count dead jobs, whose messages are {"n": 1} and so on; error is an expression of message.
function kill(t, queue, error, count = 1, environment = {}) {
  t.sql(`SELECT queen.create_queue(${literal(queue)}, 'work', '{"max_delivery_attempts": 1}');
    SELECT count(queen.enqueue(${literal(queue)}, jsonb_build_object('n', n))) FROM generate_series(1, ${count}) n;
    DO $$ BEGIN WHILE EXISTS (SELECT FROM queen.dequeue(${literal(queue)}) d WHERE queen.retry(message_id, receipt, error => ${error})) LOOP END LOOP; END $$`,
  environment);
}

const errors = (t, queue, environment) => t.sql(`SELECT error FROM queen.search_dead(${literal(queue)})`, environment);
const texts = (page, selector) => page.locator(selector).allInnerTexts();
const click = (within, name) => within.getByRole('link', { name, exact: true }).click();

async function confirm(page, touches) {
  assert.equal(await page.locator('#touches').innerText(), touches);
  await succeed(page);
}

async function download(page, name) {
  const [file] = await Promise.all([page.waitForEvent('download'), click(page, name)]);

  return [file.suggestedFilename(), fs.readFileSync(await file.path(), 'utf8')];
}

test('causes of all queues, and retrying or discarding one', async (t) => {
  const page = await t.open('/dead');

  await page.getByText('No dead letters').waitFor();
  kill(t, 'mail', "'timeout after ' || (message ->> 'n') || '00 ms'", 4);
  kill(t, 'mail', "'invalid address'", 2);
  kill(t, 'sms', "'invalid address'");
  await page.reload();

  const mail = page.getByRole('region', { name: 'mail' });

  assert.deepEqual(await texts(mail, 'td.number'), ['4', '2']);
  assert.deepEqual(await mail.locator('td rect').evaluateAll((bars) => bars.map((bar) => bar.getAttribute('width'))), ['100%', '50%']);
  assert.equal(await mail.locator('time').count(), 4);
  await click(mail.getByRole('row', { name: 'timeout' }), 'Retry');
  await confirm(page, '4 dead letters');
  await click(mail, 'Discard');
  await confirm(page, '2 dead letters');
  assert.equal(t.sql("SELECT count FROM queen.count_jobs('mail', 'ready')"), '4');
  assert.deepEqual([errors(t, 'mail'), errors(t, 'sms')], ['', 'invalid address']);
});

test('the letters of a cause: pages, search, and actions for one or some', async (t) => {
  kill(t, 'mail', "'other'");
  kill(t, 'mail', "'timeout'", 53);

  const page = await t.open('/dead');
  const letter = (n) => page.locator('#letters').getByRole('row', { name: `{"n": ${n}}` });

  await click(page, 'timeout');
  await letter(50).waitFor();
  await click(page, 'Next');
  await letter(51).waitFor();
  assert.deepEqual(await texts(page, '#letters td a code'), ['{"n": 51}', '{"n": 52}', '{"n": 53}']);
  await click(letter(51), 'Correct');
  await page.getByLabel('Message', { exact: true }).fill('{"n": "right"}');
  await confirm(page, '1 job');
  await click(letter(52), 'Retry');
  await confirm(page, '1 dead letter');
  assert.equal(t.sql("SELECT message FROM queen.list_jobs('mail', 'ready') ORDER BY 1"), '{"n": "right"}\n{"n": 52}');
  await click(page, 'First');
  await letter(2).getByRole('checkbox').check();
  await letter(3).getByRole('checkbox').check();
  await page.getByRole('button', { name: 'Discard selected' }).click();
  await confirm(page, '2 dead letters');
  await page.getByLabel('Message contains').fill('1');
  await page.getByRole('button', { name: 'Search' }).click();
  await page.waitForURL(/search/);
  await page.goto(await page.locator('.causes a').first().getAttribute('href'));
  assert.equal(await page.getByLabel('Message contains').inputValue(), '1');
  await click(page, 'Discard all that match');
  await confirm(page, '1 dead letter');
  await page.getByText('No dead letter matches').waitFor();
  assert.equal(errors(t, 'mail').split('\n').length, 49);
  await page.goto('/dead?queue=mail&search={oops');
  assert.match(await page.locator('#causes .problem').innerText(), /json/);
});

test('more queues and causes than a page has', async (t) => {
  t.sql(`SELECT queen.enqueue('q' || lpad(q::text, 2, '0'), to_jsonb(repeat('x', n))) FROM generate_series(1, 11) q, generate_series(1, 22) n;
    SELECT queen.fail(message_id, receipt, 'e' || (message #>> '{}')) FROM queen.describe_queues() q, queen.dequeue(q.queue, 22)`);

  const page = await t.open('/dead');

  assert.equal(await page.getByRole('region').count(), 10);
  await click(page, 'Next');
  await page.waitForURL(/from/);
  assert.deepEqual(await texts(page, 'td.number'), ['1', '1', '1', '1', '1', '17']);
  assert.equal(await page.getByRole('row', { name: 'Other causes' }).getByRole('link').count(), 1);
  await click(page, 'Other causes');
  await page.waitForURL(/causes/);
  assert.equal(await page.locator('.causes tbody tr').count(), 22);
});

test('names, messages and errors stay text, in the page and in downloads', async (t) => {
  const queue = '../=<b>"é\u202e&queue=x';

  kill(t, queue, literal(HOSTILE));
  t.sql(`SELECT queen.enqueue(${literal(queue)}, ${literal(`[12345678901234567890.10, ${JSON.stringify(HOSTILE)}]`)});
    SELECT queen.enqueue_bytes(${literal(queue)}, '\\x00ff');
    SELECT queen.fail(message_id, receipt, '@SUM(A1)') FROM queen.dequeue(${literal(queue)}, 2)`);

  const page = await t.open('/dead');

  await click(page, 'Show the letters');
  assert.match(await page.locator('#letters').innerText(), /<img src=x onerror=alert\(1\)>'"&x=\\x1b[^]*\\000\\377/);
  assert.equal(await page.locator('main img, main h1 b').count(), 0);

  const [name, csv] = await download(page, 'CSV');
  const [, ndjson] = await download(page, 'NDJSON');

  assert.match(name, /^dead-\w+\.csv$/);
  assert.match(csv, /^\ufeffqueue,dead_id,[^]*'=1\+1[^]*'@SUM/);
  assert.doesNotMatch(csv, /,"?[=@]/);
  assert.deepEqual(ndjson.trim().split('\n').map((line) => JSON.parse(line).error), [HOSTILE, '@SUM(A1)', '@SUM(A1)']);
  assert.ok(ndjson.includes('12345678901234567890.10'));
  await click(page.locator('.causes').getByRole('row', { name: '<img' }), 'Discard');
  await confirm(page, '1 dead letter');
  assert.equal(errors(t, queue), '@SUM(A1)\n@SUM(A1)');
});

test('few rights, a second tenant, and --read-only', async (t) => {
  t.sql(`CREATE ROLE worker LOGIN; SELECT queen.grant_producer('worker');
    CREATE ROLE tenant LOGIN; ALTER ROLE tenant SET queen.tenant = '${TENANT}'; SELECT queen.grant_admin('tenant')`);
  kill(t, 'mail', "'theirs'");
  kill(t, 'mail', "'mine'", 1, { PGUSER: 'tenant' });

  const worker = await t.open('/dead', { environment: { PGUSER: 'worker' } });

  for (const target of ['/dead', '/dead?queue=mail', '/dead/download?queue=mail&format=csv']) {
    assert.equal((await worker.goto(target)).status(), 403);
    assert.match(await worker.locator('main').innerText(), /reader right/);
  }

  const tenant = await t.open('/dead?queue=mail', { args: ['--read-only'], environment: { PGUSER: 'tenant' } });

  assert.deepEqual(await texts(tenant, '.causes a'), ['mine']);
  assert.equal(await tenant.locator('main a[href*="/action"], main [name=do], main [type=checkbox]').count(), 0);
  assert.equal(JSON.parse((await download(tenant, 'NDJSON'))[1]).error, 'mine');
});

main();
