// The tests share one cluster, of a proxy and two nodes, and run in order. A third node joins it for a while.
const assert = require('node:assert/strict');
const { execFile, spawn, spawnSync } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const { createInterface } = require('node:readline');
const runner = require('node:test');
const { promisify } = require('node:util');
const { Client } = require('pg');
const { Cluster, Queen } = require('pg-queen');
const { configsOf } = require('../dist/cluster/address');
const { bucketsOf } = require('../dist/cluster/buckets');
const { sql } = require('../dist/sql/statement');
const { createWorker, gate, range, unique, until } = require('./support');

const PYTHON = ['/usr/bin/python3', ['-B', `${__dirname}/cluster_site.py`]];
const HOUR = 3_600_000;
const PROXY = 5435;
const ports = [5432, 5433, 5434];
const timing = { mapInterval: 200, nodeTimeout: HOUR };
const queueOptions = { visibility_timeout: '1 h', keep_finished: '1 h' };
let child, answers, host, started;

/** Evaluates an expression in cluster_site.py. */
async function site(expression) {
  child.stdin.write(`${expression}\n`);
  return JSON.parse((await answers.next()).value);
}

const at = (port, database = 'app') => ({ host, port, database, user: 'postgres' });
/** The library runs as a role with a password, a tenant of its own, and no more rights than it needs. */
const asShop = (port = PROXY) => ({ ...at(port), user: 'shop', password: 'secret' });
const dsn = (port, database = 'app') => `host=${host} port=${port} dbname=${database}`;

async function connected(config, work) {
  const client = new Client(config);
  await client.connect();
  return work(client).finally(() => client.end());
}

const column = (config, text, ...values) => connected(config,
  async (client) => (await client.query({ text, values, rowMode: 'array' })).rows?.map(([first]) => first));
const admin = (...query) => column(at(PROXY), ...query);
const jobsOn = (node, queue) =>
  column(asShop(ports[node]), 'SELECT message FROM queen.list_jobs($1) WHERE message_id IS NOT NULL ORDER BY 1', queue);
const addJobs = (node, queue, count = 1) =>
  column(asShop(ports[node]), 'SELECT queen.enqueue($1, to_jsonb(n)) FROM generate_series(1, $2) n', queue, count);
const doneOn = (node, queue) => column(at(ports[node]), 'SELECT n FROM done WHERE queue = $1 ORDER BY 1', queue);
const record = (tx, { queue, message }) => tx.query('INSERT INTO done VALUES ($1, $2)', [queue, message]);
/** A new name for each node, of a partition or a queue. */
const names = () => admin(`SELECT min(k), queen_cluster.node_of(k)
  FROM generate_series(1, 99) n, concat($1::text, '_', n) k GROUP BY 2 ORDER BY 2`, unique());

async function start() {
  child = spawn(...PYTHON, { stdio: ['pipe', 'pipe', 'inherit'] });
  answers = createInterface(child.stdout)[Symbol.asyncIterator]();
  host = await site('site.directory');
  for (const port of [...ports, PROXY]) {
    fs.writeFileSync(`${host}/${port}/pg_hba.conf`,
      'local all shop password\nlocal all all trust\nlocal replication all trust\n');
    await column(at(port), `CREATE ROLE shop LOGIN PASSWORD 'secret';
      ALTER ROLE shop SET queen.tenant = '11111111-1111-1111-1111-111111111111';
      CREATE TABLE done (queue text, n integer); GRANT ALL ON done TO shop; SELECT pg_reload_conf()`);
  }
  await site('servers.join(proxy.session(), nodes[:2])');
  await admin('CALL queen_cluster.rebalance(step => 512)');
  await admin(`CREATE USER MAPPING FOR shop SERVER queen_cluster OPTIONS (password 'secret');
    SELECT queen_cluster.grant_producer('shop'), queen_cluster.grant_consumer('shop')`);
}

const skip = spawnSync(PYTHON[0], [...PYTHON[1], '--check']).status !== 0 && 'not available: PL/Proxy or psycopg2';
const test = (title, body) => runner.test(title, { skip }, async (t) => {
  await (started ??= start());
  await body(t);
});

function createCluster(t, own = {}, config = asShop()) {
  const cluster = new Cluster(config);
  Object.assign(cluster.map.timing, timing, own);
  t.after(() => cluster.close());
  return cluster;
}

const clusterWorker = (t, options = {}) =>
  createWorker(t, { connection: asShop(), cluster: true, ...options, timing: { ...timing, ...options.timing } });

async function during(begin, end, work) {
  await site(begin);
  await work().finally(() => site(end));
}
const whileHung = (server, work) => during(`hangs.enter_context(${server}.hung())`, 'hangs.close()', work);
async function whileStopped(server, work) {
  await during(`${server}.stop()`, `${server}.start()`, work);
  await allAreUp();
}
const allAreUp = () => until(async () => !(await admin('SELECT epoch FROM queen_cluster.bucket_map()')).includes(null));
const isUp = (cluster, node) => cluster.map.members[node].isUp;

runner.test("a node's connection is completed from that of the proxy", () => {
  const proxy = { connectionString: 'postgres://ada:pw@proxy:6432/front?options=-cqueen.tenant%3Dx' };
  const [first, second] = configsOf(proxy, { host: 'a,b', port: '7', dbname: 'app', options: '' });
  assert.deepEqual([first.host, second.host, second.port, first.database, first.user, first.password, first.options],
    ['a', 'b', 7, 'app', 'ada', 'pw', '-cqueen.tenant=x']);
  assert.deepEqual([first.connectionString, first.ssl], [undefined, false]);
  const [secure] = configsOf({ ssl: { key: 'k', servername: 'proxy' } }, { host: 'a', hostaddr: '127.0.0.1' });
  assert.deepEqual([secure.host, secure.ssl], ['127.0.0.1', { key: 'k', servername: 'a' }]);
});

test('a flow runs on its node, with a step in a transaction, children in a new queue, and a signal', async (t) => {
  const [queue, parts, cluster] = [unique(), unique(), createCluster(t)];
  await clusterWorker(t).work(queue, async (job) => {
    if (job.message === 1) return 1;
    await job.transaction('book', async (client) => { await record(client, job); }, { using: 'node' });
    const [child] = await job.children('all', [{ queue: parts, message: (await job.needs()).first.result }]);
    return [job.node.number, child.result, await job.waitForSignal('go')];
  }, { queueOptions }).start();
  const [, id] = await cluster.enqueueFlow([
    { queue, name: 'first', message: 1 }, { queue, needs: ['first'], message: 2 },
  ]);
  await until(async () => (await cluster.listSteps(queue, id, { step: 'all' })).length);
  await clusterWorker(t).work(parts, (job) => job.message + 10).start();
  assert.equal(await cluster.signalJob(queue, id, 'go', 'yes'), 'signalled');
  const [node, ...results] = (await cluster.waitJob(queue, id, { timeout: HOUR })).result;
  assert.deepEqual([results, await doneOn(node, queue)], [[11, 'yes'], [2]]);
});

for (const [extension, port] of [['queen_cluster', PROXY], ['queen', ports[0]]]) {
  test(`a worker waits for the update of ${extension}, and a burst does not`, async (t) => {
    const setVersion = (version) => column(at(port), `UPDATE pg_extension new SET extversion = $1 FROM pg_extension old
      WHERE old.oid = new.oid AND new.extname = $2 RETURNING old.extversion`, version, extension);
    const [queue, [current]] = [unique(), await setVersion('1.4')];
    t.after(() => setVersion(current));
    const message = new RegExp(`"${extension}" has version 1.4, .* ALTER EXTENSION ${extension} UPDATE`);
    const worker = clusterWorker(t).work(queue, (job) => job.node.transaction((tx) => record(tx, job)));
    await assert.rejects(worker.run({ burst: true }), { code: '55000', message });
    const started = worker.start();
    await until(() => message.test(worker.lines.join()));
    await setVersion(current);
    await started;
    await until(async () => (await column(asShop(ports[0]), 'SELECT 1 FROM queen.describe_queues($1)', queue)).length);
    await addJobs(0, queue);
    await until(async () => (await doneOn(0, queue)).length);
  });
}

test("a step and a handler own transactions on their job's node, and a key finds the job", async (t) => {
  const [steps, plain, cluster] = [unique(), unique(), createCluster(t)];
  await clusterWorker(t)
    .work(steps, async (job) => {
      await job.transaction('book', async (client) => { await record(client, job); }, { using: 'node' });
      await Promise.race([job.waitForSignal('go'), job.sleep('patience', HOUR)]);
      return job.node.number;
    }, { queueOptions })
    .work(plain, (job, client) => record(client, job).then(() => job.node.number),
      { queueOptions, transaction: 'node' })
    .start();
  const ids = [await cluster.enqueue(steps, 1, { dedupKey: 'k' }), await cluster.enqueue(plain, 1)];
  assert.equal(await cluster.signalByKey(steps, 'k', 'go'), 'signalled');
  for (const [i, queue] of [steps, plain].entries()) {
    assert.deepEqual(await doneOn((await cluster.waitJob(queue, ids[i], { timeout: HOUR })).result, queue), [1]);
  }
  await assert.rejects(cluster.forgetFailure(steps, ids[0], 'book'), /queen_cluster.grant_admin/);
});

test("a codec covers the nodes, the outbox, and a handler's transaction", async (t) => {
  const codec = { name: 'mirror', encode: async (data) => data.reverse(), decode: (data) => data.reverse() };
  const decode = t.mock.method(codec, 'decode').mock;
  const [cluster, queue, seen] = [createCluster(t, {}, { ...asShop(), codec }), unique(), new Set()];
  await cluster.enqueue(queue, 'direct');
  await connected(asShop(), async (client) => {
    await client.query('BEGIN');
    await cluster.outbox(client).enqueue(queue, 'forwarded');
    await client.query('COMMIT');
  });
  await clusterWorker(t, { codec }).work(queue, (job) => job.node.transaction(async (tx) => {
    if (job.message === 'direct') await cluster.using(tx).enqueue(queue, 'next');
    await job.complete(tx, 'result');
    seen.add(job.message);
  }), { queueOptions }).start();
  await until(() => seen.size === 3);
  assert.deepEqual([[...seen].sort(), decode.callCount()], [['direct', 'forwarded', 'next'], 3]);
});

test("buckets are the server's, in any encoding", async (t) => {
  const samples = ['Default', 'Zoë', '客户', '🐝', '\ud800', ...range(250).map((n) => 'x'.repeat(n + 1))];
  assert.deepEqual(await bucketsOf(samples),
    await admin("SELECT queen.bucket('Default', name) FROM unnest($1::text[]) name", samples));
  for (const node of [0, 1]) {
    await column(at(ports[node]), "CREATE DATABASE latin ENCODING 'LATIN9' TEMPLATE template0");
    await column(at(ports[node], 'latin'), 'CREATE EXTENSION queen_cluster CASCADE');
    await column(at(ports[0], 'latin'), 'SELECT queen_cluster.add_node($1, $2)', node, dsn(ports[node], 'latin'));
  }
  await column(at(ports[0], 'latin'), 'CALL queen_cluster.rebalance(step => 512)');
  const cluster = createCluster(t, {}, at(ports[0], 'latin'));
  for (const queue of range(12).map((n) => `€é${n}`)) {
    await cluster.declareQueue(queue, 'work');
    await cluster.enqueue(queue, 1, { key: 'k' });
    const [home] = await column(at(ports[0], 'latin'), 'SELECT queen_cluster.node_of($1)', queue);
    assert.deepEqual(await column(at(ports[home], 'latin'), 'SELECT message FROM queen.list_jobs($1)', queue), [1]);
  }
});

test('messages go to their nodes, also without the proxy, and other calls through it', async (t) => {
  const cluster = createCluster(t);
  const [[log, bound], plain, partitions] = [await names(), unique(), await names()];
  const id = await cluster.enqueue(bound, 0, { dedupKey: 'a' });
  assert.deepEqual(await jobsOn(0, bound), []);
  await cluster.declareQueue(plain, 'work');
  const push = (messages) => cluster.pushMany(log, messages, (n) => ({ partition: partitions[n % 3] }));
  const ids = await push([0, 1, 2]);
  await assert.rejects(cluster.pushMany(log, [0, 1], (n) => ({ partition: partitions[n], dedupKey: 'a\0'[n] })), /NUL/);
  await whileStopped('proxy', async () => {
    await until(() => cluster.map.trouble);
    ids.push(...await push([3, 6]), ...await push([7]), await cluster.push(log, 8));
    ids.push(await cluster.push(log, 9, { partition: 17 }));
    for (const options of [{ key: 'k' }, { delay: '1 h' }, { headers: { queen_key: 'k' } }]) {
      await cluster.enqueue(bound, 1, options);
      await cluster.enqueueMany(bound, [1, 1], (_, i) => (i ? options : {}));
    }
    for (const n of range(4)) await cluster.enqueue(plain, n, { headers: { a: 1 } });
    await assert.rejects(cluster.getJob(bound, id), { code: '08001' });
  });
  assert.deepEqual([await jobsOn(0, bound), (await jobsOn(0, plain)).length], [[], 2]);
  assert.deepEqual(
    await column(asShop(), 'SELECT message_id FROM queen_cluster.list_messages($1) ORDER BY message', log), ids);
  assert.equal((await cluster.getJob(bound, id)).state, 'ready');
  assert.equal(await cluster.cancelJob(bound, id), 'cancelled');
  await cluster.declareCron(bound, 'yearly', '@yearly', 1);
  assert.equal(await cluster.unscheduleCron(bound, 'yearly'), true);
  await Promise.all([cluster.push(log, Buffer.from('last')), cluster.close()]);
  await assert.rejects(cluster.push(log, 1), /closed/);
});

test('mistakes get clear errors', async (t) => {
  assert.throws(() => new Cluster(new Client()), /own connections/);
  assert.throws(() => createCluster(t).using(new Client()), /use outbox/);
  assert.throws(() => clusterWorker(t, { cluster: 'false' }), /true or false/);
  const send = (config) => createCluster(t, {}, config).enqueue('q', 1);
  await assert.rejects(send(at(ports[0])), /not a proxy/);
  await assert.rejects(send(at(PROXY, 'postgres')), /queen_cluster is not installed/);
  await assert.rejects(send({ ...asShop(), password: 'wrong' }), { code: '28P01' });
  await assert.rejects(clusterWorker(t, { connection: at(ports[0]) }).work('q', () => {}).start(), /add_node/);
  await assert.rejects(clusterWorker(t).work('q', () => {}, { queueOptions: { typo: 1 } }).start(), { code: '22023' });
  await assert.rejects(clusterWorker(t).consume('q', () => {}).start(), /use worker\.work/);
  const worker = createWorker(t, { connection: at(PROXY) }).work(unique(), () => {});
  await worker.run({ burst: true });
  assert.equal(worker.lines.filter((line) => line.includes('is a proxy')).length, 1);
});

test('the outbox commits with the transaction', async (t) => {
  const cluster = createCluster(t);
  const [queue, log, seen] = [unique(), unique(), []];
  const see = ({ message, key, partition, type = '' }) => seen.push(`${message} ${key ?? partition}${type}`);
  await clusterWorker(t).work(queue, see).consume(log, see).start();
  await connected(asShop(), async (client) => {
    for (const end of ['ROLLBACK', 'COMMIT']) {
      await client.query('BEGIN');
      await assert.rejects(cluster.outbox(client).push(log, Buffer.alloc(1)), /only JSON/);
      await assert.rejects(cluster.outbox(client).enqueue(queue, 1, { maxAttempts: 1 }), /unknown option/);
      await cluster.outbox(client).enqueue(queue, end,
        { key: 'k', priority: 'high', ttl: '1 h', dedupKey: end, type: 't' });
      await cluster.outbox(client).push(log, end, { partition: 'p', headers: { a: 1 } });
      await client.query(end);
    }
  });
  await until(() => seen.length === 2);
  assert.deepEqual(seen.sort(), ['COMMIT kt', 'COMMIT p']);
});

test('work, completion and new messages commit together on the node', async (t) => {
  const cluster = createCluster(t);
  const [[queue, next], partitions, log, refusals] = [await names(), await names(), unique(), []];
  const refused = (call) => call.then(() => refusals.push('accepted'), ({ code }) => refusals.push(code));
  await cluster.enqueue(queue, 1, { key: 'k' });
  const worker = clusterWorker(t).work(queue, async (job) => {
    if (job.attempt === 1) await refused(connected(asShop(), (client) => job.complete(client)));
    await job.node.transaction(async (tx) => {
      await record(tx, job);
      await job.complete(tx);
      await cluster.using(tx).enqueue(queue, 9, { delay: '1 h' });
      await cluster.using(tx).enqueue(next, job.attempt);
      await cluster.using(tx).push(log, job.attempt, { partition: partitions[job.node.number] });
      if (job.attempt === 1) return tx.query('SELECT 1 / 0').catch(() => {});
      await refused(new Queen(tx).enqueue(next, 0, { key: 'k' }));
      await refused(cluster.using(tx).push(log, 0, { partition: partitions[1] }));
      await refused(cluster.using(tx).cancelJob(queue, job.id));
      await refused(cluster.outbox(tx).push(log, 0));
    }).catch((error) => job.retry(0, error));
  }, { queueOptions });
  worker.consume(log, (message) => message.node.transaction((tx) => record(tx, message).then(() => message.ack(tx))));
  await worker.run({ burst: true });
  assert.deepEqual(refusals, ['QN005', 'QN005', 'QN005', '0A000', '55000'], worker.lines.join('\n'));
  assert.deepEqual([await doneOn(0, queue), await doneOn(0, log), await jobsOn(0, next), await jobsOn(1, next)],
    [[1], [2], [2], []]);
});

for (const [whose, ofWorker, ofQueue] of [['worker', 1, 9], ['queue', 9, 1]]) {
  test(`the nodes share the concurrency of the ${whose}, and none starves`, async (t) => {
    const queue = unique();
    let [running, most, others] = [0, 0, 0];
    const worker = clusterWorker(t, { concurrency: ofWorker }).work(queue, async ({ node }) => {
      most = Math.max(most, ++running);
      // Node 0 never runs dry.
      await node.transaction((tx) => (node.number ? others++ : new Queen(tx).enqueue(queue, 1)));
      running--;
    }, { concurrency: ofQueue, queueOptions });
    await worker.start();
    await addJobs(0, queue, 20);
    for (const round of [1, 2, 3]) {
      await addJobs(1, queue, 3);
      await until(() => others === 3 * round);
    }
    assert.equal(most, 1);
  });
}

test('last attempts run alone, whatever their nodes', async (t) => {
  const [queue, seen] = [unique(), []];
  await createCluster(t).declareQueue(queue, 'work', { max_delivery_attempts: 2 });
  for (const node of [0, 1]) {
    await addJobs(node, queue);
    await column(asShop(ports[node]),
      "SELECT queen.change_visibility(message_id, receipt, '0') FROM queen.dequeue($1)", queue);
  }
  await clusterWorker(t, { timing: { slow: HOUR } }).work(queue, async () => {
    seen.push('start');
    const completed = await column(asShop(), "SELECT 1 FROM queen_cluster.list_jobs($1, 'completed')", queue);
    seen.push(completed.length);
  }, { queueOptions }).run({ burst: true });
  assert.deepEqual(seen, ['start', 0, 'start', 1]);
});

test('the command works on all nodes, and a producer lets its process end', async () => {
  const [queue, module] = [unique(), `${host}/worker.js`];
  const url = `postgres://shop:secret@${encodeURIComponent(host)}:${PROXY}/app`;
  const library = `require(${JSON.stringify(require.resolve('pg-queen'))})`;
  const node = (...args) => promisify(execFile)(process.execPath, args);
  await node('-e', `const cluster = new (${library}.Cluster)('${url}');
    cluster.declareQueue('${queue}', 'work').then(() => [1, 2].map((n) => cluster.enqueue('${queue}', n)))`);
  fs.writeFileSync(module,
    `module.exports = new (${library}.Worker)().work('${queue}', (job) => console.log('%d', job.node.number))`);
  const { stdout } = await node(require.resolve('../dist/cli'), 'work', module, '--cluster', '--burst', '-d', url);
  assert.deepEqual(stdout.trim().split('\n').sort(), ['0', '1']);
});

test('partitions stay in order while a node joins and leaves', async (t) => {
  const cluster = createCluster(t, { mapInterval: HOUR });
  const [log, seen, nodes] = [unique(), range(24).map(() => []), new Set()];
  const worker = clusterWorker(t).consumeBatch(log, async (messages) => {
    const last = messages.at(-1);
    seen[last.partition].push(...messages.map(({ message }) => message));
    nodes.add(last.node.number);
    if (last.partition % 2) await last.node.transaction((tx) => last.ack(tx));
  }, { queueOptions: { lease_time: '1 h' } });
  await worker.start();
  await cluster.declareQueue(log, 'log', { lease_time: '2 h' });
  let [rounds, isOver] = [0, false];
  const pushing = until(async () => {
    await cluster.pushMany(log, seen.map(() => rounds), (_, i) => ({ partition: `${i}` }));
    return ++rounds && isOver;
  });
  await admin('SELECT queen_cluster.add_node(2, $1)', dsn(ports[2]));
  await admin('CALL queen_cluster.rebalance(step => 128)');
  await until(() => nodes.has(2));
  // The worker's own option is older than this one.
  assert.deepEqual(
    await column(asShop(ports[2]), "SELECT options -> 'lease_time' FROM queen.describe_queues($1)", log), ['02:00:00']);
  await t.test('three nodes take turns', async (t) => {
    const [queue, turns] = [unique(), []];
    await cluster.declareQueue(queue, 'work');
    for (const node of range(3)) await addJobs(node, queue, 4);
    await clusterWorker(t, { concurrency: 1, timing: { slow: HOUR } })
      .work(queue, ({ node }) => turns.push(node.number)).run({ burst: true });
    assert.deepEqual(turns, range(12).map((i) => turns[i % 3]));
  });
  await t.test('with prefetching, the backlog of one node does not hide the others', async (t) => {
    const [queue, visited] = [unique(), new Set()];
    await cluster.declareQueue(queue, 'work');
    for (const node of range(3)) await addJobs(node, queue, 4);
    await clusterWorker(t, { concurrency: 1, prefetch: 1, timing: { slow: HOUR } })
      .work(queue, ({ node }) => visited.add(node.number).size < 3 && addJobs(node.number, queue)).run({ burst: true });
    assert.equal(visited.size, 3);
  });
  await admin('CALL queen_cluster.remove_node(2)');
  await until(() => worker.lines.includes('node 2: it has left the cluster'));
  isOver = true;
  await pushing;
  await until(() => seen.every((messages) => messages.length >= rounds));
  assert.deepEqual(seen, seen.map(() => range(rounds)));
});

test('a stopped node fails only its own calls, and gets the declarations when it is back', async (t) => {
  const cluster = createCluster(t, { mapInterval: HOUR });
  const [queue, log, partitions, seen] = [unique(), unique(), await names(), []];
  const see = ({ message }) => seen.push(message);
  await cluster.enqueue(queue, 0);
  await whileStopped('nodes[1]', async () => {
    await clusterWorker(t).work(queue, see).consume(log, see).start();
    for (const n of [1, 2, 3]) await cluster.enqueue(queue, n);
    await assert.rejects(cluster.push(log, 0, { partition: partitions[1] }), { code: '08001', message: /node 1/ });
    await until(() => seen.includes(3));
  });
  await until(() => cluster.map.members[1].probe().then(() => isUp(cluster, 1)));
  // A read replaces the proxy's broken connection to the node.
  await cluster.getJob(queue, '00000000-0000-7000-8000-000000000000');
  await cluster.push(log, 4, { partition: partitions[1] });
  await until(() => seen.length === 5);
  await until(async () => (await column(asShop(ports[1]),
    "SELECT options -> 'max_delivery_attempts' FROM queen.describe_queues($1)", queue))[0] === 25);
});

test('a worker that is stopped while a node is down records its outcomes when that is back', async (t) => {
  const [queue, running, release] = [unique(), gate(), gate()];
  const worker = clusterWorker(t, { timing: { slow: HOUR, stopAllowance: 0 } });
  await worker.work(queue, () => running.open() ?? release, { queueOptions }).start();
  await addJobs(1, queue);
  await running;
  await column(at(ports[1]), 'CHECKPOINT');
  let stopped;
  await whileStopped('nodes[1]', async () => {
    await until(() => !isUp(worker.loop, 1));
    release.open();
    stopped = worker.stop();
  });
  await stopped;
  assert.deepEqual(await column(asShop(ports[1]), "SELECT attempts FROM queen.list_jobs($1, 'completed')", queue), [1]);
});

test("a worker's cron rule is on one node, until it leaves the code", async (t) => {
  const queue = unique();
  const release = () => clusterWorker(t, { connection: at(PROXY) }).work(queue, () => {});
  const rules = () => admin('SELECT timer_key FROM queen_cluster.list_cron_rules($1)', queue);
  await release().cron(queue, 'yearly', '@yearly', 1).run({ burst: true });
  assert.deepEqual(await rules(), ['yearly']);
  await release().run({ burst: true });
  assert.deepEqual(await rules(), []);
});

test('a group that a node lacks is subscribed through the proxy', async (t) => {
  const [log, partitions, seen] = [unique(), await names(), gate()];
  await clusterWorker(t, { connection: at(PROXY) }).consume(log, seen.open, { group: 'g' }).start();
  await admin("SELECT queen_cluster.unsubscribe($1, 'g')", log);
  await admin("SELECT queen_cluster.push($1, '1', partition => $2)", log, partitions[1]);
  await seen;
  assert.deepEqual(await column(at(ports[0]), 'SELECT consumer_group FROM queen.list_groups($1)', log), ['g']);
});

test('a worker with only the consumer right starts before its queues exist', async (t) => {
  const [[queue, log], seen] = [await names(), []];
  for (const port of [...ports, PROXY]) await column(at(port), 'CREATE ROLE reader LOGIN');
  await admin("SELECT queen_cluster.grant_consumer('reader')");
  const see = ({ message }) => seen.push(message);
  const worker = clusterWorker(t, { connection: { ...at(PROXY), user: 'reader' } }).work(queue, see).consume(log, see);
  await worker.run({ burst: true });
  await worker.start();
  await admin("SELECT queen_cluster.enqueue($1, '1'), queen_cluster.push($2, '2')", queue, log);
  await until(() => seen.length === 2);
});

test('a tenant that the role has only on the proxy holds on the nodes', async (t) => {
  const [queue, seen, connection] = [unique(), [], { ...at(PROXY), user: 'guest' }];
  const tenant = '22222222-2222-2222-2222-222222222222';
  for (const port of [...ports, PROXY]) {
    await column(at(port), 'CREATE ROLE guest LOGIN; GRANT SET ON PARAMETER queen.tenant TO guest');
  }
  await admin(`ALTER ROLE guest SET queen.tenant = '${tenant}';
    SELECT queen_cluster.grant_producer('guest'), queen_cluster.grant_consumer('guest')`);
  await admin("SELECT queen_cluster.enqueue($1, '0')", queue);
  await createCluster(t, {}, connection).enqueue(queue, 1);
  await clusterWorker(t, { connection }).work(queue, (job) => job.node.transaction(async (tx) => {
    seen.push([job.message, (await tx.query('SHOW queen.tenant')).rows[0]['queen.tenant']]);
  })).run({ burst: true });
  assert.deepEqual(seen, [[1, tenant]]);
});

test("complete and ack take one statement on the application's own connection to the node", async (t) => {
  const [cluster, [queue, log], calls] = [createCluster(t), await names(), []];
  const settle = (method) => async (delivery) => {
    const on = (node) => connected(asShop(ports[node]), async (client) => {
      const send = client.query.bind(client);
      await send('BEGIN');
      await delivery[method](Object.assign(client, { query: (query) => calls.push(method) && send(query) }));
      await send('COMMIT');
    });
    await assert.rejects(on(1 - delivery.node.number), /is not on node/);
    calls.push(await on(delivery.node.number) ?? 'done');
  };
  await Promise.all([cluster.enqueue(queue, 1), cluster.push(log, 1)]);
  await clusterWorker(t).work(queue, settle('complete')).consume(log, settle('ack')).run({ burst: true });
  assert.deepEqual(calls.sort(), ['ack', 'ack', 'complete', 'complete', 'done', 'done']);
});

test('a hung proxy does not hold up the first message that a transaction sends', async (t) => {
  const [[queue, next], sent] = [await names(), gate()];
  const worker = clusterWorker(t, { connection: { ...asShop(), query_timeout: HOUR, connectionTimeoutMillis: HOUR } })
    .work(queue, ({ node }) => node.transaction((tx) => new Queen(tx).enqueue(next, 1))).work(next, sent.open);
  await worker.start();
  const { map } = worker.loop;
  map.timing = { ...map.timing, nodeTimeout: 1 };
  await whileHung('proxy', () => addJobs(0, queue).then(() => sent));
});

test('a call to a hung node ends, and is not repeated on another', async (t) => {
  const cluster = createCluster(t, { slow: 100 });
  const queue = unique();
  await cluster.declareQueue(queue, 'work');
  const toBoth = (n) => Promise.allSettled([cluster.enqueue(queue, n), cluster.enqueue(queue, n)]);
  await toBoth(1);
  const member = cluster.map.members[1];
  await member.probe();
  await whileHung('nodes[1]', async () => {
    // The proxy is too patient to notice.
    member.timing = { ...cluster.map.timing, nodeTimeout: 200 };
    assert.deepEqual((await toBoth(2)).map(({ reason }) => reason?.code).sort(), ['08006', undefined]);
    await toBoth(3);
    assert.deepEqual(await jobsOn(0, queue), [1, 2, 3, 3]);
    member.timing = cluster.map.timing;
  });
  await until(() => member.isUp);
});

test('a take that hangs holds up neither the other nodes nor a stop, and keeps to the concurrency', async (t) => {
  const [queue, started] = [unique(), []];
  const worker = clusterWorker(t, { concurrency: 1, stopTimeout: HOUR, timing: { slow: 100, stopAllowance: 0 } });
  worker.work(queue, ({ node }) => new Promise((end) => { started.push({ node, end }); }), { queueOptions });
  await worker.start();
  const [, [member, loop]] = worker.loop.loops;
  await addJobs(1, queue, 3);
  await until(() => started[0]);
  await whileHung('nodes[1]', async () => {
    started[0].end();
    await addJobs(0, queue);
    await until(() => started[1]);
  });
  // On a slow machine, another statement may have hung in place of the take.
  await until(() => !loop.server.isStalled && !loop.reserved);
  assert.deepEqual(started.map(({ node }) => node.number), [1, 0]);
  started[1].end();
  await until(() => started[2]);
  await whileHung('nodes[1]', async () => {
    member.timing = { ...member.timing, nodeTimeout: 200 };
    member.endProbe();
    started[2].end();
    await assert.rejects(worker.stop(), /1 outcome\(s\) could not be recorded/);
  });
});

for (const [node, how] of [[0, 'a new connection'], [1, 'a list of hosts'], [0, 'a moving address']]) {
  test(`a job that runs during a failover with ${how} ends on the new primary, in one attempt`, async (t) => {
    const primary = `site.servers[${ports[node] - 5432}]`;
    const standby = await site(`${primary}.backup(standby=True)`);
    await site('site.servers[-1].start()');
    const addNode = (connection) => admin('SELECT queen_cluster.add_node($1, $2)', node, connection);
    if (how === 'a list of hosts') {
      await addNode(`host=${host},${host} port=${standby},${ports[node]} dbname=app target_session_attrs=read-write`);
      // Not even the first call goes to the standby.
      const { map } = createCluster(t);
      await map.load();
      await map.members[node].execute(sql`SELECT pg_current_wal_lsn()`);
    }
    const [cluster, queue, running, release] = [createCluster(t), (await names())[node], gate(), gate()];
    const worker = clusterWorker(t).work(queue, () => running.open() ?? release, { queueOptions });
    await worker.start();
    const ids = [await cluster.enqueue(queue, 1, { key: 'k' })];
    await running;
    // A take need not wait for its commit to be flushed.
    await column(at(ports[node]), 'CHECKPOINT');
    await site(`site.servers[-1].promote_after(${primary})`);
    if (how === 'a moving address') {
      // The old primary keeps the clients' connections, and never learns that it has been replaced.
      const { epoch } = cluster.map.members[node];
      await during('proxy.stop()', 'proxy.start()', async () => {
        fs.symlinkSync(`.s.PGSQL.${standby}`, `${host}/moving`);
        fs.renameSync(`${host}/moving`, `${host}/.s.PGSQL.${ports[node]}`);
      });
      await until(() => [cluster, worker.loop].every(({ map }) => +map.members[node].epoch > +epoch));
    } else {
      await site(`${primary}.stop()`);
    }
    ports[node] = standby;
    if (how === 'a new connection') await addNode(dsn(standby));
    release.open();
    ids.push(await until(() => cluster.enqueue(queue, 2, { key: 'k' }).catch(({ code }) => assert.match(code, /^08/))));
    await until(async () => (await column(asShop(standby),
      "SELECT message_id FROM queen.list_jobs($1, 'completed') WHERE attempts = 1", queue)).length === ids.length);
  });
}

// A hook of the file would run only when nothing keeps the process alive.
test('the servers stop', async () => {
  child.stdin.end();
  assert.deepEqual(await once(child, 'exit'), [0, null]);
});
