const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { test } = require('node:test');
const { setImmediate: nextTurn } = require('node:timers/promises');
const { Worker } = require('pg-queen');
const {
  beating, column, countJobs, createProxy, createRole, createWorker, expire, gate, intercept, logQueue, queen, range,
  reaches, rows, until, value, workQueue,
} = require('./support');

const inFlight = (queue) => countJobs(queue, 'running, retrying');
const left = (queue) => countJobs(queue, 'ready, running, retrying');
const drained = (queue) => until(async () => await left(queue) === 0);
const misplaced = (numbers) => numbers.filter((n, place) => n !== place);

/** The jobs of which the server knows that they have not started. */
function watchParked(t) {
  const parked = new Set();
  intercept(t, async (send, { values }) => {
    const answer = await send();
    const { answers } = JSON.parse(answer.rows[0].result);
    JSON.parse(/\[\{"(id|lease)".*?\}\]/.exec(values)?.[0] ?? '[]').forEach(({ id, start, started }, i) => {
      if (answers[i].lease_ms) parked[started === false || (start && !answers[i].start) ? 'add' : 'delete'](id);
    });
    return answer;
  });
  return parked;
}

/** A worker with one slot, whose first job waits for `release` while the others are prefetched. */
async function heldUp(t, count, { prefetch = 10, ...options } = {}) {
  const [queue, release, seen, parked] = [await workQueue(beating), gate(), [], watchParked(t)];
  const ids = await queen.enqueueMany(queue, range(count));
  const worker = createWorker(t, { concurrency: 1, prefetch, ...options });
  await worker.work(queue, ({ message }) => seen.push(message) && release).start();
  await until(() => parked.size >= Math.min(count - 1, prefetch));
  return { queue, ids, worker, release, seen, parked };
}

test('prefetch is an integer from 0 to 10000', async () => {
  for (const prefetch of [-1, 10001, 1.5, '5']) {
    assert.throws(() => new Worker({ prefetch }), /prefetch must be an integer from 0 to 10000/);
    await assert.rejects(new Worker().start({ prefetch }), RangeError);
  }
});

test('a backlog is taken and reported in batches, in order and within the concurrency', async (t) => {
  const [queue, seen, user] = [await workQueue(), [], await createRole('consumer')];
  await queen.enqueueMany(queue, range(1000));
  let [statements, running, most] = [0, 0, 0];
  // However slow the machine is, no outcome becomes due, and no job has waited for long.
  intercept(t, (send, { values }) => {
    statements += values.includes('"complete"');
    return send().then(({ rows: [{ result }] }) => (
      { rows: [{ result: result.replace(/("(?:report|heartbeat)_ms": ?)\d+/g, (_, name) => `${name}1000000`) }] }));
  });
  const timing = { stretch: Infinity };
  await createWorker(t, { concurrency: 3, prefetch: 200, timing, connection: { user } }).work(queue, async (job) => {
    seen.push(job.message);
    most = Math.max(most, ++running);
    await nextTurn();
    running--;
  }).run({ burst: true });
  assert.deepEqual([seen.length, misplaced(seen), most, await left(queue)], [1000, [], 3, 0]);
  assert.ok(statements <= 40, `${statements} statements`);
});

test('jobs start in order even if the worker holds them back for its own work', async (t) => {
  const [queue, seen] = [await workQueue(), []];
  await queen.enqueueMany(queue, range(400));
  const worker = createWorker(t, { concurrency: 5, prefetch: 400 });
  let seed = 1;
  const draw = (below) => (seed = seed * 48271 % 0x7fffffff) % below;
  Object.defineProperty(worker.settings.timing, 'stretch', { get: () => (draw(4) ? Infinity : -1) });
  await worker.work(queue, async ({ message }) => {
    seen.push(message);
    while (draw(3)) await nextTurn();
  }).run({ burst: true });
  assert.deepEqual([seen.length, misplaced(seen)], [400, []]);
});

test('a stop gives prefetched jobs back at once, without using an attempt', async (t) => {
  const { queue, worker, release, seen } = await heldUp(t, 30);
  const held = await inFlight(queue);
  const stopped = worker.stop();
  await until(async () => await inFlight(queue) === 1);
  release.open();
  await stopped;
  assert.deepEqual([held, seen], [11, [0]]);
  assert.deepEqual(await column('SELECT attempt FROM queen.dequeue($1, 99)', queue), Array(29).fill(1));
});

test('a prefetched job does not start once it is cancelled or lost', async (t) => {
  const { queue, ids, release, seen } = await heldUp(t, 5, { prefetch: 4 });
  await queen.cancelJob(queue, ids[1]);
  await rows('SELECT queen.complete(message_id, receipt) FROM queen.messages WHERE message_id = $1', ids[3]);
  release.open();
  await drained(queue);
  assert.deepEqual(seen, [0, 2, 4]);
});

test('a job of a higher priority overtakes those that were prefetched before it', async (t) => {
  const { queue, release, seen, parked } = await heldUp(t, 3);
  const id = await queen.enqueue(queue, 'urgent', { priority: 'high' });
  await until(() => parked.has(id));
  release.open();
  await drained(queue);
  assert.deepEqual(seen, [0, 'urgent', 1, 2]);
});

test('prefetched jobs outlast an outage', async (t) => {
  const proxy = await createProxy(t);
  const { queue, worker, release, seen } = await heldUp(t, 30, { connection: proxy.connection });
  proxy.set('down');
  release.open();
  await until(() => proxy.refused > 3);
  const meanwhile = [...seen];
  proxy.set('up');
  await drained(queue);
  await worker.stop();
  assert.deepEqual([meanwhile, seen], [[0], range(30)]);
});

test('jobs with a single attempt survive the crash of a worker that has only prefetched them', async () => {
  const queue = await workQueue({ max_delivery_attempts: 1 });
  await queen.enqueueMany(queue, range(5));
  await once(spawn(process.execPath, ['-e', `
    const worker = new (require('pg-queen').Worker)({ concurrency: 1, prefetch: 10 });
    worker.work('${queue}', () => process.kill(process.pid, 'SIGKILL')).start();`]), 'exit');
  await until(async () => await inFlight(queue) === 1);
  assert.deepEqual(await column('SELECT message FROM queen.dequeue($1, 9) ORDER BY 1', queue), [1, 2, 3, 4]);
});

test('a suspect runs alone, after the prefetched jobs are parked', async (t) => {
  const [queue, release, seen, parked] = [await workQueue({ max_delivery_attempts: 2 }), gate(), [], watchParked(t)];
  const suspect = await queen.enqueue(queue, 'suspect');
  await rows('SELECT FROM queen.dequeue($1)', queue);
  await queen.enqueueMany(queue, range(5));
  await createWorker(t, { concurrency: 2, prefetch: 10 }).work(queue, async (job) => {
    if (job.id !== suspect) return seen.push(job.message) && release;
    const { size } = parked;
    await value('SELECT 1');
    return [size, seen.length];
  }).start();
  await until(() => seen.length === 2);
  await expire(suspect);
  await until(() => parked.has(suspect));
  release.open();
  assert.deepEqual((await reaches(queue, suspect, 'completed')).result, [3, 2]);
  await drained(queue);
});

for (const prefetch of [1, 20]) {
  test(`a backlog that never ends leaves other queues their turns, with a prefetch of ${prefetch}`, async (t) => {
    const [endless, other, started] = [await workQueue(), await workQueue(), gate()];
    await queen.enqueueMany(endless, range(100));
    await createWorker(t, { concurrency: 1, prefetch }).workBatch(other, () => {})
      .work(endless, () => queen.enqueue(endless, 0).then(started.open)).start();
    await started;
    await reaches(other, await queen.enqueue(other, 1), 'completed');
  });
}

test('keys and partitions stay in order', async (t) => {
  const [queue, log] = [await workQueue({ max_in_flight_per_key: 1 }), await logQueue()];
  const seen = { [queue]: range(5).map(() => []), [log]: range(5).map(() => []) };
  await queen.enqueueMany(queue, range(50), (n) => ({ key: String(n % 5) }));
  await queen.pushMany(log, range(50), (n) => ({ partition: String(n % 5) }));
  const handler = ({ queue: name, message }) => nextTurn().then(() => seen[name][message % 5].push(message));
  await createWorker(t, { concurrency: 2, prefetch: 20 }).work(queue, handler).consume(log, handler)
    .run({ burst: true });
  assert.deepEqual(Object.values(seen), Array(2).fill(range(5).map((key) => range(10).map((i) => 5 * i + key))));
});
