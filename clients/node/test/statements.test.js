// What a single job costs the server: how many statements, and whether they are prepared.
const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Client, Pool } = require('pg');
const { Queen } = require('pg-queen');
const { ownExecutor } = require('../dist/sql/prepared');
const { sql } = require('../dist/sql/statement');
const {
  column, createWorker, deliveriesOf, gate, intercept, isWaiting, logQueue, pool, queen, range, reaches, rows, unique,
  until, workQueue,
} = require('./support');

const preparedOn = async (client) => (await client.query('SELECT * FROM pg_prepared_statements')).rows;
const messagesOf = (queue) => column('SELECT message FROM queen.dequeue($1, 100)', queue);

/** A producer with one connection of its own, which is `session` after the first call. */
function createProducer(t, config) {
  class Tracked extends Client {
    constructor(options) {
      super(options);
      producer.session = this;
    }
  }
  const producer = new Queen({ max: 1, idleTimeoutMillis: 0, Client: Tracked, ...config });
  t.after(() => producer.close());
  return producer;
}

for (const [method, send, create] of [
  ['work', 'enqueue', workQueue], ['workBatch', 'enqueue', workQueue], ['consume', 'push', logQueue],
]) {
  for (const concurrency of [1, 10]) {
    test(`in a trickle, prepared waits report and take: ${method}, concurrency ${concurrency}`, async (t) => {
      const [queue, calls] = [await create(), new Set()];
      const worker = createWorker(t, { concurrency })[method](queue, () => {});
      await worker.start();
      await until(() => isWaiting(worker));
      let outcomes = 0;
      intercept(t, (run, { call, name, values }) => {
        outcomes += values.includes('"complete"');
        if (call !== 'declare') calls.add(`${name ? 'prepared' : 'unprepared'} ${call}`);
        return run();
      });
      for (const n of range(8)) {
        await queen[send](queue, n);
        await until(() => outcomes > n);
      }
      assert.deepEqual([...calls], ['prepared wait']);
    });
  }
}

test('the outcomes of a backlog ride together on the calls that take', async (t) => {
  const [queue, calls] = [await workQueue(), []];
  await queen.enqueueMany(queue, range(100));
  intercept(t, (send, { call, values }) => {
    if (values.includes('"outcome"')) calls.push(`${call} ${values.match(/"complete","ran_us":\d+/g)?.length}`);
    return send();
  });
  await createWorker(t, { timing: { stretch: Infinity } }).work(queue, () => {}).run({ burst: true });
  assert.deepEqual(calls, Array(10).fill('wait 10'));
});

test('QUEEN_PACE is passed to the server, and checked at the start', async (t) => {
  const [queue, paces] = [await workQueue(), new Set()];
  t.after(() => delete process.env.QUEEN_PACE);
  intercept(t, (send, { values }) => {
    if (values.includes('"seen"')) paces.add(/"pace_ms":(\d+)/.exec(values)?.[1]);
    return send();
  });
  const run = () => createWorker(t).work(queue, () => {}).run({ burst: true });
  for (process.env.QUEEN_PACE of ['', '0', '1000']) await run();
  assert.deepEqual([...paces], [undefined, '0', '1000']);
  for (process.env.QUEEN_PACE of ['1001', '-1', '1.5', '25ms']) await assert.rejects(run(), /QUEEN_PACE must be/);
});

test("a pool's transaction adds only the completion to BEGIN, the work and COMMIT", async (t) => {
  const [queue, own, statements] = [await workQueue(), new Pool(), []];
  t.after(() => own.end());
  own.on('connect', (client) => {
    const send = client.query.bind(client);
    client.query = (statement) => statements.push(statement) && send(statement);
  });
  const id = await queen.enqueue(queue, 1);
  await createWorker(t).work(queue, (job, tx) => tx.query('SELECT').then(() => {}), { transaction: own })
    .run({ burst: true });
  assert.deepEqual([statements.length, (await queen.getJob(queue, id)).state], [4, 'completed']);
});

for (const statement of ['SELECT; ROLLBACK', 'ROLLBACK AND CHAIN', 'SELECT; COMMIT']) {
  test(`a job is not completed after its handler has run ${statement}`, async (t) => {
    const queue = await workQueue();
    await createWorker(t).work(queue, (job, tx) => tx.query(statement).then(() => {}, () => {}), { transaction: pool })
      .start();
    assert.match((await reaches(queue, await queen.enqueue(queue, 1), 'dead')).lastError, /remove its COMMIT or ROLL/);
  });
}

test('a long handler does not keep the worker from waiting for the next job', async (t) => {
  const [queue, started, release] = [await workQueue(), gate(), gate()];
  const worker = createWorker(t).work(queue, ({ message }) => message === 'long' && (started.open(), release));
  await worker.start();
  await until(() => isWaiting(worker));
  await queen.enqueue(queue, 'long');
  await started;
  await reaches(queue, await queen.enqueue(queue, 'short'), 'completed');
  release.open();
});

test("a client prepares on its own connections, and not on the application's", async (t) => {
  const [queue, producer, client] = [await workQueue(), createProducer(t), new Client()];
  await client.connect();
  t.after(() => client.end());
  for (const n of range(10)) for (const one of [producer, new Queen(client)]) await one.enqueue(queue, n);
  assert.deepEqual((await preparedOn(producer.session)).map((row) => row.generic_plans > 0), [true]);
  assert.deepEqual(await preparedOn(client), []);
});

test('nothing is prepared where the announced process id is not that of the session', async (t) => {
  const { _handleBackendKeyData: announce } = Client.prototype;
  t.mock.method(Client.prototype, '_handleBackendKeyData', function madeUp(message) {
    announce.call(this, { ...message, processID: -7 });
  });
  const [queue, producer, names] = [await workQueue(), createProducer(t), new Set()];
  intercept(t, (send, { name }) => names.add(name) && send());
  await createWorker(t).work(queue, () => {}).start();
  await reaches(queue, await producer.enqueue(queue, 1), 'completed');
  assert.deepEqual([await preparedOn(producer.session), [...names]], [[], [undefined]]);
});

for (const [what, disturb] of [
  ['has lost a statement', (session) => session.query('DEALLOCATE ALL')],
  ['has a statement already', ({ connection }) => {
    Object.assign(connection, { parsedStatements: {}, submittedNamedStatements: {} });
  }],
]) {
  test(`each job is added and worked once if the session ${what}`, async (t) => {
    const [queue, producer, seen] = [await workQueue(), createProducer(t), []];
    for (const n of range(3)) {
      await producer.enqueue(queue, n);
      await disturb(producer.session);
    }
    assert.deepEqual(await messagesOf(queue), range(3));
    intercept(t, async (send, { client }) => {
      const answer = await send();
      if (deliveriesOf(answer).length) await disturb(client);
      return answer;
    });
    const worker = createWorker(t).work(queue, ({ message, attempt }) => { seen.push([message, attempt]); });
    await worker.start();
    for (const n of range(3)) await reaches(queue, await queen.enqueue(queue, n), 'completed');
    assert.deepEqual([seen, worker.lines.slice(1)], [range(3).map((n) => [n, 1]), []]);
  });
}

test('a prepared statement survives a change of its result type', async (t) => {
  const client = new Client();
  await client.connect();
  t.after(() => client.end());
  const execute = await ownExecutor(client);
  for (const type of ['integer', 'text']) {
    await client.query(`DROP TABLE IF EXISTS pg_temp.one; CREATE TEMP TABLE one AS SELECT 1::${type} AS n`);
    assert.deepEqual(await execute(sql`SELECT n FROM one`), [{ n: '1' }]);
  }
});

test('client and worker go on when the extension is created anew', async (t) => {
  const [database, seen] = [unique('anew'), []];
  await rows(`CREATE DATABASE ${database} TEMPLATE template0`);
  const [client, producer] = [new Client({ database }), createProducer(t, { database })];
  await client.connect();
  await client.query('CREATE EXTENSION queen');
  const worker = createWorker(t, { connection: { database } }).work('jobs', (job) => { seen.push(job.message); });
  await worker.start();
  for (const n of range(10)) {
    await until(async () => (await client.query('SELECT FROM queen.messages')).rowCount === 0);
    if (n === 7) await until(() => client.query('DROP EXTENSION queen; CREATE EXTENSION queen').catch(() => false));
    await producer.enqueue('jobs', n);
    await until(() => seen.includes(n));
  }
  await Promise.all([worker.stop(), producer.close(), client.end()]);
  await rows(`DROP DATABASE ${database} WITH (FORCE)`);
  assert.deepEqual(seen, range(10));
});
