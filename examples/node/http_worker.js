// Posts payments to WEBHOOK_URL, each customer's in order, until it gets SIGTERM: a log queue with leases.
//
// If a worker dies before it acknowledges, the request is repeated with the same idempotency key.
const { setTimeout: sleep } = require('timers/promises');
const { Client } = require('pg');

const url = new URL(process.env.WEBHOOK_URL);
let stopping = false;

// Your work: here an HTTP request. It must not block the event loop, which extends the lease.
async function handle(key, message, { traceparent, tracestate }) {
  const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': key,
    ...(traceparent && { traceparent }), ...(tracestate && { tracestate }) };
  const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(message), signal: AbortSignal.timeout(120000) });
  const body = await response.text(); // frees the connection
  if (!response.ok) throw new Error(`HTTP status ${response.status}: ${body}`);
}

// Handles a message and extends its lease meanwhile, or waits for one.
async function work(client) {
  const { rows: [row] } = await client.query(`SELECT *, queen.idempotency_key(message_id, headers) AS key,
    date_part('epoch', lease_until - clock_timestamp()) AS seconds FROM queen.pop('payments', 'webhooks')`);
  if (!row) return client.query("CALL queen.wait('payments', 'webhooks')");
  const call = Promise.allSettled([handle(row.key, row.message, row.headers ?? {})]);
  let extended = performance.now();
  while (!await Promise.race([call, sleep(200)])) {
    if (stopping) return client.query('SELECT queen.release($1)', [row.lease]); // another worker takes over at once
    if (performance.now() - extended > row.seconds * 1000 / 3) {
      extended = performance.now();
      await client.query('SELECT queen.extend($1)', [row.lease]);
    }
  }
  const [{ status, reason }] = await call;
  if (status === 'rejected') {
    const error = String(reason.cause ?? reason).replaceAll('\0', '\uFFFD'); // PostgreSQL refuses a NUL
    console.error(new Date(), row.message_id, 'failed:', error);
    return client.query('SELECT queen.nack($1, error => $2)', [row.lease, error]);
  }
  return client.query('SELECT queen.ack($1)', [row.lease]);
}

async function main() {
  while (!stopping) {
    const client = new Client();
    client.on('error', () => {}); // the next query fails; without a listener the process would end
    try {
      await client.connect();
      while (!stopping) await work(client);
    } catch (e) { // the server restarts, or the lease is lost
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
