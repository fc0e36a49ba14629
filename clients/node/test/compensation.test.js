// Cancellation, changed code, the limits of a step, and the way after a failure.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const { createServer } = require('node:http');
const { test } = require('node:test');
const { setImmediate: nextTurn } = require('node:timers/promises');
const { Cancelled, Postpone, Retry, StepTimeout, Waiting, Worker } = require('pg-queen');
const { runJobs, withRollback } = require('pg-queen/testing');
const { aborted, gate, needs, pool, queen, range, reaches, unique } = require('./support');
const { simulate, start, write } = require('./step-support');

const fail = (error = new Error('declined')) => { throw error; };
const ignore = () => {};
const quietly = { throwErrors: false };

/** The calls of a function of queen that a test's transaction makes from now on. */
function callsOf(t, tx) {
  const { mock } = t.mock.method(tx, 'query');
  return (name) => mock.calls.map((call) => call.arguments[0]).filter(({ text }) => text?.includes(`queen.${name}(`));
}

const order = (ran) => async (job) => {
  const step = (name) => job.step(name, () => { ran.push(name); });
  try {
    return await job.cancellable(async () => {
      await step('charge');
      await job.sleep('settle', 0);
      await job.children('none', []);
      await job.children('parts', [{ queue: `${job.queue}_parts`, message: 1 }], { timeout: 0 });
      await job.waitForSignal('approval', { timeout: 0 });
      await step('ship');
      return 'shipped';
    });
  } catch (error) {
    if (!(error instanceof Cancelled)) throw error;
    ran.push(error.message.split('"')[1]);
    await job.cancellable(() => step('refund'));
    await job.sleep('cool', '1 day');
    throw new Error('refunded', { cause: new AggregateError([error]) });
  }
};

for (const cancelAt of ['charge', 'settle', 'none', 'parts', 'approval', 'ship']) {
  test(`a job that is cancelled at "${cancelAt}" cleans up, and each replay meets that at the same call`, () => {
    const [ran, before] = [[], cancelAt === 'charge' ? [] : ['charge']];
    return simulate(order(ran), async ({ run }) => {
      await run({ cancelAt });
      const { outcome, error } = await run({ scheduled: true });
      assert.deepEqual([outcome, error, ran], ['cancelled', undefined, [...before, cancelAt, 'refund', cancelAt]]);
    });
  });
}

test('a job that has not asked for cleanup ends at once, and one that is not cancelled completes', async () => {
  const ran = [];
  for (const handler of [(job) => job.step('a', () => ran.push('a')), (job) => job.waitForSignal('a')]) {
    await simulate(handler, async ({ run }) => assert.equal((await run({ cancelAt: 'a' })).outcome, 'cancelled'));
  }
  await simulate(order(ran), async ({ run }) => {
    assert.deepEqual([(await run()).result, ran], ['shipped', ['charge', 'ship']]);
  });
});

test('a cancellation lets the running step finish, and its escape is no failure', async (t) => {
  const errors = [];
  const { queue, id, worker, effects } = await start(t, (job) => job.cancellable(async () => {
    await job.transaction('charge', async (client) => {
      await queen.cancelJob(job.queue, job.id);
      await write(client, job, 'charge');
    }, { using: pool });
    // Nothing gets to await the second.
    const [first, second] = [job.step('pack', assert.fail), job.step('ship', assert.fail)];
    await first;
    await second;
  }).finally(() => job.transaction('refund', (client) => write(client, job, 'refund').then(ignore), { using: pool })),
  { worker: { onError: (error) => errors.push(error) } });
  await reaches(queue, id, 'cancelled');
  await worker.stop();
  assert.deepEqual([await effects(), errors, worker.lines.filter((line) => /job /.test(line))],
    [['charge', 'refund'], [], []]);
});

test('only the branch in the block is cancelled, and no step inside another', () => {
  const [ran, cancelled] = [[], gate()];
  return simulate((job) => Promise.allSettled([
    job.cancellable(() => job.step('outer', async () => {
      await job.step('inner', () => ran.push('inner'));
      cancelled.open();
    }).then(() => job.step('inside', assert.fail))),
    cancelled.then(() => job.step('outside', () => ran.push('outside'))),
  ]), async ({ run }) => {
    assert.deepEqual([(await run({ cancelAt: 'inner' })).outcome, ran], ['cancelled', ['inner', 'outside']]);
  });
});

test('a replay meets a cancellation at the same try of a step', () => {
  const seen = [];
  let cancel;
  return simulate(async (job) => {
    const ship = () => job.cancellable(() => job.step('ship', () => cancel().then(() => fail())));
    await ship().catch(ship).catch((error) => seen.push(error.name));
    if (seen.length === 1) job.postpone(0);
  }, async ({ run, client, queue, id }) => {
    cancel = () => client.cancelJob(queue, id);
    await run();
    assert.deepEqual((await client.listSteps(queue, id)).map(({ state }) => state).sort(), ['cancelled', 'failed']);
    assert.deepEqual([(await run()).outcome, seen], ['cancelled', ['Cancelled', 'Cancelled']]);
  });
});

test('no branch of a cancelled block goes on beside the refund, but each finishes its own cleanup', () => {
  const ran = [];
  return simulate((job) => {
    const refunding = gate();
    const step = (name) => job.step(name, () => { ran.push(name); });
    const reserve = (item) => job.sleep(item, '1 day').catch(async (error) => {
      if (error instanceof Waiting) throw error;
      await step(`release ${item}`);
      if (item === 'b') await step('apologize').then(() => step('log'));
      throw error;
    });
    return job.cancellable(() => Promise.all([reserve('a'), reserve('b'), refunding.then(() => step('ship'))]))
      .catch((error) => (error instanceof Cancelled ? step('refund').then(refunding.open) : fail(error)));
  }, async ({ run }) => {
    assert.equal((await run({ cancelAt: 'a' })).outcome, 'cancelled');
    assert.deepEqual(ran.sort(), ['apologize', 'log', 'refund', 'release a', 'release b']);
  });
});

test('a cleanup can wait again for the signal whose wait was cancelled', () => simulate(
  (job) => job.cancellable(() => job.waitForSignal('go'))
    .catch((error) => (error instanceof Cancelled ? job.waitForSignal('go') : fail(error))),
  async ({ run }) => assert.equal((await run({ cancelAt: 'go' })).outcome, 'waiting')));

test('a wait whose signal came early asks for cleanup', () => simulate(async (job) => {
  await job.cancellable(() => job.waitForSignal('go'));
  await job.step('charge', ignore);
  return job.cancellable(() => job.step('ship', assert.fail)).catch(() => job.sleep('cleanup', '1 day'));
}, async ({ run, signal }) => {
  await signal('go');
  assert.equal((await run({ cancelAt: 'charge' })).outcome, 'waiting');
}));

test('a failed refund is retried, and so is a Cancelled that no step has thrown', async () => {
  await simulate((job) => job.cancellable(() => job.step('charge', ignore).then(() => job.step('ship', ignore)))
    .catch((error) => fail(new AggregateError([error, new Error('no refund')]))), async ({ run }) => {
    assert.equal((await run({ cancelAt: 'ship', ...quietly })).outcome, 'failed');
  });
  await simulate(() => fail(new Cancelled()), async ({ run }) => assert.equal((await run(quietly)).outcome, 'failed'));
});

test("one job's cancellation costs the others of its batch no attempt", () => withRollback(pool, async (tx) => {
  const queue = unique();
  await queen.using(tx).enqueueMany(queue, [1, 2]);
  const worker = new Worker().workBatch(queue, ([job]) => (
    job.cancellable(() => job.step('charge', ignore).then(() => job.step('ship', ignore)))));
  const reports = await runJobs(tx, worker, { cancelAt: 'ship' });
  assert.deepEqual(reports.map(({ outcome }) => outcome), ['cancelled', 'postponed']);
}));

test('hadPassed is true only before the furthest call of the old code, and stays as it is', (t) => {
  let isNew = false;
  const seen = [];
  return simulate(async (job) => {
    if (isNew) seen.push(await job.hadPassed('charge'), await job.hadPassed('charge'));
    await job.step('charge', ignore);
    await job.waitForSignal('approval');
    if (isNew) seen.push(await job.hadPassed('constructor'));
    await job.sleep('nap', 0);
  }, async ({ tx, run, signal }) => {
    await run();
    isNew = true;
    await signal('approval');
    const calls = callsOf(t, tx);
    assert.equal((await run()).outcome, 'completed');
    assert.deepEqual(seen, [true, true, false, true, true, false]);
    assert.deepEqual([calls('had_passed').length, calls('begin_step').length], [2, 0]);
  });
});

test('a new job had passed nothing, and a wait does not hold up the branch that asks', () => {
  const ran = [];
  return simulate((job) => Promise.all([
    job.waitForSignal('approval'), job.hadPassed('fraud').then((had) => job.step('fraud', () => ran.push(had))),
  ]), async ({ run }) => assert.deepEqual([(await run()).outcome, ran], ['waiting', [false]]));
});

test("a step's attempts replace the job's, and the handler sees only the last error", async (t) => {
  const [seen, lasts] = [[], []];
  let tries = 0;
  const { ends, effects } = await start(t, async (job) => {
    const charge = () => fail(++tries === 3 ? new Postpone(0) : new Retry(0, `try ${tries}`));
    await job.step('charge', charge, { maxAttempts: 3 })
      .catch((error) => seen.push(error instanceof Waiting || error.message));
    await job.transaction('refund', (client) => write(client, job, 'refund').then(ignore), { using: pool });
    await job.step('mail', fail, { maxAttempts: 1 });
  }, { queueOptions: { max_delivery_attempts: 1 }, worker: { onError: (error, { isLast }) => lasts.push(isLast) } });
  assert.match((await ends('dead')).lastError, /declined/);
  assert.deepEqual([seen, lasts, await effects()], [[true, true, true, 'try 4'], [false, false, true], ['refund']]);
});

test('a step that fails its job has no further attempt', () => simulate(
  (job) => job.step('charge', () => fail(job.fail('stolen card')), { maxAttempts: 3 }),
  async ({ run }) => assert.equal((await run(quietly)).outcome, 'dead')));

test("a step's time limit fires its own signal, and is its own failure", () => {
  const seen = [];
  return simulate(async (job) => {
    const slow = () => job.step('inner', () => aborted(job.signal));
    await job.step('charge', slow, { timeLimit: 1 })
      .catch((error) => seen.push([error instanceof StepTimeout, error.step, job.signal.aborted]));
    await job.step('refund', ignore, { timeLimit: '1 hour' });
    await job.sleep('nap', 0);
  }, async ({ run }) => {
    assert.deepEqual([(await run()).outcome, seen], ['completed', range(2).map(() => [true, 'charge', false])]);
  });
});

test('a step that ignores its time limit fails the attempt, and is not compensated', () => simulate(
  (job) => job.step('charge', () => new Promise(ignore), { timeLimit: 1 }).catch(() => job.step('refund', assert.fail)),
  async ({ run }) => assert.match((await run(quietly)).error, /^Timeout: step "charge" took longer/)));

test('bad limits are refused before the work', async () => {
  const bad = [{ maxAttempts: 0 }, { maxAttempts: '3' }, { timeLimit: 0 }, { timeLimit: 'long' }, { tries: 1 }];
  for (const options of bad) {
    await simulate((job) => job.step('a', assert.fail, options).catch(ignore), async ({ run }) => {
      assert.match((await run(quietly)).error, /must be an integer|not a duration|unknown option/);
    });
  }
});

const ways = {
  '"ship later"': (job) => job.step('ship later', assert.fail).catch(ignore),
  'its end': ignore,
};
for (const [end, otherWay] of Object.entries(ways)) {
  test(`a replay that goes on to ${end} instead of its refund is a dead letter`, () => {
    let runs = 0;
    return simulate(async (job) => {
      await job.step('reserve', fail).catch(ignore);
      await (runs++ ? otherWay(job) : job.step('refund', ignore).then(() => job.sleep('nap', 0)));
    }, async ({ run }) => {
      const { outcome, error } = await run(quietly);
      assert.equal(outcome, 'dead');
      assert.match(error, new RegExp(`"reserve", an earlier run went on to "refund", but this one to ${end}\nBranch`));
    });
  });
}

test('the way is also checked in a branch', () => {
  let runs = 0;
  return simulate(async (job) => {
    const name = runs++ ? 'invoice' : 'refund';
    await Promise.all([job.step('mail', ignore), job.step('reserve', fail).catch(() => job.step(name, ignore))]);
    await job.sleep('nap', 0);
  }, async ({ run }) => assert.match((await run(quietly)).error, /on to "refund", but this one to "invoice"/));
});

test('a new step waits for the branch that is on its way after a failure', () => {
  const [ran, called] = [[], gate()];
  let runs = 0;
  return simulate(async (job) => {
    const isReplay = runs++ > 0;
    await job.step('reserve', fail).catch(ignore);
    await Promise.all([
      isReplay && job.step('audit', () => ran.push('audit'), called.open()),
      Promise.resolve(isReplay && called.then(nextTurn).then(nextTurn)).then(() => job.step('refund', ignore)),
    ]);
    await job.sleep('nap', 0);
  }, async ({ run }) => assert.deepEqual([(await run()).outcome, ran], ['completed', ['audit']]));
});

/** What a replay catches in the place of what `work` throws, and the JSON that is saved. */
async function replayed(work) {
  const found = {};
  await simulate(async (job) => {
    found.error = await job.step('charge', work).catch((error) => error);
    await job.sleep('nap', '1 day');
  }, async ({ run, client, queue, id }) => {
    await run();
    found.json = JSON.stringify(await client.listSteps(queue, id));
    await run({ scheduled: true });
  });
  return found;
}

const headers = { authorization: 'Bearer hunter2', 'x-key': 'hunter2' };
const clients = {
  fetch: [{}, (url) => fetch(url, { headers }).then((response) => fail(Object.assign(new Error('no'), { response })))],
  axios: [needs('axios'), (url) => require('axios').post(url, { card: 'hunter2' }, { headers, proxy: false })],
};
for (const [name, [options, request]] of Object.entries(clients)) {
  test(`a saved error keeps the response of ${name}, and no credentials`, options, async (t) => {
    const server = createServer((_, response) => {
      response.writeHead(402, { 'retry-after': '7', 'set-cookie': 'session=hunter2', connection: 'close' });
      response.end(JSON.stringify({ code: 'declined', page: 'x'.repeat(100_000) }));
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.after(() => { server.close(); server.closeAllConnections(); });
    const { error: { response }, json } = await replayed(() => request(`http://127.0.0.1:${server.address().port}`));
    assert.deepEqual([response.status, response.headers.get('Retry-After'), response.data],
      [402, '7', name === 'axios' ? { code: 'declined' } : undefined]);
    assert.doesNotMatch(json, /hunter2|xxx/);
  });
}

test("a saved error keeps getters, sets, small objects and a database's fields", async () => {
  class Money { cents = 5; shop = new (class Shop { key = 'hunter2'; })(); }
  class Declined extends Error {
    #reason = 'stolen';
    get reason() { return this.#reason; }
    get late() { return Promise.reject(new Error('a getter')); }
  }
  const kept = { flags: new Set(['a']), sizes: new Map([[1, new Date(7)]]), limit: Infinity, rows: [{ none: null }] };
  const loop = { status: 402, password: 'hunter2', dsn: 'postgres://app:hunter2@db' };
  loop.self = loop;
  const cause = await pool.query('SELECT (-1)::information_schema.cardinal_number').catch((error) => error);
  const { error, json } = await replayed(() => fail(Object.assign(new Declined('no', { cause }), {
    kept, loop, due: new Money(), config: { method: 'GET', body: 'hunter2' },
  })));
  assert.ok(error instanceof Declined);
  assert.deepEqual([error.reason, error.kept, error.loop, error.due], ['stolen', kept, { status: 402 }, { cents: 5 }]);
  assert.deepEqual([error.cause.code, error.cause.constraint], ['23514', cause.constraint]);
  assert.doesNotMatch(json, /hunter2/);
});

test('an error that 1.4 has saved is replayed', () => simulate(
  (job) => job.step('ship', assert.fail).catch(({ code, at, cause }) => [code, +at, cause instanceof RangeError]),
  async ({ tx, queue, run }) => {
    const inner = { cause: { error: 'RangeError: none', classes: ['RangeError', 'Error', 'Object'], fields: {} } };
    const saved = { error: 'Error: no', classes: ['Error', 'Object'], fields: { code: 'E' }, dates: { at: 7 }, inner };
    await tx.query(`SELECT queen.save_step(message_id, receipt, 'ship', $2, '{"failure": 1}'),
      queen.postpone(message_id, receipt, '0') FROM queen.dequeue($1)`, [queue, saved]);
    assert.deepEqual((await run()).result, ['E', 7, true]);
  }));
