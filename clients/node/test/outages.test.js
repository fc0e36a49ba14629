const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Client } = require('pg');
const { Queen } = require('pg-queen');
const { sql } = require('../dist/sql/statement');
const { Connection } = require('../dist/worker/connection');
const {
  aborted, beating, beatingLog, block, changeRights, createProxy, createRole, createWorker, deliveriesOf, expire, gate,
  inTransaction, intercept, isWaiting, lag, logQueue, queen, range, reaches, rows, sessions, shown, unique, until,
  value, workQueue,
} = require('./support');

test('heartbeats extend the leases of jobs and of logs', async (t) => {
  const [queue, log] = [await workQueue(beating), await logQueue(beatingLog)];
  const release = gate();
  const id = await queen.enqueue(queue, 1);
  await queen.push(log, 1, { partition: log });
  await createWorker(t).work(queue, () => release).consume(log, () => release).start();
  const ends = () => Promise.all([
    value('SELECT visible_until FROM queen.get_job($1, $2)', queue, id),
    value(`SELECT max(lease_until) FROM queen.log_cursors JOIN queen.log_partitions USING (partition_id)
      WHERE name = $1`, log),
  ]);
  const first = await until(async () => (await ends()).every(Boolean) && ends());
  await until(async () => (await ends()).every((end, i) => end > first[i]));
  release.open();
  assert.equal((await reaches(queue, id, 'completed')).attempts, 1);
});

test('a cancellation fires the signal of its job, but not of its batch', async (t) => {
  const queue = await workQueue(beating);
  const [cancelled, kept] = await queen.enqueueMany(queue, [1, 2]);
  await createWorker(t).workBatch(queue, async ([first, second], signal) => {
    await queen.cancelJob(queue, first.id);
    await aborted(first.signal);
    second.setResult([first.signal.reason.kind, second.signal.aborted, signal.aborted]);
  }).start();
  assert.deepEqual((await reaches(queue, kept, 'completed')).result, ['cancelled', false, false]);
  await reaches(queue, cancelled, 'cancelled');
});

test('a job whose completion was rolled back still learns of its cancellation', async (t) => {
  const queue = await workQueue(beating);
  const told = gate();
  const deadline = (job) => value('SELECT visible_until::text FROM queen.get_job($1, $2)', queue, job.id);
  await createWorker(t).work(queue, async (job) => {
    await inTransaction((client) => job.complete(client), 'ROLLBACK');
    // The first of these heartbeats may have been sent before the rollback.
    for (let i = 0; i < 2; i++) {
      const before = await deadline(job);
      await until(async () => await deadline(job) !== before);
    }
    await queen.cancelJob(queue, job.id);
    await aborted(job.signal);
    told.open(job.signal.reason.kind);
  }).start();
  await queen.enqueue(queue, 1);
  assert.equal(await told, 'cancelled');
});

test('a large batch that its transaction has locked holds up no heartbeat and no other job', async (t) => {
  const [locked, other] = [await workQueue(), await workQueue(beating)];
  const [isLocked, release] = [gate(), gate()];
  const ids = await queen.enqueueMany(locked, range(400));
  const worker = createWorker(t).workBatch(locked, (jobs) => inTransaction(async (client) => {
    for (const job of jobs) await job.complete(client);
    isLocked.open();
    await release;
  }), { batchSize: 400 }).work(other, async (job) => {
    await queen.cancelJob(other, job.id);
    await aborted(job.signal);
  });
  await worker.start();
  await isLocked;
  // Waiting for each lock in turn would take 200 seconds a heartbeat.
  for (let i = 0; i < 2; i++) await reaches(other, await queen.enqueue(other, i), 'cancelled');
  release.open();
  await worker.stop();
  assert.equal((await queen.getJob(locked, ids.at(-1))).state, 'completed');
  assert.doesNotMatch(worker.lines.filter((line) => line.includes(locked)).join(), /cancelled|no longer/);
});

test('the messages before a slow one are recorded meanwhile', async (t) => {
  const queue = await logQueue(beatingLog);
  const release = gate();
  await queen.pushMany(queue, range(7));
  // The leases grow from one message to two and four, so this one is in the middle of the last.
  await createWorker(t, { concurrency: 1 }).consume(queue, ({ message }) => message === 5 && release).start();
  await until(async () => await lag(queue) === 2);
  release.open();
  await until(async () => await lag(queue) === 0);
});

test('a handler that blocks the event loop for longer than its lease uses up its attempts', async (t) => {
  const queue = await logQueue({ lease_time: '1 s', worker_timeout: 0, max_deliveries: 1 });
  await queen.push(queue, 1);
  await createWorker(t, { concurrency: 1 }).consume(queue, async ({ signal }) => {
    block(1100);
    await aborted(signal);
  }).start();
  await until(() => value('SELECT count(*) = 1 FROM queen.search_dead($1)', queue));
});

test('a connection that hangs is replaced after its deadline', async (t) => {
  const [queue, proxy] = [await workQueue(), await createProxy(t)];
  const timing = { shortWait: 100, longWait: 100, watch: 100, deadline: 1000 };
  const worker = createWorker(t, { connection: proxy.connection, timing });
  await worker.work(queue, () => proxy.freeze()).start();
  assert.equal((await reaches(queue, await queen.enqueue(queue, 1), 'completed')).attempts, 1);
  assert.match(worker.lines.join(), /has not answered/);
  await worker.stop();
});

test('time in which the event loop is blocked does not count against a statement', async (t) => {
  const connection = new Connection({}, console);
  t.after(() => connection.close());
  const silences = [];
  const isOver = (silence) => {
    if (silences.push(silence) === 1) block(50);
    return silences.length === 2;
  };
  await assert.rejects(connection.executor({ interval: 5, isOver })(sql`CALL queen.wait('nothing')`), /not answered/);
  assert.ok(silences[1] <= 10, String(silences));
});

test("the settings of the application's pool do not end a worker's statements", async (t) => {
  const queue = await workQueue();
  await createWorker(t, { connection: { query_timeout: 1, binary: true } }).work(queue, () => {}).start();
  await reaches(queue, await queen.enqueue(queue, 1), 'completed');
});

for (const how of ['takes at once', 'has slept']) {
  test(`a job that is lost with the answer to a call that ${how} uses no attempt`, async (t) => {
    const queue = await workQueue({ max_delivery_attempts: 1 });
    let broken;
    intercept(t, async (send, statement) => {
      const answer = await send();
      if (broken || deliveriesOf(answer).length === 0) return answer;
      broken = statement.call;
      throw new Error('Connection terminated unexpectedly');
    });
    const worker = createWorker(t).work(queue, () => {});
    if (how === 'has slept') await worker.start().then(() => until(() => isWaiting(worker)));
    const id = await queen.enqueue(queue, 1);
    if (how === 'takes at once') await worker.start();
    await reaches(queue, id, 'completed');
    assert.equal(broken, 'wait');
  });
}

test('a job whose take was answered after its lease does not start', async (t) => {
  const [queue, attempts] = [await workQueue(), []];
  const id = await queen.enqueue(queue, 1);
  intercept(t, async (send) => {
    const answer = await send();
    if (deliveriesOf(answer)[0]?.attempt !== 1) return answer;
    await expire(id);
    return { rows: [{ result: answer.rows[0].result.replace(/"lease_ms": ?\d+/, '"lease_ms":0') }] };
  });
  await createWorker(t).work(queue, (job) => attempts.push(job.attempt)).start();
  await reaches(queue, id, 'completed');
  assert.deepEqual(attempts, [2]);
});

/** As for a worker without a witness, which rests inside its calls. */
const asPooled = ({ rows: [{ result }] }) => (
  { rows: [{ result: JSON.stringify({ ...JSON.parse(result), pooled: true, needs_witness: true, again_ms: 0 }) }] });

test('a full worker waits, too, and behind a pooler before its handler starts', async (t) => {
  process.env.QUEEN_WITNESS = 'off';
  t.after(() => delete process.env.QUEEN_WITNESS);
  let [waits, isPooled] = [0];
  intercept(t, async (send, { call }) => {
    waits += call === 'wait';
    const answer = await send().finally(() => { waits -= call === 'wait'; });
    return isPooled ? asPooled(answer) : answer;
  });
  for (isPooled of [true, false]) {
    const queue = await workQueue();
    const id = await queen.enqueue(queue, 1);
    const worker = createWorker(t, { concurrency: 1 }).work(queue, () => (isPooled ? waits : until(() => waits)));
    await worker.start();
    assert.equal((await reaches(queue, id, 'completed')).result, 1);
    await worker.stop();
  }
});

test('a worker that is asked for a witness starts one with its own settings', async (t) => {
  intercept(t, async (send, { call }) => {
    const answer = await send();
    return call ? { rows: [{ result: answer.rows[0].result.replace('{', '{"needs_witness":true,') }] } : answer;
  });
  const queue = await workQueue();
  const worker = createWorker(t, { connection: { ssl: null } }).work(queue, () => {});
  await worker.start();
  await reaches(queue, await queen.enqueue(queue, 1), 'completed');
  await until(async () => (await sessions(worker)).length === (worker.loop.server.connections[1].isConnected ? 3 : 2));
  await worker.stop();
  await until(async () => (await sessions(worker)).length === 0);
});

test('a worker that is stopped during an outage records its outcomes after it', async (t) => {
  const [queue, proxy] = [await workQueue(), await createProxy(t)];
  const worker = createWorker(t, { connection: proxy.connection, timing: { stopAllowance: 0 } });
  await worker.work(queue, () => proxy.set('down')).start();
  const id = await queen.enqueue(queue, 1);
  const refused = await until(() => proxy.refused);
  const stopped = worker.stop();
  await until(() => proxy.refused > refused + 4);
  proxy.set('up');
  await stopped;
  assert.equal((await queen.getJob(queue, id)).state, 'completed');
});

test('an outcome that is reached during an outage is recorded after it, and work goes on', async (t) => {
  const queue = await workQueue();
  const proxy = await createProxy(t);
  const worker = createWorker(t, { connection: proxy.connection }).work(queue, ({ message }) => {
    if (message === 'cut') proxy.set('down');
    return message;
  });
  await worker.start();
  const id = await queen.enqueue(queue, 'cut');
  await until(() => proxy.refused > 4);
  proxy.set('up');
  const job = await reaches(queue, id, 'completed');
  assert.deepEqual([job.attempts, job.result], [1, 'cut']);
  await reaches(queue, await queen.enqueue(queue, 'later'), 'completed');
  await worker.stop();
});

test('an idle worker whose sessions are ended connects again, whatever the isolation level', async (t) => {
  const queue = await workQueue();
  const worker = createWorker(t, { connection: { options: '-c default_transaction_isolation=serializable' } });
  await worker.work(queue, () => {}).start();
  await until(() => isWaiting(worker));
  for (const { pid } of await sessions(worker)) await rows('SELECT pg_terminate_backend($1, 100000)', pid);
  await until(() => isWaiting(worker));
  await reaches(queue, await queen.enqueue(queue, 1), 'completed');
});

test('the signal fires when a lease runs out while the server does not answer', async (t) => {
  const queue = await workQueue({ visibility_timeout: '1 s', worker_timeout: 0, max_delivery_attempts: 1000 });
  const proxy = await createProxy(t);
  const told = gate();
  const worker = createWorker(t, { connection: proxy.connection }).work(queue, async ({ signal }) => {
    proxy.set('silent');
    await aborted(signal);
    told.open(signal.reason.kind);
  });
  await worker.start();
  await queen.enqueue(queue, 1);
  assert.equal(await told, 'lost');
  const stopped = worker.stop();
  proxy.set('up');
  await stopped;
});

test('a stop waits for the handlers, and the worker can start again', async (t) => {
  const queue = await workQueue();
  const [started, release] = [gate(), gate()];
  const [first, second] = await queen.enqueueMany(queue, [1, 2]);
  const worker = createWorker(t, { concurrency: 1, stopTimeout: '1 hour' });
  await worker.work(queue, () => { started.open(); return release; }).start();
  await started;
  const stopped = worker.stop();
  await until(async () => (await shown(worker)).state === 'stopping');
  release.open();
  await stopped;
  assert.equal((await queen.getJob(queue, first)).state, 'completed');
  assert.equal((await queen.getJob(queue, second)).attempts, 0);
  await worker.start();
  await reaches(queue, second, 'completed');
});

test('after the stop timeout, messages are given back without using an attempt', async (t) => {
  const [queue, log] = [await workQueue(), await logQueue()];
  const signals = [];
  const handler = ({ message, signal }) => signals.push(signal) && (message === 'hangs' ? gate() : aborted(signal));
  await queen.enqueueMany(queue, ['returns', 'hangs']);
  await queen.push(log, 'hangs');
  const worker = createWorker(t, { stopTimeout: 0 }).work(queue, handler).consume(log, handler);
  await worker.start();
  await until(() => signals.length === 3);
  await worker.stop();
  assert.deepEqual(signals.map((signal) => signal.reason.kind), ['stop', 'stop', 'stop']);
  assert.deepEqual(await rows('SELECT attempt FROM queen.dequeue($1, 9) UNION ALL SELECT attempt FROM queen.pop($2)',
    queue, log), Array(3).fill({ attempt: 1 }));
});

test('a stop ends, and says so, if the outcomes cannot be recorded', async (t) => {
  const queue = await workQueue();
  const proxy = await createProxy(t);
  const worker = createWorker(t, { connection: proxy.connection, stopTimeout: 0, timing: { stopAllowance: 0 } });
  await worker.work(queue, () => proxy.set('silent')).start();
  await queen.enqueue(queue, 1);
  await until(() => proxy.mode === 'silent');
  await assert.rejects(worker.stop(), /1 outcome\(s\) could not be recorded/);
});

test('a worker can be stopped while it connects', async (t) => {
  const proxy = await createProxy(t);
  proxy.set('silent');
  const worker = createWorker(t, { connection: { ...proxy.connection, connectionTimeoutMillis: 0 } });
  await Promise.all([worker.work(unique(), () => {}).start(), worker.stop()]);
  assert.deepEqual(worker.lines, []);
});

test('a stop ends the session that waits', async (t) => {
  const worker = createWorker(t).work(unique(), () => {});
  await worker.start();
  await until(() => isWaiting(worker));
  await worker.stop();
  await until(async () => (await sessions(worker)).length === 0);
});

test('a queue that cannot be read holds up no other, and is worked again when it can', async (t) => {
  const [broken, sound] = [await workQueue(), await workQueue()];
  const user = await createRole();
  const right = (verb, queue) => changeRights(`SELECT queen.${verb}_consumer($1, queue => $2)`, user, queue);
  for (const queue of [broken, sound]) await right('grant', queue);
  const worker = createWorker(t, { connection: { user } }).work(broken, () => {}).work(sound, () => {});
  await worker.start();
  await right('revoke', broken);
  const id = await queen.enqueue(broken, 1);
  await reaches(sound, await queen.enqueue(sound, 1), 'completed');
  await until(() => worker.lines.some((line) => line.includes(`queue "${broken}": `)));
  await reaches(sound, await queen.enqueue(sound, 2), 'completed');
  await right('grant', broken);
  await reaches(broken, id, 'completed');
});

test('a worker goes on when a queue is dropped under its handler', async (t) => {
  const [queue, log] = [await workQueue(), await logQueue()];
  const seen = [];
  const handler = async ({ queue: name, message }) => {
    seen.push(message);
    if (message !== 'drop') return;
    await rows('SELECT queen.drop_queue($1)', name);
    seen.push('dropped');
    throw new Error('no');
  };
  const worker = createWorker(t).work(queue, handler).consume(log, handler);
  await worker.start();
  await Promise.all([queen.enqueue(queue, 'drop'), queen.push(log, 'drop')]);
  await until(() => seen.length >= 4);
  await Promise.all([queen.enqueue(queue, 'later'), queen.push(log, 'later')]);
  await until(() => seen.length >= 6);
  await worker.stop();
});

test('an error is recorded even if the encoding of the database lacks its characters', async (t) => {
  const database = unique('latin');
  await rows(`CREATE DATABASE ${database} ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0`);
  const client = new Client({ database });
  await client.connect();
  await client.query('CREATE EXTENSION queen');
  const own = new Queen(client);
  const worker = createWorker(t, { connection: { database } })
    .work('jobs', (job) => (job.message ? job.fail('5 €') : '5 €'));
  await worker.start();
  const id = await own.enqueue('jobs', 1);
  assert.equal(await until(async () => (await own.getJob('jobs', id)).lastError), '5 \\u20ac');
  await own.enqueue('jobs', 0);
  await until(() => worker.lines.some((line) => line.includes('is completed without its result')));
  await Promise.all([worker.stop(), client.end()]);
  await rows(`DROP DATABASE ${database} WITH (FORCE)`);
});
