// What the tests of steps share.
const assert = require('node:assert/strict');
const { Worker } = require('pg-queen');
const { runJobs, withRollback } = require('pg-queen/testing');
const { column, createWorker, pool, queen, rows, unique, workQueue } = require('./support');

/** A job in a queue of its own, with a table of that name for its effects, and a worker that has started. */
async function start(t, handler, { queueOptions, worker: workerOptions, ...options } = {}) {
  const queue = await workQueue(queueOptions);
  await rows(`CREATE TABLE ${queue} (effect text)`);
  const id = await queen.enqueue(queue, 1, { dedupKey: 'order-17' });
  const worker = createWorker(t, workerOptions).work(queue, handler, options);
  await worker.start();
  const ends = async (state) => {
    const job = await queen.waitJob(queue, id, { timeout: '1 hour' });
    assert.equal(job.state, state, job.lastError);
    return job;
  };
  return { queue, id, worker, ends, effects: () => column(`TABLE ${queue}`) };
}

const write = (client, job, effect) => client.query(`INSERT INTO ${job.queue} VALUES ($1)`, [effect]);

/** A job for the helpers for tests. `run` returns its last report, if it has run. */
const simulate = (handler, scenario, options = {}) => withRollback(pool, async (tx) => {
  const [queue, client, lines] = [unique(), queen.using(tx, { codec: options.codec }), []];
  const id = await client.enqueue(queue, 1, { dedupKey: 'order-17' });
  const worker = new Worker({ ...options, logger: { warn: (line) => lines.push(line) } }).work(queue, handler);
  const run = async (how) => (await runJobs(tx, worker, how)).findLast((report) => report.id === id);
  await scenario({ tx, queue, id, client, lines, run, signal: (...given) => client.signalJob(queue, id, ...given) });
});

module.exports = { simulate, start, write };
