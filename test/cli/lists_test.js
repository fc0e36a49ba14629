// Lists and a job's page say what is true, on a phone too, and their filters take what people type.
// tier: more
'use strict';

const { assert, literal, main, test, until } = require('./browser');
const { HOSTILE, attempts, confirm, deaths, retries, rowsOf, startWorker, succeed, textOf } = require('./looks');

const AT_ONCE = { environment: { PGOPTIONS: '-c queen.failing_after=0' } };
const PHONE = { viewport: { width: 375, height: 700 } };
const link = (page, within, name) => page.locator(within).getByRole('link', { name }).first();
const follow = async (page, within, name) => page.goto(await link(page, within, name).getAttribute('href'));
const types = (page, within) => page.locator(`${within} .type`).allTextContents();

// Fills in the fields of the page's filter, and sends it.
async function filter(page, fields) {
  for (const [name, value] of Object.entries(fields)) await page.locator(`main form.filters [name=${name}]`).fill(value);
  await Promise.all([page.waitForEvent('load'), page.keyboard.press('Enter')]);
}

// The texts of the cells and buttons that stick out of their card.
const cutOff = (page) => page.locator('.card table:not(.chart *) :is(td, td a)').evaluateAll((all) => all
  .filter((one) => one.getBoundingClientRect().right > one.closest('.card').getBoundingClientRect().right).map((one) => one.textContent));

test('types that fail a third of their jobs are marked, and come before a page of healthy ones', async (t) => {
  const failing = "SET queen.failing_after = 0; SELECT string_agg(concat(message, detail), '') FROM queen.list_problems() WHERE code = 'failing_jobs'";

  t.sql(`SELECT count(queen.enqueue('mail', '1', type => 'A' || n)) FROM generate_series(1, 55) n;
    SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('mail', 55)`);
  // the server takes a share of failures seriously only once it has lasted
  await until(async () => {
    await new Promise((resolve) => setTimeout(resolve, 1000));
    // each round ends with completions, so most attempts never fail
    t.sql(['Y', 'Z'].map((type) => deaths('mail', type, 4, 'no') + attempts('mail', type, 8, 'complete(message_id, receipt)')).join(''));
    return /"Y".*"Z"|"Z".*"Y"/.test(t.sql(failing));
  });
  const page = await t.open('/types', AT_ONCE);

  assert.deepEqual((await rowsOf(page, '#list')).slice(0, 3).map((cells) => cells[0]), ['Y failingmail', 'Z failingmail', 'A1mail']);
});

test('the jobs without a type, and those of the type "other", are listed and cancelled alone', async (t) => {
  const errors = ['ant', 'bee', 'cat', 'dog', 'eel', 'fox'];

  t.sql(`${errors.map((error) => retries('mail', 'Invoice', 3, error)).join('')} ${retries('mail', 'other', 2, 'ant')}
    SELECT queen.enqueue('mail', '"plain"'); SELECT queen.retry(message_id, receipt, '1 hour', 'ant') FROM queen.dequeue('mail')`);
  const page = await t.open('/types');

  for (const [name, count, left] of [['Jobs without a type', 1, '20|20'], [/^other$/, 2, '18|18']]) {
    await page.goto('/types');
    await follow(page, '#list', name);
    assert.deepEqual((await rowsOf(page, 'table.causes')).map((cells) => cells.slice(0, 2).join()), [`ant,${count}`]);
    await follow(page, '.stats', 'Failed attempts');
    assert.equal((await rowsOf(page, '#results')).length, count);
    await follow(page, '#bulk', 'Run the retrying');
    assert.equal(parseInt(await textOf(page, '#touches'), 10), count);
    await page.goBack();
    await follow(page, '#bulk', 'Cancel all');
    await succeed(page);
    assert.equal(t.sql("SELECT count(*), count(queen.job_type(message, headers)) FROM queen.list_jobs('mail')"), left);
  }
});

test('an error is found in any letter case, by lists, counts and actions alike', async (t) => {
  t.sql(deaths('mail', 'A', 2, 'Disk FULL: Überlauf') + deaths('mail', 'A', 1, 'no') + retries('mail', 'A', 3, 'disk full: überlauf') + retries('mail', 'A', 1, 'no'));
  const page = await t.open('/dead?queue=mail');

  for (const error of ['disk Full', 'üBERLAUF']) {
    await page.goto('/dead?queue=mail');
    await filter(page, { error });
    assert.deepEqual([(await rowsOf(page, '#letters')).length, await textOf(page, '#letters .count')], [2, '2']);
    await follow(page, '.page-head', 'Discard all');
    assert.equal(parseInt(await textOf(page, '#touches'), 10), 2);
    assert.equal(t.sql(`SELECT count(*) FROM queen.list_jobs('mail', error => '${error}')`), '0', 'the argument of scripts is exact');
    await page.goto(`/messages?queue=mail&error=${error}`);
    assert.match(await textOf(page, '.tabs'), /Retrying 3 Dead 2/);
  }
  await confirm(page, link(page, '#bulk', 'Cancel all'));
  assert.equal(t.sql("SELECT string_agg(last_error, ' ') FROM queen.list_jobs('mail')"), 'no no');
});

test('filters take values with spaces around them, and links keep those of a name', async (t) => {
  t.sql(`${deaths('mail', 'Invoice', 2, 'timeout')} ${deaths('mail ', 'Invoice', 3, 'timeout')} SELECT queen.collect()`);
  const page = await t.open('/messages?state=%20Dead');

  await filter(page, { queue: ' mail ', type: 'Invoice ' });
  assert.deepEqual(await types(page, '#results'), ['Invoice', 'Invoice']);
  await follow(page, '#bulk', 'Retry all');
  assert.equal(parseInt(await textOf(page, '#touches'), 10), 2);
  for (const [target, fields, within, count] of [['/dead?queue=mail%20', { type: ' Invoice', error: ' timeout ' }, '#letters', 3],
    ['/types', { search: 'invoice ', queue: ' mail' }, '#list', 1], ['/queues', { search: ' MAIL ' }, 'main', 2]]) {
    await page.goto(target);
    await filter(page, fields);
    assert.equal((await rowsOf(page, within)).length, count, target);
  }
});

test('a phone shows a group whose only event has failed, with all its buttons', async (t) => {
  t.sql(`SELECT queen.create_queue('orders'), queen.subscribe('orders', 'invoicing_service'); SELECT queen.push('orders', '1')`);
  await until(() => t.sql("SELECT count(queen.nack(lease, delay => '1 hour', error => 'no')) FROM queen.pop('orders', 'invoicing_service')") === '1');
  t.sql('SELECT queen.collect()');
  const page = await t.open('/queue?name=orders', PHONE);

  assert.equal(await textOf(page, '.stat.ready'), 'Ready 0');
  assert.match(await textOf(page, '.stat.blocked'), /^Blocked 1 .*oldest/);
  assert.doesNotMatch(await textOf(page, '#groups'), /never used/);
  assert.ok(await page.locator('#groups [data-label=Blocked]').isVisible());
  assert.ok(await page.locator('#blocked [data-label=Attempts]').isVisible());
  assert.deepEqual(await cutOff(page), []);
  await link(page, '#charts', '1 day').click();
  await page.waitForURL(/period/);
  await until(async () => (await page.locator('#charts').boundingBox()).y < 100);
});

test("a phone shows that a rule's job has died, and the rule's page pauses and resumes it", async (t) => {
  t.sql(`SELECT queen.create_queue('reports', 'work');
    SELECT queen.declare_cron('reports', 'r' || n, '0 3 1 1 *', '1') FROM generate_series(1, 60) n;
    SELECT queen.declare_cron('reports', key, '0 4 1 1 *', '1') FROM unnest('{nightly,z}'::text[]) key`);
  const page = await t.open('/schedules', PHONE);

  await confirm(page, link(page, '#rules', 'Run now'));
  await until(() => t.sql("SELECT count(queen.fail(message_id, receipt, 'no')) FROM queen.dequeue('reports')") === '1');
  await page.goto('/schedules');
  assert.match(await textOf(page, '#rules tbody tr:first-child'), /^nightly .* ahead of time dead/);
  await page.goto('/cron?queue=reports&key=z');
  assert.match(await textOf(page, '#rule'), /^z 0 4 1 1 \* UTC/);
  await confirm(page, link(page, '#rule', 'Pause'));
  assert.equal(t.sql("SELECT timer_key FROM queen.list_cron_rules('reports') WHERE next_at IS NULL"), 'z');
  await confirm(page, link(page, '#rule', 'Resume'));
  assert.equal(t.sql("SELECT count(*), count(next_at) FROM queen.list_cron_rules('reports')"), '62|62');
});

test('a job that a worker completes right after its signal is not taken for one that never was', async (t) => {
  const id = t.sql("SELECT queen.enqueue('orders', '1')");

  t.sql("SELECT queen.await_step(message_id, receipt, 'approval') FROM queen.dequeue('orders')");
  const page = await t.open(`/message?queue=orders&id=${id}`);

  await confirm(page, link(page, 'main', 'Send the signal'));
  await until(() => t.sql("SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('orders')") === '1');
  await page.reload();
  assert.match(await textOf(page, '.empty'), /^It was completed or removed/);
  await page.goto(`/message?queue=orders&id=${id}`);
  assert.doesNotMatch(await textOf(page, '.empty'), /committed/);
});

test("a job that runs again shows its progress, and its error as an earlier attempt's", async (t) => {
  const progress = literal(JSON.stringify({ queen_progress: { at: 1e14, done: 1500, total: 6000, text: HOSTILE } }));
  const id = t.sql(`SELECT queen.enqueue('mail', '1', headers => ${progress})
    FROM queen.create_queue('mail', 'work', '{"keep_finished": "1 day"}')`);

  t.sql("SELECT queen.retry(message_id, receipt, '0', 'timeout') FROM queen.dequeue('mail'); SELECT queen.enqueue('mail', '2')");
  await startWorker(t, 'mailer');
  const page = await t.open(`/message?id=${id}`);
  const masked = await t.open('/', { args: ['--mask', 'all'] });

  assert.match(await textOf(page, '#why'), /running.* An earlier attempt failed: timeout$/);
  for (const [target, within] of [['/workers', '#processes'], ['/messages?state=running', '#results']]) {
    await page.goto(target);
    await masked.goto(target);
    assert.ok((await textOf(page, within)).includes(`1,500 of 6,000 ${HOSTILE}`), target);
    assert.match(await textOf(masked, within), /1,500 of 6,000 [^<]*$/);
  }
  assert.match(await textOf(page, '#results'), /An earlier attempt failed: timeout/);
  await page.setViewportSize(PHONE.viewport);
  await page.goto('/workers');
  assert.deepEqual(await cutOff(page), []);
  t.sql(`SELECT queen.enqueue('mail', '3'); SELECT queen.retry(message_id, receipt, '0', 'busy') FROM queen.dequeue('mail');
    SELECT queen.complete(message_id, receipt) FROM queen.dequeue('mail')`);
  await page.goto('/messages?state=completed');
  assert.match(await textOf(page, '#results'), /An earlier attempt failed: busy/);
});

main();
