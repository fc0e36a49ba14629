// Large backlogs, in batches.
const assert = require('node:assert/strict');
const { test } = require('node:test');
const {
  countJobs, createWorker, deliveriesOf, gate, intercept, isWaiting, queen, range, reaches, rows, until, value,
  workQueue,
} = require('./support');

const batches = { batchSize: 500 };
const left = (queue) => countJobs(queue, 'ready, running, retrying');

async function backlog(count, options) {
  const queue = await workQueue(options);
  await queen.enqueueMany(queue, range(count));
  return queue;
}

for (const [whose, ofWorker, ofHandler] of [['worker', 4, 10], ['handler', 10, 4]]) {
  test(`each job of a backlog is taken once, within the ${whose}'s concurrency`, async (t) => {
    const [queue, release, seen] = [await backlog(10000), gate(), []];
    let [running, most] = [0, 0];
    const worker = createWorker(t, { concurrency: ofWorker }).workBatch(queue, async (jobs) => {
      seen.push(...jobs.map((job) => job.message));
      most = Math.max(most, ++running);
      if (seen.length > 1000) await release;
      running--;
    }, { ...batches, concurrency: ofHandler });
    await worker.start();
    await until(async () => running >= 4 && isWaiting(worker));
    assert.equal(await countJobs(queue, 'running'), 2000);
    release.open();
    await until(async () => await left(queue) === 0);
    assert.deepEqual(seen.sort((a, b) => a - b), range(10000));
    assert.deepEqual([most, worker.lines.slice(1)], [4, []]);
  });
}

test('a backlog that never ends does not hide the jobs of another queue', async (t) => {
  const [queue, other, started] = [await backlog(10000, { keep_finished: null }), await workQueue(), gate()];
  await createWorker(t, { concurrency: 8 }).work(other, () => {})
    .workBatch(queue, (jobs) => queen.enqueueMany(queue, range(jobs.length)).then(started.open), batches).start();
  await started;
  await reaches(other, await queen.enqueue(other, 1), 'completed');
});

test('a stop gives back what the call under way is taking', async (t) => {
  const [queue, stopped] = [await backlog(2000), gate()];
  intercept(t, async (send) => {
    const answer = await send();
    if (deliveriesOf(answer).length) stopped.open(worker.stop());
    return answer;
  });
  const worker = createWorker(t, { concurrency: 2 }).workBatch(queue, () => {}, batches);
  await worker.start();
  await stopped;
  const unused = "SELECT count(*)::integer FROM queen.list_jobs($1, 'ready', max_rows => 2000) WHERE attempts = 0";
  assert.equal(await value(unused, queue), 2000);
});

test('completions that are lost with their connection are recorded on the next', async (t) => {
  const queue = await backlog(4000);
  let [seen, isBroken] = [0, false];
  intercept(t, (send, { client, values }) => {
    if (isBroken || !values.includes('"complete"')) return send();
    isBroken = true;
    client.connection.stream.destroy();
    return send();
  });
  await createWorker(t, { concurrency: 4 }).workBatch(queue, (jobs) => { seen += jobs.length; }, batches).start();
  await until(async () => await left(queue) === 0);
  assert.deepEqual([isBroken, seen], [true, 4000]);
});

test('last attempts after a crash run one by one, in batches of their own', async (t) => {
  const [queue, running] = [await backlog(1002, { max_delivery_attempts: 2 }), []];
  await rows("SELECT queen.change_visibility(message_id, receipt, '0') FROM queen.dequeue($1, 2)", queue);
  await createWorker(t, { concurrency: 4 }).workBatch(queue, async ([{ attempt }]) => {
    if (attempt === 2) running.push(await countJobs(queue, 'running'));
  }, batches).run({ burst: true });
  assert.deepEqual([running, await left(queue)], [[1, 1], 0]);
});

test('a retry counts once against a rate', async (t) => {
  const queue = await backlog(1001, { max_delivery_attempts: 2, rate_limit: 1002, rate_interval: '1 day' });
  await rows("SELECT queen.retry(message_id, receipt, '0', 'failed') FROM queen.dequeue($1)", queue);
  await createWorker(t, { concurrency: 4 }).workBatch(queue, () => {}, batches).run({ burst: true });
  assert.equal(await left(queue), 0);
});
