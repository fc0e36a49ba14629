// The overview and the list of queues.
// tier: more
'use strict';

const { assert, literal, main, test, until } = require('./browser');
const { HOSTILE, assertFitsPhone, confirm, rowsOf, succeed, textOf, tilesOf } = require('./looks');

const COLLECT = 'SELECT queen.collect();';
const AGE = "UPDATE queen.messages SET enqueued_at = now() - interval '1 hour';";
const names = (page, selector) => page.locator(`${selector} tbody th > a`).allTextContents();

test('an empty database says how to begin, and its button creates a queue', async (t) => {
  const page = await t.open('/');

  assert.match(await textOf(page, 'main'), /No queues yet.*queen\.enqueue/);
  await page.getByRole('link', { name: 'Create a queue' }).click();
  await page.locator('[name=queue]').fill('first');
  await page.locator('[name=kind]').selectOption('work');
  await succeed(page);
  assert.deepEqual(await names(page, '#busiest'), ['first']);
});

test('all is well with a queue that is worked off, whose throughput is charted', async (t) => {
  t.sql(`SELECT queen.create_queue('mail', 'work'); ${COLLECT} SELECT queen.enqueue_batch('mail', '[1, 2, 3]');
    SELECT queen.complete(message_id, receipt) FROM queen.dequeue('mail', 3); ${COLLECT}`);
  const page = await t.open('/');
  const sum = (rows, column) => rows.reduce((total, cells) => total + (Number(cells[column]) || 0), 0);

  await until(async () => {
    await page.reload();
    const rows = await rowsOf(page, '.chart:has-text("Messages per minute")');

    return sum(rows, 1) === 3 && sum(rows, 4) === 3 && /All is well/.test(await textOf(page, '#attention'));
  });
  assert.ok(await page.locator('.completed path.bars').count());
});

test('the tiles add up all queues, and each count of a queue leads to its messages', async (t) => {
  t.sql(`SELECT queen.enqueue_batch('mail', (SELECT jsonb_agg(i) FROM generate_series(1, 1203) i));
    SELECT queen.enqueue('sms', '1');
    SELECT queen.enqueue('mail', '0', delay => '1 day');
    SELECT queen.fail(message_id, receipt, 'no') FROM queen.dequeue('mail'); SELECT queen.dequeue('mail', 2, '1 hour'); ${COLLECT}`);
  const page = await t.open('/');
  const { Ready, Running, Scheduled, Retrying, Dead } = await tilesOf(page);

  assert.deepEqual([Ready, Running, Scheduled, Retrying, Dead], ['1,201', '2', '1', '0', '1']);
  assert.deepEqual(await page.locator('#busiest tr:has-text("mail") a').evaluateAll((all) => all.map((a) => a.getAttribute('href'))),
    ['/queue?name=mail', ...['ready', 'running', 'scheduled', 'retrying'].map((state) => `/messages?queue=mail&state=${state}`),
      '/dead?queue=mail', '/queue?name=mail#workers']);
});

test('a problem says what, why and what to do, and leads there', async (t) => {
  t.sql(`SELECT queen.enqueue('invoices', '1'); ${AGE} ${COLLECT}`);
  const page = await t.open('/');
  const finding = page.locator('.finding:has-text("invoices")');

  for (const sentence of t.sql("SELECT message, hint FROM queen.list_problems() WHERE code = 'no_consumer'").split('|'))
    assert.ok((await finding.innerText()).includes(sentence), sentence);
  assert.deepEqual(await names(page, '#unattended'), ['invoices']);
  await finding.getByRole('link', { name: 'Workers' }).click();
  assert.match(await textOf(page, ':target'), /No worker is connected.*queen work invoices -- PROGRAM/);
});

test('a paused queue is resumed from its problem, unless the pages are read-only', async (t) => {
  t.sql(`SELECT queen.enqueue('mail', '1'); SELECT queen.pause('mail'); ${COLLECT}`);
  const reader = await t.open('/', { args: ['--read-only'] });
  const page = await t.open('/');

  assert.match(await textOf(reader, '#attention'), /paused/);
  assert.equal(await reader.locator('a[href^="/action"]').count(), 0);
  await confirm(page, page.getByRole('link', { name: 'Resume' }));
  assert.equal(t.sql("SELECT paused FROM queen.describe_queues('mail')"), 'f');
});

test('a poisoned message is skipped with three clicks', async (t) => {
  t.sql(`SELECT queen.create_queue('orders', 'log', '{"retry_delay": "10 minutes"}'); SELECT queen.push('orders', '1', 'p');
    SELECT queen.nack(lease, error => 'poison') FROM queen.pop('orders', 'billing'); ${COLLECT}`);
  const page = await t.open('/');

  await page.getByRole('link', { name: 'Partitions' }).click();
  await confirm(page, page.getByRole('link', { name: 'Skip', exact: true }));
  assert.equal(t.sql("SELECT count(*) FROM queen.search_dead('orders')"), '1');
});

test('of many problems the worst are shown, and the rest on request', async (t) => {
  t.sql(`SELECT queen.enqueue('q' || i, '1') FROM generate_series(1, 12) i; ${AGE} ${COLLECT}`);
  const page = await t.open('/');

  assert.deepEqual([await page.locator('.finding').count(), (await names(page, '#busiest')).length], [4, 8]);
  await page.getByRole('link', { name: /^Show \d+ more/ }).click();
  await page.waitForURL('**/?problems=all');
  assert.equal(await page.locator('.finding:has(.button)').count(), 12);
});

test('queues are searched, sorted and paged without a script', async (t) => {
  t.sql(`SELECT queen.create_queue('q' || i, 'work') FROM generate_series(100, 159) i; SELECT queen.enqueue('q142', '1'); ${COLLECT}`);
  const page = await t.open('/queues', { javaScriptEnabled: false });
  const follow = async (role, name) => {
    await Promise.all([page.waitForEvent('load'), page.getByRole(role, { name, exact: true }).click()]);
    return names(page, '#list');
  };
  const first = await names(page, '#list');

  assert.equal(first.length, 50);
  assert.deepEqual([...first, ...await follow('link', 'Next')], Array.from({ length: 60 }, (_, i) => `q${100 + i}`));
  assert.equal((await follow('link', 'Backlog'))[0], 'q142');
  await page.getByLabel('Part of a name').fill('Q14');
  assert.equal((await follow('button', 'Search')).length, 10);
  await page.getByLabel('Without a worker').check();
  assert.deepEqual(await follow('button', 'Search'), ['q142']);
  await page.goto('/queues?search=%25');
  assert.match(await textOf(page, '#list'), /No queue matches/);
});

test('names stay text, and long ones fit a phone', async (t) => {
  t.sql(`SELECT queen.enqueue(${literal(HOSTILE)}, '1'), queen.enqueue(repeat('W', 120), '1'); ${AGE} ${COLLECT}`);
  const page = await t.open('/');

  for (const address of ['/', `/queues?search=${encodeURIComponent(HOSTILE)}`]) {
    await page.goto(address);
    assert.ok((await names(page, 'main')).includes(HOSTILE));
    assert.equal(await page.locator('main img').count(), 0);
    await assertFitsPhone(page);
  }
  await page.getByRole('link', { name: HOSTILE }).click();
  assert.equal(await textOf(page, 'h1'), HOSTILE);
});

test('an admin of a second tenant sees its own queues and problems only', async (t) => {
  t.sql(`CREATE ROLE shop LOGIN; SELECT queen.grant_admin('shop'); ALTER ROLE shop SET queen.tenant = '11111111-1111-1111-1111-111111111111';
    SELECT queen.enqueue_batch('theirs', '[1, 2]')`);
  t.sql("SELECT queen.enqueue('ours', '1')", { PGUSER: 'shop' });
  t.sql(AGE + COLLECT);
  for (const [PGUSER, own, other, ready] of [['shop', 'ours', 'theirs', '1'], ['postgres', 'theirs', 'ours', '2']]) {
    const page = await t.open('/', { environment: { PGUSER } });

    assert.equal((await tilesOf(page)).Ready, ready);
    assert.ok((await textOf(page, '#attention')).includes(`"${own}"`));
    assert.doesNotMatch(await textOf(page, 'main'), new RegExp(`\\b${other}\\b`));
    assert.equal(await page.locator('.problem').count(), 0);
  }
});

test('a consumer sees its queues and which right it lacks, and a producer only the latter', async (t) => {
  t.sql(`CREATE ROLE reader LOGIN; CREATE ROLE writer LOGIN; SELECT queen.grant_consumer('reader'), queen.grant_producer('writer');
    SELECT queen.enqueue_batch('mail', '[1, 2]'); ${COLLECT}`);
  const reader = await t.open('/', { environment: { PGUSER: 'reader' } });
  const writer = await t.open('/', { environment: { PGUSER: 'writer' } });

  assert.deepEqual((await rowsOf(reader, '#busiest'))[0].slice(0, 2), ['mail work', '2']);
  assert.match(await textOf(reader, '.notice'), /admin/);
  assert.match(await textOf(writer, '#busiest'), /permission denied.*consumer/);
});

main();
