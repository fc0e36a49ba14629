// node_peers.js SIDE JOBS BATCH SINGLES: adds and works jobs with one library, and prints lines of
// "WHAT RATE SERVER_CPU CLIENT_CPU WAL". See node_peers.sh.
const { execFileSync } = require('node:child_process');
const { setTimeout: sleep } = require('node:timers/promises');
const { Pool } = require('pg');

const PRODUCERS = 4;
const CONCURRENCY = Number(process.env.CONCURRENCY ?? 24);
const BATCH_CONCURRENCY = Number(process.env.BATCH_CONCURRENCY ?? 4);
const handlers = (isBatched) => (isBatched ? BATCH_CONCURRENCY : CONCURRENCY);
const BATCH = Number(process.argv[4]);
const payload = (n) => ({ order: 1000000 + n, state: 'paid', note: 'as an application would enqueue it, some 130 bytes with all that belongs to it' });
const batch = (n) => Array.from({ length: BATCH }, (_, i) => payload(n + i));
const inParallel = (count, work) => Promise.all(Array.from({ length: count }, (_, i) => work(i)));

function die(error) {
  console.error(error);
  process.exit(1);
}

function makePool(max) {
  const made = new Pool({ max, idleTimeoutMillis: 0 });
  made.on('error', () => {}); // graphile-worker wants both
  made.on('connect', (client) => client.on('error', () => {}));
  return made;
}

const pool = makePool(PRODUCERS);
const value = async (sql) => Object.values((await pool.query(sql)).rows[0])[0];

// A side can add one job or a batch; work, which calls handle with each payload and returns a function that stops it;
// and tell whether jobs are left.
const sides = {
  queen: async () => {
    const { Queen, Worker } = require('pg-queen');
    await pool.query('CREATE EXTENSION IF NOT EXISTS queen');
    const queen = new Queen(pool);
    return {
      addOne: (data) => queen.enqueue('jobs', data),
      addBatch: (many) => queen.enqueueMany('jobs', many),
      work: async (isBatched, handle) => {
        const worker = new Worker({ concurrency: handlers(isBatched), logger: { info() {}, warn: console.error } });
        if (isBatched) worker.workBatch('jobs', async (jobs) => jobs.forEach((job) => handle(job.message)), { batchSize: BATCH });
        else worker.work('jobs', async (job) => handle(job.message));
        await worker.start();
        return () => worker.stop();
      },
      hasJobs: () => value("SELECT sum(ready + in_flight) > 0 FROM queen.count_messages('jobs')"),
    };
  },
  'pg-boss': async () => {
    const { PgBoss } = require('pg-boss');
    const boss = new PgBoss({ max: Math.max(CONCURRENCY, BATCH_CONCURRENCY) + PRODUCERS, supervise: false, schedule: false });
    await boss.start();
    await boss.createQueue('jobs');
    return {
      addOne: (data) => boss.send('jobs', data),
      addBatch: (many) => boss.insert('jobs', many.map((data) => ({ data }))),
      work: async (isBatched, handle) => {
        let isStopped = false;
        const loops = inParallel(handlers(isBatched), async () => {
          while (!isStopped) {
            const jobs = await boss.fetch('jobs', { batchSize: isBatched ? BATCH : 1 });
            for (const job of jobs) handle(job.data);
            await (jobs.length ? boss.complete('jobs', jobs.map((job) => job.id)) : sleep(100));
          }
        });
        return () => {
          isStopped = true;
          return loops;
        };
      },
      hasJobs: () => value("SELECT EXISTS (SELECT FROM pgboss.job WHERE state < 'completed')"),
    };
  },
  'graphile-worker': async () => {
    const { Logger, makeWorkerUtils, run } = require('graphile-worker');
    const logger = new Logger(() => () => {});
    const utils = await makeWorkerUtils({ pgPool: pool, logger });
    await utils.migrate();
    const pgPool = makePool(CONCURRENCY + 1);
    return {
      addOne: (data) => utils.addJob('job', data),
      addBatch: (many) => utils.addJobs(many.map((data) => ({ identifier: 'job', payload: data }))),
      work: async (_, handle) => {
        const worker = { concurrentJobs: CONCURRENCY, localQueue: { size: BATCH }, completeJobBatchDelay: 0, failJobBatchDelay: 0 };
        const runner = await run({ pgPool, logger, noHandleSignals: true, preset: { worker }, taskList: { job: async (data) => handle(data) } });
        return () => runner.stop();
      },
      hasJobs: () => value('SELECT EXISTS (SELECT FROM graphile_worker._private_jobs)'),
    };
  },
};

// Returns what work took: milliseconds, the processor time of the server and of this process, and bytes of WAL.
async function costs(work) {
  const server = async () => [
    Number(execFileSync('bash', ['-c', 'server_cpu'])), // of common.sh
    Number(await value("SELECT pg_current_wal_insert_lsn() - '0/0'")),
  ];
  const [cpuBefore, walBefore] = await server();
  const [began, usage] = [performance.now(), process.cpuUsage()];
  await work();
  const [milliseconds, { user, system }] = [performance.now() - began, process.cpuUsage(usage)];
  const [cpu, wal] = await server();
  return [milliseconds, cpu - cpuBefore, user + system, wal - walBefore];
}

// Returns the costs of adding and working count jobs, in turn and at once. Fails unless each job ran exactly once.
async function measure(side, isBatched, count) {
  const size = isBatched ? BATCH : 1;
  const add = () => inParallel(PRODUCERS, async (i) => {
    for (let n = i * size; n < count; n += PRODUCERS * size) await (isBatched ? side.addBatch(batch(n)) : side.addOne(payload(n)));
  });
  const startWorker = async () => {
    const seen = new Uint8Array(count);
    let calls = 0;
    let allCalled;
    const called = new Promise((resolve) => { allCalled = resolve; });
    const stop = await side.work(isBatched, ({ order }) => {
      if (seen[order - 1000000]++ !== 0) die(`order ${order} ran twice`);
      if (++calls === count) allCalled();
    });
    const done = async () => {
      await called;
      while (await side.hasJobs()) await sleep(1); // the last completions are still on their way
    };
    return { done, stop };
  };

  let worker;
  const adding = await costs(add);
  await pool.query('VACUUM ANALYZE'); // the peers' plans depend on statistics
  const working = await costs(async () => (worker = await startWorker()).done());
  await worker.stop();

  worker = await startWorker();
  const atOnce = await costs(() => add().then(worker.done));
  await worker.stop();
  return { add: adding, work: working, 'in-turn': adding.map((cost, i) => cost + working[i]), 'at-once': atOnce };
}

async function main() {
  const side = await sides[process.argv[2]]();
  const jobs = Math.ceil(process.argv[3] / BATCH) * BATCH;
  for (const [isBatched, count, warmUp] of [[false, Number(process.argv[5]), 500], [true, jobs, 2 * PRODUCERS * BATCH]]) {
    if (!count) continue;
    await measure(side, isBatched, warmUp); // connecting and compiling would cost the fastest side most
    for (const [what, [milliseconds, ...sums]] of Object.entries(await measure(side, isBatched, count))) {
      console.log(`${what}.${isBatched ? 'batches' : 'singly'}`, count / milliseconds * 1000, ...sums.map((sum) => sum / count));
    }
  }
}

main().then(() => process.exit(0), die);
