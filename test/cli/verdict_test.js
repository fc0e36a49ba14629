// When the overview says that all is well, and what a dismissal hides.
// tier: more
'use strict';

const { assert, main, test } = require('./browser');
const { assertFitsPhone, confirm, deaths, retries, succeed, textOf } = require('./looks');

const COLLECT = 'SELECT queen.collect();';
const AT_ONCE = { environment: { PGOPTIONS: '-c queen.failing_after=0' } };
const button = (page, finding, name) => page.locator('.finding', { hasText: finding }).getByRole('link', { name, exact: true });
const headings = (page) => page.locator('#attention h3').allInnerTexts();

test('one of two failing types is dismissed, and returns only with another error', async (t) => {
  t.sql(retries('mail', 'Invoice', 5, 'disk full') + retries('mail', 'Receipt', 5, 'no address') + COLLECT);
  const page = await t.open('/', AT_ONCE);
  const after = async (sql) => {
    t.sql(sql + COLLECT);
    await page.goto('/');
    return (await headings(page)).sort();
  };

  await button(page, 'Invoice', 'Dismiss').click();
  assert.match(await textOf(page, 'main'), /failing jobs of type "Invoice".*disk full/);
  assert.doesNotMatch(await textOf(page, 'main'), /Receipt/);
  await succeed(page);
  assert.deepEqual(await headings(page), ['Receipt is failing']);
  assert.deepEqual(await after(retries('mail', 'Digest', 5, 'disk full')), ['Digest is failing', 'Receipt is failing']);
  assert.deepEqual(await after(retries('mail', 'Invoice', 1, 'timeout')), ['Digest is failing', 'Invoice is failing', 'Receipt is failing']);
});

test('dismissed problems are counted, listed and restored, and all is not well beside them', async (t) => {
  t.sql(deaths('mail', 'Receipt', 1, 'no such user') + retries('hooks', 'Hook', 20, 'HTTP 500') + COLLECT);
  const page = await t.open('/', { ...AT_ONCE, javaScriptEnabled: false });

  await confirm(page, button(page, 'Hook is failing', 'Dismiss'));
  await confirm(page, button(page, 'dead letter', 'Dismiss'));
  t.sql(COLLECT);
  await page.goto('/');
  assert.deepEqual(await headings(page), ['Only dismissed problems']);
  await page.getByRole('link', { name: '2 dismissed problems' }).click();
  await assertFitsPhone(page);
  await confirm(page, button(page, 'HTTP 500', 'Restore'));
  assert.match(await textOf(page, '#attention'), /Hook is failing.*1 dismissed problem.*1 new dead letter/);
});

test('a cause that arises between the confirmation and the click is not dismissed', async (t) => {
  t.sql(retries('mail', 'Invoice', 5, 'disk full') + COLLECT);
  const page = await t.open('/', AT_ONCE);

  await button(page, 'Invoice', 'Dismiss').click();
  await page.waitForURL(/action/);
  t.sql(retries('mail', 'Invoice', 1, 'timeout'));
  await page.getByRole('button', { name: 'Dismiss' }).click();
  await page.getByText('has got a new cause').waitFor();
  assert.equal(t.sql('SELECT count(*) FROM queen.dismissals'), '0');
});

test('the confirmation and the list of dismissed problems keep a masked error hidden', async (t) => {
  for (const mask of ['passw', 'errors']) {
    t.sql(retries('mail', mask, 5, 'LoginError: password=hunter2') + COLLECT);
    const page = await t.open('/', { ...AT_ONCE, args: ['--mask', mask] });

    await button(page, 'is failing', 'Dismiss').click();
    await page.waitForURL(/action/);
    assert.doesNotMatch(await page.content(), /hunter2/);
    await succeed(page);
    await page.goto('/?dismissed=all');
    assert.match(await textOf(page, '#attention'), /has failing jobs/);
    assert.doesNotMatch(await page.content(), /hunter2/);
  }
});

test('what is critical comes before any number of failing types', async (t) => {
  t.sql(`SELECT queen.enqueue('lost', '1'); UPDATE queen.messages SET enqueued_at = now() - interval '1 hour';
    ${Array.from({ length: 12 }, (_, n) => retries('mail', `T${n}`, 5, 'boom')).join('')} ${COLLECT}`);
  const page = await t.open('/', AT_ONCE);

  assert.equal((await headings(page))[0], 'Queue "lost" has no consumer');
  assert.match(await textOf(page, '#attention'), /^Needs attention 13 .*Show 4 more/);
});

test('there is no verdict on what queen has not seen', async (t) => {
  t.sql(`SELECT queen.create_queue('mail', 'work'), queen.create_queue('other', 'work');
    CREATE ROLE of_mail LOGIN; SELECT queen.grant_reader('of_mail', 'mail');
    CREATE ROLE no_charts LOGIN; SELECT queen.grant_reader('no_charts'); REVOKE EXECUTE ON FUNCTION queen.stat_history FROM no_charts; ${COLLECT}`);
  const verdictFor = async (PGUSER) => textOf(await t.open('/', { environment: { PGUSER } }), '#attention');

  assert.match(await verdictFor('postgres'), /All is well/);
  assert.match(await verdictFor('of_mail'), /not all is known This role sees only some queues/);
  assert.match(await verdictFor('no_charts'), /not all is known A part of this page could not be read/);
  await t.connect('locker')('BEGIN; REINDEX INDEX queen.cron_runs_open_idx; SELECT 1');
  assert.match(await verdictFor('postgres'), /^Needs attention 1 Some problems could not be looked for/);
  await t.connect('second locker')('BEGIN; LOCK queen.dismissals; SELECT 1');
  assert.match(await verdictFor('postgres'), /^Needs attention 1 Some problems could not be looked for/);
});

main();
