// Plays a week, and looks at its charts and at the runs of a nightly rule. The pictures go where those of the manual do.
// tier: more
'use strict';

const path = require('node:path');
const { assert, main, test, until } = require('./browser');
const { stopTime } = require('./clocks');
const { rowsOf, textOf } = require('./looks');

const HOURS = 7 * 24;

// Busy by day. A deployment on the sixth day makes invoices slow, and the last nightly job dies.
async function playAWeek(t) {
  const pass = await stopTime(t);
  const run = t.connect('worker');
  const finish = (queue, call) => run(`SELECT queen.${call} FROM held WHERE queue = '${queue}'; DELETE FROM held WHERE queue = '${queue}'`);
  let sent = 0;

  await run(`CREATE TABLE held (queue text, message_id uuid, receipt uuid); SELECT setseed(0.5), queen.declare_queue('reports', 'work');
    SELECT queen.declare_cron('reports', 'nightly', '@every 24h', '{}', options => '{"type": "Nightly"}')`);
  for (let hour = 0; hour <= HOURS; hour++) {
    const count = Math.round(60 - 45 * Math.cos((2 * Math.PI * hour) / 24));
    const seconds = hour < 130 ? 0.2 + (hour % 5) / 50 : 4 + (hour % 3);

    await run(`SELECT queen.enqueue('billing', '1', headers => '{"queen_type": "Invoice"}') FROM generate_series(1, ${count})`);
    if (hour % 24 === 0) await until(() => t.sql("SELECT queen.fire_timers() >= 0 AND next_at > now() FROM queen.list_cron_rules('reports')") === 't');
    await pass(0.05 + (hour % 7) / 100, false);
    await run("INSERT INTO held SELECT q, message_id, receipt FROM unnest('{billing,reports}'::text[]) q, queen.dequeue(q, 200)");
    await pass(seconds, false);
    await finish('billing', 'complete(message_id, receipt)');
    await finish('reports', hour < HOURS ? 'complete(message_id, receipt)' : "fail(message_id, receipt, 'OSError: no space left on device')");
    sent += count;
    await pass(60);
    await pass(hour < HOURS ? 3541 - seconds : 60);
  }
  await run('SELECT queen.collect()');
  return sent;
}

test('the charts show a week and 90 days, and the overview what has gone wrong in it', async (t) => {
  const sent = await playAWeek(t);
  const picture = async (name, target, colorScheme = 'light') => {
    const page = await t.open(target, { colorScheme, viewport: { width: 1280, height: 900 } });

    await page.clock.setFixedTime(1000 * Number(t.sql('SELECT extract(epoch FROM now())::bigint + 3')));
    await page.reload();
    await page.screenshot({ path: path.join(process.env.PICTURES ?? 'build/pictures', `week-${name}.png`), fullPage: true, caret: 'initial' });
    return page;
  };
  const completed = async (page, title) => (await rowsOf(page, `.chart:has-text("${title}")`)).map((cells) => Number(cells[1].replace(',', '')) || 0);
  const overview = await picture('overview', '/?period=1w');

  assert.equal((await completed(overview, 'Messages per hour')).length, HOURS);
  assert.match(await textOf(overview, '#attention'), /Cron rule "nightly" of queue "reports" has failed.*no space left/);
  await overview.locator('.finding', { hasText: 'have become slow' }).getByRole('link', { name: 'History' }).click();
  assert.match(await textOf(overview, 'h1'), /Invoice/);

  const week = await picture('type', '/type?queue=billing&name=Invoice&period=1w', 'dark');
  const means = (await rowsOf(week, '.chart:has-text("Running time")')).map((cells) => cells[1]).filter((mean) => mean !== 'none');

  assert.match(`${means[0]} ${means.at(-1)}`, /^\d(\.\d)?s 2\d\dms$/);

  const days = await completed(await picture('queue', '/queue?name=billing&period=90d'), 'Messages per day');

  assert.equal(days.reduce((sum, count) => sum + count), sent);

  const runs = await rowsOf(await picture('runs', '/cron?queue=reports&key=nightly'), '#runs');

  assert.deepEqual(runs.map((cells) => cells[1]), ['dead', ...Array(6).fill('completed')]);
  assert.match(await textOf(await picture('schedules', '/schedules'), '#rules'), /nightly.*dead/);
}, { database: 'week' });

main();
