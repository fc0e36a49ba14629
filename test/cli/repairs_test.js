// What the pages show, they can repair: rules, groups, signals and problems. And the progress of a job.
// tier: more
'use strict';

const { assert, literal, main, test, until } = require('./browser');
const { HOSTILE, confirm, deaths, retries, rowsOf, succeed, textOf } = require('./looks');

const link = (within, name) => within.getByRole('link', { name, exact: true });

test('a rule is paused, and resumed from the overview', async (t) => {
  t.sql(`SELECT queen.declare_queue('mail', 'work'), queen.declare_cron('mail', ${literal(HOSTILE)}, '@every 24h', '1')`);

  const page = await t.open('/schedules');
  const isPaused = () => t.sql("SELECT next_at IS NULL FROM queen.list_cron_rules('mail')");

  await confirm(page, link(page.locator('#rules'), 'Pause'));
  assert.equal(isPaused(), 't');
  assert.match(await textOf(page, '#rules'), /paused.*Resume/);
  await link(page, HOSTILE).click();
  assert.equal((await rowsOf(page, '#runs'))[0][1], 'paused');
  await page.goto('/');
  await confirm(page, link(page.locator('#attention'), 'Resume'));
  assert.equal(isPaused(), 'f');
  assert.equal(await page.locator('main img').count(), 0);
});

test('problems are dismissed, unless the pages are read-only', async (t) => {
  t.sql(`${deaths('mail', 'Receipt', 1, 'no such user')} ${retries('hooks', 'Hook', 20, 'HTTP 500')} SELECT queen.collect()`);

  const environment = { PGOPTIONS: '-c queen.failing_after=0' };
  const looker = await t.open('/', { args: ['--read-only'], environment });
  const page = await t.open('/', { environment });

  assert.equal(await link(looker, 'Dismiss').count(), 0);
  await confirm(page, link(page.locator('.finding', { hasText: 'Hook is failing' }), 'Dismiss'));
  await confirm(page, link(page.locator('.finding', { hasText: 'dead letter' }), 'Dismiss'));
  assert.match(await textOf(page, '#attention'), /Only dismissed problems.*2 dismissed problems/);
});

test('a group is moved', async (t) => {
  t.sql("SELECT queen.subscribe('orders', 'books'), queen.push_batch('orders', '[1, 2, 3]'); SELECT queen.collect()");

  const page = await t.open('/queue?name=orders');

  for (const [position, lag] of [['end', '0'], ['beginning', '3'], ['2200-01-01', '0']]) {
    await link(page.locator('#groups'), 'Move').click();
    await page.locator('#input-position').fill(position);
    await page.locator('#action:not([aria-busy=true])').waitFor();
    await succeed(page);
    assert.equal(t.sql("SELECT lag FROM queen.list_groups('orders')"), lag);
  }
});

test('each unfinished flow is listed once, and gets its signal', async (t) => {
  const flow = [{ name: 'first', queue: 'parts' }, { name: 'second', needs: ['first'] }, { name: 'last', needs: ['second'] }];

  t.sql(`SELECT queen.enqueue('orders', '"order"'); SELECT queen.await_step(message_id, receipt, 'approval') FROM queen.dequeue('orders');
    SELECT count(*) FROM generate_series(1, 55) n,
      queen.enqueue_flow(replace('${JSON.stringify(flow.map((job) => ({ queue: 'sums', message: `${job.name} N`, ...job })))}', 'N', n::text)::jsonb);
    SELECT queen.collect()`);

  const page = await t.open('/flows');
  const messages = () => page.getByRole('region', { name: 'sums' }).locator('code').allInnerTexts();

  assert.match(await textOf(page, '[aria-label=sums] tbody tr:first-child'), /0 of 1 job completed/);
  await confirm(page, link(page, 'Send the signal'), { value: '{"by": "ann"}' });
  assert.equal(t.sql("SELECT s.result FROM queen.list_jobs('orders') j, queen.list_steps('orders', j.message_id) s"), '{"by": "ann"}');

  const first = await messages();

  await link(page, 'More').click();
  await page.waitForURL(/after=/);
  assert.deepEqual([...first, ...await messages()].sort(), Array.from({ length: 55 }, (_, n) => `"last ${n + 1}"`).sort());
  assert.equal(await link(page, 'More').count(), 0);
});

test('the progress of a job is a bar and text, whatever its header holds', async (t) => {
  const add = (progress) => t.sql(`SELECT queen.enqueue('import', '1', headers => ${literal(`{"queen_progress": ${progress}}`)})`);
  const id = add(JSON.stringify({ at: 1, done: 1500, total: 6000, text: HOSTILE }));
  const page = await t.open(`/message?id=${id}`);

  assert.equal(await page.getByRole('progressbar').getAttribute('aria-valuenow'), '25');
  assert.equal(await textOf(page, '#progress .body'), `1,500 of 6,000 ${HOSTILE}`);
  assert.equal(await textOf(await t.open(`/message?id=${id}`, { args: ['--mask', 'all'] }), '#progress .body'), '1,500 of 6,000');
  await until(() => t.sql("SELECT count(*) FROM queen.dequeue('import')") === '1');
  await page.reload();
  assert.equal(await page.locator('#progress').count(), 0, 'that of an earlier attempt');
  for (const garbage of ['7', '[]', '{"at": "x"}', '{"at": 1, "done": 1e400, "total": [1], "text": {}}', '{"at": 1, "done": 1, "total": 0}'])
    assert.ok((await page.goto(`/message?id=${add(garbage)}`)).ok(), garbage);
});

main();
