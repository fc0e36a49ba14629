// One feature through the library, or by hand with node-postgres. ../interfaces/features.py says what each must do.
const { readFileSync } = require('node:fs');
const { createInterface } = require('node:readline');
const { Client, Pool } = require('pg');
const { Queen, Worker } = require(process.env.QUEEN_PACKAGE);

const { FEATURE, BYTES, BY_HAND } = process.env;
const items = JSON.parse(readFileSync(`${BYTES}.json`, 'utf8'));
const range = (length, first = 0) => Array.from({ length }, (_, n) => first + n);
const STEPS = range(5).map((n) => `step ${n}`);
const NAMES = range(19).map((n) => `job ${n}`);

function die(error) {
  console.error(error);
  process.exit(1);
}

// Connections stay open during the other side's turn.
const pool = new Pool({ idleTimeoutMillis: 0 }).on('error', die);
const queen = new Queen(pool);
const connection = new Client();
const query = async (name, text, ...values) => (await connection.query({ name, text, values })).rows;

const handled = [];
let noteHandled = () => {};
const end = ({ order }) => noteHandled(handled.push(order));
const insert = (db, { order }) => db.query('INSERT INTO effects VALUES ($1)', [order]).then(() => ({ done: true }));

const toJson = (value) => JSON.stringify(value);
const flow = (messages) => messages.map((message, n) => ({ queue: 'q', message, ...(n < 19 ? { name: NAMES[n] } : { needs: NAMES }) }));
const customer = (n) => `customer-${n}`;
const batchCustomer = ([{ order }]) => customer(Math.floor(order / 1000) % 100);

// The messages of a call, then the call through the library, and by hand.
const SENDS = {
  send: [1, ([message]) => queen.enqueue('q', message),
    ([message]) => query('send', "SELECT queen.enqueue('q', $1)", message)],
  send_keyed: [1, ([message]) => queen.enqueue('q', message, { dedupKey: `order-${message.order}`, delay: '1 hour' }),
    ([message]) => query('send', "SELECT queen.enqueue('q', $1, dedup_key => $2, delay => '1 hour')", message, `order-${message.order}`)],
  send_many: [1000, (messages) => queen.enqueueMany('q', messages),
    (messages) => query('send', "SELECT queen.enqueue_array('q', $1)", messages.map(toJson))],
  send_flow: [20, (messages) => queen.enqueueFlow(flow(messages)),
    (messages) => query('send', 'SELECT message_id FROM queen.enqueue_flow($1)', toJson(flow(messages)))],
  push: [1, ([message]) => queen.push('events', message, { partition: customer(message.order % 100) }),
    ([message]) => query('send', "SELECT queen.push('events', $1, $2)", message, customer(message.order % 100))],
  push_many: [1000, (messages) => queen.pushMany('events', messages, { partition: batchCustomer(messages) }),
    (messages) => query('send', "SELECT queen.push_many('events', $1, partition => $2)", messages.map(toJson), batchCustomer(messages))],
};
const fillLog = (messages) => queen.pushMany('events', messages, ({ order }) => ({ partition: customer(order % 10_000) }));
const FILLS = { flows: SENDS.send_flow, events: [1000, fillLog] };

async function inTransaction(message, finish) {
  await connection.query('BEGIN');
  await insert(connection, message);
  await finish();
  await connection.query('COMMIT');
}

const loadSteps = async (job) => (await query('load', 'SELECT queen.load_steps($1, $2)', job.message_id, job.receipt))[0].load_steps;
const saveStep = (job, name) => query('save', 'SELECT queen.save_step($1, $2, $3, $4)', job.message_id, job.receipt, name, { done: true });
const complete = (job) => query('complete', 'SELECT queen.complete($1, $2)', job.message_id, job.receipt);

// The handler with the library, and by hand.
const HANDLERS = {
  work: [() => {}, () => {}],
  flows: [() => {}, () => {}],
  insert: [(job) => insert(pool, job.message), (job) => insert(connection, job.message)],
  once: [(job, client) => insert(client, job.message), (job) => inTransaction(job.message, () => complete(job))],
  steps: [async (job) => {
    for (const name of STEPS) await job.step(name, () => ({ done: true }));
  }, async (job) => {
    const saved = await loadSteps(job);
    for (const name of STEPS) if (!(name in saved)) await saveStep(job, name);
  }],
  transactions: [async (job) => {
    for (const name of STEPS) await job.transaction(name, (db) => insert(db, job.message), { using: pool });
  }, async (job) => {
    const saved = await loadSteps(job);
    for (const name of STEPS) if (!(name in saved)) await inTransaction(job.message, () => saveStep(job, name));
  }],
};

async function workByHand(handle) {
  for (let done = []; ;) {
    const jobs = await query('take', "SELECT message_id, receipt, message FROM queen.dequeue_many('q', 10, NULL, '1 s', $1, $2)",
      done.map((job) => job.message_id), done.map((job) => job.receipt));
    for (const job of jobs) {
      await handle(job);
      end(job.message);
    }
    if (FEATURE !== 'once') done = jobs;
  }
}

async function consumeByHand() {
  for (let batches = []; ;) {
    batches = await query('take', "SELECT lease, messages FROM queen.pop_many('events', 'g', max_partitions => 10, wait => '1 s', ack => $1)",
      batches.map((batch) => batch.lease));
    for (const batch of batches) batch.messages.forEach(end);
  }
}

async function work() {
  const worker = new Worker({ logger: { info() {}, warn: console.error } });
  const handle = async (job, client) => {
    await HANDLERS[FEATURE][0](job, client);
    end(job.message);
  };
  if (FEATURE === 'events') worker.consume('events', async (event) => { end(event.message); }, { group: 'g' });
  else worker.work('q', handle, FEATURE === 'once' ? { transaction: pool } : {});
  await worker.start();
}

const commands = {
  async start() {
    if (!BY_HAND) await work();
    else (FEATURE === 'events' ? consumeByHand() : workByHand(HANDLERS[FEATURE][1])).catch(die);
    return process.pid;
  },
  async fill(first, count) {
    const [size, send, sendByHand] = SENDS[FEATURE] ?? FILLS[FEATURE] ?? SENDS.send_many;
    const call = BY_HAND && FEATURE in SENDS ? sendByHand : send;
    for (let n = 0; n < count; n += size) await call(range(Math.min(size, count - n), first + n).map((order) => ({ order, items })));
  },
  async wait(count) {
    // Polling would add to the worker's time.
    if (handled.length < count) await new Promise((resolve) => { noteHandled = (length) => { if (length >= count) resolve(); }; });
    return handled.splice(0);
  },
};

async function main() {
  if (BY_HAND) await connection.connect();
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, ...numbers] = line.split(' ');
    console.log(JSON.stringify(await commands[command](...numbers.map(Number)) ?? null));
  }
}

main().then(() => process.exit(0), die);
