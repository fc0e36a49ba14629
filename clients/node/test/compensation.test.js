// Cancellation, changed code, the limits of a step, and the way after a failure.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const { createServer } = require('node:http');
const { test } = require('node:test');
const { setImmediate: nextTurn } = require('node:timers/promises');
const { Cancelled, Postpone, Retry, StepTimeout, Waiting, Worker } = require('pg-queen');
const { runJobs, withRollback } = require('pg-queen/testing');
const { aborted, gate, needs, pool, queen, range, reaches, unique } = require('./support');
const rules = require('./credentials.json');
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
    await step('refund');
    await job.sleep('cool', '1 day');
    throw new AggregateError([error]);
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

/** A job that is cancelled after its first step, and then comes to `rest`. */
const cancelled = (rest, scenario) => {
  let cancel;
  return simulate(async (job) => {
    await job.cancellable(() => job.step('charge', () => cancel()));
    return rest(job);
  }, (given) => {
    cancel = () => given.client.cancelJob(given.queue, given.id);
    return scenario(given);
  });
};
const inBlock = (job, name) => job.cancellable(() => job.step(name, assert.fail));
const turns = async () => { for (let i = 0; i < 20; i++) await nextTurn(); };

test('each later step in a block is cancelled too, in every branch, and nothing is saved for it', () => cancelled(
  (job) => job.cancellable(async () => {
    await job.step('mail', assert.fail).catch(ignore);
    await Promise.allSettled([job.step('pack', assert.fail), inBlock(job, 'label')]);
    await job.step('ship', assert.fail);
  }).finally(() => job.step('refund', ignore).then(() => job.sleep('cool', '1 day'))),
  async ({ run, client, queue, id }) => {
    await run();
    assert.deepEqual((await client.listSteps(queue, id)).map(({ step }) => step), ['charge', 'mail', 'refund', 'cool']);
    assert.equal((await run({ scheduled: true })).outcome, 'cancelled');
  }));

test('a step that a cancellation skips is no other way after a failure', () => simulate(async (job) => {
  await job.cancellable(() => job.step('reserve', fail)).catch(ignore);
  for (const name of ['pack', 'ship']) await inBlock(job, name).catch(ignore);
  await job.step('refund', ignore);
  await job.sleep('nap', 0);
}, async ({ run }) => assert.equal((await run({ cancelAt: 'pack' })).outcome, 'cancelled')));

test('a refund that its block has skipped makes a dead letter', () => cancelled(
  (job) => job.cancellable(() => job.step('ship', assert.fail).catch(() => job.step('refund', assert.fail))),
  async ({ run }) => {
    const { outcome, error } = await run(quietly);
    assert.equal(outcome, 'dead');
    assert.match(error, /step "refund" is inside a cancellable block, so the cancellation has skipped it\nMove the/);
  }));

test('a branch that was busy at the cancellation makes no dead letter', () => {
  const told = gate();
  return simulate((job) => job.cancellable(() => Promise.allSettled([
    job.step('pack', () => told).then(() => job.step('ship', assert.fail)),
    job.step('label', ignore).then(() => job.step('mail', assert.fail)).finally(told.open),
  ])), async ({ run }) => assert.equal((await run({ cancelAt: 'mail' })).outcome, 'cancelled'));
});

/** Two items that clean up for themselves. The second gets its `Cancelled` only after that of the first has escaped. */
function saga(job, cleanUp) {
  const escaped = gate();
  const second = job.cancellable(() => escaped.then(turns).then(() => job.step('ship b', assert.fail)));
  return Promise.all([inBlock(job, 'ship a'), second.catch((error) => cleanUp().then(() => fail(error)))])
    .finally(escaped.open);
}

test('a Cancelled that escapes lets the other branches clean up, also after a failure and with a wait', () => {
  const ran = [];
  return cancelled((job) => saga(job, async () => {
    await job.step('refund', fail).catch(() => job.step('voucher', () => ran.push('voucher')));
    await job.sleep('cool', '1 day');
    await job.step('mail', () => ran.push('mail'));
  }), async ({ run }) => {
    assert.equal((await run()).outcome, 'waiting');
    assert.deepEqual([(await run({ scheduled: true })).outcome, ran], ['cancelled', ['voucher', 'mail']]);
  });
});

test("another branch's failed refund fails the attempt, and is not saved", async () => {
  const handlers = [
    (job) => saga(job, () => job.step('refund', fail)),
    (job) => saga(job, () => job.step('refund', fail)).catch(ignore),
    (job) => saga(job, () => {
      const refund = job.step('refund', fail);
      return Promise.all([refund, refund.catch(turns).then(() => job.step('mail', assert.fail))]);
    }),
  ];
  for (const handler of handlers) {
    await cancelled(handler, async ({ run, client, queue, id }) => {
      const { outcome, error } = await run(quietly);
      assert.deepEqual([outcome, /declined/.test(error)], ['failed', true]);
      assert.ok((await client.listSteps(queue, id)).every(({ step }) => step !== 'refund'));
    });
  }
});

test('a cleanup does not wait for the loser of its race', () => cancelled(
  (job) => inBlock(job, 'ship').finally(() => Promise.race([job.waitForSignal('ok'), job.step('refund', ignore)])),
  async ({ run }) => assert.equal((await run()).outcome, 'cancelled')));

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

test('an error or verdict with a Cancelled in it is retried, and so is one that no step has thrown', async () => {
  for (const end of [
    (cause) => fail(new AggregateError([cause, new Error('no refund')])),
    (cause) => fail(new Error('no refund', { cause })),
    (cause, job) => job.retry(0, cause),
  ]) {
    await cancelled((job) => inBlock(job, 'ship').catch((error) => end(error, job)),
      async ({ run }) => assert.equal((await run(quietly)).outcome, 'failed'));
  }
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

test('a job that has only read an early signal had passed the lines before it', () => {
  const seen = [];
  let runs = 0;
  return simulate(async (job) => {
    if (++runs > 1) seen.push(await job.hadPassed('fraud'));
    await job.waitForSignal('approval');
    if (runs === 1) job.retry(0);
  }, async ({ run, signal }) => {
    await signal('approval');
    await run();
    assert.equal((await run({ scheduled: true })).outcome, 'completed');
    assert.deepEqual(seen, [true]);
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

const beside = (job, work) => job.step('mail', work, { maxAttempts: 3 });
const lastAttempts = {
  'another step saves beside it': ['dead', (job, payout) => payout(() => beside(job, ignore))],
  'the handler postpones': ['completed', (job, payout, runs) => payout().catch(() => runs > 1 || job.postpone(0))],
  'it asks for a retry': ['completed', (job, payout, runs) => payout().catch((e) => runs > 1 || job.retry(0, e))],
  'another step has failed first': ['completed', (job, payout, runs) => {
    const begun = gate();
    const mail = beside(job, () => runs > 1 || begun.then(() => fail()));
    return Promise.allSettled([mail, payout(() => { begun.open(); return mail.catch(ignore); })]).then(ignore);
  }],
};
for (const [name, [state, handler]] of Object.entries(lastAttempts)) {
  test(`a step's last attempt is its last, also if ${name}`, async (t) => {
    let [runs, payouts] = [0, 0];
    const { ends } = await start(t, (job) => handler(job, (first) => job.step('payout', async () => {
      payouts++;
      await first?.();
      fail();
    }, { maxAttempts: 1 }), ++runs), { queueOptions: { retry_delay: '0' } });
    await ends(state);
    assert.deepEqual([payouts, runs], [1, state === 'dead' ? 1 : 2]);
  });
}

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

test("the job's interruption reaches a step that has its own limit", async (t) => {
  const [ended, limits] = [gate(), { timeLimit: '1 hour' }];
  const { ends } = await start(t, (job) => job.step('charge', () => aborted(job.signal).then(ended.open), limits),
    { timeout: 50, queueOptions: { max_delivery_attempts: 1 } });
  await Promise.all([ends('dead'), ended]);
});

test('a step that ignores its time limit fails the attempt, and is not compensated', () => simulate(
  (job) => job.step('charge', () => new Promise(ignore), { timeLimit: 1 }).catch(() => job.step('refund', assert.fail)),
  async ({ run }) => assert.match((await run(quietly)).error, /^Timeout: step "charge" took longer/)));

test('bad limits are refused before the work', async () => {
  const bad = [0, '3', 32_768].map((maxAttempts) => ({ maxAttempts }))
    .concat({ timeLimit: 0 }, { timeLimit: 'long' }, { tries: 1 });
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
      response.end(JSON.stringify({ code: 'declined' }));
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.after(() => { server.close(); server.closeAllConnections(); });
    const { error: { response }, json } = await replayed(() => request(`http://127.0.0.1:${server.address().port}`));
    assert.deepEqual([response.status, response.headers.get('Retry-After'), response.data],
      [402, '7', name === 'axios' ? { code: 'declined' } : undefined]);
    assert.doesNotMatch(json, /hunter2/);
  });
}

test('a saved error keeps its plain fields, getters and sets, and enters no other object', async () => {
  class User {
    email = 'hunter2';
  }
  class Declined extends Error {
    #reason = 'stolen';
    get reason() { return this.#reason; }
    get late() { return Promise.reject(new Error('a getter')); }
    get account() { return { card: 'hunter2' }; }
  }
  const kept = { authorizationId: 'auth_1', config: { method: 'card', token: 7 }, flags: new Set(['a']) };
  const response = { status: 502, statusText: 'x'.repeat(20_000), get body() { return 'hunter2'; }, json() {} };
  const cause = await pool.query('SELECT (-1)::information_schema.cardinal_number').catch((error) => error);
  const { error, json } = await replayed(() => fail(Object.assign(new Declined('no', { cause }), kept, {
    response, user: new User(), url: new URL('file:///?key=hunter2'), headers: new Headers({ cookie: 'hunter2', a: 1 }),
  })));
  assert.ok(error instanceof Declined);
  for (const [name, value] of Object.entries(kept)) assert.deepEqual(error[name], value);
  assert.deepEqual([error.reason, error.response, error.headers.get('A')], ['stolen', { status: 502 }, '1']);
  assert.deepEqual([error.cause.code, error.cause.constraint], ['23514', cause.constraint]);
  assert.doesNotMatch(json, /hunter2/);
});

test('a saved error withholds credentials at every depth, and a replay cannot read them', async () => {
  const all = (names, value) => Object.fromEntries(names.map((name) => [name, value]));
  const [secrets, kept] = [all(rules.withheld, 'hunter2'), all(rules.kept, 'text')];
  const { error, json } = await replayed(() => fail(Object.assign(new Error('no', { cause: secrets }), secrets, kept, {
    sent: [{ ...kept, ...secrets }], raw: [['Cookie', 'hunter2']], secrets: new Set(['hunter2']),
    address: 'redis://:hunter2@cache', texts: Object.keys(rules.texts), problems: { password: ['hunter2'] },
    response: { status: 401, data: secrets, headers: { location: 'https://pay.test/?token=hunter2' } },
  })));
  assert.doesNotMatch(json, /hunter2/);
  assert.deepEqual([error.sent[0], error.texts, error.problems.password.length], [kept, Object.values(rules.texts), 1]);
  for (const name of rules.kept) assert.equal(error[name], 'text');
  for (const read of [() => error.api_key, () => error.sent[0].token, () => error.address, () => error.secrets,
    () => error.response.data.jwt, () => error.response.headers.location]) assert.throws(read, /credential/);
  assert.match(JSON.stringify(error), /idempotency_key/);
  for (const thrown of [new Error('bad password=hunter2'), 'bad password=hunter2', secrets]) {
    assert.doesNotMatch((await replayed(() => fail(thrown))).json, /hunter2/);
  }
});

test('a saved error keeps the messages of validation', async () => {
  const [problems, others] = [{ password: rules.messages }, rules['no messages'].map((auth) => ({ auth }))];
  const { error, json } = await replayed(() => fail(Object.assign(new Error('no'), { problems, others })));
  assert.deepEqual(error.problems, problems);
  assert.doesNotMatch(json, /hunter/);
});

test('a replay that reads a credential makes a dead letter', () => simulate(async (job) => {
  const error = await job.step('charge', () => fail(Object.assign(new Error('no'), { token: 'a' }))).catch((it) => it);
  await job.sleep('nap', '1 day');
  return error.token;
}, async ({ run, client, queue, id }) => {
  await run();
  await run({ scheduled: true, throwErrors: false });
  const { state, lastError } = await client.getJob(queue, id);
  assert.deepEqual([state, /credential/.test(lastError)], ['dead', true]);
}));

test('an error that 1.4 has saved is replayed', () => simulate(
  (job) => job.step('ship', assert.fail).catch(({ code, at, cause }) => [code, +at, cause instanceof RangeError]),
  async ({ tx, queue, run }) => {
    const inner = { cause: { error: 'RangeError: none', classes: ['RangeError', 'Error', 'Object'], fields: {} } };
    const saved = { error: 'Error: no', classes: ['Error', 'Object'], fields: { code: 'E' }, dates: { at: 7 }, inner };
    await tx.query(`SELECT queen.save_step(message_id, receipt, 'ship', $2, '{"failure": 1}'),
      queen.postpone(message_id, receipt, '0') FROM queen.dequeue($1)`, [queue, saved]);
    assert.deepEqual((await run()).result, ['E', 7, true]);
  }));
