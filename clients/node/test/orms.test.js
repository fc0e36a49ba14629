const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Pool } = require('pg');
const { Queen, Retry, Worker } = require('pg-queen');
const { assertEnqueued, runJobs } = require('pg-queen/testing');
const libraries = require('./libraries');
const {
  column, createWorker, gate, lag, logQueue, needs, pool, queen, reaches, rows, unique, until, warningsOf, workQueue,
} = require('./support');

const messagesIn = (queue) => column('SELECT message FROM queen.list_jobs($1)', queue);
const rolledBack = (transaction, work) => assert.rejects(transaction(async (tx) => {
  await work(tx);
  throw new Error('roll back');
}), /roll back/);
const codecAfter = (opened) => ({ name: 'slow', encode: () => opened.then(() => null), decode() {} });

/** Ends the sessions of that name. By the next answer, their clients have heard of it. */
async function cut(name) {
  const sessions = 'FROM pg_stat_activity WHERE application_name = $1';
  assert.notDeepEqual(await column(`SELECT pg_terminate_backend(pid) ${sessions}`, name), []);
  await until(async () => (await rows(`SELECT ${sessions}`, name)).length === 0);
  await rows('SELECT');
}

/** Prisma 6 never releases the connection of a COMMIT or ROLLBACK that has failed, and then cannot disconnect. */
const leaksAtFailedCommit = (name) => name === 'Prisma' && !needs('@prisma/client').skip
  && require('@prisma/client/package.json').version.startsWith('6.');

/** postgres.js 3 never answers a statement in a transaction whose connection has closed. */
const hangsAtLoss = (name) => name.endsWith('postgres.js') && !needs('postgres').skip
  && require('../node_modules/postgres/package.json').version.startsWith('3.');

for (const [name, { module, open, ended = '25P01' }] of Object.entries(libraries)) {
  test(`${name}: every call commits and rolls back with the transaction`, needs(module), async (t) => {
    const { database, transaction } = await open(t);
    const [queue, log] = [await workQueue(), await logQueue()];
    const own = new Queen(database);
    const messages = ['2020-01-02T03:04:05Z', { text: 'what? $1 :name \\?' }, Buffer.from([0, 200]), [1], null];
    const send = async (tx) => {
      const inside = own.using(tx);
      await inside.declareCron(queue, 'yearly', '@yearly', 'cron', { priority: 'low' });
      assert.equal(await inside.unscheduleCron(queue, 'yearly'), true);
      await inside.push(log, Buffer.from('a'), { headers: { a: 1 } });
      await inside.pushMany(log, messages, { partition: 'p' });
      const later = await inside.enqueue(queue, 1, { delay: '1 day', ttl: '1 day', maxAttempts: 2, dedupKey: 'k' });
      assert.equal(await inside.cancelJob(queue, later), 'cancelled');
      return [...await inside.enqueueMany(queue, messages), ...await inside.enqueueMany(queue, messages, () => ({}))];
    };
    await rolledBack(transaction, send);
    const ids = await transaction(send);
    assert.deepEqual(await column("SELECT message_id FROM queen.list_jobs($1, 'ready')", queue), ids);
    const jobs = await Promise.all(ids.map((id) => own.getJob(queue, id)));
    assert.deepEqual(jobs.map((job) => job.message), [...messages, ...messages]);
    assert.equal((await column('SELECT queen.pop($1, max_messages => 99, max_partitions => 9)', log)).length, 6);
    await assert.rejects(own.enqueue(log, 1), { name: 'QueenError', code: '42809' });
  });

  test(`${name}: a job shares the fate of the data, also in a savepoint`, needs(module), async (t) => {
    const { transaction, savepoint, run } = await open(t);
    const [queue, warnings] = [await workQueue(), warningsOf(t)];
    await rows(`CREATE TABLE ${queue} (n integer)`);
    const write = async (tx, n) => {
      await run(tx, `INSERT INTO ${queue} VALUES (${n}), (${-n})`);
      await new Queen(tx).enqueue(queue, n);
      await queen.using(tx).enqueue(queue, -n);
    };
    await rolledBack(transaction, (tx) => savepoint(tx, (inner) => write(inner, 1)));
    await transaction(async (tx) => {
      await rolledBack((work) => savepoint(tx, work), (inner) => write(inner, 2));
      await savepoint(tx, (inner) => write(inner, 3));
      await write(tx, 4);
      await assert.rejects(queen.enqueue(queue, 5, tx), /belongs in using/);
      assert.deepEqual(await messagesIn(queue), []);
    });
    assert.deepEqual([await messagesIn(queue), await column(`TABLE ${queue}`)], [[3, -3, 4, -4], [3, -3, 4, -4]]);
    assert.deepEqual(warnings, []);
  });

  test(`${name}: times, large numbers and errors arrive as they are`, needs(module), async (t) => {
    const { transaction } = await open(t);
    const queue = await workQueue();
    const options = { deliverAt: new Date('2100-01-02T03:04:05.678Z'), key: 2n ** 63n, headers: { snake_case: [1] } };
    await assert.rejects(transaction(async (tx) => {
      const inside = queen.using(tx);
      const { runAt, key, headers } = await inside.getJob(queue, await inside.enqueue(queue, 1, options));
      assert.deepEqual([runAt, key, headers.snake_case], [options.deliverAt, '9223372036854775808', [1]]);
      await inside.enqueueMany(queue, ['hunter2', 'hunter2'], () => ({ dedupKey: 'k', onDuplicate: 'error' }));
    }), { name: 'QueenError', code: '23505', message: /^(?![^]*hunter2)/ });
  });

  test(`${name}: a call that a rollback overtakes adds nothing`, needs(module), async (t) => {
    const { transaction, savepoint, run } = await open(t);
    const queue = await workQueue();
    const overtake = async (scope) => {
      const encoded = gate();
      let call;
      await rolledBack(scope, (tx) => { call = new Queen(tx, { codec: codecAfter(encoded) }).enqueue(queue, 1); });
      encoded.open();
      await assert.rejects(call, { code: ended });
    };
    await overtake(transaction);
    await transaction(async (tx) => {
      // Prisma knows nothing of a savepoint in raw SQL.
      if (name !== 'Prisma') await overtake((work) => savepoint(tx, work));
      await run(tx, 'SELECT');
      await new Queen(tx, { codec: codecAfter(Promise.resolve()) }).enqueue(queue, 2);
    });
    assert.deepEqual(await messagesIn(queue), [2]);
  });

  // A client of node-postgres is a connection, which goes on working after its transaction.
  if (name !== 'node-postgres') test(`${name}: a transaction that has ended is refused`, needs(module), async (t) => {
    const { transaction, savepoint } = await open(t);
    const [queue, stale] = [await workQueue(), []];
    await rolledBack(transaction, (tx) => savepoint(tx, async (inner) => stale.push(new Queen(inner))));
    await transaction(async (tx) => stale.push(queen.using(tx)));
    await rolledBack(transaction, (tx) => queen.using(tx).enqueue(queue, stale.push(queen.using(tx))));
    await transaction(() => assert.rejects(stale[2].enqueue(queue, 1), { code: ended }));
    for (const client of stale) await assert.rejects(client.enqueue(queue, 1), { code: ended });
    assert.deepEqual(await messagesIn(queue), []);
  });

  test(`${name}: a handler completes its job, and acknowledges its message, in a transaction`, needs(module),
    async (t) => {
      const { transaction } = await open(t);
      const [queue, log] = [await workQueue(), await logQueue()];
      const [acknowledged, checked] = [gate(), gate()];
      const id = await queen.enqueue(queue, 1);
      await queen.push(log, 1);
      await createWorker(t)
        .work(queue, async (job) => {
          await rolledBack(transaction, (tx) => job.complete(tx, 'undone'));
          await transaction((tx) => job.complete(tx, 'done'));
          await checked;
        })
        .consume(log, (message) => transaction((tx) => message.ack(tx)).then(acknowledged.open).then(() => checked))
        .start();
      assert.equal((await reaches(queue, id, 'completed')).result, 'done');
      await acknowledged;
      assert.equal(await lag(log), 0);
      checked.open();
    });

  test(`${name}: flows, signals and steps are part of a transaction`, needs(module), async (t) => {
    const { database, transaction } = await open(t);
    const [queue, own] = [await workQueue(), new Queen(database)];
    const [id] = await transaction((tx) => own.using(tx).enqueueFlow([{ queue, message: 1 }]));
    await rolledBack(transaction, (tx) => own.using(tx).signalJob(queue, id, 'go'));
    await createWorker(t).work(queue, async (job) => {
      if (job.attempt < 3) job.retry(0);
      return job.transaction('book', () => job.attempt, {
        using: (work) => transaction(async (tx) => {
          await work(tx);
          if (job.attempt === 1) throw new Error('roll back');
        }),
      });
    }).start();
    // A longer wait would keep the pool's only connection from the handler.
    await reaches(queue, id, 'completed');
    assert.equal((await own.waitJob(queue, id, { timeout: '1 hour' })).result, 2);
    assert.deepEqual((await own.listSteps(queue, id)).map(({ step }) => step), ['book']);
  });

  // An adapter has no way to open a transaction, so a function does that.
  const sourceOf = ({ database, transaction }) => (name === 'an adapter' ? transaction : database);

  test(`${name}: a step and a handler own transactions, which a COMMIT does not end`, needs(module), async (t) => {
    const library = await open(t);
    const [steps, plain, using] = [await workQueue(), await workQueue(), sourceOf(library)];
    await rows(`CREATE TABLE ${steps} (n integer)`);
    const book = async (job, tx) => {
      await library.run(tx, `INSERT INTO ${steps} VALUES (${job.message * job.attempt})`);
      // With node-postgres, a COMMIT by itself is harmless.
      if (job.message < 0) await library.run(tx, name === 'node-postgres' ? 'SELECT; COMMIT' : 'COMMIT');
      await tx.commit?.();
      if (job.attempt === 1) throw new Retry(0);
      return [job.attempt];
    };
    await createWorker(t)
      .work(steps, (job) => job.transaction('book', (tx) => book(job, tx), { using }))
      .work(plain, book, { transaction: using })
      .start();
    for (const [queue, n] of [[steps, 1], [plain, 10]]) {
      assert.deepEqual((await reaches(queue, await queen.enqueue(queue, n), 'completed')).result, [2]);
      const { attempts, lastError } = await reaches(queue, await queen.enqueue(queue, -n), 'dead');
      assert.deepEqual([attempts, /remove its COMMIT/.test(lastError)], [1, true]);
    }
    assert.deepEqual(await column(`TABLE ${steps}`), [2, 20]);
    await library.transaction(async (tx) => {
      assert.throws(() => new Worker().work(plain, book, { transaction: tx }), /not a client or a transaction/);
    });
  });

  // An adapter hides its pool.
  const canOutlast = name !== 'an adapter' && !leaksAtFailedCommit(name) && !hangsAtLoss(name);
  if (canOutlast) test(`${name}: a worker outlasts its pool's connections`, needs(module), async (t) => {
    const { database: using, run } = await open(t);
    const queue = await workQueue({ retry_delay: 0 });
    await createWorker(t).work(queue, (job) => job.transaction('book', async (tx) => {
      await run(tx, `SET application_name = ${queue}`);
      if (job.attempt === 1) await cut(queue);
    }, { using })).start();
    await reaches(queue, await queen.enqueue(queue, 'in a transaction'), 'completed');
    await cut(queue);
    await reaches(queue, await queen.enqueue(queue, 'idle'), 'completed');
  });

  test(`${name}: a step and a handler can return the result of a statement`, needs(module), async (t) => {
    const library = await open(t);
    const [queue, using] = [await workQueue({ max_delivery_attempts: 1 }), sourceOf(library)];
    await rows(`CREATE TABLE ${queue} (n bigint)`);
    const insert = (tx) => library.run(tx, `INSERT INTO ${queue} VALUES (1) RETURNING *`);
    const [plain, seen] = [await workQueue({ max_delivery_attempts: 1 }), []];
    const worker = createWorker(t).work(plain, (job, tx) => insert(tx), { transaction: using });
    await worker.work(queue, async (job) => {
      seen.push(await job.transaction('ship', insert, { using }));
      await job.sleep('nap', 0);
    }).start();
    for (const one of [queue, plain]) {
      const { state, lastError } = await queen.waitJob(one, await queen.enqueue(one, 1), { timeout: '1 hour' });
      assert.equal(state, 'completed', lastError);
    }
    assert.deepEqual(seen, [seen[0], seen[0]]);
    assert.doesNotMatch(worker.lines.join(), /without its result/);
  });

  const deferred = `${name}: a deferred constraint fails a step, and a nested transaction does not`;
  if (!leaksAtFailedCommit(name)) test(deferred, needs(module), async (t) => {
    const library = await open(t);
    const [queue, using] = [await workQueue({ max_delivery_attempts: 1 }), sourceOf(library)];
    await rows(`CREATE TABLE ${queue} (n integer UNIQUE INITIALLY DEFERRED)`);
    const insert = (tx, values) => library.run(tx, `INSERT INTO ${queue} VALUES ${values}`);
    const refund = async (tx) => {
      await library.savepoint(tx, async (inner) => { await insert(inner, '(2)'); });
      await rolledBack((work) => library.savepoint(tx, work), (inner) => insert(inner, '(3)'));
    };
    await createWorker(t).work(queue, async (job) => {
      await job.transaction('ship', async (tx) => { await insert(tx, '(1), (1)'); }, { using })
        .catch(() => job.transaction('refund', refund, { using }));
    }).start();
    const { lastError } = await queen.waitJob(queue, await queen.enqueue(queue, 1), { timeout: '1 hour' });
    assert.deepEqual(await column(`TABLE ${queue}`), [2], lastError);
  });

  test(`${name}: the helpers for tests replay a job with transactions`, needs(module), async (t) => {
    const library = await open(t);
    const queue = unique();
    const worker = new Worker().work(queue, async (job) => {
      await job.transaction('create', async (tx) => { await library.run(tx, `CREATE TABLE ${queue} ()`); },
        { using: sourceOf(library) });
      await job.sleep('nap', 0);
    });
    await rolledBack(library.transaction, async (tx) => {
      await queen.using(tx).enqueue(queue, 1);
      assert.equal((await runJobs(tx, worker)).at(-1).outcome, 'completed');
    });
    assert.deepEqual(await column('SELECT to_regclass($1)', queue), [null]);
  });

  test(`${name}: the helpers for tests work in a transaction`, needs(module), async (t) => {
    const queue = unique();
    const worker = new Worker().work(queue, (job) => (job.message.n === 1 ? 'one' : job.fail('no')));
    await (await open(t)).transaction(async (tx) => {
      await queen.using(tx).enqueueMany(queue, [{ n: 1 }, { n: 2 }], { delay: '1 day' });
      await assertEnqueued(tx, queue, { n: 2 });
      const reports = await runJobs(tx, worker, { scheduled: true });
      assert.deepEqual(reports.map((report) => report.result ?? report.error).sort(), ['no', 'one']);
    });
  });
}

test('node-postgres: a client works without a transaction, and using refuses a released one', async (t) => {
  const { transaction } = libraries['node-postgres'].open(t);
  const [queue, warnings, client] = [await workQueue(), warningsOf(t), await pool.connect()];
  const own = new Queen(client, { codec: codecAfter(Promise.resolve()) });
  await own.declareCron(queue, 'yearly', '@yearly', 1).finally(() => client.release());
  assert.deepEqual([await messagesIn(queue), warnings], [[1], []]);
  const stale = await transaction((tx) => queen.using(tx));
  await transaction(() => assert.rejects(stale.enqueue(queue, 2), { code: '25P01' }));
});

const wrappers = {
  'pg': (own) => own,
  'drizzle-orm': (own) => require('drizzle-orm/node-postgres').drizzle(own),
  'kysely': (own, { Kysely, PostgresDialect } = require('kysely')) =>
    new Kysely({ dialect: new PostgresDialect({ pool: own }) }),
};

for (const [module, wrap] of Object.entries(wrappers)) {
  test(`${module}: a client guards its pool, and hides no error from the application`, needs(module), async (t) => {
    const [queue, heard, { connect }] = [await workQueue(), [], Pool.prototype];
    const own = new Pool({ application_name: queue });
    t.after(() => own.end());
    const held = await own.connect();
    const client = new Queen(wrap(own));
    await client.enqueue(queue, 1);
    await cut(queue);
    held.release();
    own.on('error', ({ code }) => heard.push(code));
    await client.enqueue(queue, 2);
    await cut(queue);
    assert.deepEqual([heard, Pool.prototype.connect], [['57P01'], connect]);
  });
}

test('Drizzle: a failed BEGIN gives its client back, and the settings hold', needs('drizzle-orm'), async (t) => {
  const { integer, pgTable, withReplicas } = require('drizzle-orm/pg-core');
  const own = new Pool();
  const [table, logged] = [unique(), []];
  await rows(`CREATE TABLE ${table} AS SELECT 7 AS unit_price`);
  // The option casing came with version 0.34, like $count.
  const unitPrice = wrappers['drizzle-orm'](own).$count ? integer() : integer('unit_price');
  const db = require('drizzle-orm/node-postgres').drizzle(own, {
    schema: { items: pgTable(table, { unitPrice }) }, casing: 'snake_case',
    logger: { logQuery: (text) => logged.push(text) },
  });
  for (const using of [db, withReplicas(db, [db])]) {
    const queue = await workQueue({ retry_delay: 0 });
    own.once('acquire', (client) => t.mock.method(client, 'query', () => Promise.reject(new Error('no server'))));
    await createWorker(t).work(queue, (job, tx) => tx.query.items.findMany(), { transaction: using }).start();
    const { attempts, result } = await reaches(queue, await queen.enqueue(queue, 1), 'completed');
    assert.deepEqual([attempts, result, own.totalCount], [2, [{ unitPrice: 7 }], 1]);
    await until(() => own.idleCount === 1);
  }
  assert.match(logged.join(), /unit_price/);
  await own.end();
});

test("Drizzle: the application's own method opens the transaction", needs('drizzle-orm'), async (t) => {
  const [queue, { database }] = [await workQueue(), await libraries['Drizzle on node-postgres'].open(t)];
  const transaction = database.transaction.bind(database);
  database.transaction = (work) => transaction(work, { deferrable: true });
  await createWorker(t)
    .work(queue, async (job, tx) => (await tx.session.client.query('SHOW transaction_deferrable')).rows,
      { transaction: database })
    .start();
  const { result } = await reaches(queue, await queen.enqueue(queue, 1), 'completed');
  assert.deepEqual(result, [{ transaction_deferrable: 'on' }]);
});

test('Knex: a step that rolls back does not pass for done', needs('knex'), async (t) => {
  const [queue, { database: using }] = [await workQueue(), libraries.Knex.open(t)];
  await createWorker(t).work(queue, (job) => job.transaction('book', (tx) => tx.rollback(), { using })).start();
  assert.match((await reaches(queue, await queen.enqueue(queue, 1), 'dead')).lastError, /remove its COMMIT or ROLL/);
});

test("Drizzle: a late first call stays out of the connection's next transaction", needs('drizzle-orm'), async (t) => {
  const { transaction } = await libraries['Drizzle on node-postgres'].open(t);
  const stale = await transaction((tx) => queen.using(tx));
  await transaction(() => assert.rejects(stale.enqueue(unique(), 1), { code: '25P01' }));
});

test('TypeORM: a query runner and a repository work while their transaction lasts', needs('typeorm'), async (t) => {
  const runner = (await libraries.TypeORM.open(t)).database.createQueryRunner();
  const queue = await workQueue();
  const clients = [runner, runner.manager.getRepository('User')].map((owner) => queen.using(owner));
  for (const end of ['rollback', 'commit']) {
    await runner.startTransaction();
    for (const client of clients) await client.enqueue(queue, end);
    await runner[`${end}Transaction`]();
    for (const client of clients) await assert.rejects(client.enqueue(queue, 'late'), { code: '25P01' });
  }
  assert.deepEqual(await messagesIn(queue), ['commit', 'commit']);
});

test('Sequelize: with CLS, a client of the instance joins the current transaction', needs('sequelize'), async (t) => {
  require('sequelize').useCLS(require('cls-hooked').createNamespace('test'));
  const { database, transaction } = libraries.Sequelize.open(t);
  const [queue, encoded, own] = [await workQueue(), gate(), new Queen(database)];
  let overtaken;
  await Promise.all([transaction(() => own.enqueue(queue, 'committed')), rolledBack(transaction, async () => {
    await own.enqueue(queue, 'rolled back');
    overtaken = new Queen(pool, { codec: codecAfter(encoded) }).using(database).enqueue(queue, 'overtaken');
  })]);
  encoded.open();
  await assert.rejects(overtaken, { code: '25P01' });
  await own.enqueue(queue, 'alone');
  assert.deepEqual(await messagesIn(queue), ['committed', 'alone']);
});
