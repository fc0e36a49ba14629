const assert = require('node:assert/strict');
const { randomUUID } = require('node:crypto');
const { test } = require('node:test');
const { inspect } = require('node:util');
const pg = require('pg');
const { Queen, QueenError, Worker } = require('pg-queen');
const { assertNotEnqueued } = require('pg-queen/testing');
const {
  column, createRole, inTransaction, logQueue, queen, range, rows, unique, until, value, workQueue,
} = require('./support');

const AWKWARD = [
  null, 0, false, '', 'NULL', [], {}, [[1, 2], [3]], '{"a",b}', 'back\\slash "quoted" \\u0000 \n $1 ? 👑', { a: null },
  Buffer.from([0, 255, 92, 34]), Buffer.alloc(0), Buffer.alloc(200, 7),
];
const messagesOf = (queue, ids) => Promise.all(ids.map(async (id) => (await queen.getJob(queue, id)).message));

test('every way to enqueue keeps JSON values and bytes as they are', async () => {
  const queue = unique();
  const singly = [];
  for (const message of AWKWARD) singly.push(await queen.enqueue(queue, message));
  assert.deepEqual(await messagesOf(queue, singly), AWKWARD);
  assert.deepEqual(await messagesOf(queue, await queen.enqueueMany(queue, AWKWARD)), AWKWARD);
  assert.deepEqual(await messagesOf(queue, await queen.enqueueMany(queue, AWKWARD, () => ({}))), AWKWARD);
  assert.deepEqual(await queen.enqueueMany(queue, []), []);
  const part = await queen.enqueue(queue, new Uint8Array([1, 2, 3, 4]).subarray(1, 3));
  assert.deepEqual(await messagesOf(queue, [part]), [Buffer.from([2, 3])]);
});

test('every way to push keeps JSON values and bytes as they are, and in order', async () => {
  const queue = unique();
  const ids = [];
  for (const message of AWKWARD) ids.push(await queen.push(queue, message));
  ids.push(...await queen.pushMany(queue, AWKWARD), ...await queen.pushMany(queue, []));
  const popped = await rows('SELECT * FROM queen.pop($1, max_messages => 100)', queue);
  assert.deepEqual(popped.map((row) => row.payload ?? row.message), [...AWKWARD, ...AWKWARD]);
  assert.deepEqual(popped.map((row) => row.message_id), ids);
});

test('the options of a job arrive, whether it is enqueued alone or with others', async () => {
  const queue = await workQueue();
  const deliverAt = new Date('2100-01-02T03:04:05.678Z');
  const options = { priority: 'high', key: 'a "b", c\\', maxAttempts: 7, headers: { from: 'me' }, type: 'mail' };
  const ways = [
    (more) => queen.enqueue(queue, 1, { ...options, ...more }),
    async (more) => (await queen.enqueueMany(queue, [1, 2], { ...options, ...more }))[1],
    async (more) => (await queen.enqueueMany(queue, [1, 2], (n) => (n === 2 ? { ...options, ...more } : {})))[1],
  ];
  for (const enqueue of ways) {
    const job = await queen.getJob(queue, await enqueue({ ttl: '2 hours' }));
    assert.deepEqual([job.priority, job.key, job.maxAttempts, job.headers.from], ['high', options.key, 7, 'me']);
    assert.deepEqual([job.type, job.headers.queen_type], ['mail', 'mail']);
    assert.equal(Math.round((job.expiresAt - job.createdAt) / 3600e3), 2);
    assert.deepEqual((await queen.getJob(queue, await enqueue({ deliverAt }))).runAt, deliverAt);
    const delayed = await queen.getJob(queue, await enqueue({ delay: 5 * 3600e3 }));
    assert.deepEqual([delayed.state, Math.round((delayed.runAt - delayed.createdAt) / 3600e3)], ['scheduled', 5]);
  }
});

test('a duplicate is dropped, replaces the earlier job, or is an error', async () => {
  const queue = await workQueue();
  const first = await queen.enqueue(queue, 1, { dedupKey: 'k"' });
  assert.equal(await queen.enqueue(queue, 2, { dedupKey: 'k"' }), first);
  assert.deepEqual(await queen.enqueueMany(queue, [3], () => ({ dedupKey: 'k"' })), [first]);
  await assert.rejects(queen.enqueue(queue, 4, { dedupKey: 'k"', onDuplicate: 'error' }), { code: '23505' });
  await queen.enqueueMany(queue, [5], () => ({ dedupKey: 'k"', onDuplicate: 'replace' }));
  assert.deepEqual(await column('SELECT message FROM queen.dequeue($1, 10)', queue), [5]);
});

test('the options of a push arrive', async () => {
  const queue = await logQueue();
  await queen.push(queue, 1, { partition: 'a', headers: { h: 1 }, dedupKey: 'one' });
  await queen.pushMany(queue, [2, 3], (n) => ({ partition: 'a', headers: { h: n }, dedupKey: n === 2 ? 'one' : 'b' }));
  await queen.pushMany(queue, [4], { partition: 'a', headers: { h: 4 } });
  await queen.push(queue, 5, { partition: 'a', delay: '1 day' });
  const popped = await rows("SELECT * FROM queen.pop($1, max_messages => 10, partition => 'a')", queue);
  assert.deepEqual(popped.map((row) => [row.message, row.headers.h]), [[1, 1], [3, 3], [4, 4]]);
  assert.equal((await rows('SELECT * FROM queen.list_timers($1)', queue)).length, 1);
});

test('a job commits and rolls back with the transaction', async () => {
  const queue = await workQueue();
  await inTransaction((client) => queen.using(client).enqueue(queue, 'rolled back'), 'ROLLBACK');
  await inTransaction(async (client) => {
    const id = await queen.using(client).enqueue(queue, 'committed');
    assert.equal(await queen.getJob(queue, id), null);
  });
  assert.deepEqual(await column('SELECT message FROM queen.list_jobs($1)', queue), ['committed']);
  assert.throws(() => queen.using(undefined), TypeError);
});

test('what cannot be stored is refused before the statement, so the transaction goes on', async () => {
  const queue = await workQueue();
  const circular = {};
  circular.self = circular;
  const refused = [
    undefined, () => {}, circular, 'a\0b', '\\\0', { '\ud800': 1 }, [NaN], { n: Infinity },
    { map: new Map([[1, 2]]) }, new Set([1]), Promise.resolve(1), new ArrayBuffer(1), { a: new Error('x') },
    [new Date(NaN)],
  ];
  await inTransaction(async (client) => {
    const inside = queen.using(client);
    for (const message of refused) {
      await assert.rejects(inside.enqueue(queue, message), { name: 'TypeError', message: /or send a Buffer/ });
      await assert.rejects(inside.pushMany(queue, [1, message]), TypeError);
    }
    for (const options of [{ headers: { a: '\0' } }, { headers: [] }, { key: '\0' }, { delay: 'soon' }, { ttl: NaN }]) {
      await assert.rejects(inside.enqueue(queue, 1, options), TypeError);
    }
    await assert.rejects(inside.enqueue(queue, 1, { dedup_key: 'k' }), /unknown option "dedup_key"/);
    await assert.rejects(inside.enqueueMany(queue, [1, 2], { dedupKey: 'k' }), /unknown option "dedupKey"/);
    await assert.rejects(inside.enqueueMany(queue, [1], () => ({ headers: [] })), TypeError);
    for (const id of ['42', randomUUID(), '01a22986-7a10-7c42-8f6e-a3d9e1c24715']) {
      assert.deepEqual([await inside.getJob(queue, id), await inside.cancelJob(queue, id)], [null, 'absent']);
    }
    await inside.enqueue(queue, 'fine');
  });
  assert.deepEqual(await column('SELECT message FROM queen.list_jobs($1)', queue), ['fine']);
});

test('global type parsers and the settings of a session change nothing', async (t) => {
  const queue = await workQueue();
  const options = '-c DateStyle=German -c TimeZone=Asia/Kolkata -c bytea_output=escape -c IntervalStyle=sql_standard';
  for (const oid of Object.values(pg.types.builtins).concat(1009)) {
    const parser = pg.types.getTypeParser(oid);
    pg.types.setTypeParser(oid, () => 'parsed by the application');
    t.after(() => pg.types.setTypeParser(oid, parser));
  }
  const own = new Queen({ options });
  const worker = new Worker({ connection: { options }, logger: { info() {}, warn() {} } });
  t.after(() => Promise.all([own.close(), worker.stop()]));
  await worker.work(queue, (job) => [job.message.toString('hex'), job.enqueuedAt.getUTCFullYear() > 2000]).start();
  const id = await own.enqueue(queue, Buffer.from([0, 255]));
  assert.deepEqual(await until(async () => (await own.getJob(queue, id)).result), ['00ff', true]);
  const deliverAt = new Date('2100-01-02T03:04:05Z');
  assert.deepEqual((await own.getJob(queue, await own.enqueue(queue, 1, { deliverAt }))).runAt, deliverAt);
});

test('a job can be cancelled', async () => {
  const queue = await workQueue();
  const [running, waiting] = await queen.enqueueMany(queue, [1, 2]);
  await rows('SELECT queen.dequeue($1)', queue);
  assert.equal(await queen.cancelJob(queue, waiting), 'cancelled');
  assert.equal(await queen.cancelJob(queue, running), 'cancelling');
  assert.equal(await queen.cancelJob(queue, running, { force: true }), 'cancelled');
});

test('a cron rule creates a work queue, and can be declared again and removed', async () => {
  const queue = unique();
  await queen.declareCron(queue, 'yearly', '@yearly', 1);
  assert.equal(await value('SELECT kind FROM queen.describe_queues($1)', queue), 'work');
  await queen.declareCron(queue, 'yearly', '@yearly', 2, {
    timezone: 'Asia/Tokyo', priority: 'low', maxAttempts: 3, ttl: '1 hour', skipWhile: 'unfinished', key: 'k',
  });
  assert.deepEqual(await rows('SELECT message, priority, key, max_attempts FROM queen.list_jobs($1)', queue),
    [{ message: 2, priority: 'low', key: 'k', max_attempts: 3 }]);
  assert.equal(await queen.unscheduleCron(queue, 'yearly'), true);
  assert.equal(await queen.unscheduleCron(queue, 'yearly'), false);

  const log = unique();
  await queen.declareCron(log, 'yearly', '@yearly', Buffer.from('x'), { kind: 'log', partition: 'p' });
  assert.equal(await value('SELECT kind FROM queen.describe_queues($1)', log), 'log');
});

test('a producer needs no other right, and a role without it is told how to get it', async (t) => {
  const queue = unique();
  const producer = new Queen({ user: await createRole('producer') });
  const consumer = new Queen({ user: await createRole('consumer') });
  t.after(() => Promise.all([producer.close(), consumer.close()]));
  const [id] = await producer.enqueueMany(queue, range(3));
  await producer.declareCron(queue, 'yearly', '@yearly', 1);
  assert.equal((await producer.getJob(queue, id)).state, 'ready');
  assert.equal(await producer.cancelJob(queue, id), 'cancelled');
  await assert.rejects(consumer.enqueue(queue, 1), { code: '42501', message: /queen\.grant_producer/ });
  await assert.rejects(producer.declareQueue(queue, 'work', { visibility_timeout: 30 }), /queen\.grant_consumer/);

  const pool = new pg.Pool({ user: await createRole('consumer') });
  t.after(() => pool.end());
  await assert.rejects(assertNotEnqueued(pool, unique('missing')), /queen\.grant_admin/);
});

test('a database without the extension or one of its functions gets an error that says what to do', async (t) => {
  const database = unique('old');
  await rows(`CREATE DATABASE ${database}`);
  const client = new pg.Client({ database });
  await client.connect();
  t.after(async () => {
    await client.end();
    await rows(`DROP DATABASE ${database} WITH (FORCE)`);
  });
  const worker = new Worker({ connection: { database } }).work('jobs', () => {});
  await assert.rejects(new Queen(client).enqueue('jobs', 1), /CREATE EXTENSION queen/);
  await assert.rejects(worker.start(), new RegExp(`"${database}"; run CREATE EXTENSION queen`));
  await client.query('CREATE SCHEMA queen');
  await assert.rejects(new Queen(client).enqueue('jobs', 1), /needs 2.0; run ALTER EXTENSION queen UPDATE/);
});

test('errors do not show the password', async () => {
  for (const url of ['postgres://app:hunter2@localhost:port/app', 'postgres://app:hunter2@/app?host=/nonexistent']) {
    for (const call of [new Queen(url).enqueue('q', 1), new Worker({ connection: url }).work('q', () => {}).start()]
      .map((promise) => promise.catch((error) => error))) {
      const error = await call;
      assert.ok(error instanceof QueenError);
      assert.doesNotMatch(inspect(error, { depth: 10 }), /hunter2/);
    }
  }
});

test('its own pool survives the end of an idle connection', async (t) => {
  const name = unique('client');
  const own = new Queen({ application_name: name });
  t.after(() => own.close());
  await own.enqueue(name, 1);
  await until(async () => !await value(
    'SELECT count(pg_terminate_backend(pid))::int FROM pg_stat_activity WHERE application_name = $1', name));
  await until(() => own.enqueue(name, 2).catch(() => false));
});
