// The page of one queue.
// tier: more
'use strict';

const { assert, literal, main, test, until } = require('./browser');
const { HOSTILE, assertFitsPhone, confirm, rowsOf, textOf, tilesOf } = require('./looks');

const COLLECT = 'SELECT queen.collect();';
const MAIL = `SELECT queen.create_queue('mail', 'work', '{"retry_delay": "1 hour"}'); ${COLLECT}
  SELECT queen.enqueue_batch('mail', '[1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]');`;
const ORDERS = `SELECT queen.create_queue('orders', 'log', '{"retry_delay": "10 minutes"}');
  SELECT queen.subscribe('orders', 'billing'), queen.subscribe('orders', 'shipping'); ${COLLECT}
  SELECT queen.push_batch('orders', '[1, 2, 3]', 'customer-7');
  SELECT queen.nack(lease, error => 'no such product') FROM queen.pop('orders', 'billing', 1); ${COLLECT}`;
const link = (page, within, name) => page.locator(within).getByRole('link', { name, exact: true });

test('a work queue has a tile for each state, which leads to its jobs', async (t) => {
  t.sql(`${MAIL} SELECT queen.fail(message_id, receipt, 'no') FROM queen.dequeue('mail');
    SELECT queen.retry(message_id, receipt, error => 'later') FROM queen.dequeue('mail', 2); SELECT queen.dequeue('mail', 3, '1 hour');
    SELECT queen.enqueue('mail', '0', delay => '1 day') FROM generate_series(1, 4); ${COLLECT}`);
  const page = await t.open('/queue?name=mail');
  const { Ready, Running, Scheduled, Retrying, Dead } = await tilesOf(page);

  assert.deepEqual([Ready, Running, Scheduled, Retrying, Dead], ['6', '3', '4', '2', '1']);
  for (const state of ['ready', 'running', 'scheduled', 'retrying', 'completed'])
    assert.equal(await page.locator(`.stat.${state}`).getAttribute('href'), `/messages?queue=mail&state=${state}`);
  for (const address of new Set(await page.locator('main a').evaluateAll((all) => all.map((a) => a.href))))
    assert.equal((await page.request.get(address)).status(), 200, address);
});

test('charts have a period, gaps for what is unknown, a table and a tooltip', async (t) => {
  t.sql(MAIL + COLLECT);
  const page = await t.open('/queue?name=mail', { timezoneId: 'Asia/Kolkata' });
  const backlog = '.chart:has(h3:text-is("Backlog"))';

  // a refresh could move the chart on by a minute while it is read
  await page.keyboard.press('p');
  await until(async () => await page.reload() && (await rowsOf(page, backlog))[0]?.[1] === '12');
  assert.deepEqual(await page.locator(`${backlog} text.value`).allTextContents(), ['0', '5', '10', '15']);
  assert.equal((await rowsOf(page, backlog)).at(-1)[1], 'unknown');
  assert.equal(await page.locator(`${backlog} .unknown`).count(), 1);

  const plot = page.locator(`${backlog} .plot`);
  const time = new Date(1000 * await page.locator(`${backlog} td [data-time]`).first().getAttribute('data-time'));

  await plot.hover({ position: { x: (await plot.boundingBox()).width - 2, y: 20 } });
  assert.equal(await textOf(page, '.tooltip'),
    `${time.toLocaleTimeString('en-GB', { timeZone: 'Asia/Kolkata', timeStyle: 'short' })} Waiting 12`);

  await link(page, '#charts', '1 day').click();
  await page.waitForURL('**/*period=1d#charts');
  const times = await page.locator(`${backlog} td [data-time]`).evaluateAll((all) => all.map((label) => label.dataset.time));
  assert.equal(times[0] - times[1], 900);
  assert.equal((await page.goto('/queue?name=mail&period=week')).status(), 400);
});

test('a queue is paused and resumed, and an option is changed', async (t) => {
  t.sql(MAIL + COLLECT);
  const page = await t.open('/queue?name=mail');

  await confirm(page, link(page, '#head', 'Pause'));
  assert.equal(await textOf(page, 'h1'), 'mail paused');
  await confirm(page, link(page, '#head', 'Resume'));
  assert.equal(await textOf(page, 'h1'), 'mail');
  await confirm(page, link(page, '#options', 'Change visibility_timeout'), { value: '90 seconds' });
  assert.equal(await textOf(page, '.options div:has-text("visibility_timeout") dd'), '1m 30s');
  assert.match(await textOf(page, '#options'), /message_ttl off.*on_expiry delete/);
});

test('a key at its limit gets a higher one, and so does any other key', async (t) => {
  t.sql(`SELECT queen.create_queue('mail', 'work', '{"max_in_flight_per_key": 1}');
    SELECT queen.enqueue('mail', '1', key => ${literal(HOSTILE)}) FROM generate_series(1, 3); SELECT queen.dequeue('mail', 3, '1 hour'); ${COLLECT}`);
  const page = await t.open('/queue?name=mail');
  const key = page.locator('#limits tr:has(.badge)');

  assert.equal(await key.locator('th a').textContent(), HOSTILE);
  assert.equal(await key.locator('.badge').textContent(), 'max_in_flight_per_key');
  await confirm(page, key.getByRole('link', { name: 'Change' }), { max_in_flight: '5' });
  await confirm(page, link(page, '#limits', "Set a key's limit"), { key: 'big-corp', max_in_flight: '10' });
  assert.deepEqual(await rowsOf(page, '#own-limits'),
    [[HOSTILE, 'max_in_flight_per_key 5', 'Change'], ['big-corp', 'max_in_flight_per_key 10', 'Change']]);
});

test('workers show what they hold', async (t) => {
  t.sql(MAIL + COLLECT);
  const worker = require('node:child_process').spawn('psql', ['-qX', t.database], { env: { ...process.env, PGAPPNAME: '<b>mailer' } });

  try {
    worker.stdin.write("SELECT count(*) FROM queen.dequeue('mail', 2, '1 hour');\n");
    const page = await t.open('/queue?name=mail');

    await until(async () => await page.reload() && (await rowsOf(page, '#workers'))[0]?.[2] === '2');
    assert.match((await rowsOf(page, '#workers'))[0].join('|'), /^<b>mailer ?pid \d+ · postgres\|working\|2\|2\|./);
  } finally {
    worker.kill();
  }
});

test('a log shows the lag of its groups, which are paused and charted one by one', async (t) => {
  t.sql(ORDERS);
  const page = await t.open('/queue?name=orders');
  const shipping = '#groups tr:has-text("shipping")';

  assert.deepEqual((await rowsOf(page, '#groups')).map((cells) => cells[0].split(' ')[0]), ['billing', 'shipping']);
  assert.equal((await rowsOf(page, '#groups'))[1][1], '3');
  assert.equal((await tilesOf(page)).Stored, '3');
  await confirm(page, link(page, shipping, 'Pause'));
  assert.equal(t.sql("SELECT consumer_group FROM queen.list_groups('orders') WHERE paused"), 'shipping');
  await confirm(page, link(page, shipping, 'Resume'));
  assert.equal(t.sql("SELECT count(*) FROM queen.list_groups('orders') WHERE paused"), '0');
  await link(page, shipping, 'shipping').click();
  await page.getByRole('heading', { name: 'History of group shipping' }).waitFor();

  await page.goto('/queue?name=orders&group=gone');
  assert.match(await textOf(page, '#charts'), /no consumer group "gone"/);
  assert.equal((await rowsOf(page, '#groups')).length, 2);
});

test('a blocked partition shows its error and leads to its message, and skip takes that very message', async (t) => {
  t.sql(ORDERS);
  const page = await t.open('/queue?name=orders');

  assert.deepEqual((await rowsOf(page, '#blocked'))[0].slice(0, 6), ['customer-7', 'billing', '0', 'retry delay', 'no such product', '1']);
  assert.match(await link(page, '#blocked', 'Skip').getAttribute('href'), /&offset=0&/);
  await page.goto(await link(page, '#blocked', 'customer-7').getAttribute('href'));
  assert.match(await textOf(page, '#groups'), /billing retrying .*no such product/);
  await page.goto('/queue?name=orders');
  await confirm(page, link(page, '#blocked', 'Skip'));
  assert.match(await textOf(page, '#blocked'), /No partition is blocked/);
});

test('a long list is cut, and shown on request', async (t) => {
  t.sql(`SELECT queen.create_queue('orders'); SELECT queen.subscribe('orders', 'g' || i) FROM generate_series(1, 25) i; ${COLLECT}`);
  const page = await t.open('/queue?name=orders');

  assert.equal((await rowsOf(page, '#groups')).length, 20);
  await link(page, '#groups', 'Show more').click();
  await page.waitForURL('**/*#groups');
  assert.equal((await rowsOf(page, '#groups')).length, 25);
});

test('names and errors stay text, in the page and for a shell, and fit a phone', async (t) => {
  const name = literal(HOSTILE);

  t.sql(`SELECT queen.create_queue(${name}, 'log', '{"retry_delay": "10 minutes"}'); SELECT queen.push(${name}, '1', ${name});
    SELECT queen.nack(lease, error => ${name} || repeat('W', 300)) FROM queen.pop(${name}, ${name}); ${COLLECT} ${MAIL}`);
  const page = await t.open(`/queue?name=${encodeURIComponent(HOSTILE)}`);
  const [partition, group, , , error] = (await rowsOf(page, '#blocked'))[0];
  const word = (await page.locator('#commands code').first().textContent()).replace('queen tail ', '');

  assert.deepEqual([await textOf(page, 'h1'), partition, group, error], [HOSTILE, HOSTILE, HOSTILE, HOSTILE + 'W'.repeat(300)]);
  assert.equal(await page.locator('main img').count(), 0);
  assert.equal(word, `'${HOSTILE.replace("'", "'\\''")}'`);
  await assertFitsPhone(page);
  await confirm(page, link(page, '#blocked', 'Skip'));
  await page.goto('/queue?name=mail');
  await assertFitsPhone(page);
});

test('a consumer gets counts and options, a monitor the statistics, and another tenant nothing', async (t) => {
  t.sql(`CREATE ROLE reader LOGIN; CREATE ROLE watcher LOGIN IN ROLE pg_monitor; CREATE ROLE shop LOGIN;
    SELECT queen.grant_consumer('reader'), queen.grant_admin('shop');
    ALTER ROLE shop SET queen.tenant = '11111111-1111-1111-1111-111111111111'; ${MAIL} ${ORDERS}`);
  const reader = await t.open('/queue?name=mail', { environment: { PGUSER: 'reader' } });
  const watcher = await t.open('/queue?name=orders', { environment: { PGUSER: 'watcher' } });
  const shop = await t.open('/', { environment: { PGUSER: 'shop' } });

  assert.equal((await tilesOf(reader)).Ready, '12');
  assert.match(await textOf(reader, '#options'), /retry_delay 1h/);
  assert.match(await textOf(reader, '.notice'), /admin/);
  assert.equal((await rowsOf(watcher, '#blocked')).length, 1);
  assert.match(await textOf(watcher, '#options'), /permission denied/);
  assert.equal((await shop.goto('/queue?name=mail')).status(), 404);
});

main();
