const assert = require('node:assert/strict');
const { createCipheriv, createDecipheriv, randomBytes } = require('node:crypto');
const { test } = require('node:test');
const { inspect } = require('node:util');
const { Client } = require('pg');
const { Postpone, Queen, Retry, Worker } = require('pg-queen');
const { assertEnqueued, assertNotEnqueued, runJobs, withRollback } = require('pg-queen/testing');
const {
  column, createRole, createWorker, gate, inTransaction, lag, logQueue, pool, queen, rows, value, warningsOf, workQueue,
} = require('./support');

const aes = () => ({
  name: 'aes',
  key: randomBytes(32),
  encode(data) {
    const nonce = randomBytes(12);
    const cipher = createCipheriv('aes-256-gcm', this.key, nonce);
    return Buffer.concat([nonce, cipher.update(data), cipher.final(), cipher.getAuthTag()]);
  },
  decode(data) {
    const cipher = createDecipheriv('aes-256-gcm', this.key, data.subarray(0, 12)).setAuthTag(data.subarray(-16));
    return Buffer.concat([cipher.update(data.subarray(12, -16)), cipher.final()]);
  },
});
const codec = aes();
const remote = { name: 'aes', encode: async (data) => codec.encode(data), decode: async (data) => codec.decode(data) };
const secret = new Queen(pool, { codec });
const envelope = (text, own = codec) => ({ queen_codec: 'aes', json: own.encode(text).toString('base64') });
const burst = { burst: true };

for (const [kind, own] of [['a synchronous', codec], ['an asynchronous', remote]]) {
  test(`with ${kind} codec, everything arrives, and no statement has plaintext`, async (t) => {
    const [queue, log, yearly] = [await workQueue(), await logQueue(), await workQueue()];
    const user = await createRole('producer', 'consumer');
    const client = new Queen({ user, codec: own });
    t.after(() => client.close());
    const { mock } = t.mock.method(Client.prototype, 'query');
    const messages = [{ text: 'hunter2 👑' }, Buffer.from('hunter2'), null, Buffer.alloc(0), envelope('1')];
    const ids = [];
    for (const message of messages) {
      ids.push(await inTransaction((tx) => client.using(tx).enqueue(queue, message)));
      await client.push(log, message);
    }
    ids.push(...await client.enqueueMany(queue, messages), ...await client.enqueueMany(queue, messages, () => ({})));
    await client.pushMany(log, messages);
    await client.push(log, 'hunter2', { delay: '1 day' });
    await client.enqueue(yearly, 'hunter2', { delay: '1 day' });
    await client.declareCron(yearly, 'client', '@yearly', 'hunter2');

    const [jobs, singles, batches] = [new Map(), [], []];
    await createWorker(t, { codec: own, connection: { user } })
      .work(queue, (job) => {
        jobs.set(job.id, job.message);
        return job.message ? 'hunter2' : inTransaction((tx) => job.complete(tx, 'hunter2'));
      })
      .consume(log, ({ message }) => singles.push(message))
      .consumeBatch(log, (all) => batches.push(...all.map(({ message }) => message)), { group: 'batches' })
      .cron(yearly, 'worker', '@yearly', Buffer.from('hunter2'))
      .run(burst);
    assert.deepEqual([singles, batches], [[...messages, ...messages], [...messages, ...messages]]);
    for (const [i, id] of ids.entries()) {
      const { message, result } = await client.getJob(queue, id);
      assert.deepEqual([jobs.get(id), message, result], [messages[i % 5], messages[i % 5], 'hunter2']);
    }
    const rules = await column('SELECT message FROM queen.list_cron_rules($1)', yearly);
    assert.deepEqual(rules.map((rule) => Object.keys(rule)), [['json', 'queen_codec'], ['bytes', 'queen_codec']]);
    assert.doesNotMatch(JSON.stringify(mock.calls.map((call) => call.arguments)), /hunter2|aHVudGVy/);
  });
}

test('what cannot be decoded is a dead letter at once, harms nothing else, and runs with its key', async (t) => {
  const [queue, log, other] = [
    await workQueue({ encrypted: false }), await logQueue({ encrypted: false, max_deliveries: 1 }), aes(),
  ];
  const bad = [
    envelope('"late"', other), { ...envelope('1'), queen_codec: 'aes2' }, { queen_codec: 'aes', bytes: '***' },
    envelope('hunter2'), envelope(Buffer.from([34, 255, 34])),
  ];
  const plain = { ...envelope('1'), more: true };
  const ids = await queen.enqueueMany(queue, [envelope('1'), ...bad, plain]);
  await queen.pushMany(log, [envelope('1'), ...bad, plain]);
  const [jobs, messages, errors] = [[], [], []];
  const collect = (seen) => (all) => seen.push(...all.map(({ message }) => message));
  const run = (own) => createWorker(t, { codec: own, onError: (error) => errors.push(error) })
    .workBatch(queue, collect(jobs)).consumeBatch(log, collect(messages)).run(burst);
  await run(codec);
  assert.deepEqual([jobs, messages, await lag(log), errors.length], [[1, plain], [1, plain], 0, 10]);
  for (const [i, stored] of bad.entries()) {
    const { state, attempts, message, lastError } = await secret.getJob(queue, ids[i + 1]);
    assert.deepEqual([state, attempts, message], ['dead', 1, stored]);
    assert.match(lastError, /^could not decode the message with codec "aes2?": /);
    assert.doesNotMatch(lastError, /hunter2/);
  }
  await rows("SELECT queen.retry_dead($1, before => 'infinity')", queue);
  await run(undefined);
  assert.match(errors.at(-1).message, /no codec is configured/);
  await rows("SELECT queen.retry_dead($1, before => 'infinity')", queue);
  await run(other);
  assert.deepEqual(jobs, [1, plain, 'late']);
});

test('the text of an error of decode reaches onError, and not the server', async (t) => {
  const [queue, error, causes] = [await workQueue(), new RangeError('bad key hunter2'), []];
  const id = await secret.enqueue(queue, 1);
  const broken = { ...codec, decode: () => Promise.reject(error) };
  await createWorker(t, { codec: broken, onError: ({ cause }) => causes.push(cause) }).work(queue, () => {}).run(burst);
  assert.match((await queen.getJob(queue, id)).lastError, /"aes": decode threw an instance of RangeError$/);
  assert.deepEqual(causes, [error]);
});

test('decode can ask for a retry or a postponement', async (t) => {
  for (const [signal, attempts] of [[new Retry('1 h', 'no keys'), 1], [new Postpone('1 h', 'no keys'), 0]]) {
    const [queue, log] = [await workQueue(), await logQueue()];
    const down = { ...codec, decode: () => Promise.reject(signal) };
    const id = await secret.enqueue(queue, 1);
    await secret.push(log, 1);
    await createWorker(t, { codec: down }).work(queue, () => {}).consume(log, () => {}).run(burst);
    const job = await new Queen(pool, { codec: down }).getJob(queue, id);
    assert.deepEqual([job.attempts, job.message.queen_codec, await lag(log)], [attempts, 'aes', 1]);
    assert.match(job.lastError, /no keys/);
    assert.ok(job.runAt - job.createdAt >= 3600e3);
  }
});

test('a codec that hangs does not keep a worker from stopping, and costs no attempt', async (t) => {
  const [queue, decoding, encoding] = [await workQueue(), gate(), gate()];
  const hang = (began) => () => new Promise(() => { began.open(); });
  const options = { stopTimeout: 0, codec: { name: 'aes', encode: hang(encoding), decode: hang(decoding) } };
  const starting = createWorker(t, options).work(queue, () => {}).cron(queue, 'yearly', '@yearly', 1);
  await Promise.all([starting.start(), encoding.then(() => starting.stop())]);

  const id = await secret.enqueue(queue, 1, { maxAttempts: 1 });
  const worker = createWorker(t, options).work(queue, () => {});
  await Promise.all([worker.start(), decoding.then(() => worker.stop())]);
  const { state, attempts } = await queen.getJob(queue, id);
  assert.deepEqual([state, attempts], ['ready', 0]);
});

test('only null from encode stores plaintext', async (t) => {
  const queue = await workQueue();
  const enqueue = (encode) => new Queen(pool, { codec: { ...codec, encode } }).enqueue(queue, 'plain');
  for (const encode of [() => {}, async () => 'text']) await assert.rejects(enqueue(encode), /return bytes or null/);
  const id = await enqueue(() => null);
  const worker = createWorker(t, { codec: { ...codec, encode: () => Promise.reject(new Error('no keys')) } });
  await worker.work(queue, () => 'hunter2').run(burst);
  const { state, message, result } = await queen.getJob(queue, id);
  assert.deepEqual([state, message, result], ['completed', 'plain', null]);
  assert.match(worker.lines.join(), /without its result: no keys/);
});

test('a codec that is incomplete or misplaced is refused, and a client does not show its key', () => {
  const slips = [
    () => new Queen(pool, codec), () => new Queen(codec), () => new Queen(pool, { codec: 'hunter2' }),
    () => new Queen({ host: 'localhost', codecs: codec }), () => new Worker({ connection: { codec } }),
    () => new Worker({ codec: { ...codec, name: '' } }),
  ];
  for (const slip of slips) assert.throws(slip, (error) => error instanceof TypeError && !/hunter2/.test(error));
  assert.doesNotMatch(inspect(new Queen(pool, { codec: { ...codec, key: 'hunter2' } }), { depth: 9 }), /hunter2/);
});

test('close waits for a call that is being encoded', async () => {
  const [queue, own] = [await workQueue(), new Queen({ codec: remote })];
  const [id] = await Promise.all([own.enqueue(queue, 1), own.close()]);
  assert.equal((await secret.getJob(queue, id)).message, 1);
});

test('a cron rule keeps its next time although its ciphertext changes', async (t) => {
  const queue = await workQueue();
  const declare = async () => {
    await createWorker(t, { codec }).work(queue, () => {}).cron(queue, 'rule', '@every 24h', 1).run(burst);
    return value('SELECT next_at::text FROM queen.list_cron_rules($1)', queue);
  };
  assert.equal(await declare(), await declare());
});

test('the helpers for tests decode', (t) => withRollback(pool, async (tx) => {
  const [queue, warnings] = [await workQueue(), warningsOf(t)];
  const message = { to: ['ada', 'grace'], n: 1 };
  const id = await secret.using(tx).enqueue(queue, message);
  await assertEnqueued(tx, queue, { to: ['grace'] }, { codec });
  await assertNotEnqueued(tx, queue, { to: ['alan'] }, { codec });
  await assertNotEnqueued(tx, queue, { n: 1 });
  assert.match(warnings.join(), /needs its codec/);
  assert.deepEqual(await runJobs(tx, new Worker({ codec }).work(queue, (job) => job.message.n)),
    [{ queue, id, message, outcome: 'completed', result: 1 }]);
}));

test('a client without a codec uses that of the worker, but only in its handlers', async (t) => {
  const [queue, next, warnings] = [await workQueue(), await workQueue({ encrypted: false }), warningsOf(t)];
  const [sent, finish, plain] = [gate(), gate(), new Queen(pool, { codec: null })];
  await secret.enqueue(queue, 'first');
  const running = createWorker(t, { codec }).work(queue, async (job) => {
    await queen.enqueue(next, 1);
    await inTransaction((tx) => queen.using(tx).enqueueMany(next, [2]));
    await inTransaction((tx) => plain.using(tx).enqueue(next, 'opted out'));
    await new Queen(pool, { codec: { ...codec, name: 'own' } }).enqueue(next, 3);
    sent.open((await queen.getJob(queue, job.id)).message);
    await finish;
  }).run(burst);
  const seen = await sent;
  await queen.enqueue(next, 'outside');
  finish.open();
  await running;
  const stored = await column('SELECT message FROM queen.list_jobs($1)', next);
  assert.deepEqual(stored.map((one) => one.queen_codec ?? one).sort(), ['aes', 'aes', 'opted out', 'outside', 'own']);
  assert.deepEqual([seen, warnings], ['first', []]);
});
