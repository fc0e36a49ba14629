// The worker for `pg-queen work`.
const http = require('node:http');
const { text } = require('node:stream/consumers');
const { Worker } = require('pg-queen');

const { BATCHES, QUEUES, CONCURRENCY, STOP_TIMEOUT, WORK_URL } = process.env;

function parse(message) {
  if (typeof message.name !== 'string') throw new TypeError('a message needs a name');
  return message;
}

function post(job) {
  const headers = { 'Idempotency-Key': job.idempotencyKey, 'Queen-Attempt': job.attempt };
  for (const name of ['traceparent', 'tracestate']) {
    if (job.headers[name]) headers[name] = job.headers[name];
  }
  return new Promise((resolve, reject) => {
    http.request(WORK_URL, { method: 'POST', headers, signal: job.signal, agent: false }, resolve)
      .on('error', reject)
      .end(JSON.stringify(job.message));
  });
}

// Resolves to whether the message is done.
async function deliver(job) {
  const response = await post(job);
  const body = await text(response);
  const delay = response.headers['retry-after'] * 1000;
  if (response.statusCode === 422) job.fail(body);
  else if (response.statusCode === 429) job.postpone(delay);
  else if (delay) job.retry(delay, body);
  else if (response.statusCode >= 300) throw new Error(`${body} \ud800`); // a lone surrogate has no UTF-8
  return response.statusCode < 300;
}

const handle = async (job) => void (await deliver(job));
const deliverAlone = (job) => deliver(job).catch((error) => job.signal.aborted || job.retry(undefined, error));

async function handleJobs(jobs) {
  for (const job of jobs) await deliverAlone(job);
}

async function handleMessages(messages, signal) {
  for (const message of messages) {
    if (!(await deliverAlone(message)) || signal.aborted) return;
  }
}

const worker = new Worker({ concurrency: Number(CONCURRENCY), stopTimeout: STOP_TIMEOUT * 1000 });
if (BATCHES) {
  for (const queue of QUEUES.split(',')) worker.workBatch(queue, handleJobs, { batchSize: 10, parse });
  worker.consumeBatch('events', handleMessages, { group: 'billing', batchSize: 10, parse });
} else {
  for (const queue of QUEUES.split(',')) worker.work(queue, handle, { parse });
  worker.consume('events', handle, { group: 'billing', parse });
}

module.exports = worker;
