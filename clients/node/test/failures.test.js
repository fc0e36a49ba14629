const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Postpone, Retry } = require('pg-queen');
const { aborted, createWorker, logQueue, queen, workQueue } = require('./support');

test('onError gets the Error of every failed attempt, and its own failure changes nothing', async (t) => {
  const [queue, log] = [await workQueue({ retry_delay: 0 }), await logQueue()];
  const error = new RangeError('no');
  const id = await queen.enqueue(queue, 1, { maxAttempts: 2 });
  const [, second] = await queen.pushMany(log, [0, 1], { partition: 'p' });
  const seen = { [queue]: [], [log]: [] };
  const onError = async (thrown, failure) => {
    seen[failure.queue].push(thrown === error && failure);
    throw new Error('the tracker is down');
  };
  let offset;
  const worker = createWorker(t, { onError }).work(queue, () => Promise.reject(error)).consumeBatch(log, ([, last]) => {
    offset = last.offset;
    last.fail(error);
  });
  await worker.run({ burst: true });
  assert.deepEqual(seen, {
    [queue]: [{ queue, id, attempt: 1, isLast: false }, { queue, id, attempt: 2, isLast: true }],
    [log]: [{ queue: log, group: 'default', partition: 'p', offset, id: second, attempt: 1, isLast: true }],
  });
  assert.match((await queen.getJob(queue, id)).lastError, /^RangeError: no/);
  assert.match(worker.lines.join(), /onError has failed: Error: the tracker is down/);
});

test('onError also sees the failures that no middleware can, but no postponement', async (t) => {
  const ways = [
    [['SyntaxError'], () => {}, { parse: JSON.parse }],
    [['Interruption'], (job) => aborted(job.signal), { timeout: 1 }],
    [['URIError'], (job) => job.retry('1 h', new URIError())],
    [['Error'], (job) => job.fail('a text')],
    [['Retry'], () => Promise.reject(new Retry('1 h'))],
    [[], () => Promise.reject(new Postpone('1 h'))],
  ];
  const names = new Map();
  const worker = createWorker(t, { onError: (error, { queue }) => names.get(queue).push(error.name) });
  for (const [, handler, options] of ways) {
    const queue = await workQueue({ retry_delay: '1 h' });
    names.set(queue, []);
    await queen.enqueue(queue, 'no JSON');
    worker.work(queue, handler, options);
  }
  await worker.run({ burst: true });
  assert.deepEqual([...names.values()], ways.map(([expected]) => expected));
});
