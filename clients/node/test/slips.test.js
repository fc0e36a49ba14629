const assert = require('node:assert/strict');
const { test } = require('node:test');
const { setImmediate: nextTurn } = require('node:timers/promises');
const { Pool } = require('pg');
const { Cluster, Queen, Worker } = require('pg-queen');
const { runJobs, withRollback } = require('pg-queen/testing');
const {
  column, createWorker, gate, inTransaction, logQueue, pool, queen, reaches, warningsOf, workQueue,
} = require('./support');

test('an unknown object is never taken for a configuration', () => {
  class Transaction { options = {}; }
  const unknown = [
    new Transaction(), new (class {})(), () => {}, Promise.resolve(pool), [], 5432, null, { pool }, { options: {} },
    { url: 'postgres://app:hunter2@localhost/app' }, { database: 'app', execute() {} }, { max: 1, client: pool },
  ];
  assert.throws(() => new Queen({ connection: 'postgres:///app' }), /pass the connection itself/);
  const openers = [(db) => new Queen(db), (db) => new Cluster(db), (connection) => new Worker({ connection })];
  for (const given of unknown) {
    for (const open of [...openers, (db) => queen.using(db)]) {
      assert.throws(() => open(given), { name: 'TypeError', message: /^(?!.*hunter2).*executeSql/ });
    }
  }
});

test('a configuration may be an instance, and have settings for others, which get a warning', (t) => {
  const warnings = warningsOf(t);
  class Config { database = 'app'; }
  for (const config of [{}, pool.options, new Config(), { ssl: {} }, new URL('postgres:///app')]) new Queen(config);
  for (const config of [false, { url: undefined }, { ssl: {}, sslmode: 'verify-full' }]) new Queen(config);
  assert.deepEqual(warnings, []);
  new Queen({ database: 'app', pasword: 'hunter2' });
  assert.deepEqual(warnings, ['the connection has settings that node-postgres ignores: "pasword"']);
  new Queen({ ssl: true, schema: 'app' });
  assert.match(warnings[1], /"schema"/);
});

test('a pool with the option binary works, and so does a wrapper of one', async (t) => {
  const [queue, binary] = [await workQueue(), new Pool({ binary: true })];
  t.after(() => binary.end());
  for (const database of [binary, { query: async (statement) => (await binary.query(statement)).rows }]) {
    const own = new Queen(database);
    const [, id] = await own.enqueueMany(queue, [1, '👑']);
    assert.deepEqual([(await own.getJob(queue, id)).message, await own.cancelJob(queue, id)], ['👑', 'cancelled']);
  }
});

test('a number works as a key or partition in every call', async (t) => {
  const [queue, log] = [await workQueue(), await logQueue()];
  const options = { key: 7, dedupKey: 2n ** 64n, maxAttempts: '3' };
  assert.deepEqual(await queen.enqueueMany(queue, [1], () => options), [await queen.enqueue(queue, 1, options)]);
  await queen.declareCron(queue, 'client', '@yearly', 1, { key: 7, dedupKey: 8, maxAttempts: '3' });
  await createWorker(t).consume(log, () => {}).cron(queue, 'worker', '@yearly', 1, { key: 7, dedupKey: 8 })
    .cron(log, 'worker', '@yearly', 1, { kind: 'log', partition: 7 }).start();
  assert.deepEqual(await column('SELECT key FROM queen.list_jobs($1)', queue), ['7', '7', '7']);
  assert.deepEqual(await column("SELECT options ->> 'dedup_key' FROM queen.list_cron_rules($1)", queue), ['8', '8']);
});

test('a slip that would do harm is refused at the call', async () => {
  const queue = await workQueue();
  const slips = [
    () => queen.enqueue(queue, 1, 5000),
    () => queen.enqueue(queue, 1, new Date()),
    () => queen.enqueue(queue, 1, () => ({ delay: '1 h' })),
    () => queen.enqueue(queue, 1, {}, pool),
    () => queen.enqueue(queue, 1, {}, { transaction: pool }),
    () => queen.enqueue(queue, 1, { dedupKey: { user: 1 } }),
    () => queen.enqueue(queue, 1, { key: Promise.resolve('ada') }),
    () => queen.enqueueMany(queue, [1], async () => ({ delay: '1 h' })),
    () => queen.cancelJob(queue, { id: 'of a job' }),
    () => queen.cancelJob(queue, 'id', true),
    () => new Worker().work([queue, 'other'], () => {}),
    () => new Worker().work(queue, function* handler() {}),
    () => new Worker().work(queue, () => {}, 5),
    () => new Worker().work(queue, () => {}, { parse: { parse() {} } }),
    () => new Worker().work(queue, () => {}, { queueOptions: new Map([['keep_finished', 60]]) }),
    () => new Worker().use(undefined),
  ];
  for (const slip of slips) await assert.rejects(async () => slip(), TypeError, String(slip));
  assert.deepEqual(await column('SELECT message FROM queen.list_jobs($1)', queue), []);
});

test('a slip that may be harmless gets one warning', async (t) => {
  const [queue, keyed, warnings] = [await workQueue(), await workQueue(), warningsOf(t)];
  const runKeyed = (handler) =>
    queen.enqueue(keyed, 1, { dedupKey: 'k' }).then(() => createWorker(t).work(keyed, handler).run({ burst: true }));
  const run = (worker, options) => withRollback(pool, async (tx) => {
    await queen.using(tx).enqueue(queue, 1);
    await runJobs(tx, worker, options);
  });
  await inTransaction((tx) => queen.using(tx).enqueue(queue, 1, false));
  const slips = [
    [/without a dedupKey/, () => queen.enqueue(queue, 1, { onDuplicate: 'replace' })],
    [/no method warn/, () => new Worker({ logger: console.log })],
    [/onConnect/, () => new Worker({ connection: { onConnect() {} } })],
    [/stop.. takes no options/, () => new Worker().stop({ timeout: 1 })],
    [/unknown option "schedule"/, () => run(new Worker().work(queue, () => {}), { schedule: true })],
    [/fail.. has no effect/, () => run(new Worker().work(queue, (job) => { setImmediate(() => job.fail()); }))],
    [/under its own dedupKey/, () => runKeyed((job) => queen.enqueue(job.queue, 2, { dedupKey: 'k' }))],
  ];
  for (const [expected, slip] of slips) {
    await slip();
    await slip();
    assert.equal(warnings.length, 1, String(slip));
    assert.match(warnings.pop(), expected);
  }
});

test('a middleware that does not await next() does not complete a job that fails', async (t) => {
  const queue = await workQueue();
  const fail = () => assert.fail('too late');
  for (const handler of [() => nextTurn().then(fail), fail, async () => fail()]) {
    const id = await queen.enqueue(queue, 1, { maxAttempts: 1 });
    await createWorker(t).use((_, next) => { next(); }).work(queue, handler).run({ burst: true });
    assert.match((await queen.getJob(queue, id)).lastError, /too late/);
  }
});

test('a middleware that does not call next() fails the attempt, unless it chooses an outcome', async (t) => {
  const [queue, late, handled] = [await workQueue({ retry_delay: '1 h' }), [], []];
  for (const [middleware, state, error] of [
    [() => {}, 'retrying', /without calling next/],
    [(_, next) => late.push(next), 'retrying', /without calling next/],
    [({ deliveries: [job] }) => job.fail('unwanted'), 'dead', /unwanted/],
  ]) {
    const id = await queen.enqueue(queue, 1);
    await createWorker(t).use(middleware).work(queue, () => handled.push(id)).run({ burst: true });
    assert.match((await reaches(queue, id, state)).lastError, error);
  }
  await late[0]();
  assert.deepEqual(handled, []);
});

test('using() without a transaction sends nothing', async () => {
  const [queue, client] = [await workQueue(), await pool.connect()];
  const adapterOf = (database) => ({ executeSql: (text, values) => database.query(text, values) });
  const slowCodec = { name: 'slow', encode: async (data) => data, decode: (data) => data };
  try {
    await assert.rejects(queen.using(pool).enqueue(queue, 1), /using.. needs a transaction/);
    for (const database of [client, adapterOf(client), adapterOf(pool), { query: (given) => pool.query(given) }]) {
      for (const codec of [null, slowCodec]) {
        await assert.rejects(queen.using(database, { codec }).enqueue(queue, 1), { code: '25P01' });
      }
    }
    await client.query('BEGIN');
    await Promise.all([queen.using(adapterOf(client)).enqueue(queue, 'in time'), client.query('COMMIT')]);
    await client.query('BEGIN');
    await Promise.all([client.query('ROLLBACK'), assert.rejects(queen.using(client).enqueue(queue, 1))]);
  } finally {
    client.release();
  }
  assert.deepEqual(await column('SELECT message FROM queen.list_jobs($1)', queue), ['in time']);
});

test('an ordinary duplicate and enqueue as a callback get no warning', async (t) => {
  const [queue, warnings, started, finish] = [await workQueue(), warningsOf(t), gate(), gate()];
  const enqueue = () => queen.enqueue(queue, { since: new Date(0) }, { dedupKey: 'k' });
  await enqueue();
  const running = createWorker(t).work(queue, () => { started.open(); return finish; }).run({ burst: true });
  await started;
  await Promise.all([enqueue(), ...[0, 0].map(queen.enqueue.bind(queen, queue))]).finally(finish.open);
  await running;
  assert.deepEqual(warnings, []);
});

test('an adapter may return the rows with their metadata', async () => {
  const queue = await workQueue();
  const own = new Queen({ executeSql: async (text, values) => [(await pool.query(text, values)).rows, {}] });
  assert.equal((await own.getJob(queue, await own.enqueue(queue, 1))).message, 1);
});

test('after complete(tx), only that commit completes the job', async (t) => {
  const queue = await workQueue({ retry_delay: '1 h' });
  const ids = await queen.enqueueMany(queue, ['COMMIT', 'ROLLBACK', 'no transaction']);
  await createWorker(t).work(queue, (job) => (job.message === 'no transaction'
    ? job.complete(pool) : inTransaction((tx) => job.complete(tx), job.message))).run({ burst: true });
  const jobs = await Promise.all(ids.map((id) => queen.getJob(queue, id)));
  assert.deepEqual(jobs.map(({ state }) => state), ['completed', 'retrying', 'dead']);
  assert.match(jobs[1].lastError, /did not commit/);
});
