// node_flows.js LIBRARY SHAPE: flows on one of four libraries. ../applications.py has the commands.
// With the SHAPE "children", a job waits for 20 others. With "steps", it has five steps.
const { createInterface } = require('node:readline');
const { setTimeout: sleep } = require('node:timers/promises');
const { Pool } = require('pg');

const SENDERS = 5;
const concurrency = 20;
const range = (length) => Array.from({ length }, (_, n) => n);
const CHILDREN = range(20).map((n) => `child ${n}`);
const STEPS = range(5).map((n) => `step ${n}`);
const hasSteps = process.argv[3] === 'steps';
// Connections stay open during the other sides' turns.
const keepOpen = { idleTimeoutMillis: 0 };

function die(error) {
  console.error(error);
  process.exit(1);
}

const parts = [];
const handled = [];

async function doPart({ order }) {
  parts[order] = (parts[order] ?? 0) + 1;
  return { done: true };
}

async function finish({ order }) {
  if (parts[order] !== (hasSteps ? STEPS : CHILDREN).length) die(`job ${order} has ended after ${parts[order]} parts`);
  handled.push(order);
}

// Each starts its workers. remove() deletes finished jobs, where that takes a call.
const libraries = {
  async queen() {
    const { Queen, Worker } = require(process.env.QUEEN_PACKAGE);
    const queen = new Queen(keepOpen);
    const worker = new Worker({ concurrency, logger: { info() {}, warn: die } }).work('parents', async (job) => {
      if (hasSteps) for (const name of STEPS) await job.step(name, () => doPart(job.message));
      await finish(job.message);
    });
    if (!hasSteps) worker.work('children', (job) => doPart(job.message));
    await worker.start();
    return {
      add: (message) => (hasSteps ? queen.enqueue('parents', message) : queen.enqueueFlow([
        ...CHILDREN.map((name) => ({ queue: 'children', name, message })), { queue: 'parents', message, needs: CHILDREN },
      ])),
    };
  },

  async bullmq() {
    const { FlowProducer, Queue, Worker, createPostgresBackend: backend } = require('bullmq');
    const connection = { host: process.env.PGHOST, migrate: true, ...keepOpen };
    const opts = { removeOnComplete: true };
    await new Queue('parents', { connection }, backend).waitUntilReady();
    for (const [queue, handle] of [['parents', finish], ['children', doPart]]) {
      new Worker(queue, (job) => handle(job.data), { connection, concurrency }, backend).on('error', die);
    }
    const flows = new FlowProducer({ connection }, backend);
    return {
      add: (data) => flows.add({
        name: 'parent', queueName: 'parents', data, opts, children: CHILDREN.map((name) => ({ name, queueName: 'children', data, opts })),
      }),
    };
  },

  async pgBoss() {
    const { PgBoss } = require('pg-boss');
    const boss = new PgBoss({ supervise: false, schedule: false, ...keepOpen }).on('error', die);
    await boss.start();
    for (const [queue, handle] of [['parents', finish], ['children', doPart]]) {
      await boss.createQueue(queue);
      const options = { batchSize: concurrency, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 };
      await boss.work(queue, options, async (jobs) => jobs.forEach((job) => handle(job.data)));
    }
    // The one part of its supervision that flows need.
    setInterval(() => boss.resolveFlow(), 1000);
    return {
      add: (data) => boss.flow([
        ...CHILDREN.map((ref) => ({ ref, name: 'children', data })), { ref: 'parent', name: 'parents', data, dependsOn: CHILDREN },
      ]),
      remove: () => boss.getDb().executeSql('DELETE FROM pgboss.job_dependency; DELETE FROM pgboss.job'),
    };
  },

  async dbos() {
    const { DBOS } = require('@dbos-inc/dbos-sdk');
    const workflow = DBOS.registerWorkflow(async (data) => {
      for (const name of STEPS) await DBOS.runStep(() => doPart(data), { name });
      await finish(data);
    }, { name: 'parent' });
    DBOS.setConfig({
      name: 'bench', enableOTLP: false, logLevel: 'error',
      systemDatabaseUrl: `postgresql://postgres@${encodeURIComponent(process.env.PGHOST)}/postgres`, systemDatabasePool: new Pool(keepOpen),
    });
    await DBOS.launch();
    await DBOS.registerQueue('parents', { workerConcurrency: concurrency, minPollingIntervalMs: 200 });
    const ids = [];
    return {
      add: async (data) => ids.push((await DBOS.startWorkflow(workflow, { queueName: 'parents' })(data)).workflowID),
      remove: () => DBOS.deleteWorkflows(ids.splice(0)),
    };
  },
};

async function main() {
  const library = await libraries[process.argv[2]]();
  const commands = {
    async fill(first, count) {
      let next = first;
      await Promise.all(range(SENDERS).map(async () => {
        while (next < first + count) await library.add({ order: next++ });
      }));
    },
    async wait(count) {
      while (handled.length < count) await sleep(2);
      return handled.splice(0);
    },
    async delete() {
      await library.remove?.();
    },
  };
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, ...numbers] = line.split(' ');
    console.log(JSON.stringify(await commands[command](...numbers.map(Number)) ?? null));
  }
}

main().then(() => process.exit(0), die);
