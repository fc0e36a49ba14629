// Batches of several partitions.
const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Postpone, Worker } = require('pg-queen');
const {
  aborted, column, createWorker, gate, inTransaction, lag, logQueue, queen, range, rows, unique, until,
} = require('./support');

const dead = (queue) => column('SELECT message FROM queen.search_dead($1) ORDER BY 1', queue);
const numbers = (batch) => batch.map(({ message }) => message);
const byPartition = (all, partitions) => range(partitions).map((p) => all.filter((n) => n % partitions === p));
const without = (count, ...missing) => range(count).filter((n) => !missing.includes(n));

/** With a single delivery, a message that is wrongly blamed becomes a dead letter. */
async function filled(count, partitions) {
  const queue = await logQueue({ max_deliveries: 1 });
  await queen.pushMany(queue, range(count), (n) => ({ partition: String(n % partitions) }));
  return queue;
}

const consume = (t, queue, handler, options, ofWorker) => createWorker(t, { concurrency: 1, ...ofWorker })
  .consumeBatch(queue, handler, { maxPartitions: 10, ...options }).run({ burst: true });

test('maxPartitions is an integer from 1 to 1000, and only for batches of a log', () => {
  for (const maxPartitions of [0, 1001, 1.5, 'many', null]) {
    assert.throws(() => new Worker().consumeBatch('q', () => {}, { maxPartitions }), /maxPartitions .* 1 to 1000/);
  }
  for (const method of ['consume', 'workBatch']) {
    assert.throws(() => new Worker()[method]('q', () => {}, { maxPartitions: 2 }), /maxPartitions/);
  }
});

test('one call gets many partitions', async (t) => {
  const sizes = [];
  await consume(t, await filled(400, 400), ({ length }) => sizes.push(length), { maxPartitions: 200 });
  assert.deepEqual(sizes, [200, 200]);
});

for (const prefetch of [0, 50]) {
  test(`uneven partitions stay in order and within both limits, with a prefetch of ${prefetch}`, async (t) => {
    const [queue, batches] = [await logQueue(), []];
    const all = range(1200).filter((n) => n < 40 || n % 40 < 5);
    await queen.pushMany(queue, all, (n) => ({ partition: String(n % 40) }));
    await consume(t, queue, (batch) => rows('SELECT').then(() => batches.push(numbers(batch))),
      { maxPartitions: 4, batchSize: 7 }, { concurrency: 5, prefetch });
    assert.deepEqual(byPartition(batches.flat(), 40), byPartition(all, 40));
    assert.deepEqual(batches.filter((batch) => batch.length > 7 || new Set(batch.map((n) => n % 40)).size > 4), []);
  });
}

for (const partitions of [1, 5]) {
  test(`a batch of ${partitions} partition(s) that throws is split down to its culprits`, async (t) => {
    const [queue, done, errors] = [await filled(40, partitions), [], []];
    await consume(t, queue, (batch) => {
      if (numbers(batch).some((n) => n === 17 || n === 33)) throw new Error('poison');
      done.push(...numbers(batch));
    }, { maxPartitions: partitions }, { onError: (error) => errors.push(error.message) });
    assert.deepEqual([await dead(queue), errors], [[17, 33], ['poison', 'poison']]);
    assert.deepEqual(byPartition(done, partitions), byPartition(without(40, 17, 33), partitions));
  });
}

test('a batch that times out is split, too', async (t) => {
  const queue = await filled(6, 2);
  await consume(t, queue, (batch, signal) => numbers(batch).includes(3) && aborted(signal), { timeout: 20 });
  assert.deepEqual([await dead(queue), await lag(queue)], [[3], 0]);
});

test('a batch that ignores its time limit, and so loses its slot, is still tried in parts', async (t) => {
  const [queue, seen] = [await filled(2, 2), []];
  const worker = createWorker(t, { concurrency: 1, stopTimeout: 0 }).consumeBatch(queue, async (batch) => {
    if (batch.length > 1) await until(() => worker.lines.some((line) => line.includes('its slot is free')));
    else seen.push(...numbers(batch));
  }, { maxPartitions: 10, timeout: 200 });
  await worker.start();
  await until(async () => await lag(queue) === 0);
  assert.deepEqual([seen.sort(), await dead(queue)], [[0, 1], []]);
});

test('the halves of a batch get their messages unchanged', async (t) => {
  const [queue, seen] = [await logQueue(), []];
  await queen.pushMany(queue, [[1], [2]]);
  await consume(t, queue, (batch) => {
    seen.push(batch.map(({ message }) => message.pop()));
    assert.equal(batch.length, 1);
  });
  assert.deepEqual(seen, [[1, 2], [1], [2]]);
});

test('a split copies only the messages of each call', async (t) => {
  const [queue, parse] = [await logQueue(), t.mock.method(JSON, 'parse')];
  await queen.pushMany(queue, ['marked', ...range(63)]);
  await consume(t, queue, ({ length }) => assert.equal(length, 1));
  // Once from the server, and once for each halving.
  assert.equal(parse.mock.calls.filter((call) => call.arguments[0].includes('marked')).length, 7);
});

test('the error of a batch is logged once, even if its parts succeed', async (t) => {
  const [queue, lines] = [await filled(8, 4), []];
  const logger = { info() {}, warn: (line) => lines.push(line) };
  await consume(t, queue, ({ length }) => assert.ok(length <= 2, 'too large'), {}, { logger });
  assert.deepEqual([lines.length, await lag(queue)], [1, 0]);
  assert.match(lines[0], /a batch of 8 messages .* too large/);
});

test('a handler that returns at a verdict skips nothing, and a message that does not parse fails alone', async (t) => {
  const [queue, done] = [await filled(20, 4), []];
  await consume(t, queue, (batch) => {
    for (const message of batch) {
      if ([5, 6].includes(message.message)) return message.fail();
      done.push(message.message);
    }
  }, { parse: (n) => (n === 0 || n === 11 ? assert.fail() : n) });
  assert.deepEqual(await dead(queue), [0, 5, 6, 11]);
  assert.deepEqual(byPartition(done, 4), byPartition(without(20, 0, 5, 6, 11), 4));
});

test('a thrown Postpone holds for the whole batch', async (t) => {
  const [queue, sizes] = [await filled(6, 3), []];
  await consume(t, queue, ({ length }) => {
    sizes.push(length);
    throw new Postpone('1 day');
  });
  assert.deepEqual([sizes, await lag(queue), await dead(queue)], [[6], 6, []]);
});

for (const [each, split] of [['message', (batch) => batch.map((one) => [one])], ['batch', (batch) => [batch]]]) {
  test(`acks take effect once despite a split, with a transaction for each ${each}`, async (t) => {
    const [queue, table] = [await filled(12, 3), unique('effects')];
    await rows(`CREATE TABLE ${table} (n int)`);
    await consume(t, queue, async (batch) => {
      for (const part of split(batch)) {
        await inTransaction(async (client) => {
          await client.query(`INSERT INTO ${table} SELECT unnest($1::int[])`, [numbers(part)]);
          for (const message of part) await message.ack(client);
          assert.ok(!numbers(part).includes(7));
        });
      }
    });
    assert.deepEqual([await column(`SELECT n FROM ${table} ORDER BY n`), await dead(queue)], [without(12, 7), [7]]);
  });
}

test('during a split, finished partitions are recorded, and a stop gives back the rest', async (t) => {
  const [queue, stopped] = [await filled(8, 8), gate()];
  let calls = 0;
  const worker = createWorker(t).consumeBatch(queue, async () => {
    if (++calls === 2) return;
    if (calls === 3) await until(async () => await lag(queue) === 4).then(() => stopped.open(worker.stop()));
    throw new Error('no');
  }, { maxPartitions: 8 });
  await worker.start();
  await stopped;
  assert.deepEqual([calls, await lag(queue), await dead(queue)], [3, 4, []]);
});

test("a lost lease fires its message's signal, and the other partitions are completed", async (t) => {
  const [queue, told] = [await filled(3, 3), []];
  await consume(t, queue, async (batch, signal) => {
    await rows("SELECT queen.skip($1, 'default', $2)", queue, batch[1].partition);
    await aborted(batch[1].signal);
    told.push(signal.aborted, ...batch.map((message) => message.signal.aborted));
  });
  assert.deepEqual([told, await lag(queue)], [[false, false, true, false], 0]);
});
