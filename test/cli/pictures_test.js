// Plays an hour of the demo's shop, and takes the pictures of the manual. They go to PICTURES, by default build/pictures.
// Those in the manual have the font of the package fonts-inter.
// tier: more
'use strict';

const fs = require('node:fs');
const path = require('node:path');
const { assert, main, test } = require('./browser');
const { stopTime } = require('./clocks');
const { rowsOf, textOf } = require('./looks');

const work = (queues, most) => `DO $$ BEGIN FOR i IN 1..${most} LOOP
  PERFORM shop.finish(job) FROM queen.dequeue_any('{${queues}}') job; EXIT WHEN NOT FOUND; COMMIT; END LOOP; END $$`;
const read = (log, group) => `SELECT shop.read('${log}', '${group}', '0')`;

// What each worker does in a minute. Nobody works on the invoices.
const WORKERS = {
  'mailer': work('mail', 500),
  'webhooks': work('webhooks', 200),
  'batch': work('thumbnails,reports', 300),
  'billing': read('orders', 'billing'),
  'shipping': read('orders', 'shipping'),
  'search-index': read('orders', 'search-index'),
  'analytics': read('page-views', 'analytics'),
};

async function playAnHour(t) {
  const pass = await stopTime(t);
  const sessions = Object.fromEntries(['storefront', ...Object.keys(WORKERS)].map((name) => [name, t.connect(name)]));

  t.sql(fs.readFileSync('demo/live.sql', 'utf8'));
  t.sql(`SELECT queen.configure('orders', '{"retry_delay": "70 minutes"}')`);
  for (const run of Object.values(sessions)) await run('SELECT setseed(0.5)');
  for (let minute = 0; minute < 62; minute++) {
    await sessions.storefront(`SELECT shop.trade(${minute}) FROM generate_series(1, 120)`);
    for (const [name, statement] of Object.entries(WORKERS)) await sessions[name](statement);
    await sessions.storefront('SELECT queen.collect()');
    await pass(60);
  }
  await sessions.storefront('SELECT shop.place_order() FROM generate_series(1, 12)');
  await sessions.mailer("SELECT queen.dequeue('mail', 4)");
  await sessions.storefront('SELECT queen.collect()');
}

test("the pages show an hour of the demo's shop, and what is wrong with it", async (t) => {
  const picture = async (name, target, colorScheme, height) => {
    const page = await t.open(target, { colorScheme, viewport: { width: 1280, height }, deviceScaleFactor: 2 });

    await page.clock.setFixedTime(1000 * Number(t.sql('SELECT extract(epoch FROM now())::bigint + 3')));
    await page.reload();
    await page.screenshot({ path: path.join(process.env.PICTURES ?? 'build/pictures', `${name}.png`), caret: 'initial' });
    return page;
  };

  await playAnHour(t);

  const overview = await picture('overview', '/', 'light', 690);
  const minutes = await rowsOf(overview, '.chart:has-text("Messages per minute")');

  assert.match(await textOf(overview, '#attention'), /Queue "invoices" has no consumer/);
  assert.match(await textOf(overview, '#attention'), /SyncWarehouse is failing HTTP 401/);
  assert.equal(minutes.filter((cells) => /[1-9]/.test(cells[1])).length, 59, 'all minutes but the current one');
  assert.match(await textOf(await picture('queue', '/queue?name=orders', 'dark', 1000), 'main'), /no such product: "discontinued"/);
  assert.match(await textOf(await picture('types', '/types', 'light', 686), 'main'), /SyncWarehouse failing/);
  assert.match(await textOf(await picture('type', '/type?queue=webhooks&name=SyncWarehouse', 'dark', 978), 'main'), /by cause.*HTTP 401/);
  assert.match(await textOf(await picture('dead', '/dead?queue=mail', 'light', 1000), 'main'), /SMTP timeout after \? ms/);
}, { database: 'shop' });

main();
