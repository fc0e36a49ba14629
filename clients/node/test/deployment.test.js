const assert = require('node:assert/strict');
const { once } = require('node:events');
const net = require('node:net');
const { hostname } = require('node:os');
const { test } = require('node:test');
const { Client } = require('pg');
const { Queen } = require('pg-queen');
const { version } = require('pg-queen/package.json');
const { hostsOf } = require('../dist/hosts');
const {
  column, createProxy, createWorker, gate, queen, reaches, rows, shown, unique, until, value, workQueue,
} = require('./support');

/** Gives the test's workers a port for health checks, and returns a function that asks for both statuses. */
async function checkHealth(t) {
  const server = net.createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const address = process.env.QUEEN_HEALTH = `127.0.0.1:${server.address().port}`;
  t.after(() => delete process.env.QUEEN_HEALTH);
  await assert.rejects(createWorker(t).work('q', () => {}).start(), /QUEEN_HEALTH: .*EADDRINUSE/);
  await once(server.close(), 'close');
  const ask = async (path) => (await fetch(`http://${address}/${path}`, { method: 'HEAD' })).status;
  return async () => `${await ask('live')} ${await ask('ready')}`;
}

test('a worker shows who it is, until it stops', async (t) => {
  const queue = unique();
  const worker = createWorker(t, { concurrency: 3 }).work(queue, () => {});
  await worker.start();
  const row = await shown(worker);
  assert.deepEqual(row,
    { ...row, host: hostname(), pid: process.pid, library: 'node', version, slots: 3, queues: [queue], pooled: false });
  await worker.stop();
  await until(async () => !await shown(worker));
});

test('a worker is not ready while a statement is overdue', async (t) => {
  const [health, proxy, queue] = [await checkHealth(t), await createProxy(t), await workQueue()];
  const [frozen, release] = [gate(), gate()];
  const timing = { shortWait: 20, watch: 20, late: 40, deadline: Infinity };
  const worker = createWorker(t, { connection: proxy.connection, timing });
  await worker.work(queue, () => proxy.freeze() ?? frozen.open() ?? release).start();
  await queen.enqueue(queue, 1);
  await frozen;
  const ready = `http://${process.env.QUEEN_HEALTH}/ready`;
  await until(async () => /does not answer/.test(await (await fetch(ready)).text()));
  proxy.set('up');
  release.open();
  await until(async () => await health() === '200 200');
  await worker.stop();
});

test('a process is live but not ready while one of its workers has no database, or is stopping', async (t) => {
  process.env.QUEEN_HEALTH = 'yes';
  await assert.rejects(createWorker(t).work('q', () => {}).start(), /must be PORT or HOST:PORT/);
  const [health, proxy, queue] = [await checkHealth(t), await createProxy(t), await workQueue()];
  const [started, release] = [gate(), gate()];
  const worker = createWorker(t, { connection: proxy.connection }).work(queue, () => started.open() ?? release);
  await Promise.all([worker.start(), createWorker(t).work(unique(), () => {}).start(), queen.enqueue(queue, 1)]);
  await started;
  proxy.set('down');
  await until(async () => await health() === '200 503');
  assert.match(await (await fetch(`http://${process.env.QUEEN_HEALTH}/ready`)).text(), /^the database cannot be used;/);
  proxy.set('up');
  await until(async () => await health() === '200 200');
  const stopped = worker.stop();
  assert.equal(await health().finally(release.open), '200 503');
  await stopped;
  assert.equal(await health(), '200 200');
});

test('a worker waits for the update of the extension, while sending works', async (t) => {
  const [database, health, done] = [unique('old'), await checkHealth(t), gate()];
  await rows(`CREATE DATABASE ${database}`);
  const client = new Client({ database });
  await client.connect();
  await client.query('CREATE EXTENSION queen');
  const current = await value("SELECT extversion FROM pg_extension WHERE extname = 'queen'");
  const setVersion = (to) => client.query("UPDATE pg_extension SET extversion = $1 WHERE extname = 'queen'", [to]);
  await setVersion('1.4');
  await new Queen(client).enqueue('jobs', 1);
  const worker = createWorker(t, { connection: { database } }).work('jobs', done.open);
  await assert.rejects(worker.run({ burst: true }),
    { code: '55000', message: /has version 1.4, but this library needs 2.0; run ALTER EXTENSION queen UPDATE/ });
  await worker.start();
  await until(() => worker.loop.failures > 1);
  assert.equal(await health(), '200 503');
  assert.match(await (await fetch(`http://${process.env.QUEEN_HEALTH}/ready`)).text(), /has version 1.4/);
  await setVersion(current);
  await done;
  assert.equal(await health(), '200 200');
  assert.equal(worker.lines.filter((line) => line.includes('ALTER EXTENSION queen UPDATE')).length, 1);
  await Promise.all([worker.stop(), client.end()]);
  await rows(`DROP DATABASE ${database} WITH (FORCE)`);
});

test("a cron rule that has left a worker's code is deleted, and other rules stay", async (t) => {
  const [queue, foreign] = [unique(), unique()];
  const rules = (name) => column('SELECT timer_key FROM queen.list_cron_rules($1) ORDER BY 1', name);
  const release = () => createWorker(t).work(queue, () => {});
  await queen.declareCron(queue, 'declared', '@yearly', 1);
  await release().cron(queue, 'bytes', '@yearly', Buffer.alloc(1)).cron(foreign, 'theirs', '@yearly', null)
    .cron(queue, 'old', '@yearly', 1, { timezone: 'Europe/Berlin', ttl: '1 h' }).run({ burst: true });
  assert.deepEqual(await rules(queue), ['bytes', 'declared', 'old']);
  assert.equal(await value('SELECT kind FROM queen.describe_queues($1)', foreign), 'work');
  await release().work(foreign, () => {}).run({ burst: true });
  assert.deepEqual([await rules(queue), await rules(foreign)], [['declared'], ['theirs']]);
  await assert.rejects(release().cron(queue, 'bad', 'sometimes', 1).start(), /cron rule "bad"/);
  assert.throws(() => release().cron(queue, 'a', '@daily', 1).cron(queue, 'a', '@daily', 1), /already/);
});

test('a list of hosts may be in a URL, in its parameters, or in a configuration', () => {
  for (const config of [
    { connectionString: 'postgres://ada:p,w@a:1,b:2/app' },
    { connectionString: 'postgres://ada:p,w@/app?host=a,b&port=1,2' },
    { host: 'a,b', port: '1,2', password: 'p,w', database: 'app' },
  ]) {
    const clients = hostsOf(config).map((one) => new Client(one));
    assert.deepEqual(clients.map(({ host, port, password, database }) => [host, port, password, database]),
      [['a', 1, 'p,w', 'app'], ['b', 2, 'p,w', 'app']]);
  }
});

test('a worker and a client go on with the next of their hosts, and use none that is read-only', async (t) => {
  const [queue, first, second] = [await workQueue(), await createProxy(t), await createProxy(t)];
  const connection = { host: '127.0.0.1,127.0.0.1', port: `${first.connection.port},${second.connection.port}` };
  const client = new Queen(connection);
  const id = await client.enqueue(queue, 1);
  const worker = createWorker(t, { connection }).work(queue, () => first.set('down'));
  await worker.start();
  assert.equal((await reaches(queue, id, 'completed')).attempts, 1);
  await until(() => client.getJob(queue, id).catch(() => false));
  await Promise.all([worker.stop(), client.close()]);
  first.set('up');
  const readOnly = { ...connection, options: '-c default_transaction_read_only=on' };
  await assert.rejects(new Queen(readOnly).getJob(queue, id), /none of the hosts is a primary/);
  await assert.rejects(createWorker(t, { connection: readOnly }).work(queue, () => {}).start(), /none of the hosts/);
});
