const assert = require('node:assert/strict');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { Worker } = require('pg-queen');
const { runJobs, withRollback } = require('pg-queen/testing');
const { createWorker, gate, intercept, pool, queen, reaches, unique, until, value, workQueue } = require('./support');

/** The reports that workers send. */
function watchReports(t) {
  const reports = [];
  intercept(t, (send, { values }) => {
    reports.push(...JSON.parse(/\[\{"(id|lease)".*\}\]/.exec(values)?.[0] ?? '[]'));
    return send();
  });
  return reports;
}

/** Returns a job whose handler waits for `release`. */
async function running(t) {
  const [queue, started, release] = [await workQueue(), gate(), gate()];
  const id = await queen.enqueue(queue, 1);
  t.after(() => release.open());
  const worker = createWorker(t, { timing: { progress: 20 } });
  await worker.work(queue, (job) => started.open(job) ?? release).start();
  const shows = (done) => until(async () => {
    const { progress } = await queen.getJob(queue, id);
    return progress?.done === done && progress;
  });
  return { job: await started, shows };
}

test('an early heartbeat brings the last progress to the sender', async (t) => {
  const { job, shows } = await running(t);
  assert.equal((await queen.getJob(job.queue, job.id)).progress, null);
  for (let done = 1; done <= 1e6; done++) job.progress(done, 2e6, 'rows');
  const { at, ...progress } = await shows(1e6);
  assert.deepEqual([progress, at instanceof Date], [{ done: 1e6, total: 2e6, text: 'rows' }, true]);
  job.progress(0.5);
  assert.deepEqual({ ...await shows(0.5), at }, { done: 0.5, total: null, text: null, at });
  job.progress(1e18, null, `<b>\0\ud800"${'👑'.repeat(1e6)}`);
  assert.equal((await shows(1e18)).text, `<b>\ufffd\ufffd"${'👑'.repeat(194)}`);
});

test('a progress is sent once, however many heartbeats follow', async (t) => {
  const [queue, reports] = [await workQueue(), watchReports(t)];
  await queen.enqueue(queue, 1);
  await createWorker(t, { timing: { shortWait: 10, progress: 1 } }).work(queue, (job) => until(() => {
    job.progress(1, 2);
    const first = reports.findIndex(({ progress }) => progress);
    return first >= 0 && reports.length > first + 10;
  })).run({ burst: true });
  assert.deepEqual(reports.flatMap(({ progress }) => progress ?? []), ['{"done":1,"total":2}']);
});

test('a progress whose heartbeat has failed is sent again', async (t) => {
  let failures = 0;
  intercept(t, (send, { values }) => (
    values.includes('"progress"') && failures++ === 0 ? Promise.reject(new Error('a hiccup')) : send()));
  const { job, shows } = await running(t);
  job.progress(7);
  await shows(7);
  assert.equal(failures, 2);
});

test('a job that ends within the interval sends no progress', async (t) => {
  const [queue, reports] = [await workQueue(), watchReports(t)];
  await queen.enqueue(queue, 1);
  await createWorker(t, { timing: { shortWait: 10, progress: 3600000 } }).work(queue, (job) => until(() => {
    job.progress(reports.length);
    return reports.length > 3;
  })).run({ burst: true });
  assert.deepEqual(reports.filter(({ progress }) => progress), []);
});

test('a bad progress throws at the call, also in runJobs, where a good one does nothing', async () => {
  const queue = unique();
  await withRollback(pool, async (tx) => {
    await queen.using(tx).enqueue(queue, 1);
    const [{ outcome }] = await runJobs(tx, new Worker().work(queue, (job) => {
      for (const bad of [[NaN], [-1], [Infinity], [1, 2e18]]) assert.throws(() => job.progress(...bad), RangeError);
      for (const bad of [[], ['1'], [1n], [1, 'rows'], [1, 2, 3]]) assert.throws(() => job.progress(...bad), TypeError);
      job.progress(1, 2, 'rows');
    }));
    assert.equal(outcome, 'completed');
  });
});

test('getJob copes with any header queen_progress', async () => {
  const queue = await workQueue();
  const read = async (header) =>
    (await queen.getJob(queue, await queen.enqueue(queue, 1, { headers: { queen_progress: header } }))).progress;
  for (const header of [null, 'text', [1], {}, { at: 'now' }, { at: 1e17 }]) assert.equal(await read(header), null);
  assert.deepEqual(
    await read({ at: 0, done: '1', total: -1, text: {} }), { done: null, total: null, text: null, at: new Date(0) });
});

/** The second job waits behind the first, which lasts for at least five heartbeats. */
async function runBehindAnother(t, reports) {
  const queue = await workQueue();
  const ids = await queen.enqueueMany(queue, [true, false]);
  const worker = createWorker(t, { concurrency: 1, prefetch: 10, timing: { shortWait: 10, progress: 1 } });
  let firstEnd;
  await worker.work(queue, async (job) => {
    job.progress(1);
    if (!job.message) return;
    await until(() => reports.filter(({ id }) => id === ids[1]).length >= 5);
    await sleep(200);
    firstEnd = await value('SELECT clock_timestamp()');
  }).run({ burst: true });
  return { second: await reaches(queue, ids[1], 'completed'), firstEnd };
}

test('the run of a prefetched job starts with its handler', async (t) => {
  const reports = watchReports(t);
  const { second, firstEnd } = await runBehindAnother(t, reports);
  assert.ok(second.startedAt >= firstEnd, `${second.startedAt.toISOString()} is before ${firstEnd.toISOString()}`);
  assert.deepEqual(reports.filter((report) => report.started === false && 'ran_us' in report), []);
});
