// Posts mails to MAIL_URL, in any order, until it gets SIGTERM: jobs of a work queue.
//
// If a worker dies before it acknowledges, the request is repeated with the same idempotency key.
const { setTimeout: sleep } = require('timers/promises');
const { Client } = require('pg');

const url = new URL(process.env.MAIL_URL);
let stopping = false;

// Your work: here an HTTP request. It must not block the event loop, which extends the visibility timeout.
async function handle(key, message, { traceparent, tracestate }) {
  const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': key,
    ...(traceparent && { traceparent }), ...(tracestate && { tracestate }) };
  const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(message), signal: AbortSignal.timeout(120000) });
  const body = await response.text(); // frees the connection
  if (!response.ok) throw new Error(`HTTP status ${response.status}: ${body}`);
}

// Handles a job and keeps it hidden from other workers meanwhile, or waits for one.
async function work(client) {
  const { rows: [job] } = await client.query(`SELECT *, queen.idempotency_key(message_id, headers) AS key,
    date_part('epoch', visible_until - clock_timestamp()) AS seconds FROM queen.dequeue('mails')`);
  if (!job) return client.query("CALL queen.wait('mails')");
  const run = async (sql, ...values) => {
    const { rowCount } = await client.query(sql, [job.message_id, job.receipt, ...values]);
    if (!rowCount) throw new Error('the visibility timeout has expired');
  };
  const hideFor = (seconds) => run('SELECT 1 WHERE queen.change_visibility($1, $2, $3) IS NOT NULL', `${seconds} s`);
  const call = Promise.allSettled([handle(job.key, job.message, job.headers ?? {})]);
  let extended = performance.now();
  while (!await Promise.race([call, sleep(200)])) {
    if (stopping) return run('SELECT queen.requeue($1, $2)'); // another worker takes over at once
    if (performance.now() - extended > job.seconds * 1000 / 3) {
      extended = performance.now();
      await hideFor(job.seconds);
    }
  }
  const [{ status, reason }] = await call;
  if (status === 'rejected') {
    const error = String(reason.cause ?? reason).replaceAll('\0', '\uFFFD'); // PostgreSQL refuses a NUL
    console.error(new Date(), job.message_id, 'failed:', error);
    return run('SELECT queen.reject($1, $2, $3)', error);
  }
  return run('SELECT 1 WHERE queen.acknowledge($1, $2)');
}

async function main() {
  while (!stopping) {
    const client = new Client();
    client.on('error', () => {}); // the next query fails; without a listener the process would end
    try {
      await client.connect();
      while (!stopping) await work(client);
    } catch (e) { // the server restarts, or the job went to another worker
      console.error(new Date(), 'will be retried:', e.message || e);
      await sleep(200);
    } finally {
      client.end();
    }
  }
}

process.on('SIGTERM', () => {
  stopping = true;
  setTimeout(process.exit, 500).unref(); // ends a wait, too; whatever is unfinished by then is redelivered
});
main();
