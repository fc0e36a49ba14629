// Consumers that wait at a failing message, and retries that share a call.
const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Retry, Worker } = require('pg-queen');
const { column, createWorker, intercept, lag, logQueue, pool, queen, range, value } = require('./support');

const ATTEMPTS = 1001;

const dead = (queue) => column('SELECT message FROM queen.search_dead($1)', queue);

for (const choice of [{}, { retries: 'standard' }]) {
  test(`a partition waits at a failing message with ${JSON.stringify(choice)}`, async (t) => {
    const [queue, seen, lasts] = [await logQueue(), [], []];
    const worker = createWorker(t, { onError: (_, { isLast }) => lasts.push(isLast) });
    worker.consume(queue, ({ message, attempt }) => {
      seen.push([message, attempt]);
      if (message === 'bad' && attempt < ATTEMPTS) throw new Retry(0);
    }, choice);
    await worker.run({ burst: true });
    await queen.pushMany(queue, ['bad', 'next']);
    await value(`DO $$ BEGIN FOR i IN 1..${ATTEMPTS - 2} LOOP
      PERFORM queen.nack(lease, delay => '0') FROM queen.pop('${queue}', max_messages => 1); END LOOP; END $$`);
    await worker.run({ burst: true });
    assert.deepEqual(seen, [['bad', ATTEMPTS - 1], ['bad', ATTEMPTS], ['next', 1]]);
    assert.deepEqual([lasts, await dead(queue)], [[false], []]);
  });
}

test('a worker declares no retries', async (t) => {
  const [queue, declarations] = [await logQueue(), []];
  intercept(t, (send, { call, values }) => {
    if (call === 'declare') declarations.push(values);
    return send();
  });
  await createWorker(t)
    .consume(queue, () => {}, { group: 'plain' })
    .consume(queue, () => {}, { group: 'standard', retries: 'standard' })
    .consumeBatch(queue, () => {}, { group: 'waiting', retries: 'unlimited' })
    .run({ burst: true });
  assert.doesNotMatch(declarations[0], /"defaults"/);
});

test('retries are standard or unlimited, and only for a log', () => {
  for (const retries of ['forever', 5, null]) {
    assert.throws(() => new Worker().consume('q', () => {}, { retries }), /retries must be 'standard' or 'unlimited'/);
  }
  assert.throws(() => new Worker().work('q', () => {}, { retries: 'unlimited' }), /unknown option "retries"/);
});

test('a partition waits at a message that cannot be parsed, decoded, or handled in one transaction', async (t) => {
  const fine = () => {};
  for (const [message, method, handler, options] of [
    ['bad', 'consume', fine, { parse: (text) => assert.equal(text, 'next') }],
    ['bad', 'consumeBatch', fine, { parse: (text) => assert.equal(text, 'next'), maxPartitions: 2 }],
    [{ queen_codec: 'missing', json: '' }, 'consume', fine, {}],
    ['bad', 'consume', (_, tx) => tx.query('SELECT 1; COMMIT'), { transaction: pool }],
  ]) {
    const queue = await logQueue({ retry_delay: '1 h' });
    await queen.pushMany(queue, [message]);
    await createWorker(t)[method](queue, handler, options).run({ burst: true });
    assert.deepEqual([await lag(queue), await dead(queue)], [1, []]);
  }
});

test('of retries that share a batch, only the culprit uses an attempt', async (t) => {
  const [queue, done, sizes] = [await logQueue({ max_deliveries: 2, retry_delay: '1 h' }), [], []];
  const consumeFailing = (failing) => createWorker(t, { concurrency: 1 }).consumeBatch(queue, (batch) => {
    if (failing.length === 1) sizes.push(batch.filter(({ attempt }) => attempt > 1).length);
    if (batch.some(({ message }) => failing.includes(message))) throw new Error('poison');
    done.push(...batch.map(({ message, attempt }) => [message, attempt]));
  }, { maxPartitions: 10 }).run({ burst: true });

  await queen.pushMany(queue, range(8), (n) => ({ partition: String(n) }));
  await consumeFailing(range(8));
  await queen.push(queue, 8, { partition: '8' });
  assert.equal(await value("SELECT queen.retry_blocked($1, 'default')::int", queue), 8);
  await consumeFailing([5]);
  assert.deepEqual([await dead(queue), Math.max(...sizes)], [[5], 8]);
  assert.deepEqual(done.sort(), range(9).filter((n) => n !== 5).map((n) => [n, n < 8 ? 2 : 1]));
});
