// With a large backlog, the waiting connection takes jobs too.
const assert = require('node:assert/strict');
const { test } = require('node:test');
const { JobHold } = require('../dist/worker/hold');
const { Leases } = require('../dist/worker/leases');
const {
  countJobs, createProxy, createWorker, deliveriesOf, gate, intercept: interceptCalls, isWaiting, queen, range, reaches,
  rows, sessions, until, value, workQueue,
} = require('./support');

const batches = { batchSize: 500 };

/** However slow the machine is, it starts the handlers of a take together, and keeps the waiting connection free. */
const steadyWorker = (t, options) =>
  createWorker(t, { ...options, timing: { stretch: Infinity, pause: Infinity, ...options.timing } });

async function backlog(count, options) {
  const queue = await workQueue(options);
  await queen.enqueueMany(queue, range(count));
  return queue;
}

/** Passes the takes of the two connections to the hooks `take` and `assist`, as a function that sends one. */
function intercept(t, hooks) {
  let waiting;
  interceptCalls(t, (send, { call, client, values }) => {
    if (call === 'wait') waiting ??= client;
    const hook = call === 'take' && (client === waiting ? hooks.assist : hooks.take);
    return hook ? hook(send, { client, hasOutcomes: values.includes('outcome') }) : send();
  });
}

/** Holds the main connection's second take until `event`, which leaves the backlog to the other connection. */
function secondAfter(event) {
  let takes = 0;
  return async (send) => {
    if (++takes === 2) await event;
    return send();
  };
}

/** Hooks that hold back the answers to the waiting connection's takes until `release` opens. */
function lateAnswer() {
  const [taken, release] = [gate(), gate()];
  const assist = async (send) => {
    const answer = await send();
    taken.open();
    await release;
    return answer;
  };
  return { take: secondAfter(taken), assist, taken, release };
}

const left = (queue) => countJobs(queue, 'ready, running, retrying');

for (const [whose, ofWorker, ofHandler] of [['worker', 4, 10], ['handler', 10, 4]]) {
  test(`two connections take each job of a backlog once, within the ${whose}'s concurrency`, async (t) => {
    const queue = await backlog(10000);
    const [assisted, release] = [gate(), gate()];
    const seen = [];
    let [running, most] = [0, 0];
    intercept(t, { take: secondAfter(assisted), assist: (send) => send().finally(assisted.open) });
    const worker = steadyWorker(t, { concurrency: ofWorker }).workBatch(queue, async (jobs) => {
      seen.push(...jobs.map((job) => job.message));
      most = Math.max(most, ++running);
      if (seen.length > 1000) await release;
      running--;
    }, { ...batches, concurrency: ofHandler });
    await worker.start();
    await until(async () => running >= 4 && worker.loop.server.taking === 0);
    release.open();
    await until(async () => await left(queue) === 0 && isWaiting(worker));
    assert.deepEqual(seen.sort((a, b) => a - b), range(10000));
    assert.deepEqual([most, (await sessions(worker)).length, worker.lines.slice(1)], [4, 2, []]);
  });
}

test('a backlog that never ends does not hide the jobs of another queue', async (t) => {
  const [queue, other] = [await backlog(10000, { keep_finished: null }), await workQueue()];
  const assisted = gate();
  intercept(t, { assist: (send) => send().finally(assisted.open) });
  await steadyWorker(t, { concurrency: 8 }).work(other, () => {})
    .workBatch(queue, (jobs) => queen.enqueueMany(queue, range(jobs.length)), batches).start();
  await assisted;
  await reaches(other, await queen.enqueue(other, 1), 'completed');
});

test('a stop gives back what the waiting connection is taking', async (t) => {
  const queue = await backlog(2000);
  const [stopped, answered] = [gate(), gate()];
  intercept(t, {
    take: secondAfter(answered),
    assist(send) {
      const answer = send();
      stopped.open(worker.stop());
      answered.open(answer.then((result) => deliveriesOf(result).length, String));
      return answer;
    },
  });
  const worker = steadyWorker(t, { concurrency: 4 }).workBatch(queue, () => {}, batches);
  await worker.start();
  await stopped;
  const unused = "SELECT count(*)::integer FROM queen.list_jobs($1, 'ready', max_rows => 2000) WHERE attempts = 0";
  assert.deepEqual([await answered, await value(unused, queue), await left(queue)], [1000, 1000, 1000]);
});

test('a burst includes what the waiting connection is taking', async (t) => {
  const queue = await backlog(2000);
  const hooks = lateAnswer();
  intercept(t, hooks);
  const worker = steadyWorker(t, { concurrency: 4 }).workBatch(queue, () => {}, batches);
  const ended = worker.run({ burst: true });
  await hooks.taken;
  await until(async () => await left(queue) === 1000 && !worker.loop.server.main.isBusy);
  hooks.release.open();
  await ended;
  assert.equal(await left(queue), 0);
});

test('completions that are lost with the waiting connection are recorded on the other', async (t) => {
  const queue = await backlog(4000);
  const broken = gate();
  let [seen, carried] = [0];
  const hooks = {
    take: secondAfter(broken),
    assist(send, { client, hasOutcomes }) {
      [carried, hooks.assist] = [hasOutcomes];
      client.connection.stream.destroy();
      return send().finally(broken.open);
    },
  };
  intercept(t, hooks);
  await steadyWorker(t, { concurrency: 4 })
    .workBatch(queue, (jobs) => { seen += jobs.length; }, batches).start();
  await until(async () => await left(queue) === 0);
  assert.deepEqual([carried, seen], [true, 4000]);
});

test('a take that hangs on the waiting connection is given up when a lease is in danger', async (t) => {
  const queue = await backlog(1000);
  const proxy = await createProxy(t);
  const failed = gate();
  const hooks = {
    take: secondAfter(failed),
    assist(send) {
      hooks.assist = undefined;
      proxy.freeze();
      // A short lease could be over before the take, on a busy machine.
      Object.defineProperty(worker.loop.leases, 'isInDanger', { value: true, configurable: true });
      const answer = send();
      answer.catch(failed.open);
      return answer;
    },
  };
  intercept(t, hooks);
  const worker = steadyWorker(t, { concurrency: 4, connection: proxy.connection, timing: { silence: 300 } });
  await worker.workBatch(queue, () => {}, batches).start();
  const { message } = await failed;
  delete worker.loop.leases.isInDanger;
  proxy.set('up');
  await worker.stop();
  assert.ok(Number(/has not answered for ([\d.]+) s/.exec(message)[1]) < 2, message);
});

test('a job that is taken during a heartbeat gets its own', async () => {
  const leases = new Leases({ warn() {}, info() {} }, Infinity, () => {});
  const add = (sentAt) => leases.add([new JobHold({}, { lease_ms: 3000, heartbeat_ms: 1000 })], sentAt);
  add(-1000);
  await leases.report(true, async () => {
    add(7);
    return { answers: [{ status: 'lost' }] };
  });
  leases.close();
  assert.equal(leases.heartbeatAt, 1007);
});

test('of two last attempts that are taken at once, one is given back before the other starts', async (t) => {
  const queue = await backlog(1002, { max_delivery_attempts: 2 });
  const crashed = await rows('SELECT message_id, receipt FROM queen.dequeue($1, 2)', queue);
  const hooks = lateAnswer();
  intercept(t, {
    take: hooks.take,
    async assist(send) {
      for (const job of crashed) await rows("SELECT queen.change_visibility($1, $2, '0')", job.message_id, job.receipt);
      return hooks.assist(send);
    },
  });
  const others = [];
  const worker = steadyWorker(t, { concurrency: 4, timing: { heartbeat: 50, putOff: 0 } });
  worker.workBatch(queue, async ([{ id, attempt }]) => {
    const other = crashed.find((job) => job.message_id !== id);
    if (attempt === 2) others.push((await queen.getJob(queue, other.message_id)).attempts);
  }, batches);
  await worker.start();
  await until(() => worker.loop.runner.alone);
  // Heartbeats go on while the suspect waits.
  const deadline = () => value('SELECT max(visible_until)::text FROM queen.list_jobs($1, $2)', queue, 'running');
  const before = await deadline();
  await until(async () => await deadline() !== before);
  hooks.release.open();
  await until(async () => await left(queue) === 0);
  assert.deepEqual(others, [1, 2]);
});

test('a retry that the waiting connection takes counts once against a rate', async (t) => {
  const queue = await backlog(1001, { max_delivery_attempts: 2, rate_limit: 1002, rate_interval: '1 day' });
  const [job] = await rows('SELECT message_id, receipt FROM queen.dequeue($1)', queue);
  const taken = gate();
  intercept(t, {
    take: secondAfter(taken),
    async assist(send) {
      await rows("SELECT queen.retry($1, $2, '0', 'failed')", job.message_id, job.receipt);
      return send().finally(taken.open);
    },
  });
  await steadyWorker(t, { concurrency: 4 }).workBatch(queue, () => {}, batches).run({ burst: true });
  assert.equal(await left(queue), 0);
});
