const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Queen, Worker } = require('pg-queen');
const { pool, reaches, warningsOf, workQueue } = require('./support');

test('an unknown version of the defaults is refused', (t) => {
  for (const make of [(given) => new Worker(given), (given) => new Queen(given), (given) => new Queen(pool, given)]) {
    assert.throws(() => make({ defaults: '1.5' }), /defaults must be '1.3' or '1.4', not '1.5'/);
  }
  t.after(() => delete process.env.QUEEN_DEFAULTS);
  process.env.QUEEN_DEFAULTS = 'latest';
  assert.throws(() => new Worker(), /QUEEN_DEFAULTS must be/);
  assert.doesNotThrow(() => new Queen(pool, { defaults: '1.4' }).using(pool));
});

test('a client and a worker take the defaults of 1.4 as their only option', async (t) => {
  const [queue, warnings, own] = [await workQueue(), warningsOf(t), new Queen({ defaults: '1.4' })];
  t.after(() => own.close());
  const id = await own.enqueue(queue, 1);
  await new Worker({ defaults: '1.4' }).work(queue, () => 'done').run({ burst: true });
  assert.deepEqual([(await reaches(queue, id, 'completed')).result, warnings], ['done', []]);
});
