const http = require('node:http');
const { Pool } = require('pg');
const { Worker } = require('pg-queen');

// No connection is kept, so none is broken after the failover.
const pool = new Pool({ maxUses: 1 });
const worker = new Worker();

// Resolves when the test lets the handler go on.
const reach = (order, point, { attempt }) => new Promise((resolve, reject) => {
  http.request(process.env.WORK_URL, { method: 'POST', headers: { 'Queen-Attempt': attempt }, agent: false }, resolve)
    .on('error', reject)
    .end(JSON.stringify({ name: `${order} ${point}` }));
});

async function book(order, what, client) {
  await client.query('INSERT INTO bookings ("order", what) VALUES ($1, $2)', [order, what]);
}

async function bookAnd(order, what, finish) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    await book(order, what, client);
    await finish(client);
    await client.query('COMMIT');
  } finally {
    client.release();
  }
}

worker.work('whole', (job, client) => book(job.message, 'charge', client), { transaction: pool });

worker.use(async ({ queue, deliveries: [job] }, next) => {
  if (queue === 'whole') await reach(job.message, 'before', job);
  await next();
  if (queue === 'whole') await reach(job.message, 'after', job);
});

worker.work('jobs', async (job) => {
  const order = job.message;
  await reach(order, 'before', job);
  await job.transaction('charge', (client) => book(order, 'charge', client), { using: pool });
  await reach(order, 'after', job);
  if (order.includes('next_step')) await job.transaction('ship', (client) => book(order, 'ship', client), { using: pool });
  if (order.includes('completion')) await bookAnd(order, 'ship', (client) => job.complete(client));
});

worker.consumeBatch('events', async (events) => {
  for (const event of events) {
    const { order, what } = event.message;
    if (what === 'charge') await reach(order, 'before', event);
    await bookAnd(order, what, (client) => event.ack(client));
    await reach(order, 'after', event);
  }
}, { group: 'billing', batchSize: 2 });

module.exports = worker;
