// node_app.js LIBRARY OPTIONS: an application on one of four libraries. ../applications.py has the commands.
const { createInterface } = require('node:readline');
const { setTimeout: sleep } = require('node:timers/promises');
const { Pool } = require('pg');

const FILL_BATCH = 500;
const { concurrency = 10, prefetch, batchSize, ownPool, milliseconds } = JSON.parse(process.argv[3]);
const payload = (order) => ({ order, state: 'paid', note: 'as an application would enqueue it, with all that belongs to it' });

function die(error) {
  console.error(error);
  process.exit(1);
}

// Connections stay open during the other sides' turns.
const keepOpen = { idleTimeoutMillis: 0 };
const makePool = (max) => new Pool({ max, ...keepOpen }).on('error', die).on('connect', (client) => client.on('error', die));

// The jobs of a batch run at once.
const handleAll = (jobs, handle) => (milliseconds ? Promise.all(jobs.map(handle)).then(() => {}) : jobs.forEach(handle));

// work() calls handle with each payload, and returns a function that stops the worker.
const libraries = {
  async queen() {
    const { Queen, Worker } = require(process.env.QUEEN_PACKAGE);
    const queen = new Queen(ownPool ? makePool(1) : keepOpen);
    return {
      add: (data) => queen.enqueue('q', data),
      addMany: (many) => queen.enqueueMany('q', many),
      async work(handle) {
        const worker = new Worker({ concurrency, ...(prefetch && { prefetch }), logger: { info() {}, warn: console.error } });
        if (batchSize) worker.workBatch('q', async (jobs) => handleAll(jobs, (job) => handle(job.message)), { batchSize });
        else worker.work('q', async (job) => handle(job.message));
        await worker.start();
        return () => worker.stop();
      },
    };
  },

  async bullmq() {
    const { Queue, Worker, createPostgresBackend } = require('bullmq');
    const Redis = require('ioredis');
    const path = process.env.REDIS_SOCKET;
    const backend = path ? undefined : createPostgresBackend;
    const connect = () => (path ? new Redis({ path, maxRetriesPerRequest: null }) : { host: process.env.PGHOST, migrate: true, ...keepOpen });
    const queue = new Queue('q', { connection: connect(), defaultJobOptions: { removeOnComplete: true } }, backend);
    const connection = connect();
    await queue.waitUntilReady();
    return {
      add: (data) => queue.add('job', data),
      addMany: (many) => queue.addBulk(many.map((data) => ({ name: 'job', data }))),
      async work(handle) {
        const worker = new Worker('q', async (job) => handle(job.data), { connection, concurrency }, backend).on('error', die);
        return () => worker.close();
      },
    };
  },

  async pgBoss() {
    const { PgBoss } = require('pg-boss');
    const boss = new PgBoss({ useListenNotify: true, supervise: false, schedule: false, ...keepOpen }).on('error', die);
    await boss.start();
    await boss.createQueue('q', { notify: true });
    return {
      add: (data) => boss.send('q', data),
      addMany: (many) => boss.insert('q', many.map((data) => ({ data }))),
      async work(handle) {
        const options = { localConcurrency: concurrency, batchSize, burstWhenBatchFull: true, notifyPollingIntervalSeconds: 2 };
        await boss.work('q', options, async (jobs) => handleAll(jobs, (job) => handle(job.data)));
        return () => boss.offWork('q', { wait: true });
      },
    };
  },

  async graphile() {
    const { Logger, makeWorkerUtils, run } = require('graphile-worker');
    const logger = new Logger(() => () => {});
    const utils = await makeWorkerUtils({ pgPool: makePool(1), logger });
    const pgPool = makePool(concurrency + 1);
    await utils.migrate();
    return {
      add: (data) => utils.addJob('job', data),
      addMany: (many) => utils.addJobs(many.map((data) => ({ identifier: 'job', payload: data }))),
      async work(handle) {
        const worker = { concurrentJobs: concurrency, localQueue: { size: prefetch }, completeJobBatchDelay: 0, failJobBatchDelay: 0 };
        const runner = await run({ pgPool, logger, noHandleSignals: true, preset: { worker }, taskList: { job: async (data) => handle(data) } });
        return () => runner.stop();
      },
    };
  },
};

async function main() {
  const library = await libraries[process.argv[2]]();
  const handled = [];
  let stopWorker;
  let firstJobAt;
  let noteHandled = () => {};
  const [sentAt, startedAt] = [[], []];
  const add = (order) => library.add(payload(order)).then(() => { sentAt[order] = performance.now(); });
  const commands = {
    async start() {
      firstJobAt = undefined;
      stopWorker = await library.work(({ order }) => {
        startedAt[order] = performance.now();
        firstJobAt ??= startedAt[order];
        const end = () => noteHandled(handled.push(order));
        return milliseconds ? sleep(milliseconds).then(end) : end();
      });
      return process.pid;
    },
    async latencies(first, count) {
      return sentAt.slice(first, first + count).map((at, n) => Math.max(0, startedAt[first + n] - at));
    },
    async elapsed() {
      return (performance.now() - firstJobAt) / 1000;
    },
    async stop() {
      await stopWorker();
    },
    async send(first, count, pause) {
      for (let n = 0; n < count; n++) await Promise.all([add(first + n), pause && sleep(pause * 1000)]);
    },
    async fill(first, count) {
      const jobs = Array.from({ length: count }, (_, n) => payload(first + n));
      while (jobs.length) await library.addMany(jobs.splice(0, FILL_BATCH));
    },
    async wait(count) {
      // Polling would add to the worker's time.
      if (handled.length < count) await new Promise((resolve) => { noteHandled = (length) => { if (length >= count) resolve(); }; });
      return handled.splice(0);
    },
  };
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, ...numbers] = line.split(' ');
    console.log(JSON.stringify(await commands[command](...numbers.map(Number)) ?? null));
  }
}

main().then(() => process.exit(0), die);
