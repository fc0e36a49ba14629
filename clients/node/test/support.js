// What the tests share. They need a server with the extension, which the PG… variables name, and a superuser.
const { once } = require('node:events');
const net = require('node:net');
const { after } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { Client, Pool } = require('pg');
const { Queen, Worker } = require('pg-queen');

const PATIENCE = 1000 * Number(process.env.PG_TEST_TIMEOUT_DEFAULT ?? 180);

const pool = new Pool({ max: 5 });
const queen = new Queen(pool);
const roles = [];
after(async () => {
  for (const role of roles) await changeRights(`DROP OWNED BY ${role}; DROP ROLE ${role}`);
  await pool.end();
});

let names = 0;
const unique = (prefix = 'q') => `${prefix}_${process.pid}_${++names}`;

const rows = async (text, ...values) => (await pool.query(text, values)).rows;
const column = async (text, ...values) => (await rows(text, ...values)).map((row) => Object.values(row)[0]);
const value = async (text, ...values) => (await column(text, ...values))[0];
const range = (length) => Array.from({ length }, (_, i) => i);

/** Waits until the condition returns something truthy, and returns that. */
async function until(condition) {
  for (let waited = 0, pause = 5; waited < PATIENCE; waited += pause, pause = Math.min(1.5 * pause, 200)) {
    const result = await condition();
    if (result) return result;
    await sleep(pause);
  }
  throw new Error(`this never became true: ${condition}`);
}

/** A promise with a method that resolves it. */
function gate() {
  let open;
  return Object.assign(new Promise((resolve) => { open = resolve; }), { open });
}

const aborted = async (signal) => { if (!signal.aborted) await once(signal, 'abort'); };

async function createQueue(kind, options) {
  const queue = unique();
  await rows('SELECT queen.create_queue($1, $2, $3)', queue, kind, options);
  return queue;
}

// Leases last an hour unless a test is about them, so that nothing is redelivered on a slow machine.
const workQueue = (options) => createQueue('work', { visibility_timeout: '1 h', keep_finished: '1 h', ...options });
const logQueue = (options) => createQueue('log', { lease_time: '1 h', ...options });

/** The options of a queue whose leases get three heartbeats a second, and still last an hour. */
const beating = { visibility_timeout: '1 s', worker_timeout: '1 h' };
const beatingLog = { lease_time: '1 s', worker_timeout: '1 h' };

const reaches = (queue, id, state) => until(async () => {
  const job = await queen.getJob(queue, id);
  return job.state === state && job;
});

const countJobs = (queue, states) => value('SELECT sum(count)::integer FROM queen.count_jobs($1, $2)', queue, states);

const lag = async (queue, group = 'default') =>
  Number(await value('SELECT coalesce(sum(lag), 0) FROM queen.lag($1, $2)', queue, group));

/** A worker that is stopped after the test. Its log is in `lines`, and its sessions are named `name`. */
function createWorker(t, { connection, timing, ...options } = {}) {
  const lines = [];
  const name = unique('worker');
  const write = (line) => lines.push(line);
  const worker = new Worker({
    connection: { application_name: name, ...connection }, logger: { info: write, warn: write },
    stopTimeout: PATIENCE, ...options,
  });
  Object.assign(worker.settings.timing, { stopAllowance: PATIENCE, ...timing });
  t.after(() => worker.stop());
  return Object.assign(worker, { lines, name });
}

const sessions = (worker) => rows('SELECT * FROM pg_stat_activity WHERE application_name = $1', worker.name);
const shown = async (worker) =>
  (await rows('SELECT * FROM queen.pg_stat_queen_app_workers WHERE name = $1', worker.name))[0];
const isWaiting = async (worker) =>
  (await sessions(worker)).some(({ query, state }) => state === 'active' && query.includes('worker_wait'));

/** Two sessions that grant rights at once would fail with "tuple concurrently updated". */
const changeRights = (text, ...values) => inTransaction(async (client) => {
  await client.query('SELECT pg_advisory_xact_lock(1)');
  await client.query(text, values);
});

/** A role that can log in, with one call of queen.grant_… for each of the rights. */
async function createRole(...rights) {
  const role = unique('role');
  await rows(`CREATE ROLE ${role} LOGIN`);
  roles.push(role);
  for (const right of rights) await changeRights(`SELECT queen.grant_${right}($1)`, role);
  return role;
}

async function inTransaction(work, end = 'COMMIT') {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    const result = await work(client);
    await client.query(end);
    return result;
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.release();
  }
}

function connectToServer() {
  const { PGHOST: host = 'localhost', PGPORT: port = 5432 } = process.env;
  return host.startsWith('/') ? net.connect(`${host}/.s.PGSQL.${port}`) : net.connect(port, host);
}

/** A proxy to the server. `mode` is `up`, `down` (it closes connections) or `silent` (it passes nothing on). */
async function createProxy(t) {
  const sockets = new Set();
  const proxy = {
    mode: 'up',
    refused: 0,
    set(mode) {
      proxy.mode = mode;
      if (mode !== 'silent') for (const socket of sockets) socket.destroy();
    },
    /** The connections that are open pass nothing on any more; new ones work. */
    freeze() {
      for (const socket of sockets) socket.removeAllListeners('data');
    },
  };
  const server = net.createServer((client) => {
    if (proxy.mode === 'down') {
      proxy.refused++;
      client.destroy();
      return;
    }
    const upstream = connectToServer();
    for (const socket of [client, upstream]) sockets.add(socket.on('error', () => {}));
    for (const [from, to] of [[client, upstream], [upstream, client]]) {
      from.on('data', (data) => proxy.mode === 'up' && to.write(data)).on('close', () => to.destroy());
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  server.unref();
  proxy.connection = { host: '127.0.0.1', port: server.address().port };
  proxy.close = () => {
    proxy.set('down');
    server.close();
  };
  t.after(proxy.close);
  return proxy;
}

/** Passes the statements of the worker to `hook`, with a function that sends one, until the test ends. */
function intercept(t, hook) {
  const { query } = Client.prototype;
  Client.prototype.query = function intercepted(statement, ...rest) {
    const send = () => query.call(this, statement, ...rest);
    const [, call] = /queen\.worker_(\w+)/.exec(statement.text ?? '') ?? [];
    return call ? hook(send, { call, client: this, name: statement.name, values: statement.values.join() }) : send();
  };
  t.after(() => { Client.prototype.query = query; });
}

const deliveriesOf = (answer) => JSON.parse(answer.rows[0].result).deliveries ?? [];

/** Ends a job's lease without a verdict, as after a crash. */
const expire = (id) => rows(
  "SELECT queen.change_visibility(message_id, receipt, '0') FROM queen.messages WHERE message_id = $1", id);

const block = (time) => { Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, time); };

/** Collects the library's warnings until the test ends. */
function warningsOf(t) {
  const warnings = [];
  t.mock.method(process, 'emitWarning', (text, type) => type === 'QueenWarning' && warnings.push(text));
  return warnings;
}

/** The options of a test that needs a package. */
function needs(name) {
  try {
    require.resolve(name);
    return {};
  } catch {
    return { skip: `not available: ${name}` };
  }
}

module.exports = {
  aborted, beating, beatingLog, block, changeRights, column, countJobs, createProxy, createRole, createWorker,
  deliveriesOf, expire, gate, inTransaction, intercept, isWaiting, lag, logQueue, needs, pool, queen, range, reaches,
  rows, sessions, shown, unique, until, value, warningsOf, workQueue,
};
