const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Queen, Worker } = require('pg-queen');
const { assertEnqueued, runJobs } = require('pg-queen/testing');
const { column, createWorker, gate, lag, logQueue, needs, queen, reaches, unique, workQueue } = require('./support');

function openKnex(t) {
  const camelCase = (row) => Object.fromEntries(
    Object.entries(row).map(([name, value]) => [name.replace(/_(.)/g, (_, letter) => letter.toUpperCase()), value]));
  const postProcessResponse = (result) => (result?.rows ? { ...result, rows: result.rows.map(camelCase) } : result);
  const knex = require('knex')({ client: 'pg', connection: {}, postProcessResponse });
  t.after(() => knex.destroy());
  return { database: knex, transaction: (work) => knex.transaction(work) };
}

function openPrisma(t) {
  const { PrismaPg } = require('@prisma/adapter-pg');
  const { PrismaClient } = require('@prisma/client');
  const prisma = new PrismaClient({ adapter: new PrismaPg({}), transactionOptions: { maxWait: 36e5, timeout: 36e5 } });
  t.after(() => prisma.$disconnect());
  return { database: prisma, transaction: (work) => prisma.$transaction(work) };
}

for (const [name, module, open] of [['Knex', 'knex', openKnex], ['Prisma', '@prisma/adapter-pg', openPrisma]]) {
  test(`${name}: every call commits and rolls back with the transaction`, needs(module), async (t) => {
    const { database, transaction } = open(t);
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
    await assert.rejects(transaction(async (tx) => {
      await send(tx);
      throw new Error('roll back');
    }), /roll back/);
    const ids = await transaction(send);
    assert.deepEqual(await column("SELECT message_id FROM queen.list_jobs($1, 'ready')", queue), ids);
    const jobs = await Promise.all(ids.map((id) => own.getJob(queue, id)));
    assert.deepEqual(jobs.map((job) => job.message), [...messages, ...messages]);
    assert.equal((await column('SELECT queen.pop($1, max_messages => 99, max_partitions => 9)', log)).length, 6);
    await assert.rejects(own.enqueue(log, 1), { name: 'QueenError', code: '42809' });
  });

  test(`${name}: a handler completes its job, and acknowledges its message, in a transaction`, needs(module),
    async (t) => {
      const { transaction } = open(t);
      const [queue, log] = [await workQueue(), await logQueue()];
      const [acknowledged, checked] = [gate(), gate()];
      const id = await queen.enqueue(queue, 1);
      await queen.push(log, 1);
      await createWorker(t)
        .work(queue, (job) => transaction((tx) => job.complete(tx, 'done')).then(() => checked))
        .consume(log, (message) => transaction((tx) => message.ack(tx)).then(acknowledged.open).then(() => checked))
        .start();
      assert.equal((await reaches(queue, id, 'completed')).result, 'done');
      await acknowledged;
      assert.equal(await lag(log), 0);
      checked.open();
    });

  test(`${name}: the helpers for tests work in a transaction`, needs(module), async (t) => {
    const queue = unique();
    const worker = new Worker().work(queue, (job) => (job.message.n === 1 ? 'one' : job.fail('no')));
    await open(t).transaction(async (tx) => {
      await queen.using(tx).enqueueMany(queue, [{ n: 1 }, { n: 2 }], { delay: '1 day' });
      await assertEnqueued(tx, queue, { n: 2 });
      const reports = await runJobs(tx, worker, { scheduled: true });
      assert.deepEqual(reports.map((report) => report.result ?? report.error).sort(), ['no', 'one']);
    });
  });
}
