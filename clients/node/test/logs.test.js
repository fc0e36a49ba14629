const assert = require('node:assert/strict');
const { test } = require('node:test');
const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises');
const {
  aborted, beatingLog, changeRights, column, createRole, createWorker, gate, inTransaction, lag, logQueue, queen, range,
  reaches, rows, unique, until, value, workQueue,
} = require('./support');

const drained = (queue, group) => until(async () => await lag(queue, group) === 0);
const deadLetters = async (queue) => (await rows('SELECT message, error FROM queen.search_dead($1)', queue))
  .map(({ message, error }) => [message, error.split('\n')[0]]);

test('a handler sees its message, and each group sees all', async (t) => {
  const queue = await logQueue();
  const messages = [{ a: 1 }, null, Buffer.alloc(100, 255), [[1], [2]]];
  const ids = await queen.pushMany(queue, messages, (_, i) => ({ partition: 'p', headers: i ? undefined : { i } }));
  const seen = { one: [], two: [] };
  await createWorker(t)
    .consume(queue, (message) => seen.one.push({ ...message }), { group: 'one' })
    .consumeBatch(queue, (batch) => seen.two.push(...batch.map((message) => ({ ...message }))), { group: 'two' })
    .start();
  for (const group of ['one', 'two']) {
    await drained(queue, group);
    const first = seen[group][0].offset;
    assert.deepEqual(seen[group], messages.map((message, i) => ({
      id: ids[i], queue, group, partition: 'p', offset: first + i, message, headers: i ? {} : { i }, attempt: 1,
      idempotencyKey: ids[i],
    })));
  }
});

test('a new group can start at the latest message', async (t) => {
  const queue = await logQueue();
  const first = gate();
  await queen.push(queue, 'old');
  await createWorker(t).consume(queue, ({ message }) => first.open(message), { start: 'latest' }).start();
  await queen.push(queue, 'new');
  assert.equal(await first, 'new');
});

test('partitions stay in order among several workers, and despite failures', async (t) => {
  const queue = await logQueue({ retry_delay: 0 });
  const seen = range(10).map(() => []);
  const [busy, failed] = [new Set(), new Set()];
  let overlaps = 0;
  const handler = async ({ partition, message }) => {
    if (busy.has(partition)) overlaps++;
    busy.add(partition);
    await nextTurn();
    busy.delete(partition);
    if (message % 97 === 0 && !failed.has(message) && failed.add(message)) throw new Error('once');
    seen[partition].push(message);
  };
  for (const concurrency of [2, 5]) await createWorker(t, { concurrency }).consume(queue, handler).start();
  await queen.pushMany(queue, range(2000), (n) => ({ partition: String(n % 10) }));
  await drained(queue);
  assert.deepEqual(seen, range(10).map((partition) => range(200).map((i) => 10 * i + partition)));
  assert.equal(overlaps, 0);
});

test('a verdict in a batch completes the messages before it, and those after it come again', async (t) => {
  const queue = await logQueue({ retry_delay: '1 h' });
  const seen = [];
  await queen.pushMany(queue, range(8));
  await createWorker(t).consumeBatch(queue, (messages) => {
    for (const message of messages) {
      const isFirst = !seen.some(([n]) => n === message.message);
      seen.push([message.message, message.attempt]);
      if (message.message === 2 && isFirst) return message.retry(0);
      if (message.message === 4 && isFirst) return message.postpone(20);
      if (message.message === 6) return message.fail(new Error('hopeless'));
    }
  }).start();
  await drained(queue);
  assert.deepEqual(seen, [[0, 1], [1, 1], [2, 1], [2, 2], [3, 1], [4, 1], [4, 1], [5, 1], [6, 1], [7, 1]]);
  assert.deepEqual(await deadLetters(queue), [[6, 'Error: hopeless']]);
});

test('a postponed message keeps its partition waiting, also after a stop, but takes no slot', async (t) => {
  const queue = await logQueue();
  const seen = [];
  await queen.pushMany(queue, ['postponed', 'behind']);
  const worker = createWorker(t, { concurrency: 1 }).consume(queue, (message) => {
    if (seen.push(message.message) === 1) message.postpone('1 day');
  });
  await worker.start();
  await until(() => seen.length);
  await queen.push(queue, 'elsewhere', { partition: 'other' });
  await until(() => seen.length > 1);
  await worker.stop();
  assert.deepEqual(seen, ['postponed', 'elsewhere']);
  assert.deepEqual(await rows('SELECT message, attempt FROM queen.pop($1)', queue), []);
});

test('a batch that throws completes nothing', async (t) => {
  const queue = await logQueue({ retry_delay: 0 });
  const batches = [];
  await queen.pushMany(queue, range(5));
  await createWorker(t, { concurrency: 1 }).consumeBatch(queue, (messages) => {
    if (batches.push(messages.map(({ message }) => message)) > 1) return;
    messages[1].fail();
    throw new Error('no');
  }, { batchSize: 3 }).start();
  await drained(queue);
  assert.deepEqual([batches[0], batches.slice(1).flat()], [[0, 1, 2], range(5)]);
});

test('a message that has used its deliveries keeps its idempotency key in a redrive', async (t) => {
  const queue = await logQueue({ max_deliveries: 1 });
  const ids = await queen.pushMany(queue, [1, 'two', 3]);
  const keys = [];
  let isStrict = true;
  const parse = (message) => (isStrict ? message.toFixed() : message);
  await createWorker(t).consumeBatch(queue, (batch) => keys.push(...batch.map((m) => m.idempotencyKey)), { parse })
    .start();
  await drained(queue);
  assert.deepEqual(await deadLetters(queue), [['two', 'TypeError: message.toFixed is not a function']]);
  isStrict = false;
  await rows("SELECT queen.retry_dead($1, before => 'infinity', out_of_order => true)", queue);
  await drained(queue);
  assert.deepEqual(keys, [ids[0], ids[2], ids[1]]);
});

test('a message that is acknowledged in its own transaction takes effect once', async (t) => {
  const queue = await logQueue({ retry_delay: 0 });
  const table = unique('effects');
  const failed = new Set();
  const once = (what) => { if (!failed.has(what) && failed.add(what)) throw new Error(what); };
  await rows(`CREATE TABLE ${table} (position serial, n int)`);
  await queen.pushMany(queue, range(20));
  await createWorker(t).consume(queue, async (message) => {
    await inTransaction(async (client) => {
      await client.query(`INSERT INTO ${table} (n) VALUES ($1)`, [message.message]);
      await message.ack(client);
      if (message.message % 7 === 1) once(`before the commit of ${message.message}`);
    });
    if (message.message % 5 === 4) once(`after the commit of ${message.message}`);
  }).start();
  await drained(queue);
  assert.deepEqual(await column(`SELECT n FROM ${table} ORDER BY position`), range(20));
});

test('after ack(tx), only that commit completes a message', async (t) => {
  for (const options of [{ batchSize: 1 }, { maxPartitions: 2 }]) {
    const [queue, seen] = [await logQueue({ retry_delay: 0 }), []];
    await queen.pushMany(queue, range(3));
    await createWorker(t).consumeBatch(queue, async ([message]) => {
      const end = message.message === 1 && !seen.includes('1 ROLLBACK') ? 'ROLLBACK' : 'COMMIT';
      await inTransaction((tx) => message.ack(tx), end);
      seen.push(`${message.message} ${end}`);
    }, { batchSize: 1, ...options }).start();
    await drained(queue);
    assert.deepEqual(seen, ['0 COMMIT', '1 ROLLBACK', '1 COMMIT', '2 COMMIT']);
  }
});

test('a handler that has lost its lease is told, and the worker starts no other in its partition', async (t) => {
  const [queue, jobs] = [await logQueue(beatingLog), await workQueue()];
  const [started, told, release] = [gate(), gate(), gate()];
  const events = [];
  await queen.pushMany(queue, ['skipped', 'next']);
  const worker = createWorker(t);
  await worker.work(jobs, () => {}).consume(queue, async ({ message, signal }) => {
    events.push(`${message} starts`);
    if (message !== 'skipped') return;
    started.open();
    await aborted(signal);
    told.open(signal.reason.kind);
    await release;
    events.push('skipped ends');
  }).start();
  await started;
  await rows("SELECT queen.skip($1, 'default', 'Default')", queue);
  assert.equal(await told, 'lost');
  await until(() => value("SELECT state = 'leased' FROM queen.lag($1, 'default')", queue));
  await reaches(jobs, await queen.enqueue(jobs, 'after the pop'), 'completed');
  release.open();
  await drained(queue);
  assert.deepEqual(events.slice(0, 3), ['skipped starts', 'skipped ends', 'next starts']);
});

test("a slow handler's progress is recorded before its lease is finished", async (t) => {
  const queue = await logQueue();
  const seen = [];
  await queen.pushMany(queue, range(6));
  await createWorker(t, { concurrency: 1 }).consume(queue, async ({ message }) => {
    seen.push([message, await lag(queue)]);
    // The leases grow from one message to two and four, so this is the first of the last lease.
    if (message === 3) await sleep(1100);
  }).start();
  await drained(queue);
  assert.deepEqual(seen.map(([message]) => message), range(6));
  assert.deepEqual(seen[4], [4, 2]);
});

test('a handler that outlasts its timeout keeps its partition, and then fails', async (t) => {
  const queue = await logQueue({ max_deliveries: 1 });
  const state = gate();
  await queen.push(queue, 'slow');
  await createWorker(t).consume(queue, async ({ signal }) => {
    await aborted(signal);
    await sleep(1200); // longer than a job's handler is waited for
    state.open(await value("SELECT state FROM queen.lag($1, 'default')", queue));
  }, { timeout: 10 }).start();
  assert.equal(await state, 'leased');
  await drained(queue);
  assert.match((await deadLetters(queue))[0][1], /^Timeout/);
});

test('a stop records how far a partition has come, and gives the rest back', async (t) => {
  const queue = await logQueue();
  const stopped = gate();
  await queen.pushMany(queue, range(20));
  const worker = createWorker(t).consume(queue, ({ message }) => { if (message === 4) stopped.open(worker.stop()); });
  await worker.start();
  await stopped;
  assert.deepEqual(await rows('SELECT message, attempt FROM queen.pop($1)', queue), [{ message: 5, attempt: 1 }]);
});

test('a role that is limited to one group can consume, and waits before it retries', async (t) => {
  const queue = await logQueue();
  const user = await createRole();
  await changeRights("SELECT queen.grant_consumer($1, queue => $2, consumer_group => 'own')", user, queue);
  await queen.pushMany(queue, ['fine', 'fails']);
  const worker = createWorker(t, { connection: { user } });
  await worker.consume(queue, ({ message }) => assert.equal(message, 'fine'), { group: 'own' }).start();
  await until(() => value("SELECT state = 'blocked' AND lag = 1 FROM queen.lag($1, 'own')", queue));
  assert.doesNotMatch(worker.lines.join(), /permission/);
});
