const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { dirname, join } = require('node:path');
const { after, test } = require('node:test');
const { queen, reaches, rows, until, workQueue } = require('./support');

const root = dirname(require.resolve('pg-queen/package.json'));
const project = mkdtempSync(join(tmpdir(), 'pg-queen-'));
mkdirSync(join(project, 'node_modules'));
symlinkSync(root, join(project, 'node_modules', 'pg-queen'));
after(() => rmSync(project, { recursive: true }));

function work(t, file, source, { env = {}, args = [] } = {}) {
  writeFileSync(join(project, file), source);
  const child = spawn(process.execPath, [join(root, 'dist', 'cli.js'), 'work', file, ...args],
    { cwd: project, env: { ...process.env, ...env } });
  t.after(() => child.kill('SIGKILL'));
  child.log = '';
  child.stderr.on('data', (data) => { child.log += data; });
  child.ended = once(child, 'close').then(([status]) => status);
  return child;
}

test('run() ends the process for a handler that outlasts its stop, but only after all workers', async (t) => {
  const [deaf, slow] = [await workQueue(), await workQueue()];
  const [, id] = [await queen.enqueue(deaf, 1), await queen.enqueue(slow, 1)];
  const child = work(t, 'two.mjs', `
    import { setTimeout as sleep } from 'node:timers/promises';
    import { Worker } from 'pg-queen';
    const hasty = new Worker({ stopTimeout: 0 }).work('${deaf}', () => console.error('deaf') ?? sleep(3_600_000)).run();
    const patient = new Worker({ stopTimeout: '1 hour' }).work('${slow}', async () => {
      console.error('slow');
      await hasty;
      await sleep(2000);
    });
    await patient.run();
    await sleep(3_600_000);`);
  await until(() => /^deaf/m.test(child.log) && /^slow/m.test(child.log));
  child.kill('SIGTERM');
  assert.equal(await child.ended, 0);
  await reaches(slow, id, 'completed');
  assert.match(child.log, /ending the process/);
});

test('the command runs an ES module, finishes its job after SIGTERM, and exits with 0', async (t) => {
  const queue = await workQueue();
  const id = await queen.enqueue(queue, 1);
  const child = work(t, 'worker.mjs', `
    import { once } from 'node:events';
    import { Worker } from 'pg-queen';
    import { runJobs } from 'pg-queen/testing';
    setInterval(() => {}, 1000);
    export default new Worker({ stopTimeout: '1 hour' }).work('${queue}', async () => {
      const signalled = once(process, 'SIGTERM');
      console.error('working');
      await signalled;
      return typeof runJobs;
    });`, { env: { PGAPPNAME: '' } });
  await until(() => child.log.includes('working'));
  assert.match(child.log, new RegExp(`worker started on ${queue}`));
  await until(async () => (await rows(
    'SELECT FROM pg_stat_activity WHERE application_name LIKE $1', `pg-queen %:${child.pid}`)).length > 0);
  child.kill('SIGTERM');
  assert.equal(await child.ended, 0);
  assert.equal((await queen.getJob(queue, id)).result, 'function');
});

test('a burst works off the chosen queues, also what its handlers add, and ends', async (t) => {
  const [first, second, other] = [await workQueue(), await workQueue(), await workQueue()];
  await queen.enqueueMany(first, [1, 2, 3]);
  const [{ database }] = await rows('SELECT current_database() AS database');
  const untouched = await queen.enqueue(other, 1);
  const source = `
    const { Queen, Worker } = require('pg-queen');
    module.exports = new Worker()
      .work('${second}', (job) => console.error('done', job.message))
      .work('${first}', (job) => new Queen({ database: '${database}' }).enqueue('${second}', job.message))
      .work('${other}', () => {});`;
  const args = ['--burst', '-q', first, '-q', second, '-c', '1', '--stop-timeout', '60'];
  const child = work(t, 'burst.cjs', source, { args: [...args, '-d', database], env: { PGDATABASE: 'missing' } });
  assert.equal(await child.ended, 0);
  assert.deepEqual(child.log.match(/done \d/g), ['done 1', 'done 2', 'done 3']);
  assert.equal((await queen.getJob(other, untouched)).state, 'ready');
  assert.equal(await work(t, 'burst.cjs', source, { args: ['-c', 'many'] }).ended, 2);
});

test('the command says why it cannot start', async (t) => {
  const empty = work(t, 'empty.cjs', 'module.exports = {};');
  const source = "exports.default = new (require('pg-queen').Worker)().work('jobs', () => {});";
  const unconnected = work(t, 'compiled.cjs', source, { env: { PGHOST: project } });
  assert.deepEqual([await empty.ended, await unconnected.ended], [1, 3]);
  assert.match(empty.log, /must export a Worker/);
  assert.match(unconnected.log, /^pg-queen: cannot connect to the database: connect ENOENT/);
});

test('a job that kills the process does not make a dead letter of one that ran beside it', async (t) => {
  const queue = await workQueue({ max_delivery_attempts: 2 });
  const [innocent, poison] = await queen.enqueueMany(queue, ['innocent', 'poison']);
  // As after a crash: the first attempts have timed out.
  await rows("SELECT queen.change_visibility(message_id, receipt, '0') FROM queen.dequeue($1, 2)", queue);
  const child = work(t, 'poison.cjs', `
    const { Worker } = require('pg-queen');
    module.exports = new Worker().work('${queue}', async (job) => {
      if (job.message === 'poison') process.exit(9);
      await new Promise((resolve) => setTimeout(resolve, 300));
    });`);
  assert.equal(await child.ended, 9);
  assert.equal((await queen.getJob(queue, innocent)).state, 'completed');
  await reaches(queue, poison, 'running');
});
