// node_peers.js SIDE JOBS BATCH SINGLES: adds and works jobs with one library, and prints "WHAT RATE CPU WAL [P50 P99]" lines. See node_peers.sh.
const { execFileSync } = require('child_process');
const { Pool } = require('pg');

const CONNECTIONS = 4;
const BATCH = Number(process.argv[4]);
const payload = (n) => ({ order: 1000000 + n, state: 'paid', note: 'as an application would enqueue it, some 130 bytes with all that belongs to it' });

function makePool(max) {
  const made = new Pool({ max, idleTimeoutMillis: 0 });
  made.on('error', () => {}); // graphile-worker wants both
  made.on('connect', (client) => client.on('error', () => {}));
  return made;
}

const pool = makePool(CONNECTIONS);
const number = async (sql) => Number(Object.values((await pool.query(sql)).rows[0])[0]);
const inParallel = (work) => Promise.all(Array.from({ length: CONNECTIONS }, (_, i) => work(i)));

const walPosition = () => number("SELECT pg_current_wal_insert_lsn() - '0/0'");
const serverCpu = () => Number(execFileSync('bash', ['-c', 'server_cpu'])); // of common.sh

let latencies = [];

// Calls round, and notes its time unless it returns false.
async function timed(round) {
  const began = performance.now();
  if (await round() === false) return false;
  latencies.push(performance.now() - began);
  return true;
}

// Repeats round on all connections until it returns false.
const draining = (round) => inParallel(async () => { while (await timed(round)); });

// Calls add with each size-th number below count, on all connections.
const adding = (count, size, add) => inParallel(async (i) => {
  for (let n = i * size; n < count; n += CONNECTIONS * size) await timed(() => add(n));
});

const batch = (n) => Array.from({ length: BATCH }, (_, i) => payload(n + i));

const sides = {
  queen: async () => {
    await pool.query("CREATE EXTENSION IF NOT EXISTS queen");
    await pool.query("SELECT queen.create_queue('jobs', 'work')");
    const take = (size, complete) => draining(async () => {
      const { rows } = await pool.query("SELECT message_id, receipt, message FROM queen.dequeue('jobs', $1)", [size]);
      return rows.length > 0 && complete(rows);
    });
    return {
      // like pg-boss's insert(), it fetches no ids
      add: (count) => adding(count, BATCH, (n) => pool.query("SELECT count(*) FROM queen.enqueue_batch('jobs', $1)", [JSON.stringify(batch(n))])),
      'add-one': (count) => adding(count, 1, (n) => pool.query("SELECT queen.enqueue('jobs', $1)", [payload(n)])),
      work: () => take(BATCH, (rows) => pool.query('SELECT queen.acknowledge_batch($1, $2)', [rows.map((r) => r.message_id), rows.map((r) => r.receipt)])),
      'work-one': () => take(1, ([row]) => pool.query('SELECT queen.acknowledge($1, $2)', [row.message_id, row.receipt])),
      left: () => number("SELECT sum(ready + in_flight) FROM queen.count_messages('jobs')"),
      end: () => {},
    };
  },
  'pg-boss': async () => {
    const { PgBoss } = require('pg-boss');
    const boss = new PgBoss({ max: CONNECTIONS, supervise: false, schedule: false });
    await boss.start();
    await boss.createQueue('jobs');
    const take = (size) => draining(async () => {
      const jobs = await boss.fetch('jobs', { batchSize: size });
      return jobs.length > 0 && boss.complete('jobs', jobs.map((job) => job.id));
    });
    return {
      add: (count) => adding(count, BATCH, (n) => boss.insert('jobs', batch(n).map((data) => ({ data })))),
      'add-one': (count) => adding(count, 1, (n) => boss.send('jobs', payload(n))),
      work: () => take(BATCH),
      'work-one': () => take(1),
      left: () => number("SELECT count(*) FROM pgboss.job WHERE state < 'completed'"),
      end: () => boss.stop({ graceful: false }),
    };
  },
  'graphile-worker': async () => {
    const { Logger, makeWorkerUtils, run } = require('graphile-worker');
    const logger = new Logger(() => () => {});
    const utils = await makeWorkerUtils({ pgPool: pool, logger });
    await utils.migrate();
    const runnersPool = makePool(CONNECTIONS + 1); // one only listens
    const left = () => number('SELECT count(*) FROM graphile_worker._private_jobs');
    // Returns its own time, without starting and stopping the runner.
    const work = async (count, worker) => {
      let calls = 0;
      let done;
      const all = new Promise((resolve) => { done = resolve; });
      const runner = await run({
        pgPool: runnersPool, logger, noHandleSignals: true, preset: { worker },
        taskList: { job: async () => { if (++calls === count) done(); } },
      });
      const began = performance.now();
      await all;
      while (await left()); // the last completions are still on their way
      const milliseconds = performance.now() - began;
      await runner.stop();
      return { milliseconds };
    };
    return {
      add: (count) => adding(count, BATCH, (n) => utils.addJobs(batch(n).map((data) => ({ identifier: 'job', payload: data })))),
      'add-one': (count) => adding(count, 1, (n) => utils.addJob('job', payload(n))),
      work: (count) => work(count, { concurrentJobs: 24, localQueue: { size: BATCH }, completeJobBatchDelay: 0, failJobBatchDelay: 0 }),
      'work-one': (count) => work(count, { concurrentJobs: CONNECTIONS }),
      left,
      end: () => utils.release(),
    };
  },
};

// Jobs a second, costs of a job, and latencies. Fails unless all of them were really added, or completed.
async function measure(side, what, count) {
  const adds = what.startsWith('add');
  if (!adds) await pool.query('VACUUM ANALYZE'); // the peers' plans depend on statistics
  latencies = [];
  const [walBefore, cpuBefore] = [await walPosition(), serverCpu()];
  const began = performance.now();
  const { milliseconds = performance.now() - began } = await side[what](count);
  const costs = [serverCpu() - cpuBefore, await walPosition() - walBefore].map((sum) => sum / count);
  const left = await side.left();
  if (left !== (adds ? count : 0)) throw new Error(`${what}: ${left} of ${count} jobs are in the queue`);
  latencies.sort((a, b) => a - b);
  const percentiles = [0.5, 0.99].map((share) => latencies[Math.floor(latencies.length * share)]);
  return [count / milliseconds * 1000, ...costs, ...percentiles].join(' ');
}

async function main() {
  const side = await sides[process.argv[2]]();
  const jobs = Math.ceil(process.argv[3] / BATCH) * BATCH;
  for (const [suffix, count, warmUp] of [['', jobs, 2 * CONNECTIONS * BATCH], ['-one', Number(process.argv[5]), 200]]) {
    if (!count) continue;
    const steps = [`add${suffix}`, `work${suffix}`];
    for (const what of steps) await measure(side, what, warmUp); // connecting would cost the fastest side most
    for (const what of steps) console.log(what, await measure(side, what, count));
  }
  await side.end();
  await pool.end();
}

main().then(() => process.exit(0), (e) => { console.error(e); process.exit(1); });
