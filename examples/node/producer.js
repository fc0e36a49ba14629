// node producer.js N: N payments, each with a message for the booking workers and a job for the mail workers.
const { Client } = require('pg');

// The payment and its messages are committed together, or not at all.
async function pay(client, payment, customer, amount, trace) {
  const message = { id: payment, amount };
  await client.query('BEGIN');
  try {
    await client.query("SELECT set_config('queen.traceparent', $1, true), set_config('queen.tracestate', $2, true)", trace);
    await client.query('INSERT INTO payments VALUES ($1, $2, $3)', [payment, customer, amount]);
    await client.query("SELECT queen.push('payments', $1, partition => $2)", [message, customer]);
    await client.query("SELECT queen.enqueue('mails', $1)", [message]);
    await client.query('COMMIT');
  } catch (e) {
    await client.query('ROLLBACK');
    throw e;
  }
}

async function main() {
  const trace = [process.env.TRACEPARENT ?? '', process.env.TRACESTATE ?? '']; // in a web application, the current request's headers
  const client = new Client();
  await client.connect();
  for (let n = 0; n < Number(process.argv[2]); n++) {
    await pay(client, n, `customer-${n % 10}`, n === 7 ? null : n + 0.5, trace);
  }
  await client.end();
}

main();
