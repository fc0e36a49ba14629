// One handler's trouble stays its own.
const assert = require('node:assert/strict');
const { AsyncLocalStorage } = require('node:async_hooks');
const { test } = require('node:test');
const {
  aborted, beating, beatingLog, block, createWorker, expire, gate, intercept, logQueue, queen, range, reaches, rows,
  until, workQueue,
} = require('./support');

const timing = { putOff: 50 };
const isPutOff = async (queue, id) => /still running/.test((await queen.getJob(queue, id)).lastError);

test("each handler starts in the context of the worker's start, whatever others have entered", async (t) => {
  const [queue, log, tenant, seen] = [await workQueue(), await logQueue(), new AsyncLocalStorage(), []];
  await queen.enqueueMany(queue, range(4));
  await queen.pushMany(log, range(4));
  const handler = ({ id }) => {
    seen.push(tenant.getStore());
    tenant.enterWith(id);
  };
  const worker = createWorker(t, { concurrency: 2 }).work(queue, handler).consume(log, handler);
  await tenant.run('none', () => worker.run({ burst: true }));
  assert.deepEqual(seen, Array(8).fill('none'));
});

test('the outcome of a handler that blocks is sent before the next one starts', async (t) => {
  const [queue, events] = [await workQueue(), []];
  await queen.enqueueMany(queue, range(2));
  intercept(t, (send, { values }) => {
    if (values.includes('complete')) events.push('report');
    return send();
  });
  await createWorker(t).work(queue, () => events.push('run') && block(20)).run({ burst: true });
  assert.deepEqual(events, ['run', 'report', 'run', 'report']);
});

test('handlers that ignore a cancellation, a lost lease or a time limit lose their slots', async (t) => {
  const [queue, log] = [await workQueue(beating), await logQueue(beatingLog)];
  const limited = await logQueue({ time_limit: '1 s' });
  const [other, release, signals] = [await workQueue(), gate(), []];
  const hang = ({ signal }) => signals.push(signal) && release;
  const ids = await queen.enqueueMany(queue, range(2));
  for (const name of [log, limited]) await queen.push(name, 1);
  await createWorker(t, { concurrency: 4, timing })
    .work(queue, hang).consume(log, hang).consume(limited, hang).work(other, hang).start();
  await until(() => signals.length === 4);
  for (const [i, id] of ids.entries()) await queen.cancelJob(queue, id, { force: i === 0 });
  await rows("SELECT queen.skip($1, 'default', 'Default')", log);
  await queen.enqueueMany(other, range(4));
  await until(() => signals.length === 8);
  release.open();
  assert.deepEqual(signals.flatMap(({ reason }) => reason?.kind ?? []).sort(),
    ['cancelled', 'cancelled', 'lost', 'timeout']);
});

for (const [why, options] of [['has lost its lease', {}], ['ignores its timeout', { timeout: 1 }]]) {
  test(`a job does not start beside its own handler, which ${why}`, async (t) => {
    const [queue, release, attempts] = [await workQueue({ ...beating, retry_delay: 0 }), gate(), []];
    const id = await queen.enqueue(queue, 1);
    await createWorker(t, { timing }).work(queue, (job) => attempts.push(job.attempt) && release, options).start();
    await until(() => attempts.length);
    if (!options.timeout) await expire(id);
    await until(async () => attempts.length > 1 || await isPutOff(queue, id));
    release.open();
    assert.deepEqual(attempts, [1]);
    assert.equal((await reaches(queue, id, 'completed')).attempts, 2);
  });
}

test('a job whose handler never ends after its timeout, or a lost lease, still gets its next attempt', async (t) => {
  const [limited, queue, started] = [await workQueue({ retry_delay: 0 }), await workQueue(beating), gate()];
  const ids = [await queen.enqueue(limited, 1), await queen.enqueue(queue, 1)];
  const hangOnce = ({ attempt }) => attempt === 1 && gate();
  await createWorker(t, { timing: { ...timing, straggler: 1 } })
    .work(limited, hangOnce, { timeout: 1 }).work(queue, (job) => started.open() ?? hangOnce(job)).start();
  await started;
  await expire(ids[1]);
  await Promise.all([reaches(limited, ids[0], 'completed'), reaches(queue, ids[1], 'completed')]);
});

test('a job that has been through crashes waits for the other handlers, and then runs alone', async (t) => {
  const [queue, other, release, parked] = [await workQueue(), await workQueue(), gate(), gate()];
  const suspect = await queen.enqueue(queue, 1);
  const take = () => until(async () => (await rows('SELECT FROM queen.dequeue($1)', queue)).length);
  await take();
  await expire(suspect);
  await take();
  intercept(t, (send, { values }) => (values.includes('"start":"alone"') && parked.open()) || send());
  const ids = [await queen.enqueue(other, 'before')];
  await createWorker(t).work(other, () => release)
    .work(queue, () => Promise.all(ids.map(async (id) => (await queen.getJob(other, id)).state))).start();
  await reaches(other, ids[0], 'running');
  await expire(suspect);
  await parked;
  ids.push(await queen.enqueue(other, 'after'));
  release.open();
  assert.deepEqual((await reaches(queue, suspect, 'completed')).result, ['completed', 'ready']);
  await reaches(other, ids[1], 'completed');
});

test('a job with a single attempt is not repeated after the stop timeout', async (t) => {
  const [queue, started] = [await workQueue(), gate()];
  const id = await queen.enqueue(queue, 1, { maxAttempts: 1 });
  const worker = createWorker(t, { stopTimeout: 0 }).work(queue, ({ signal }) => started.open() ?? aborted(signal));
  await worker.start();
  await started;
  await worker.stop();
  assert.equal((await queen.getJob(queue, id)).state, 'dead');
});
