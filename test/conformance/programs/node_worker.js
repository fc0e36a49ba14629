// A worker as the guide has it, which `pg-queen work` can run too.
const { AsyncLocalStorage } = require('node:async_hooks');
const { execFileSync, spawn } = require('node:child_process');
const http = require('node:http');
const { text } = require('node:stream/consumers');
const { Worker } = require(process.env.PG_QUEEN);

const { APPLICATION, BATCHES, FLOWS, QUEUES, RULES, CONCURRENCY, STOP_TIMEOUT, WORK_URL } = process.env;
const tenant = new AsyncLocalStorage();

function parse(message) {
  if (typeof message.name !== 'string') throw new TypeError('a message needs a name');
  return message;
}

function headersOf(job) {
  const headers = { 'Idempotency-Key': job.idempotencyKey, 'Queen-Attempt': job.attempt, 'Handler-Pid': process.pid };
  for (const name of ['traceparent', 'tracestate']) {
    if (job.headers[name]) headers[name] = job.headers[name];
  }
  if (tenant.getStore()?.inherited) headers.Inherited = tenant.getStore().inherited;
  return headers;
}

const enterTenant = (job) => tenant.enterWith({ name: job.message.name, inherited: tenant.getStore()?.name });

function post(job, message) {
  const signal = job.message.name.includes('-deaf') ? undefined : job.signal;
  return new Promise((resolve, reject) => {
    http.request(WORK_URL, { method: 'POST', headers: headersOf(job), signal, agent: false }, resolve)
      .on('error', reject)
      .end(JSON.stringify(Object.fromEntries(Object.entries(message).map(([name, value]) => [name, String(value)]))));
  });
}

function postAndBlock(job) {
  const script = `const [url, headers, body] = process.argv.slice(1);
    http.request(url, { method: 'POST', headers: JSON.parse(headers) }, () => process.exit()).end(body);`;
  execFileSync(process.execPath, ['-e', script, WORK_URL, JSON.stringify(headersOf(job)), JSON.stringify(job.message)]);
  return true;
}

// Resolves to whether the message is done.
async function deliver(job, message = job.message) {
  if (job.message.name.includes('-forking')) spawn('sleep', ['3600']);
  if (job.message.name.includes('-blocking')) return postAndBlock(job);
  const response = await post(job, message);
  const body = await text(response);
  const delay = response.headers['retry-after'] * 1000;
  if (response.statusCode === 422) job.fail(body);
  else if (response.statusCode === 429) job.postpone(delay, body);
  else if (delay) job.retry(delay, body);
  else if (response.statusCode >= 300) throw new Error(`${body} \ud800`); // a lone surrogate has no UTF-8
  return response.statusCode < 300;
}

async function runFlow(job) {
  const part = (suffix) => ({ name: `${job.message.name}-${suffix}` });
  await job.step('first', () => deliver(job));
  await job.children('children', [{ message: part('child1') }, { message: part('child2') }]);
  await job.sleep('rest', '1 second');
  await deliver(job, part('last'));
}

async function handle(job) {
  enterTenant(job);
  await (FLOWS && /-flow(?!.*-child)/.test(job.message.name) ? runFlow(job) : deliver(job));
}

const deliverAlone = (job) => deliver(job).catch((error) => job.signal.aborted || job.retry(undefined, error));

async function handleJobs(jobs) {
  enterTenant(jobs[0]);
  for (const job of jobs) await deliverAlone(job);
}

async function handleMessages(messages, signal) {
  enterTenant(messages[0]);
  for (const message of messages) {
    if (!(await deliverAlone(message)) || signal.aborted) return;
  }
}

const worker = new Worker({
  ...(CONCURRENCY && { concurrency: Number(CONCURRENCY), stopTimeout: STOP_TIMEOUT * 1000 }),
  ...(APPLICATION && { application: APPLICATION }),
});
if (BATCHES) {
  for (const queue of QUEUES.split(',')) worker.workBatch(queue, handleJobs, { batchSize: 10, parse });
  worker.consumeBatch('events', handleMessages, { group: 'billing', batchSize: 10, parse });
} else {
  for (const queue of QUEUES.split(',')) worker.work(queue, handle, { parse });
  worker.consume('events', handle, { group: 'billing', parse });
}
for (const name of RULES.split(' ').filter(Boolean)) worker.cron('idle3', name, '0 0 29 2 *', { name });

if (require.main === module) worker.run();
else module.exports = worker;
