// What a single job costs the server: how many statements, and whether they are prepared.
const assert = require('node:assert/strict');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { isDeepStrictEqual } = require('node:util');
const { Client } = require('pg');
const { Queen } = require('pg-queen');
const { ownExecutor } = require('../dist/sql/prepared');
const { sql } = require('../dist/sql/statement');
const {
  column, createWorker, deliveriesOf, gate, intercept, isWaiting, logQueue, queen, range, reaches, rows, unique, until,
  workQueue,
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
    test(`in a trickle, one prepared wait reports and takes: ${method}, concurrency ${concurrency}`, async (t) => {
      const queue = await create();
      const worker = createWorker(t, { concurrency, timing: { linger: Infinity } })[method](queue, () => sleep(2));
      await worker.start();
      await until(() => isWaiting(worker));
      const [calls, steady] = [[], Array(5).fill('prepared wait with an outcome')];
      let outcomes = 0;
      intercept(t, (run, { call, name, values }) => {
        if (values.includes('"complete"')) {
          calls.push(`${name ? 'prepared' : 'unprepared'} ${call} with an outcome`);
          outcomes++;
        } else if (call === 'take' || (call === 'wait' && !values.includes('"take"'))) {
          calls.push(call);
        }
        return run();
      });
      // On a slow machine, a heartbeat or a declaration may hold the worker up, and it must then find its way back.
      for (let n = 0; n < 25 && !isDeepStrictEqual(calls.slice(-5), steady); n++) {
        await queen[send](queue, n);
        await until(() => outcomes > n);
      }
      assert.deepEqual(calls.slice(-5), steady, calls.join(', '));
    });
  }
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
