const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Worker } = require('pg-queen');
const { assertEnqueued, assertNotEnqueued, enqueuedJobs, runJobs, withRollback } = require('pg-queen/testing');
const { createWorker, logQueue, pool, queen, unique, warningsOf, workQueue } = require('./support');
const { simulate } = require('./step-support');

test('the assertions see the jobs of the transaction, which then rolls back', async () => {
  const [queue, later] = [unique(), unique()];
  for (const database of [pool, undefined]) {
    await withRollback(database, async (tx) => {
      await assertNotEnqueued(tx, queue);
      const id = await queen.using(tx).enqueue(queue, { to: 'ada', n: 1 });
      await queen.using(tx).enqueue(later, 2, { delay: '1 day' });
      assert.equal((await assertEnqueued(tx, queue, { to: 'ada' })).id, id);
      assert.equal((await assertEnqueued(tx, later)).state, 'scheduled');
      await assert.rejects(assertEnqueued(tx, queue, { to: 'bob' }), /contains { to: 'bob' }, but found .*'ada'/);
      await assert.rejects(assertNotEnqueued(tx, queue, { n: 1 }), assert.AssertionError);
    });
    assert.deepEqual(await enqueuedJobs(pool, queue), []);
  }
});

test('runJobs runs each ready job once, and those that the handlers enqueue', async () => {
  const [first, second] = [unique(), unique()];
  await withRollback(pool, async (tx) => {
    const worker = new Worker()
      .use(async (_, next) => `wrapped ${await next()}`)
      .workBatch(second, (jobs) => jobs.forEach((job) => job.postpone(0)))
      .work(first, async (job) => {
        await queen.using(tx).enqueue(second, job.message + 1);
        return 'result';
      });
    const id = await queen.using(tx).enqueue(first, 1);
    await queen.using(tx).enqueue(first, 10, { delay: '1 day' });
    const reports = await runJobs(tx, worker);
    assert.deepEqual(reports[0], { queue: first, id, message: 1, outcome: 'completed', result: 'wrapped result' });
    assert.deepEqual(reports.slice(1).map(({ message, outcome }) => [message, outcome]), [[2, 'postponed']]);
    const scheduled = await runJobs(tx, worker, { queues: [first], scheduled: true });
    assert.deepEqual(scheduled.map(({ message }) => message), [10]);
    await assertNotEnqueued(tx, first);
    await assert.rejects(runJobs(tx, worker, { queues: ['typo'] }), /no handler/);
  });
});

test('runJobs rethrows the error of a handler, or reports it', async () => {
  const queue = unique();
  const error = new RangeError('no');
  const worker = new Worker().work(queue, () => Promise.reject(error));
  await withRollback(pool, async (tx) => {
    await queen.using(tx).enqueueMany(queue, [1, 2]);
    await assert.rejects(runJobs(tx, worker), (thrown) => thrown === error);
    const report = (await runJobs(tx, worker, { throwErrors: false })).find(({ message }) => message === 2);
    assert.deepEqual([report.outcome, report.error.split('\n')[0]], ['failed', 'RangeError: no']);
  });
});

test('runJobs gives a job the attempts that the worker would give it', () => withRollback(pool, async (tx) => {
  const queue = unique();
  const worker = new Worker().work(queue, (job) => job.retry(0), { queueOptions: { max_delivery_attempts: 2 } });
  await queen.using(tx).enqueue(queue, 1);
  const reports = [...await runJobs(tx, worker), ...await runJobs(tx, worker)];
  assert.deepEqual(reports.map(({ outcome }) => outcome), ['failed', 'dead']);
}));

test("a handler's transaction on its node is a savepoint", (t) => withRollback(pool, async (tx) => {
  const [queue, next] = [await workQueue(), await workQueue()];
  await queen.using(tx).enqueueMany(queue, [0, 1]);
  await runJobs(tx, createWorker(t).work(queue, (job) => job.node.transaction(async (inner) => {
    await queen.using(inner).enqueue(next, job.message);
    await inner.query('SELECT 1 / $1', [job.message]);
  })), { throwErrors: false });
  await assertEnqueued(tx, next, 1);
  await assertNotEnqueued(tx, next, 0);
}));

test('handlers, assertions and reports know the type of a job', () => withRollback(pool, async (tx) => {
  const queue = unique();
  await queen.using(tx).enqueueMany(queue, [1, 2], (n) => ({ type: n === 2 ? 'welcome' : undefined }));
  await assert.rejects(queen.using(tx).enqueue(queue, 3, { type: {} }), TypeError);
  assert.equal((await assertEnqueued(tx, queue, undefined, { type: 'welcome' })).message, 2);
  await assertNotEnqueued(tx, queue, 1, { type: 'welcome' });
  await assert.rejects(assertEnqueued(tx, queue, 2, { type: 'refund' }), /of type 'refund' .* found .*'welcome'/);
  const reports = await runJobs(tx, new Worker().work(queue, (job) => job.type));
  assert.deepEqual(reports.map(({ type, result }) => [type, result]), [[undefined, undefined], ['welcome', 'welcome']]);
}));

test('the jobs of cron rules have their type', async (t) => {
  const queue = await workQueue();
  await queen.declareCron(queue, 'declared', '0 0 29 2 *', 1, { type: 'report' });
  await createWorker(t).work(queue, () => {}).cron(queue, 'own', '0 0 29 2 *', 2, { type: 'report' }).start();
  assert.equal((await enqueuedJobs(pool, queue, undefined, { type: 'report' })).length, 2);
});

test('runJobs neither checks nor counts rates', async () => {
  const queue = await workQueue({ rate_limit: 1, rate_interval: '1 h' });
  await withRollback(pool, async (tx) => {
    await queen.using(tx).enqueueMany(queue, [1, 2, 3]);
    assert.equal((await runJobs(tx, new Worker().work(queue, () => {}))).length, 3);
  });
});

test('runJobs runs consumers on committed events, and on those of the transaction', async () => {
  const [jobs, log] = [unique(), await logQueue()];
  await queen.push(log, 1);
  await withRollback(pool, async (tx) => {
    const worker = new Worker({ logger: { warn() {} } })
      .consume(log, ({ message }) => assert.notEqual(message, 3))
      .consumeBatch(log, (events) => assert.ok(events.every(({ message }) => message !== 3)),
        { group: 'many', maxPartitions: 2 })
      .work(jobs, () => queen.using(tx).pushMany(log, [2, 3, 4]));
    await queen.using(tx).enqueue(jobs, 0);
    const reports = await runJobs(tx, worker, { throwErrors: false });
    for (const name of ['default', 'many']) {
      assert.deepEqual(reports.filter(({ group }) => group === name).map(({ message, outcome }) => [message, outcome]),
        [[1, 'completed'], [2, 'completed'], [3, 'failed']]);
    }
    await queen.using(tx).push(log, 3, { partition: 'other' });
    await assert.rejects(runJobs(tx, worker), assert.AssertionError);
  });
});

test('runJobs completes nothing whose own transaction has rolled back', () => withRollback(pool, async (tx) => {
  const [jobs, log] = [unique(), unique()];
  await queen.using(tx).enqueueMany(jobs, ['kept', 'undone']);
  await queen.using(tx).pushMany(log, ['kept', 'undone']);
  const finishing = (method) => (delivery) => delivery.node.transaction(async (inner) => {
    await delivery[method](inner);
    assert.equal(delivery.message, 'kept');
  }).catch(() => {});
  const reports = await runJobs(tx, new Worker().work(jobs, finishing('complete')).consume(log, finishing('ack')));
  assert.deepEqual(reports.map(({ outcome }) => outcome), ['completed', 'completed', 'failed', 'failed']);
  await assertEnqueued(tx, jobs, 'undone');
}));

const charge = (job) => job.step('charge', assert.fail, { timeLimit: '1 hour' });

test('timeOut ends one round of a wait, or each try of a step', () => simulate(async (job) => job.message === 1 && [
  (await job.children('parts', [{ message: 2 }]))[0].state,
  await job.waitForSignal('approval', { timeout: '1 day' }),
  await job.waitForSignal('approval', { timeout: '1 day' }),
  await job.waitForSignal('go'),
  await charge(job).catch(() => charge(job)).catch(({ name }) => name),
], async ({ run, signal }) => {
  for (const timeOut of ['parts', 'approval', 'approval#2']) assert.equal((await run({ timeOut })).outcome, 'waiting');
  for (const options of [{ cancelAt: 'typo' }, { cancelAt: 'parts' }, { timeOut: 'approval' }]) {
    await signal('nudge');
    await assert.rejects(run(options), /no job came to a new step or open wait "/);
  }
  await signal('go');
  assert.deepEqual((await run({ timeOut: 'charge' })).result, ['unfinished', null, null, true, 'StepTimeout']);
}));

test('timeOut fails the attempt at a step without a limit of its own, as a worker would', () => simulate(
  (job) => job.step('charge', assert.fail).catch(() => 'caught'), async ({ run }) => {
    const { outcome, error } = await run({ timeOut: 'charge', throwErrors: false });
    assert.deepEqual([outcome, error], ['failed', 'Timeout: step "charge" took longer than its time limit']);
  }));

test('cancelAt reaches a job that waits there already', () => simulate(
  (job) => job.cancellable(() => job.waitForSignal('approval')), async ({ run }) => {
    await run();
    assert.equal((await run({ cancelAt: 'approval' })).outcome, 'cancelled');
  }));

test('runJobs says when it has nothing to run', (t) => withRollback(pool, async (tx) => {
  const warnings = warningsOf(t);
  assert.deepEqual([await runJobs(tx, new Worker()), warnings], [[], ['runJobs has no handler to run']]);
}));
