// job_types.js BATCH PAIRS: takes jobs with and without a type from enqueue to completion, in short rounds that
// alternate. Prints a line "TYPED UNTYPED" of jobs a second for each pair of rounds. See job_types.sh.
const assert = require('node:assert');
const { Pool } = require('pg');
const { Queen, Worker } = require('pg-queen');

const [BATCH, PAIRS] = process.argv.slice(2).map(Number);
const PRODUCERS = 4;
const CALLS = BATCH > 1 ? 10 : 100; // of each producer in a round
const JOBS = PRODUCERS * CALLS * BATCH;
const WARM_UP = 5;
const TYPES = ['InvoiceJob', 'ReceiptMailJob', 'SyncStockJob', 'ThumbnailJob', 'WebhookJob'];
const payload = (n) => ({ order: 1000000 + n, state: 'paid', note: 'as an application would enqueue it, some 130 bytes with all that belongs to it' });

const pool = new Pool({ max: PRODUCERS, idleTimeoutMillis: 0 });
const queen = new Queen(pool);
const value = async (sql) => Number(Object.values((await pool.query(sql)).rows[0])[0]);
let handle;

async function produce(isTyped) {
  for (let call = 0; call < CALLS; call++) {
    const options = isTyped ? { type: TYPES[call % TYPES.length] } : {};
    if (BATCH === 1) await queen.enqueue('jobs', payload(call), options);
    else await queen.enqueueMany('jobs', Array.from({ length: BATCH }, (_, n) => payload(n)), options);
  }
}

async function round(isTyped) {
  const began = performance.now();
  let left = JOBS;
  const handled = new Promise((resolve) => { handle = () => --left || resolve(); });
  await Promise.all([handled, ...Array.from({ length: PRODUCERS }, () => produce(isTyped))]);
  // the last completions are still on their way
  while (await value("SELECT sum(count) FROM queen.count_jobs('jobs') WHERE state IN ('ready', 'running', 'retrying')"));
  return JOBS / (performance.now() - began) * 1000;
}

async function main() {
  const worker = new Worker({ concurrency: BATCH > 1 ? 4 : 24, logger: { info() {}, warn: console.error } });
  if (BATCH === 1) worker.work('jobs', async (job) => { handle(job.message); });
  else worker.workBatch('jobs', async (jobs) => jobs.forEach((job) => handle(job.message)), { batchSize: BATCH });
  await pool.query('SELECT queen.reset_state_stats()');
  await worker.start();
  for (let pair = -WARM_UP; pair < PAIRS; pair++) {
    const isTypedFirst = pair % 2 === 0;
    const rates = [await round(isTypedFirst), await round(!isTypedFirst)];
    if (pair >= 0) console.log(...(isTypedFirst ? rates : rates.reverse()));
  }
  await worker.stop();
  assert.equal(await value("SELECT sum(completed) FROM queen.stat_job_types('jobs') WHERE type IS NOT NULL"), JOBS * (WARM_UP + PAIRS));
  await pool.end();
}

main();
