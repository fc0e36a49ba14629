// Books payments until it gets SIGTERM. The environment names the server: PGHOST, PGDATABASE and so on.
const { setTimeout: sleep } = require('timers/promises');
const { Client } = require('pg');

let stopping = false;

// Your work. What it writes is committed with the message, or not at all.
async function handle(client, message, traceparent) {
  await client.query('INSERT INTO bookings VALUES ($1, $2, $3)', [message.id, message.amount, traceparent]);
}

// Takes messages and handles them in one transaction, or waits for some.
async function work(client) {
  await client.query('BEGIN');
  const { rows } = await client.query("SELECT * FROM queen.pop('payments', 'billing', max_messages => 100, auto_ack => true)");
  for (const row of rows) await handle(client, row.message, row.headers?.traceparent);
  await client.query('COMMIT');
  if (!rows.length) await client.query("CALL queen.wait('payments', 'billing')");
}

async function main() {
  while (!stopping) {
    const client = new Client();
    client.on('error', () => {}); // the next query fails; without a listener the process would end
    try {
      await client.connect();
      while (!stopping) await work(client);
    } catch (e) { // a message failed, or the server restarts
      console.error(new Date(), 'will be retried:', e.message || e);
      await sleep(200);
    } finally {
      client.end(); // rolls back
    }
  }
}

process.on('SIGTERM', () => {
  stopping = true;
  setTimeout(process.exit, 500).unref(); // ends a wait, too; whatever is unfinished by then is redelivered
});
main();
