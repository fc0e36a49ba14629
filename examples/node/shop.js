// `node shop.js CUSTOMER AMOUNT` makes a payment; `npx --no pg-queen work shop.js` sends receipts and books payments.
const { Pool } = require('pg');
const { Queen, Worker } = require('pg-queen');

const pool = new Pool({ allowExitOnIdle: true }); // like the worker, it finds the server through PGHOST, PGDATABASE and so on
// Without these listeners, a restart of the server would end the process.
pool.on('error', console.error).on('connect', (client) => client.on('error', console.error));
const queen = new Queen(pool);

async function transaction(body) {
  const tx = await pool.connect();
  try {
    await tx.query('BEGIN');
    await body(tx);
    await tx.query('COMMIT');
    tx.release();
  } catch (error) {
    tx.release(true); // closes the connection, which rolls back
    throw error;
  }
}

// One transaction: the row, the job and the event, or none of them.
const pay = (customer, amount) => transaction(async (tx) => {
  const { rows } = await tx.query('INSERT INTO payments (customer, amount) VALUES ($1, $2) RETURNING id', [customer, amount]);
  await queen.using(tx).enqueue('receipts', { to: customer, amount });
  await queen.using(tx).push('payments', { id: Number(rows[0].id), amount }, { partition: customer });
});

const worker = new Worker();

// A job may run twice, so give a real mail service job.idempotencyKey.
worker.work('receipts', async (job) => {
  console.log(`Thank you for ${job.message.amount}, ${job.message.to}`);
});

// The booking commits with the acknowledgement, so it happens exactly once.
worker.consume('payments', (event) => transaction(async (tx) => {
  await tx.query('INSERT INTO bookings (payment, amount) VALUES ($1, $2)', [event.message.id, event.message.amount]);
  await event.ack(tx);
}), { group: 'billing' });

module.exports = worker;
if (require.main === module) pay(process.argv[2], process.argv[3]);
