const assert = require('node:assert/strict');
const { spawnSync } = require('node:child_process');
const { mkdirSync, mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { test } = require('node:test');
const { Queen, Worker } = require('pg-queen');
const {
  column, createWorker, logQueue, pool, queen, reaches, rows, warningsOf, workQueue,
} = require('./support');

test('defaults other than those of 1.4 are refused', (t) => {
  for (const make of [
    (given) => new Worker(given), (given) => new Worker({ connection: given }), (given) => new Queen(given),
    (given) => new Queen(pool, given), (given) => new Queen(pool).using(pool, given),
  ]) {
    assert.throws(() => make({ defaults: '1.3' }), /defaults cannot be '1.3'; it is no longer needed/);
    for (const defaults of ['1.4', 1.4]) make({ defaults });
  }
  t.after(() => delete process.env.QUEEN_DEFAULTS);
  for (const make of [() => new Worker(), () => new Queen(pool)]) {
    process.env.QUEEN_DEFAULTS = '1.3';
    assert.throws(make, /QUEEN_DEFAULTS cannot be '1.3'/);
    process.env.QUEEN_DEFAULTS = '1.4';
    make();
  }
});

test('a removed option of steps is refused', () => {
  const removed = [
    'strictSteps', 'saveFailures', 'resetAttempts', 'stopBetweenSteps', 'wakeOn', 'onChildFailure', 'plainSignal',
  ];
  for (const name of removed) {
    const [options, refusal] = [{ [name]: true }, new RegExp(`unknown option "${name}"`)];
    assert.throws(() => new Worker(options), refusal);
    assert.throws(() => new Worker().work('q', () => {}, options), refusal);
    assert.throws(() => new Worker().workBatch('q', () => {}, options), refusal);
  }
});

test('a client and a worker take the defaults of 1.4 as their only option', async (t) => {
  const [queue, warnings, own] = [await workQueue(), warningsOf(t), new Queen({ defaults: '1.4' })];
  t.after(() => own.close());
  const id = await own.enqueue(queue, 1);
  await new Worker({ defaults: '1.4' }).work(queue, () => 'done').run({ burst: true });
  assert.deepEqual([(await reaches(queue, id, 'completed')).result, warnings], ['done', []]);
});

test('a worker deletes only the cron rules of its application, and adopts those of 1.4', async (t) => {
  const queue = await workQueue();
  const start = (application, ...names) => names.reduce((worker, name) => worker.cron(queue, name, '@yearly', 1),
    createWorker(t, { application }).work(queue, () => {})).run({ burst: true });
  const rules = () => column('SELECT timer_key FROM queen.list_cron_rules($1) ORDER BY 1', queue);
  await queen.declareCron(queue, 'old', '@yearly', 1, { headers: { declared_by: 'pg-queen' } });
  await start('mail', 'digest');
  assert.deepEqual(await rules(), ['digest', 'old']);
  await start('shop', 'old', 'report');
  await start('shop', 'report');
  assert.deepEqual(await rules(), ['digest', 'report']);
});

test('an application is named after its package and main file, wherever it is installed', (t) => {
  const top = mkdtempSync(join(tmpdir(), 'release-'));
  t.after(() => rmSync(top, { recursive: true }));
  const code = `console.log(require(${JSON.stringify(require.resolve('../dist/worker/application'))})
    .defaultApplication())`;
  mkdirSync(join(top, 'jobs'));
  writeFileSync(join(top, 'package.json'), '{"name": "shop", "main": "jobs/mail.js"}');
  for (const file of ['jobs/mail.js', 'report.cjs']) writeFileSync(join(top, file), code);
  const nameOf = (path) => String(spawnSync(process.execPath, [join(top, path)]).stdout).trim();
  assert.deepEqual(['.', 'jobs/mail', 'report.cjs'].map(nameOf), ['shop/jobs/mail', 'shop/jobs/mail', 'shop/report']);
});

test('a missing name never means all', async () => {
  const queue = await workQueue();
  await queen.declareCron(queue, 'kept', '@yearly', 1);
  const [id] = await column('SELECT message_id FROM queen.list_jobs($1)', queue);
  assert.equal(await queen.cancelJob(queue, undefined), 'absent');
  for (const missing of [undefined, null, '']) {
    await assert.rejects(queen.unscheduleCron(queue, missing), { code: /^22/ });
    await assert.rejects(queen.forgetFailure(queue, id, missing), { code: /^22/ });
  }
  assert.deepEqual(await column('SELECT timer_key FROM queen.list_cron_rules($1)', queue), ['kept']);
});

test('a dedupWindow outlasts its job, and holds in a log that has none', async (t) => {
  const [queue, log] = [await workQueue(), await logQueue({ dedup_window: 0 })];
  const options = (dedupKey) => ({ dedupKey, dedupWindow: '1 day' });
  const send = async () => [
    await queen.enqueue(queue, 1, options('a')), await queen.enqueueMany(queue, ['b'], options),
    await queen.push(log, 1, options('a')), await queen.pushMany(log, ['b'], options),
  ];
  const ids = await send();
  await createWorker(t).work(queue, () => {}).run({ burst: true });
  assert.deepEqual(await send(), ids);
  assert.equal((await rows('SELECT FROM queen.list_messages($1)', log)).length, 2);
  await assert.rejects(queen.pushMany(log, [1, 2], (n) => ({ dedupKey: 'c', dedupWindow: n })), /same dedupWindow/);
});
