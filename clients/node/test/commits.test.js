// What a worker tells the server of its handler's commits. test/failover lets the server lose them.
const assert = require('node:assert/strict');
const { test } = require('node:test');
const { OwnCommits } = require('../dist/worker/own-commits');

const names = (json = '{}') => (JSON.parse(json).steps ?? []).map(({ step }) => step);

async function saved(...steps) {
  const commits = new OwnCommits({ lease: 'lease', server_run: 'run' });
  for (const step of steps) await commits.saving({ step }, async () => true);
  return commits;
}

test('a name has no lone surrogate, which jsonb refuses', async () => {
  assert.deepEqual(names((await saved('a\ud800')).json), ['a\ufffd']);
});

test('a refused step vouches for nothing', async () => {
  const commits = await saved('a');
  await commits.saving({ step: 'b' }, async () => false);
  assert.deepEqual(names(commits.json), ['a', 'b']);
});

test('a step that is tried again builds on the same as at first', async () => {
  const commits = await saved('a', 'b', 'c');
  assert.deepEqual([...'abcd'].map((step) => names(commits.receiptFor(step).committed)), [[], ['a'], ['b'], ['c']]);
});

test('a step whose commit has failed is not missed', async () => {
  const commits = await saved('a', 'b');
  commits.forget('b');
  assert.deepEqual(names(commits.json), ['a']);
});

test('an ack builds only on lower ones', async () => {
  const commits = await saved();
  const earlier = [0, 0, 5, 5, 3, 6].map((offset) => JSON.parse(commits.acking(offset).committed ?? '{}').acked);
  assert.deepEqual(earlier, [undefined, undefined, 0, 0, 0, 5]);
});
