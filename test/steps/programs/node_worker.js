// The shop's handlers, with node-postgres.
const { inspect } = require('node:util');
const { Pool } = require('pg');
const { Cancelled, Queen, Worker } = require('pg-queen');
const interpret = require('./interpreter');

const pool = new Pool();
const queen = new Queen(pool);
const worker = new Worker();

class Unavailable extends Error {
  name = 'Unavailable';
}

const query = async (text, ...values) => (await pool.query({ text, values, rowMode: 'array' })).rows.flat();
const isUp = async (order, service, detail) => (await query('SELECT call_service($1, $2, $3)', order, service, detail))[0];
const book = (order, what, client) => client.query('SELECT book($1, $2)', [order, what]);

async function call(order, service, detail) {
  if (!await isUp(order, service, detail)) throw new Unavailable(`${service} is down`);
}

async function act(job, what, client) {
  await book(job.message, what, client);
  await call(job.message, what, job.stepKey());
}

const perform = (job, what, name = what, options = {}) => (
  job.transaction(name, (client) => act(job, what, client), { using: pool, ...options }));

async function pay(order, what, client) {
  await client.query('BEGIN');
  await book(order, what, client);
  await client.query('COMMIT');
  await call(order, 'receipt');
}

worker.work('commit_in_step', (job) => job.transaction('charge', (client) => pay(job.message, 'charge', client), { using: pool }));

worker.work('step_in_transaction', async (job) => {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    await job.step('charge', () => act(job, 'charge', client), { transaction: client });
    await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.release();
  }
});

const credit = (job, client) => pay(job.message, 'credit', client);
worker.work('credit', credit, { transaction: pool });
worker.consume('events', credit, { group: 'billing', transaction: pool });

worker.work('credit_in_step', async (job, client) => {
  await book(job.message, 'credit', client);
  await job.step('receipt', () => call(job.message, 'receipt'));
}, { transaction: pool });

worker.work('checkout', async (job) => {
  await perform(job, 'charge');
  await perform(job, 'ship');
});

worker.work('wait_in_step', (job) => job.transaction('charge', async (client) => {
  await book(job.message, 'charge', client);
  await job.sleep('cooling off', '1 day');
  await book(job.message, 'receipt', client);
}, { using: pool }));

worker.work('caught_wait', async (job) => {
  await job.sleep('cooling off', '1 day').catch(() => {});
  await perform(job, 'ship');
});

worker.work('polling', async (job) => {
  for (let n = 0; ; n++) {
    try {
      if (await job.step(`ask ${n}`, () => isUp(job.message, 'export'))) break;
      await job.sleep(`nap ${n}`, '1 day');
    } catch {
      continue;
    }
  }
  await perform(job, 'download');
});

worker.work('guard_clause', async (job) => {
  if ((await query('SELECT is_charged($1)', job.message))[0]) return;
  await perform(job, 'charge');
  if (await job.waitForSignal('approval')) await perform(job, 'ship');
});

worker.work('result_types', async (job) => {
  const show = (value) => inspect(value, { breakLength: Infinity, compact: true });
  const quote = await job.step('quote', async () => {
    const made = [new Date(), { total: 9.9 }, undefined, '2001-02-03'];
    await call(job.message, 'made', show(made));
    return made;
  });
  await call(job.message, 'seen', show(quote));
  await job.sleep('cooling off', '1 day');
});

worker.work('compensation', async (job) => {
  await perform(job, 'charge');
  try {
    await perform(job, 'ship');
  } catch (error) {
    if (error.name !== 'Unavailable') throw error;
    await perform(job, 'refund');
  }
  await job.sleep('cooling off', '1 day');
});

worker.work('plain_refund', async (job) => {
  try {
    await perform(job, 'ship');
  } catch {
    await job.step('refund', () => call(job.message, 'refund'));
  } finally {
    await call(job.message, 'unwinding');
  }
});

worker.work('three_tries', async (job) => {
  for (let n = 0; n < 3; n++) {
    try {
      return await perform(job, 'ship');
    } catch (error) {
      if (error.name !== 'Unavailable') throw error;
    }
  }
  await perform(job, 'refund');
  await job.sleep('cooling off', '1 day');
});

worker.work('alerting', async (job) => {
  try {
    await perform(job, 'ship');
  } catch (error) {
    await perform(job, 'alert');
    await job.sleep('cooling off', '1 day');
    throw error;
  }
});

const fulfil = (job) => job.cancellable(async () => {
  await perform(job, 'charge');
  await job.waitForSignal('approval');
  await perform(job, 'ship');
});
worker.work('no_cleanup', fulfil);

worker.work('cleanup', async (job) => {
  try {
    await fulfil(job);
  } catch (error) {
    if (!(error instanceof Cancelled)) throw error;
    await perform(job, 'refund');
  }
});

worker.work('hasty', (job) => perform(job, 'charge', 'charge', { timeLimit: 200 }));
worker.work('single_charge', (job) => perform(job, 'charge', 'charge', { maxAttempts: 1 }));

worker.work('pages', async (job) => {
  for (let page = 0; page < 6; page++) await perform(job, `page ${page}`);
});

worker.work('long_replay', async (job) => {
  for (let chapter = 0; chapter < 30; chapter++) {
    for (let page = 0; page < 10; page++) await job.step(`page ${chapter}.${page}`, () => page);
    await job.sleep(`nap ${chapter}`, '1 day');
  }
});

worker.work('siblings', async (job) => {
  try {
    await Promise.all([perform(job, 'charge'), perform(job, 'ship')]);
  } finally {
    await call(job.message, 'unwinding');
  }
});

worker.work('branches', (job) => Promise.all([
  job.waitForSignal('approval').then(() => perform(job, 'ship')),
  job.waitForSignal('payment').then(() => perform(job, 'receipt')),
  job.sleep('patience', 200).then(() => perform(job, 'remind')),
]));

worker.work('reminder', async (job) => {
  for (let n = 1; !await job.waitForSignal('approval', { timeout: '1 day' }); n++) await perform(job, 'remind', `remind ${n}`);
  await perform(job, 'ship');
});

worker.work('two_items', async (job) => {
  await perform(job, await job.waitForSignal('item'), 'first');
  await job.sleep('cooling off', '1 day');
  await perform(job, await job.waitForSignal('item'), 'second');
});

worker.work('approval', async (job) => {
  const [name] = await query('TABLE deployments');
  await perform(job, `approved: ${JSON.stringify(await job.waitForSignal(name))}`);
});

worker.work('split', async (job) => {
  const parts = await query('SELECT part FROM parts WHERE "order" = $1', job.message);
  const ended = await job.children('parts', parts.map((message) => ({ queue: 'part', message })));
  await perform(job, `${ended.filter(({ state }) => state === 'completed').length} of ${ended.length} parts`);
});

worker.work('part', async (job, client) => {
  await book(job.message, 'part', client);
  if (!await isUp(job.message, 'part')) job.fail('a bad part');
}, { transaction: pool });

const onCode = (code, answer) => (error) => (error.code === code ? answer() : Promise.reject(error));

async function settle(job) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    await book(job.message, 'settle', client);
    await call(job.message, 'work');
    const outcome = await job.complete(client, 'settled').then(() => 'completed', onCode('QN001', () => job.signal.reason.kind));
    await client.query('COMMIT').catch(onCode('23514', () => {}));
    await call(job.message, 'outcome', outcome);
  } finally {
    client.release(true);
  }
}
worker.work('settle', settle).work('settle_late', settle);

worker.work('webhook', ({ message: { queue, id, key, name, value, keep, missing_ok: missingOk } }) => (
  queen[key ? 'signalByKey' : 'signalJob'](queue, key ?? id ?? undefined, name, value ?? undefined, { keep, ...(missingOk && { missingOk }) })
    .catch(onCode('42704', () => 'refused'))));
worker.work('forget', ({ message }) => queen.forgetFailure(...message));
worker.work('count_steps', async ({ message }) => (await queen.listSteps(...message)).length);
worker.work('place_order', ({ message }) => queen.enqueue('approval', message, { dedupKey: message }));
worker.work('place_flow', ({ message }) => queen.enqueueFlow([
  { queue: 'part', message, name: 'part' },
  { queue: 'checkout', message, needs: ['part'], dedupKey: message },
]));
worker.work('generated', (job) => interpret(job, pool));

module.exports = worker;
