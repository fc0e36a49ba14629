// Numbers that a float would change arrive, and are sent on, with all their digits.
const assert = require('node:assert/strict');
const { test } = require('node:test');
const { ExactNumber, Queen } = require('pg-queen');
const { parse, stringify } = require('../dist/json');
const { column, createWorker, logQueue, pool, queen, reaches, rows, value, workQueue } = require('./support');

const TEXT = '[1234567890123456789, 1.000000000000000001, 0.1, 7]';
const NUMBERS = [1234567890123456789n, new ExactNumber('1.000000000000000001'), 0.1, 7];

test('only a number whose float prints as another value changes its type', () => {
  const floats = [
    '0', '-0.0', '1.10', '0.30000000000000004', '9007199254740992', '1e21', '1000000000000000000000', '1.5E+3',
    '5e-324', '1.7976931348623157e308', '0.00000000000000000001', '1.00000000000000000000', '0e999',
  ];
  for (const text of floats) assert.deepEqual(parse(`[${text},9007199254740993]`), [Number(text), 9007199254740993n]);
  for (const text of ['9007199254740993', '-12345678901234567', `1${'0'.repeat(400)}`]) {
    assert.equal(parse(text), BigInt(text));
  }
  for (const text of ['900719925474099.3e1', '-0.10000000000000001', '1e400', '1E-400', '9007199254740993.0']) {
    assert.equal(stringify(parse(`{"a":\n${text}}`)), `{"a":${text}}`);
    assert.throws(() => parse(text) + 1, /a float would change/);
  }
});

test('strings, odd keys and deep nesting beside such a number stay as they are', () => {
  const text = '{"__proto__":9007199254740993,"a\\\\":" 9007199254740993\\",9007199254740993","b":[9007199254740993]}';
  assert.equal(stringify(parse(text)), text);
  assert.equal(parse(`[9007199254740993,${'['.repeat(20_000)}${']'.repeat(20_000)}]`)[0], 9007199254740993n);
  assert.throws(() => new ExactNumber('1,"admin":true'), TypeError);
});

test('they keep their digits in messages, headers, steps, signals, results and listings', async (t) => {
  const [queue, log, seen] = [await workQueue(), await logQueue(), []];
  await rows('SELECT queen.push($1, $2, headers => $3)', log, TEXT, `{"n": ${TEXT}}`);
  let id;
  await createWorker(t).consumeBatch(log, async ([{ message, headers }]) => {
    seen.push(message, headers.n);
    id = await queen.enqueue(queue, message, { headers });
    await queen.signalJob(queue, id, 'go', message);
  }, { maxPartitions: 2 }).run({ burst: true });
  await createWorker(t).work(queue, async (job) => {
    seen.push(job.headers.n, await job.step('a', () => job.message), await job.waitForSignal('go'));
    seen.push(...(await queen.listSteps(queue, id)).map(({ result }) => result));
    return job.message;
  }).run({ burst: true });
  const job = await reaches(queue, id, 'completed');
  assert.deepEqual([...seen, job.message, job.result], Array(9).fill(NUMBERS));
  assert.equal(await value('SELECT result::text FROM queen.get_job($1, $2)', queue, id), TEXT);
  assert.deepEqual(await rows('SELECT $1::bigint::text AS a, $2::numeric::text AS b', ...NUMBERS.slice(0, 2)),
    [{ a: '1234567890123456789', b: '1.000000000000000001' }]);
});

test('so they do in a cron rule, and through a codec', async (t) => {
  const [queue, secret] = [await workQueue(), await workQueue()];
  await createWorker(t).work(queue, () => {}).cron(queue, 'rule', '@yearly', NUMBERS).run({ burst: true });
  assert.deepEqual(await column('SELECT message::text FROM queen.list_jobs($1)', queue), [TEXT]);
  const client = new Queen(pool, { codec: { name: 'same', encode: (data) => data, decode: (data) => data } });
  assert.deepEqual((await client.getJob(secret, await client.enqueue(secret, NUMBERS))).message, NUMBERS);
});
