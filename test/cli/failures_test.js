// Job types, their failures and their workers on the pages.
// tier: more
'use strict';

const { assert, main, test, until } = require('./browser');
const { HOSTILE, attempts, completions, deaths, retries, rowsOf, startWorker, succeed, textOf, tilesOf } = require('./looks');

const AT_ONCE = { environment: { PGOPTIONS: '-c queen.failing_after=0' } };
const COLLECT = 'SELECT queen.collect();';
const follow = async (page, within, name) => page.goto(await page.locator(within).getByRole('link', { name }).first().getAttribute('href'));
const types = (page, within) => page.locator(`${within} .type`).allTextContents();
const sum = (rows, column) => rows.reduce((total, cells) => total + (Number(cells[column]) || 0), 0);

test('the overview names a failing type, one click shows its jobs by cause, and a cause is cancelled after a sample', async (t) => {
  t.sql(completions('mail', 'Receipt', 30) + retries('mail', 'Receipt', 1, 'timeout') + retries('mail', 'Invoice', 4, 'timeout')
    + deaths('mail', 'Invoice', 2, 'no address') + retries('mail', 'Invoice', 3, 'no tax rate') + COLLECT);
  const page = await t.open('/', AT_ONCE);

  assert.match(await textOf(page, '.finding:has-text("Invoice")'), /^Invoice is failing no tax rate Began .+ · queue mail · 9 failures/);
  assert.doesNotMatch(await textOf(page, '#attention'), /Receipt/);
  await follow(page, '#attention', 'Its jobs');
  assert.deepEqual(await types(page, '#results'), Array(9).fill('Invoice'));
  assert.deepEqual((await rowsOf(page, '#causes')).map((cells) => cells.slice(0, 2).join()), ['timeout,4', 'no tax rate,3', 'no address,2']);
  await follow(page, '#causes', 'Cancel');
  assert.deepEqual(await types(page, '#sample'), Array(4).fill('Invoice'));
  await succeed(page);
  await page.goto('/messages?state=retrying');
  assert.deepEqual((await rowsOf(page, '#causes')).map((cells) => cells.slice(0, 2).join()), ['no tax rateInvoice,3', 'timeoutReceipt,1']);
  for (const [target, button, count] of [['/messages?queue=mail&state=retrying&type=Invoice', 'Run all now', 3],
    ['/dead?queue=mail&type=Invoice', 'Retry all', 2], ['/dead?queue=mail&search=2', 'Discard all', 1]]) {
    await page.goto(target);
    await follow(page, 'main', button);
    assert.deepEqual(await types(page, '#sample'), Array(count).fill('Invoice'), button);
  }
  t.sql(`${attempts('eager', 'Call', 6, "retry(message_id, receipt, '0', 'busy')")}
    SELECT queen.enqueue('eager', '0', headers => '{"queen_type": "Call"}')`);
  await page.goto('/');
  await follow(page, '.finding:has-text("Call is failing")', 'Its jobs');
  assert.equal((await types(page, '#results')).length, 6, 'retries that are due, but not the new job');
  await follow(page, '#causes', 'Cancel');
  assert.match(await textOf(page, '#touches'), /^6 jobs/);
  t.sql(attempts('sms', 'Text', 12, "postpone(message_id, receipt, '1 hour')"));
  await page.goto('/');
  await follow(page, '.finding:has-text("Text is only being postponed")', 'Its jobs');
  assert.equal((await types(page, '#results')).length, 12);
});

test('a search among failed jobs finds those that were put off, and its buttons touch nothing else', async (t) => {
  t.sql(`${retries('mail', 'Invoice', 2, 'timeout')} SELECT queen.run_job(queue, message_id, delay => '1 day') FROM queen.list_jobs('mail');
    ${retries('mail', 'Invoice', 2, 'timeout')} ${deaths('mail', 'Invoice', 2, 'timeout')} ${completions('mail', 'Invoice', 1)}
    SELECT queen.enqueue('mail', '{"order": 2}', delay => '1 day')`);
  const page = await t.open('/messages?queue=mail&state=failed', { viewport: { width: 1280, height: 600 } });

  assert.match(await textOf(page, '#causes'), /^Retrying jobs.*Share Last.*Scheduled retries by cause 2.*Share Last.*Dead jobs.*First Last/);
  assert.match(await textOf(page, '.tabs'), /Dead 2 Completed Cancelled$/);
  await page.goto('/messages?state=failed&search=2');
  assert.equal((await rowsOf(page, '#results')).length, 3);
  await follow(page, '#bulk', 'mail');
  const list = page.url();

  for (const [button, count] of [['Retry the dead', 1], ['Run the retrying', 1], ['Run the scheduled', 1], ['Cancel all', 3]]) {
    await page.goto(list);
    await follow(page, '#bulk', button);
    assert.equal(parseInt(await textOf(page, '#touches'), 10), count, button);
  }
  assert.ok((await page.locator('#action button.primary').boundingBox()).y < 570, 'the button is in sight');
  await succeed(page);
  assert.equal(t.sql("SELECT count(*), count(last_error) FROM queen.list_jobs('mail')"), '4|3');
});

test("a framework's job shows long arguments, and a limit of attempts only if queen decides", async (t) => {
  const args = ['gid://shop/Order/50', { email: 'ann42@example.com', locale: 'en', copies: 2 }];
  const page = await t.open('/');

  for (const [message, headers, shown] of [[{ task: 'celery', args }, { kombu: {} }, /^0$/],
    [{ job_class: 'InvoiceJob', arguments: args }, {}, /^0$/], [{ task: 'django', args }, {}, /^0 of \d+$/]]) {
    await page.goto(`/message?id=${t.sql(`SELECT queen.enqueue('mail', '${JSON.stringify(message)}', headers => '${JSON.stringify(headers)}')`)}`);
    assert.match(await textOf(page, 'dt:text-is("Attempts") + dd'), shown);
  }
  await page.goto('/messages?queue=mail');
  assert.equal(await page.locator('.lead, .lead > a').evaluateAll(
    (all) => all.some((box) => box.scrollWidth > box.clientWidth || box.scrollHeight > box.clientHeight)), false);
});

test('types are searched and paged, and one has its chart, times and causes; names and errors stay text', async (t) => {
  const name = `=1+1${HOSTILE}\x1b[2J`;
  const shown = name.replace('\x1b', '\\x1b');

  t.sql(`SELECT count(queen.enqueue('mail', '1', headers => jsonb_build_object('queen_type', 'T' || n))) FROM generate_series(100, 159) n;
    SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('mail', 60);
    ${completions('mail', name, 2)} ${deaths('mail', name, 9, name)}
    SELECT queen.enqueue('mail', '{"job_class": "OldJob", "job_id": "${'1'.repeat(5000)}", "arguments": [7]}');
    SELECT queen.retry(message_id, receipt, '1 hour', 'untyped') FROM queen.dequeue('mail'); ${COLLECT}`);
  const page = await t.open('/types', AT_ONCE);

  assert.deepEqual((await rowsOf(page, '#list'))[0].slice(0, 5), [`${shown} failingmail`, '', '2', '9', '9']);
  await follow(page, '#list', 'Next');
  assert.equal((await rowsOf(page, '#list')).length, 12);
  await follow(page, '#list', 'Jobs without a type');
  await follow(page, '#type', 'the jobs of the whole queue');
  assert.match(await textOf(page, '#results'), /OldJob \[7\].*untyped/);
  await page.goto('/types?search=t14&order=run');
  assert.equal((await rowsOf(page, '#list')).length, 10);
  await page.goto('/queue?name=mail');
  await follow(page, '#types', shown);
  assert.deepEqual(await tilesOf(page), { 'Completed': '2', 'Failed attempts': '9', 'Died': '9', 'Postponed': '0' });
  assert.deepEqual([sum(await rowsOf(page, '.chart'), 2), sum(await rowsOf(page, '#runs'), 2)], [9, 11]);
  assert.match(await textOf(page, '#runs .percentiles'), /^Median \d.* p95 \d.* p99 \d/);
  for (const [within, link] of [['.finding', 'Its jobs'], ['#causes', 'Retry'], ['.top', 'Overview'], ['.top', 'Overview']]) {
    assert.ok((await textOf(page, 'main')).split(shown).length > 2, page.url());
    assert.equal(await page.locator('main img').count(), 0);
    await follow(page, within, link);
  }
  assert.doesNotMatch(await (await page.request.get('/dead/download?queue=mail&format=csv')).text(), /,"?=/);
});

test("a death is drawn once, and Celery's heartbeats are neither green nor among the busiest", async (t) => {
  const events = "'celery.exchange.celeryev'";

  t.sql(`SELECT queen.create_queue('celery', 'work'), queen.subscribe(${events}, 'g'); ${COLLECT}
    SELECT queen.push_batch(${events}, '[1, 2, 3]'); SELECT queen.pop(${events}, 'g', 3, auto_ack => true);
    ${deaths('celery', 'tasks.add', 4, 'no')} ${COLLECT}`);
  await until(() => t.sql('SELECT sum(completed), sum(failed), sum(dead) FROM queen.throughput()') === '3|4|4');
  const page = await t.open('/');
  const chart = '.chart:has-text("Messages per minute")';
  const rows = await rowsOf(page, chart);

  assert.deepEqual([1, 2, 3].map((column) => sum(rows, column)), [0, 4, 4]);
  assert.deepEqual(await page.locator(`${chart} g:has(.bars)`).evaluateAll((all) => all.map((bars) => bars.classList[0])), ['dead']);
  assert.deepEqual(await page.locator('#busiest tbody th > a').allTextContents(), ['celery']);
});

test('a queue whose jobs are all discarded after an error has nothing green', async (t) => {
  t.sql(`SELECT queen.create_queue('crm', 'work'); ${COLLECT} SELECT queen.enqueue_batch('crm', '[1, 2, 3, 4, 5, 6]');
    SELECT queen.worker_report(NULL, json_agg(json_build_object('id', id, 'lease', lease, 'outcome', 'complete', 'error', 'no')))
    FROM json_to_recordset(queen.worker_take(NULL, '{crm}', slots => 6) -> 'deliveries') d (id uuid, lease uuid); ${COLLECT}`);
  await until(() => t.sql('SELECT sum(completed), sum(failed) FROM queen.throughput()') === '0|6');
  const page = await t.open('/types', AT_ONCE);

  for (const target of ['/', '/queue?name=crm']) {
    await page.goto(target);
    assert.equal(await page.locator('.completed > .bars').count(), 0);
    assert.ok(await page.locator('.chart .failed > .bars').count());
  }
});

test('a process is one worker, however many sessions it has', async (t) => {
  t.sql("SELECT queen.enqueue_batch('mail', '[1, 2, 3, 4, 5]')");
  await startWorker(t, 'mailer');
  await startWorker(t, 'mailer');
  await t.connect('mailer')("SELECT queen.dequeue('mail', visibility => '1 hour'); SELECT queen.collect()");
  const page = await t.open('/queue?name=mail');

  assert.match(await textOf(page, '.stat.running'), /3 workers/);
  assert.equal((await rowsOf(page, '#workers')).length, 3);
  await page.goto('/');
  await follow(page, '#summary', '3 workers');
  assert.deepEqual((await rowsOf(page, '#workers')).map((cells) => cells[2]), ['2 of 4', '2 of 4', '1']);
  assert.match(await textOf(page, '#processes'), /pg-queen queen client 1.3.0/);
  assert.ok((await page.locator('.page-head form').boundingBox()).height < 50, 'the button is beside its field');
  await follow(page, '#processes', /^…/);
  assert.match(await textOf(page, 'h1'), /running/);
});

test('a search that stops early says so, and can go on', async (t) => {
  t.sql(`SELECT queen.push('log', '"needle"');
    SELECT count(*) FROM generate_series(1, 110) n, queen.push_batch('log', to_jsonb(array_fill(n, '{1000}')))`);
  const page = await t.open('/messages?search=needle');

  assert.match(await textOf(page, '#results'), /has not reached the end/);
  await follow(page, '#results', 'Search on');
  assert.match(await textOf(page, '#results'), /"needle"/);
  assert.doesNotMatch(await textOf(page, '#results'), /has not reached the end/);
});

main();
