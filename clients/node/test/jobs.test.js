const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Worker } = require('pg-queen');
const {
  aborted, column, createRole, createWorker, gate, inTransaction, isWaiting, logQueue, queen, range, reaches, rows,
  sessions, unique, until, value, workQueue,
} = require('./support');

const optionsOf = (queue) => value('SELECT options FROM queen.describe_queues($1)', queue);
const count = async (queue, state) => Number(await value('SELECT count FROM queen.count_jobs($1, $2)', queue, state));
const hoursUntil = (job) => Math.round((job.runAt - job.createdAt) / 3600e3);

test('a handler sees its job, and what it returns is the result', async (t) => {
  const queue = await workQueue();
  await createWorker(t).work(queue, (job) => ({ ...job, enqueued: job.enqueuedAt instanceof Date })).start();
  const id = await queen.enqueue(queue, { to: 'ada' }, { key: 'k', priority: 'low', headers: { h: 1 } });
  assert.deepEqual((await reaches(queue, id, 'completed')).result, {
    id, queue, message: { to: 'ada' }, headers: { h: 1, queen_key: 'k' }, key: 'k', priority: 'low', attempt: 1,
    idempotencyKey: id, enqueued: true,
  });
});

test('a job whose result cannot be stored is completed all the same', async (t) => {
  const queue = await workQueue();
  const worker = createWorker(t).work(queue, () => new Map());
  await worker.start();
  assert.equal((await reaches(queue, await queen.enqueue(queue, 1), 'completed')).attempts, 1);
  assert.match(worker.lines.join(), /completed without its result/);
});

test('a job that keeps failing is a dead letter with its error, and keeps its idempotency key', async (t) => {
  class MailError extends Error {}
  const queue = await workQueue({ retry_delay: 0, max_delivery_attempts: 2 });
  const keys = [];
  const worker = createWorker(t).work(queue, (job) => {
    if (keys.push(job.idempotencyKey) > 2) return;
    const error = new MailError('no \0 \ud800 \x1b[2J\nforged', { cause: new RangeError('why') });
    throw Object.assign(error, { request: { authorization: 'hunter2' } });
  });
  await worker.start();
  const id = await queen.enqueue(queue, 1);
  const { lastError } = await reaches(queue, id, 'dead');
  assert.match(lastError, /^MailError: no \\u0000 [^]*\n {4}at .*jobs\.test\.js[^]*\nCaused by: RangeError: why/);
  assert.doesNotMatch(lastError, /hunter2/);
  assert.match(worker.lines.join(), /\\u001b\[2J\n {4}forged/);
  await rows("SELECT queen.retry_dead($1, before => 'infinity')", queue);
  await until(() => keys.length === 3);
  assert.deepEqual(keys, [id, id, id]);
});

test('whatever a handler throws is recorded', async (t) => {
  const queue = await workQueue({ max_delivery_attempts: 1 });
  const thrown = [
    undefined, null, 'text', { status: 500, headers: { authorization: 'hunter2' } },
    { get message() { throw new Error(); } },
    new AggregateError([new Error('refused')]), new Error('x'.repeat(1e5), { cause: 'why' }),
  ];
  await createWorker(t).work(queue, (job) => { throw thrown[job.message]; }).start();
  const errors = [];
  for (const id of await queen.enqueueMany(queue, range(7))) errors.push((await reaches(queue, id, 'dead')).lastError);
  assert.deepEqual(errors.slice(0, 5),
    ['undefined', 'null', 'text', '{ status: 500, headers: [Object] }', 'an error that cannot be printed']);
  assert.match(errors[5], /\nCaused by: Error: refused/);
  assert.match(errors[6], /^Error: x+\.{3}\n {4}at [^]*Caused by: 'why'$/);
});

test('a handler can retry, postpone and fail its job, also in a batch', async (t) => {
  const [single, batched] = [await workQueue(), await workQueue()];
  const decide = (job) => ({
    retry: () => job.retry('3 hours', new Error('busy')),
    postpone: () => job.postpone(5 * 3600e3, 'closed'),
    fail: () => job.fail('hopeless'),
    complete: () => job.setResult(7),
  })[job.message]();
  await createWorker(t).work(single, decide).workBatch(batched, (jobs) => jobs.forEach(decide)).start();
  for (const queue of [single, batched]) {
    const ids = await queen.enqueueMany(queue, ['retry', 'postpone', 'fail', 'complete']);
    const retried = await reaches(queue, ids[0], 'retrying');
    assert.deepEqual([retried.attempts, hoursUntil(retried), retried.lastError.split('\n')[0]], [1, 3, 'Error: busy']);
    const postponed = await reaches(queue, ids[1], 'scheduled');
    assert.deepEqual([postponed.attempts, hoursUntil(postponed), postponed.lastError], [0, 5, 'postponed: closed']);
    assert.equal((await reaches(queue, ids[2], 'dead')).lastError, 'hopeless');
    assert.equal((await reaches(queue, ids[3], 'completed')).result, 7);
  }
});

test('a batch has at most batchSize jobs, and all are retried if its handler throws', async (t) => {
  const queue = await workQueue({ retry_delay: '1 h' });
  const sizes = [];
  await queen.enqueueMany(queue, range(25));
  await createWorker(t).workBatch(queue, (jobs) => {
    sizes.push(jobs.length);
    if (jobs[0].message === 10) throw new Error('no');
  }, { batchSize: 10 }).start();
  await until(async () => await count(queue, 'completed') === 15 && await count(queue, 'retrying') === 10);
  assert.deepEqual(sizes, [10, 10, 5]);
});

test('a job that does not parse is a dead letter at once, and its batch goes on', async (t) => {
  const queue = await workQueue();
  const [bad, good] = await queen.enqueueMany(queue, [Buffer.from([255]), '12']);
  const parse = (message) => {
    if (typeof message !== 'string') throw new TypeError('expected a string');
    return Number(message);
  };
  await createWorker(t).workBatch(queue, (jobs) => jobs.map((job) => job.setResult(job.message)), { parse }).start();
  assert.match((await reaches(queue, bad, 'dead')).lastError, /^TypeError: expected a string/);
  assert.equal((await reaches(queue, good, 'completed')).result, 12);
});

test('a parse that returns a promise fails the attempt, and the worker lives', async (t) => {
  const queue = await workQueue({ retry_delay: '1 h' });
  await createWorker(t).work(queue, () => {}, { parse: () => Promise.reject(new Error('no')) }).start();
  assert.match((await reaches(queue, await queen.enqueue(queue, 1), 'retrying')).lastError, /returned a promise/);
});

test('while a queue is at its concurrency the worker sleeps, and it then waits for that queue again', async (t) => {
  const [capped, other] = [await workQueue(), await workQueue()];
  const release = gate();
  const id = await queen.enqueue(capped, 1);
  const worker = createWorker(t);
  await worker.work(capped, () => release, { concurrency: 1 }).work(other, () => {}).start();
  await reaches(capped, id, 'running');
  await until(() => isWaiting(worker));
  await reaches(other, await queen.enqueue(other, 1), 'completed');
  await until(() => isWaiting(worker));
  const pids = async () => (await sessions(worker)).map(({ pid }) => pid).sort();
  const before = await pids();
  release.open();
  await reaches(capped, id, 'completed');
  await reaches(capped, await queen.enqueue(capped, 2), 'completed');
  assert.deepEqual((await pids()).filter((pid) => before.includes(pid)), before);
  assert.doesNotMatch(worker.lines.join(), /trying again/);
});

test('no more jobs are taken than the concurrency of the worker and of each queue allows', async (t) => {
  const [capped, other, late] = [await workQueue(), await workQueue(), await workQueue()];
  const release = gate();
  const started = [];
  const handler = (job) => started.push(job.queue) && release;
  await queen.enqueueMany(capped, range(10));
  const worker = createWorker(t, { concurrency: 5 }).work(capped, handler, { concurrency: 2 }).work(other, handler);
  await worker.work(late, () => {}).start();
  await reaches(late, await queen.enqueue(late, 1), 'completed');
  await queen.enqueueMany(other, range(10));
  await until(() => started.length >= 5);
  const stopped = worker.stop();
  release.open();
  await stopped;
  assert.deepEqual([await count(capped, 'completed'), await count(other, 'completed')], [2, 3]);
});

test('a backlog does not starve the other queues', async (t) => {
  const [busy, quiet] = [await workQueue({ keep_finished: 'off' }), await workQueue()];
  let rounds = 0;
  await queen.enqueueMany(busy, range(3));
  await createWorker(t, { concurrency: 1 })
    .work(quiet, () => {})
    .work(busy, () => { rounds++; return queen.enqueue(busy, 1).then(() => {}); })
    .start();
  await until(() => rounds > 3);
  await reaches(quiet, await queen.enqueue(quiet, 1), 'completed');
});

test('a worker on many queues, whatever their names, waits on one connection', async (t) => {
  const queues = [...range(6).map(() => unique()), 'NULL', unique('a "b", {c} \\'), unique('👑'), unique(' ')];
  const seen = new Set();
  const worker = createWorker(t);
  for (const queue of queues) worker.work(queue, (job) => { seen.add(job.queue); });
  await worker.start();
  for (const queue of queues.slice(-5)) {
    await until(() => isWaiting(worker));
    await queen.enqueue(queue, 1);
    await until(() => seen.has(queue));
  }
  assert.equal((await sessions(worker)).filter(({ query }) => query.includes('worker_wait')).length, 1);
});

test('thousands of jobs each run once among several workers', async (t) => {
  const queue = await workQueue({ keep_finished: 'off' });
  const seen = [];
  await createWorker(t, { concurrency: 50 }).work(queue, (job) => { seen.push(job.message); }).start();
  await createWorker(t, { concurrency: 30 })
    .workBatch(queue, (jobs) => { seen.push(...jobs.map((job) => job.message)); }).start();
  await queen.enqueueMany(queue, range(5000));
  await until(async () => await count(queue, 'ready') + await count(queue, 'running') === 0 && seen.length >= 5000);
  assert.deepEqual(seen.sort((a, b) => a - b), range(5000));
});

test('a job that is completed in its own transaction takes effect once', async (t) => {
  const queue = await workQueue({ retry_delay: 0 });
  const table = unique('effects');
  await rows(`CREATE TABLE ${table} (attempt int)`);
  const worker = createWorker(t).work(queue, async (job) => {
    await inTransaction(async (client) => {
      await client.query(`INSERT INTO ${table} VALUES ($1)`, [job.attempt]);
      await job.complete(client, job.attempt);
      if (job.attempt === 1) throw new Error('before the commit');
    });
    throw new Error('after the commit');
  });
  await worker.start();
  const id = await queen.enqueue(queue, 1);
  assert.equal((await reaches(queue, id, 'completed')).result, 2);
  await worker.stop();
  assert.deepEqual(await column(`SELECT attempt FROM ${table}`), [2]);
  assert.doesNotMatch(worker.lines.join(), /no longer/);
});

test('completing a job twice in a transaction fails the attempt at once', async (t) => {
  const queue = await workQueue({ retry_delay: '1 h' });
  await createWorker(t).work(queue, (job) => inTransaction(async (client) => {
    await job.complete(client);
    await job.complete(client);
  })).start();
  assert.match((await reaches(queue, await queen.enqueue(queue, 1), 'retrying')).lastError, /completed already|^Lost/);
});

test('an outcome that comes too late is reported', async (t) => {
  const queue = await workQueue();
  const [late, next] = await queen.enqueueMany(queue, ['late', 'next']);
  const worker = createWorker(t, { concurrency: 1 }).work(queue, async (job) => {
    if (job.id === late) await queen.cancelJob(queue, late, { force: true });
  });
  await worker.start();
  await reaches(queue, next, 'completed');
  assert.match(worker.lines.join(), new RegExp(`job ${late} .* was (no longer|cancelled)`));
});

test('a job that another transaction has locked holds up no others', async (t) => {
  const queue = await workQueue({ retry_delay: '1 h' });
  const release = gate();
  let transaction;
  await createWorker(t).work(queue, async (job) => {
    if (job.message !== 'locked') return;
    const locked = gate();
    transaction = inTransaction((client) => job.complete(client).then(locked.open).then(() => release), 'ROLLBACK');
    await locked;
    await queen.enqueue(queue, 'during');
  }).start();
  const id = await queen.enqueue(queue, 'locked');
  await until(async () => await count(queue, 'completed') === 1);
  await reaches(queue, await queen.enqueue(queue, 'after'), 'completed');
  release.open();
  await transaction;
  assert.equal((await reaches(queue, id, 'retrying')).attempts, 1);
});

test('a timeout fails the attempt, and frees the slot of a handler that never ends', async (t) => {
  const queue = await workQueue({ max_delivery_attempts: 1 });
  const kinds = [];
  await createWorker(t, { concurrency: 1 }).work(queue, async ({ message, signal }) => {
    await aborted(signal);
    kinds.push(signal.reason.kind);
    if (message === 'hangs') await gate();
  }, { timeout: 10 }).start();
  for (const id of await queen.enqueueMany(queue, ['hangs', 'returns'])) {
    assert.match((await reaches(queue, id, 'dead')).lastError, /^Timeout/);
  }
  assert.deepEqual(kinds, ['timeout', 'timeout']);
});

test('middleware wraps each call, outermost first, and can fail it', async (t) => {
  const queue = await workQueue({ max_delivery_attempts: 1 });
  await createWorker(t)
    .use(async (call, next) => `${call.queue}(${await next()})`)
    .use(async ({ deliveries: [job] }, next) => (job.message ? `inner(${await next()})` : Promise.reject('refused')))
    .work(queue, () => 'handler')
    .start();
  const [refused, passed] = await queen.enqueueMany(queue, [false, true]);
  assert.equal((await reaches(queue, passed, 'completed')).result, `${queue}(inner(handler))`);
  assert.equal((await reaches(queue, refused, 'dead')).lastError, 'refused');
});

test('jobs get retries for days, below what the application and an admin have chosen', async (t) => {
  const [plain, log, declared, given] = range(4).map(() => unique());
  const configured = await workQueue({ max_delivery_attempts: 2 });
  await queen.declareQueue(declared, 'work', { max_delivery_attempts: 3 });
  const worker = createWorker(t).work(plain, () => {}).consume(log, () => {}).work(declared, () => {});
  for (const queue of [given, configured]) worker.work(queue, () => {}, { queueOptions: { max_delivery_attempts: 4 } });
  await worker.start();
  const options = await Promise.all([plain, declared, given, configured].map(optionsOf));
  assert.deepEqual(options.map((own) => own.max_delivery_attempts), [25, 3, 4, 2]);
  assert.deepEqual(options.map((own) => own.retry_delay_max), Array(4).fill('1 day'));
  assert.equal((await optionsOf(log)).max_deliveries, 'unlimited');
});

test("the application's retry delay may lie outside the worker's range of delays", async (t) => {
  const [slow, fast, declared] = range(3).map(() => unique());
  await queen.declareQueue(declared, 'work', { retry_delay_max: '1 s' });
  await createWorker(t)
    .consume(slow, () => {}, { queueOptions: { retry_delay_base: '10 minutes' } })
    .work(fast, () => {}, { queueOptions: { retry_delay_max: '1 s' } })
    .work(declared, () => {})
    .start();
  const options = await Promise.all([slow, fast, declared].map(optionsOf));
  assert.deepEqual(options.map((own) => own.retry_delay_max), ['00:10:00', '00:00:01', '00:00:01']);
});

test('a declaration that meets a lock says that it is tried again', async (t) => {
  const queue = unique();
  const worker = createWorker(t).work(queue, () => {});
  await inTransaction(async (tx) => {
    await queen.using(tx).declareQueue(queue, 'work');
    await worker.start();
    assert.match(worker.lines.join('\n'), /could not be declared: .*; trying again$/m);
  });
  await until(async () => (await optionsOf(queue)).max_delivery_attempts === 25);
});

test('a role that may not declare also gets retries for days, unless an admin has chosen', async (t) => {
  const [untouched, configured] = [await workQueue(), await workQueue({ retry_delay: '3 h', retry_jitter: 0 })];
  const [id, other] = [await queen.enqueue(untouched, 1), await queen.enqueue(configured, 1)];
  const fail = () => Promise.reject(new Error('no'));
  await createWorker(t, { connection: { user: await createRole('consumer') } })
    .work(untouched, fail).work(configured, fail).start();
  assert.equal((await reaches(untouched, id, 'retrying')).maxAttempts, 25);
  assert.equal(hoursUntil(await reaches(configured, other, 'retrying')), 3);
});

test('mistakes are refused before any job is taken', async (t) => {
  const [queue, log] = [await workQueue(), await logQueue()];
  const handler = () => {};
  assert.throws(() => new Worker({ concurrency: 0 }), RangeError);
  assert.throws(() => new Worker().work(queue, handler, { batchSize: 2 }), /unknown option/);
  assert.throws(() => new Worker().work(queue, {}, handler), /not a function/);
  assert.throws(() => new Worker().work(queue, handler).workBatch(queue, handler), /has a handler already/);
  await assert.rejects(new Worker().start(), /no handlers/);
  await assert.rejects(createWorker(t).work(log, handler).start(), /use worker\.consume/);
  await assert.rejects(createWorker(t).consume(queue, handler).start(), /use worker\.work/);
  await assert.rejects(createWorker(t).work(queue, handler, { queueOptions: { typo: 1 } }).start(), { code: '22023' });
  const producer = createWorker(t, { connection: { user: await createRole('producer') } });
  await assert.rejects(producer.work(queue, handler).start(), /queen\.grant_consumer/);
  await until(async () => (await sessions(producer)).length === 0);
});
