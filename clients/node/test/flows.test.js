const assert = require('node:assert/strict');
const { spawnSync } = require('node:child_process');
const { test } = require('node:test');
const { Queen, Waiting, Worker } = require('pg-queen');
const { assertEnqueued, runJobs, withRollback } = require('pg-queen/testing');
const {
  column, createRole, createWorker, expire, gate, inTransaction, pool, queen, range, reaches, rows, unique, until,
  value, workQueue,
} = require('./support');

const resultOf = async (queue, id, client = queen) => {
  const job = await client.waitJob(queue, id, { timeout: '1 hour' });
  assert.equal(job.state, 'completed', job.lastError);
  return job.result;
};
const waitsFor = (queue, id, reason) => until(async () => (await queen.getJob(queue, id)).waitReason === reason);

async function createTable() {
  const table = unique('effects');
  await rows(`CREATE TABLE ${table} (n integer)`);
  return table;
}

/** Runs one job with the helpers for tests, and returns its last report. */
const runOne = (handler, options) => withRollback(pool, async (tx) => {
  const queue = unique();
  const id = await queen.using(tx).enqueue(queue, 'parent');
  return (await runJobs(tx, new Worker().work(queue, handler), options)).findLast((report) => report.id === id);
});

test('a flow commits with the transaction, and a job gets the results of its needs', async (t) => {
  const [parts, sums] = [unique(), await workQueue()];
  const flow = [
    { queue: sums, message: 0, needs: ['a', 'b'] },
    { queue: parts, name: 'a', message: [1] },
    { queue: parts, name: 'b', message: Buffer.from([2]), priority: 'high' },
  ];
  const [gone] = await inTransaction((tx) => queen.using(tx).enqueueFlow(flow), 'ROLLBACK');
  assert.equal(await queen.waitJob(sums, gone), null);
  await assert.rejects(queen.enqueueFlow(flow, pool), /using/);
  await assert.rejects(queen.enqueueFlow([{ ...flow[1], need: [] }]), /unknown option "need"/);
  await assert.rejects(queen.enqueueFlow([flow[0]]), { code: '22023' });

  const [id, a, b] = await inTransaction((tx) => queen.using(tx).enqueueFlow(flow));
  assert.equal((await queen.waitJob(sums, id, { timeout: 1 })).state, 'waiting');
  const [step] = await queen.listSteps(sums, id, { maxRows: 1 });
  assert.deepEqual([step.kind, step.total, step.createdAt instanceof Date], ['needs', 2, true]);
  assert.deepEqual((await queen.listSteps(sums, id, { after: step.resumeAfter })).map((job) => job.id), [a, b]);

  await createWorker(t).work(parts, (job) => 10 * job.message[0]).work(sums, (job) => job.needs()).start();
  assert.deepEqual(await resultOf(sums, id), {
    a: { name: 'a', queue: parts, id: a, state: 'completed', result: 10 },
    b: { name: 'b', queue: parts, id: b, state: 'completed', result: 20 },
  });
});

test('steps and waits need only the consumer right, use no attempt, and are no failures', async (t) => {
  const queue = await workQueue({ max_delivery_attempts: 1 });
  const [seen, errors] = [[], []];
  let charges = 0;
  const connection = { user: await createRole('consumer') };
  const worker = createWorker(t, { connection, onError: (error) => errors.push(error) }).work(queue, async (job) => {
    const date = await job.step('charge', () => new Date(charges++));
    seen.push([date, await job.step('nothing', () => {}), await job.step('null', () => null), await job.needs()]);
    await job.sleep('past', new Date(0));
    await job.sleep('short', 20);
    assert.equal(await job.waitForSignal('never', { timeout: 20 }), undefined);
    await job.sleep('long', '1 hour');
    return [await job.waitForSignal('early'), await job.waitForSignal('approval', { timeout: '3 days' })];
  });
  const id = await queen.enqueue(queue, 1);
  assert.equal(await queen.signalJob(queue, id, 'early'), 'signalled');
  await worker.start();
  await until(async () => (await queen.listSteps(queue, id, { step: 'long' }))[0]?.state === 'waiting');
  assert.equal(await queen.signalJob(queue, id, 'never'), 'too_late');
  await rows('SELECT queen.run_job($1, $2)', queue, id);
  await waitsFor(queue, id, 'signal');
  await queen.signalJob(queue, id, 'approval', { by: 'ada' });
  assert.deepEqual(await resultOf(queue, id), [true, { by: 'ada' }]);
  for (const values of seen) assert.deepEqual(values, ['1970-01-01T00:00:00.000Z', undefined, null, {}]);
  assert.deepEqual([charges, errors, worker.lines.slice(1)], [1, [], []]);
});

test('many parents add their children once, and see a dead one', async (t) => {
  const [parents, children] = [await workQueue(), unique()];
  let runs = 0;
  await createWorker(t, { timing: { shortWait: 20 } })
    .work(children, (job) => ++runs && (job.message === 1 ? job.fail('no') : job.message))
    .work(parents, async (job) => {
      assert.deepEqual(await job.children('none', []), []);
      const parts = range(3).map((message) => ({ queue: children, message }));
      const ends = await job.children('parts', parts, { onFailure: 'run' });
      return job.attempt === 1 ? job.retry(0) : ends.map(({ state, result }) => result ?? state);
    })
    .start();
  const ids = await queen.enqueueMany(parents, range(30));
  for (const id of ids) assert.deepEqual(await resultOf(parents, id), [0, 'dead', 2]);
  assert.equal(runs, 90);
});

test('the results of more children than a page has arrive in order', async (t) => {
  const [parents, queue] = [await workQueue(), unique()];
  const jobs = range(10_001).map((message) => ({ queue, message }));
  await createWorker(t, { prefetch: 1000 })
    .work(queue, (job) => job.message)
    .work(parents, async (job) => (await job.children('all', jobs)).map(({ result }) => result))
    .start();
  assert.deepEqual(await resultOf(parents, await queen.enqueue(parents, 1)), range(10_001));
});

test('a step commits with its data, and a wait outlasts the rollback around it', async (t) => {
  const [queue, table] = [await workQueue(), await createTable()];
  await createWorker(t).work(queue, async (job) => {
    const insert = async (client) => { await client.query(`INSERT INTO ${table} VALUES (${job.attempt})`); };
    await job.transaction('book', insert, { using: pool });
    await inTransaction(() => job.waitForSignal('go'));
    if (job.attempt === 1) job.retry(0);
  }).start();
  const id = await queen.enqueue(queue, 1);
  await reaches(queue, id, 'waiting');
  await queen.signalJob(queue, id, 'go');
  await resultOf(queue, id);
  assert.deepEqual(await column(`TABLE ${table}`), [1]);
});

test("a step that waits for its handler's own transaction fails, and says why", async (t) => {
  const queue = await workQueue({ max_delivery_attempts: 1 });
  await createWorker(t, { connection: { options: '-c queen.flush_timeout=1s' } })
    .work(queue, (job) => inTransaction(async (transaction) => {
      await job.complete(transaction);
      await job.step('late', () => 2);
    }))
    .start();
  assert.match((await reaches(queue, await queen.enqueue(queue, 1), 'dead')).lastError, /handler's own transaction/);
});

test('the step of a cancelled job rolls back', async (t) => {
  const [queue, table, errors] = [await workQueue(), await createTable(), []];
  const id = await queen.enqueue(queue, 1);
  await createWorker(t, { onError: (error) => errors.push(error) })
    .work(queue, (job) => job.transaction('book', async (transaction) => {
      await transaction.query(`INSERT INTO ${table} VALUES (1)`);
      await queen.cancelJob(queue, id);
    }, { using: pool }))
    .run({ burst: true });
  await reaches(queue, id, 'cancelled');
  assert.deepEqual([await column(`TABLE ${table}`), errors], [[], []]);
});

test('a step outlasts its killed worker', async (t) => {
  const queue = await workQueue();
  const id = await queen.enqueue(queue, 1);
  const { signal } = spawnSync(process.execPath, ['-e', `
    new (require(${JSON.stringify(require.resolve('pg-queen'))}).Worker)().work('${queue}', async (job) => {
      await job.step('charge', () => 'first');
      process.kill(process.pid, 'SIGKILL');
    }).run({ burst: true })`]);
  assert.equal(signal, 'SIGKILL');
  await expire(id);
  await createWorker(t).work(queue, (job) => job.step('charge', () => 'second')).start();
  assert.equal(await resultOf(queue, id), 'first');
});

test('a signal that comes while the handler unwinds is not missed, and a step beside the wait is saved', async (t) => {
  const [queue, unwound] = [await workQueue({ max_delivery_attempts: 1 }), gate()];
  let runs = 0;
  await createWorker(t).work(queue, async (job) => {
    const beside = job.step('beside', () => unwound.then(() => rows('SELECT pg_sleep(0.05)')).then(() => ++runs));
    const [first, second] = [job.waitForSignal('go'), job.sleep('nap', 0)];
    await first.finally(() => queen.signalJob(queue, job.id, 'go').then(unwound.open));
    await second;
    return beside;
  }).start();
  assert.equal(await resultOf(queue, await queen.enqueue(queue, 1)), 1);
});

test('a job waits even if its handler catches that', async () => {
  const caught = [];
  const note = (error) => caught.push(error instanceof Waiting);
  const { outcome } = await runOne(async (job) => {
    await job.sleep('nap', '1 hour').catch(note);
    await job.step('refund', () => 1).catch(note);
    await job.complete(pool).catch(note);
    job.fail();
  });
  assert.deepEqual([outcome, caught], ['waiting', [true, true, true]]);
});

test("one job's wait costs the others of its batch no attempt", async (t) => {
  const queue = await workQueue({ max_delivery_attempts: 1 });
  const [waiting, other] = await queen.enqueueMany(queue, [true, false]);
  await createWorker(t).workBatch(queue, async (jobs) => {
    for (const job of jobs) job.setResult(job.message ? await job.waitForSignal('go') : 'done');
  }).start();
  assert.equal(await resultOf(queue, other), 'done');
  await reaches(queue, waiting, 'waiting');
});

test('a step whose result cannot be saved is not repeated', async (t) => {
  const queue = await workQueue();
  const id = await queen.enqueue(queue, 1);
  await createWorker(t, { onError() {} }).work(queue, (job) => job.step('a', () => new Map())).start();
  await until(async () => (await queen.getJob(queue, id)).state === 'dead');
  assert.equal((await queen.getJob(queue, id)).attempts, 1);
});

test('a burst runs a flow to its end', async (t) => {
  const [queue, seen] = [unique(), []];
  await queen.enqueueFlow(range(10).map((n) => ({ queue, name: `${n}`, message: n, needs: n ? [`${n - 1}`] : [] })));
  await createWorker(t).work(queue, (job) => { seen.push(job.message); }).run({ burst: true });
  assert.deepEqual(seen, range(10));
});

test('slips are refused before the work is done, even if the handler catches that', async () => {
  for (const [slip, message] of [
    [(job) => job.step('a', () => new Map()), /cannot be stored/],
    [(job) => job.step('a', () => 1).then(() => job.step('a', assert.fail)), /is repeated/],
    [(job) => job.step(assert.fail), /needs a name/],
    [(job) => job.step('b', assert.fail, { transaction: undefined }), /use job.transaction/],
    [(job) => job.step('b', assert.fail, pool), /use job.transaction/],
    [(job) => job.transaction('b', assert.fail, pool), /\{ using \}/],
    [(job) => job.sleep('b'), /not a duration/],
    [(job) => job.waitForSignal('b', '1 day'), /must be an object/],
  ]) {
    assert.match((await runOne((job) => slip(job).catch(() => {}), { throwErrors: false })).error, message);
  }
});

test('a small BigInt or an infinity from a step or a needed job becomes text', async () => {
  const { result } = await runOne(async (job) => (job.message
    ? [await job.step('a', () => [2n ** 64n, 2n, -Infinity]), (await job.children('all', [{ message: 0 }]))[0].result]
    : 1n));
  assert.deepEqual(result, [[2n ** 64n, '2', '-Infinity'], '1']);
});

test('a needed job is not completed without its result', async () => {
  const { result } = await runOne((job) => (
    job.message ? job.children('all', [{ message: 0 }], { onFailure: 'run' }) : new Map()));
  assert.equal(result[0].state, 'dead');
});

test('a codec covers flows, children, steps and signals', async (t) => {
  const codec = { name: 'mirror', encode: async (data) => data.reverse(), decode: (data) => data.reverse() };
  const [queue, client] = [await workQueue(), new Queen(pool, { codec })];
  const [id] = await client.enqueueFlow([{ queue, message: 'secret parent' }]);
  await client.signalJob(queue, id, 'go', 'secret signal');
  await createWorker(t, { codec }).work(queue, async (job) => (job.id !== id ? job.message : [
    await job.step('own', () => job.message), await job.waitForSignal('go'),
    (await job.children('all', [{ message: 'secret child' }]))[0].result,
  ])).start();
  assert.deepEqual(await resultOf(queue, id, client), ['secret parent', 'secret signal', 'secret child']);
  assert.equal((await client.listSteps(queue, id, { step: 'own' }))[0].result, 'secret parent');
  assert.doesNotMatch(JSON.stringify(await queen.listSteps(queue, id)), /secret/);
  assert.doesNotMatch(await value("SELECT json_agg(j)::text FROM queen.list_jobs($1, 'completed') j", queue), /secret/);
});

test('the helpers for tests run flows, and let time pass only if asked', () => withRollback(pool, async (tx) => {
  const [queue, client] = [unique(), queen.using(tx)];
  const worker = new Worker().work(queue, async (job) => {
    if (job.message !== 'last') return job.message;
    const [child] = await job.children('all', [{ message: (await job.needs()).first.result + 1 }]);
    await job.sleep('nap', '1 day');
    return child.result + await job.waitForSignal('go');
  });
  const [, id] = await client.enqueueFlow([
    { queue, name: 'first', message: 1 }, { queue, message: 'last', needs: ['first'] },
  ]);
  assert.equal((await assertEnqueued(tx, queue, 'last')).state, 'waiting');
  for (const [scheduled, reason] of [[true, 'sleep'], [false, 'sleep'], [true, 'signal'], [true, 'signal']]) {
    await runJobs(tx, worker, { scheduled });
    assert.equal((await client.getJob(queue, id)).waitReason, reason);
  }
  await client.signalJob(queue, id, 'go', 40);
  assert.equal((await runJobs(tx, worker)).at(-1).result, 42);
}));
