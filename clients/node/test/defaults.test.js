const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Queen, Worker } = require('pg-queen');
const { pool, reaches, warningsOf, workQueue } = require('./support');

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
