// What the obvious code gets of steps.
const assert = require('node:assert/strict');
const { test } = require('node:test');
const { setImmediate: nextTurn } = require('node:timers/promises');
const { Client, Pool } = require('pg');
const { Queen, Retry, Waiting, Worker } = require('pg-queen');
const { runJobs, withRollback } = require('pg-queen/testing');
const {
  column, createWorker, gate, inTransaction, lag, logQueue, pool, queen, range, reaches, rows, unique, until, value,
  warningsOf, workQueue,
} = require('./support');
const { simulate, start, write } = require('./step-support');

const using = { using: pool };
const mirror = { name: 'mirror', encode: async (data) => data.reverse(), decode: (data) => data.reverse() };

class ShopError extends Error {}
class OutOfStock extends ShopError {
  code = 'E_STOCK';
  items = [{ colour: 'blue' }];
  request = new Map([['authorization', 'hunter2']]);
  get colour() { return this.items[0].colour; }
}
const fail = (error = new OutOfStock('no blue ones')) => { throw error; };

test("a habitual COMMIT in a step's transaction gives one effect", async (t) => {
  const { ends, effects } = await start(t, async (job) => {
    const charged = await job.transaction('charge', async (client) => {
      await client.query('BEGIN');
      await write(client, job, 'undone');
      await client.query('ROLLBACK');
      await write(client, job, `charge ${job.attempt}`);
      await client.query({ text: 'commit;' });
      client.release();
      return job.attempt === 1 ? fail() : new Date(0);
    }, using).catch(() => job.retry(0));
    return job.attempt === 2 ? job.retry(0) : charged;
  });
  assert.deepEqual([(await ends('completed')).result, await effects()], ['1970-01-01T00:00:00.000Z', ['charge 2']]);
});

test('a step whose commit has lost its answer is not repeated', (t) => start(t, (job) => (
  job.transaction('charge', () => job.attempt, { using: (work) => inTransaction(work).then(() => fail()) })
)).then(async ({ ends }) => assert.equal((await ends('completed')).result, 1)));

test("a step's transaction outlives no cancellation, and its broken connection ends no process", async (t) => {
  const { queue, id, effects } = await start(t, (job) => job.transaction('charge', async (client) => {
    await write(client, job, 'charge');
    if (job.attempt > 1) return queen.cancelJob(job.queue, job.id);
    const ended = new Promise((resolve) => { client.once('end', resolve); });
    await rows('SELECT pg_terminate_backend($1)', client.processID);
    await ended;
    return job.retry(0);
  }, using));
  await reaches(queue, id, 'cancelled');
  assert.deepEqual(await effects(), []);
});

test('a commit that is still under way when its connection breaks is not compensated', async (t) => {
  const unwound = gate();
  const breaking = (work) => new Promise((_, reject) => {
    inTransaction((client) => work(client).then(() => reject(new Error('Connection terminated'))).then(() => unwound));
  });
  const { ends, effects } = await start(t, async (job) => {
    job.retry(0);
    await job.transaction('ship', (client) => write(client, job, 'ship'), { using: breaking })
      .finally(unwound.open).catch(() => job.transaction('refund', (client) => write(client, job, 'refund'), using));
    job.fail('the end');
  }, { queueOptions: { retry_delay: 0 } });
  assert.match((await ends('dead')).lastError, /the end/);
  assert.deepEqual(await effects(), ['ship']);
});

test('a deferred constraint or a swallowed error fails its step, even with a pool of one', async (t) => {
  const small = new Pool({ max: 1 });
  t.after(() => small.end());
  const { ends, effects } = await start(t, async (job) => {
    await job.step('prepare', () => rows(`ALTER TABLE ${job.queue} ADD UNIQUE (effect) INITIALLY DEFERRED`));
    const codes = await Promise.all([
      (client) => write(client, job, 'twice').then(() => write(client, job, 'twice')),
      (client) => write(client, job, 'undone').then(() => client.query('SELECT 1 / 0').catch(() => {})),
      (client) => write(client, job, 'kept').then(() => 'none'),
    ].map((work, n) => job.transaction(`part ${n}`, work, { using: small }).catch(({ code }) => code)));
    await job.sleep('nap', 0);
    return codes;
  });
  assert.deepEqual([(await ends('completed')).result, await effects()], [['23505', '25P02', 'none'], ['kept']]);
});

test("a handler's transaction that is repeated completes its job again", async (t) => {
  let state;
  const twice = async (work) => {
    await inTransaction(work, 'ROLLBACK');
    await inTransaction(async (client) => {
      await work(client);
      ({ state } = await queen.using(client).getJob(...client.job));
    });
  };
  const { ends } = await start(t, (job, client) => { client.job = [job.queue, job.id]; }, { transaction: twice });
  await ends('completed');
  assert.equal(state, 'completed');
});

const swallowed = (promise) => promise.catch(() => {});
const misplaced = {
  'a wait inside a step': (job) => job.step('pay', () => swallowed(job.sleep('settle', 0))),
  "a wait inside a step's transaction": (job) => job.transaction('pay', async (client) => {
    await write(client, job, 'pay');
    await swallowed(job.waitForSignal('settle'));
  }, using),
  "a step inside a step's transaction": (job) => job.transaction('pay', () => job.step('mail', assert.fail), using),
  "a completion inside a step's transaction": (job) => job.transaction('pay', (client) => job.complete(client), using),
  "a step inside the handler's own transaction": (job) => (
    inTransaction((transaction) => job.step('pay', assert.fail, { transaction }))),
};
for (const [title, handler] of Object.entries(misplaced)) {
  test(`${title} makes a dead letter at once`, async (t) => {
    const { queue, id, ends, effects } = await start(t, handler);
    const { attempts, lastError } = await ends('dead');
    assert.match(lastError, /is inside .*; move it out|could undo it; use job.transaction/);
    assert.deepEqual([attempts, await effects(), await queen.listSteps(queue, id)], [1, [], []]);
  });
}

test('a refusal costs the other jobs of a batch only an attempt', () => withRollback(pool, async (tx) => {
  const queue = unique();
  await queen.using(tx).enqueueMany(queue, [1, 2]);
  const worker = new Worker().workBatch(queue, ([job]) => misplaced['a wait inside a step'](job));
  const reports = await runJobs(tx, worker, { throwErrors: false });
  assert.deepEqual(reports.map(({ outcome }) => outcome), ['dead', 'failed']);
}));

test("a handler's writes commit with its completion, and any other outcome rolls them back", async (t) => {
  let runs = 0;
  const { ends, effects, worker } = await start(t, async (job, client) => {
    await write(client, job, `run ${++runs}`);
    await client.query('COMMIT');
    if (runs === 1) return job.postpone(0);
    if (runs === 2) fail(new Retry(0));
    return 'done';
  }, { transaction: pool });
  assert.deepEqual([(await ends('completed')).result, await effects()], ['done', ['run 3']]);
  await worker.stop();
  assert.deepEqual(worker.lines.filter((line) => !/started|in attempt 1|waiting up to/.test(line)), []);
});

test("a log's handler commits its writes with its acknowledgement", async (t) => {
  const queue = await logQueue();
  await rows(`CREATE TABLE ${queue} (effect text)`);
  await queen.pushMany(queue, range(4));
  let hasFailed = false;
  await createWorker(t).consume(queue, async (event, client) => {
    await write(client, event, event.message);
    if (event.message === 3) await event.ack(client);
    if (event.message === 2 && !hasFailed) event.retry(0, hasFailed = 'once');
  }, { transaction: pool }).start();
  await until(async () => await lag(queue) === 0);
  assert.deepEqual(await column(`TABLE ${queue}`), ['0', '1', '2', '3']);
});

test("a step in its handler's transaction makes a dead letter", async (t) => {
  const { ends, effects } = await start(t, async (job, client) => {
    await write(client, job, 'credit');
    await swallowed(job.step('mail', assert.fail));
  }, { transaction: pool });
  assert.match((await ends('dead')).lastError, /use job.transaction/);
  assert.deepEqual(await effects(), []);
});

test('what cannot open a transaction is refused, and so is a wrong value', () => {
  for (const transaction of [undefined, new Client(), true]) {
    assert.throws(() => new Worker().work('q', fail, { transaction }), /needs a pool or an ORM/);
  }
  assert.throws(() => new Worker().workBatch('q', fail, { transaction: pool }), /unknown option/);
  assert.throws(() => new Queen(pool, { duplicates: true }), /duplicates must be/);
});

test('a loop that catches its wait lets the event loop turn, and is given up', () => {
  let [rounds, turnedAt] = [0, undefined];
  return simulate(async (job) => {
    for (; rounds < 100_000; rounds++) {
      if (rounds === 5) setImmediate(() => { turnedAt = rounds; });
      await swallowed(job.sleep(`nap ${rounds}`, '1 hour'));
    }
  }, async ({ run }) => {
    assert.equal((await run()).outcome, 'waiting');
    assert.ok(turnedAt < 10 && rounds < 2000, `${turnedAt}, ${rounds}`);
  });
});

test('a job that completes without coming back to its wait is reported', async () => {
  for (const isGuarded of [true, false]) {
    let runs = 0;
    await simulate((job) => (runs++ && isGuarded) || job.waitForSignal('approval'), async ({ run, signal, lines }) => {
      await run();
      await signal('approval');
      assert.equal((await run()).outcome, 'completed');
      assert.equal(/without coming back to .*"approval"/.test(lines.join()), isGuarded);
    });
  }
});

test('a caught failure is replayed with its class and fields', () => {
  const [seen, cause] = [[], Object.assign(new RangeError('empty'), { code: 7 })];
  let tries = 0;
  return simulate(async (job) => {
    for (const error of [new OutOfStock('no blue ones', { cause }), 'a string']) {
      await job.step('ship', () => ++tries && fail(error)).catch((caught) => seen.push(caught));
    }
    await job.step('ship', () => ++tries);
    await job.sleep('nap', '1 day');
  }, async ({ tx, queue, id, run }) => {
    await run();
    assert.equal((await run({ scheduled: true })).outcome, 'completed');
    const [, , error, text] = seen;
    assert.ok(error instanceof ShopError && error instanceof OutOfStock && error.cause instanceof RangeError);
    assert.ok(!(error instanceof TypeError || error instanceof Waiting || new Error('other') instanceof OutOfStock));
    assert.deepEqual([error.name, error.message, error.code, error.colour, error.cause.code, error.request],
      ['Error', 'no blue ones', 'E_STOCK', 'blue', 7, undefined]);
    assert.deepEqual([text, tries], ['a string', 3]);
    assert.doesNotMatch(JSON.stringify(await queen.using(tx).listSteps(queue, id)), /blue/);
  }, { codec: mirror });
});

/** What a replay catches in the place of each of these. */
async function replayed(...errors) {
  let seen;
  await simulate(async (job) => {
    seen = [];
    for (const error of errors) await job.step('ship', () => Promise.reject(error)).catch((one) => seen.push(one));
    await job.sleep('nap', 0);
  }, async ({ run }) => assert.equal((await run()).outcome, 'completed'));
  return seen;
}

test('a replayed error is no instance of a namesake with other ancestors', async () => {
  const [error] = await replayed(new OutOfStock());
  const namesakes = [class OutOfStock extends Error {}, class ShopError extends TypeError {}];
  assert.deepEqual([...namesakes, OutOfStock].map((one) => error instanceof one), [false, false, true]);
});

test("Node's system errors, whose classes pose as Error, are replayed without a warning", async (t) => {
  class HostError extends Error {
    get ['constructor']() { return Error; }
  }
  const warnings = warningsOf(t);
  const [error] = await replayed(new HostError('refused'));
  assert.deepEqual([error instanceof Error, warnings], [true, []]);
});

test('odd errors are replayed', async () => {
  const [nothing, empty, late, several, touchy] = await replayed(undefined, null,
    Object.assign(new Error('late'), { retryAt: new Date(7) }), new AggregateError([new RangeError('first')]),
    Object.defineProperty(new Error('touchy'), 'code', { get: fail }));
  assert.deepEqual([nothing, empty, late.retryAt], [undefined, null, new Date(7)]);
  assert.deepEqual([several.constructor, several.errors[0].constructor], [AggregateError, RangeError]);
  assert.match(touchy.message, /touchy/);
});

const compensating = (ship, ran) => async (job) => {
  await job.step('ship', ship).catch(() => swallowed(job.step('refund', () => ran.push('refund'))));
  await job.sleep('nap', '1 day');
};

test('a step whose result cannot be saved is not compensated', () => {
  const ran = [];
  return simulate(compensating(() => new Map(), ran), async ({ run }) => {
    assert.deepEqual([(await run({ throwErrors: false })).outcome, ran], ['dead', []]);
  });
});

test('a step that the codec cannot open is not compensated', () => {
  const [ran, codec] = [[], { ...mirror }];
  return simulate(compensating(() => 'shipped', ran), async ({ run }) => {
    await run();
    codec.decode = (data) => (data.length > 1 ? fail() : data);
    assert.deepEqual([(await run({ scheduled: true, throwErrors: false })).outcome, ran], ['failed', []]);
  }, { codec });
});

test('a step beside a refused one is saved', () => {
  const refused = gate();
  return simulate((job) => Promise.all([
    job.step('ship', () => refused), misplaced['a wait inside a step'](job).finally(refused.open),
  ]), async ({ run, client, queue, id }) => {
    assert.equal((await run({ throwErrors: false })).outcome, 'dead');
    assert.deepEqual((await client.listSteps(queue, id)).map(({ step }) => step), ['ship']);
  });
});

test('an uncaught failure is retried although a limit on concurrency has started the next step', () => simulate(
  (job) => {
    const first = job.step('first', () => fail(new Retry(0)));
    return Promise.all([swallowed(first).then(() => job.step('second', () => {})), first.then().then()]);
  }, async ({ run, client, queue, id }) => {
    assert.deepEqual([(await run()).outcome, await client.listSteps(queue, id)], ['failed', []]);
  }));

test('steps that the handler does not await are not dropped after a failure', () => {
  const ran = [];
  return simulate((job) => {
    job.step('ship', fail).catch(() => job.step('refund', () => ran.push('refund')));
  }, async ({ run }) => assert.deepEqual([(await run()).outcome, ran], ['completed', ['refund']]));
});

test('the tries of a step are all saved if the handler goes on, and none if the last one escapes', () => {
  let [tries, givesUp] = [0, true];
  return simulate(async (job) => {
    const ship = () => job.step('ship', () => fail(new Retry(0, ++tries)));
    await ship().catch(ship).catch(ship).catch((error) => givesUp && fail(error));
    await job.sleep('nap', 0);
  }, async ({ run, client, queue, id }) => {
    assert.deepEqual([(await run()).outcome, await client.listSteps(queue, id)], ['failed', []]);
    givesUp = false;
    assert.deepEqual([(await run()).outcome, tries], ['completed', 6]);
  });
});

test('a failure is saved before a wait that had begun earlier', () => {
  let tries = 0;
  return simulate((job) => Promise.allSettled([job.sleep('nap', '1 day'), job.step('ship', () => ++tries && fail())]),
    async ({ run }) => {
      await run();
      assert.deepEqual([(await run({ scheduled: true })).outcome, tries], ['completed', 1]);
    });
});

test('a saved failure that escapes makes a dead letter, which can forget it', async (t) => {
  let isInStock = false;
  const ship = () => isInStock || fail();
  const { queue, id, ends } = await start(t, (job) => job.step('ship', ship).catch(async (cause) => {
    await job.step('alert', () => {});
    throw new Error('not shipped', { cause });
  }));
  const { attempts, lastError } = await ends('dead');
  assert.match(lastError, /step "ship" .*no blue ones.* --retry --forget ship/);
  isInStock = true;
  assert.deepEqual([attempts, await queen.forgetFailure(queue, id, 'ship')], [1, 1]);
  await rows('SELECT queen.run_job($1, $2)', queue, id);
  assert.equal((await ends('completed')).result, true);
});

test('each step has attempts of its own', async (t) => {
  const [failed, lasts] = [new Set(), []];
  const { ends } = await start(t, async (job) => {
    job.retry(0);
    for (const n of range(5)) await job.step(`part ${n}`, () => failed.has(n) || fail(failed.add(n)));
    job.fail('the end');
  }, { queueOptions: { max_delivery_attempts: 2 }, worker: { onError: (_, { isLast }) => lasts.push(isLast) } });
  assert.match((await ends('dead')).lastError, /the end/);
  assert.deepEqual(lasts, [false, false, false, false, false, true]);
});

test('a step beside a failing one is saved, and the failure is retried', async (t) => {
  const [failed, ran] = [gate(), []];
  const { ends } = await start(t, (job) => Promise.all([
    job.step('fast', () => (job.attempt === 1 ? fail(new Retry(0)) : 'fast')),
    job.step('slow', () => failed.then(nextTurn).then(() => ran.push('slow'))).then(() => job.step('next', () => 2)),
    job.sleep('nap', 0),
  ]).finally(failed.open));
  assert.deepEqual([(await ends('completed')).result, ran], [['fast', 2, null], ['slow']]);
});

test('a stopping worker gives a job back before its next step', async (t) => {
  const [begun, stopping, ran] = [gate(), gate(), []];
  const handler = async (job) => {
    await job.step('first', () => { begun.open(); return stopping.then(() => ran.push('first')); });
    await job.step('second', () => ran.push('second'));
    return job.attempt;
  };
  const { queue, worker, ends } = await start(t, handler);
  await begun;
  await Promise.all([worker.stop(), stopping.open()]);
  assert.deepEqual(ran, ['first']);
  await createWorker(t).work(queue, handler).start();
  assert.deepEqual([(await ends('completed')).result, ran], [1, ['first', 'second']]);
});

test('each branch goes on when its own wait ends', () => {
  const ran = [];
  const then = (job, name) => nextTurn().then(nextTurn).then(() => job.step(name, () => ran.push(name)));
  return simulate((job) => Promise.all([
    job.waitForSignal('paid'),
    job.waitForSignal('approval').then(() => then(job, 'ship')),
    job.sleep('patience', '1 day').then(() => then(job, 'remind')),
  ]), async ({ run, signal }) => {
    await run();
    await signal('approval');
    assert.deepEqual([(await run()).outcome, ran], ['waiting', ['ship']]);
    assert.deepEqual([(await run({ scheduled: true })).outcome, ran], ['waiting', ['ship', 'remind']]);
    await signal('paid', 5);
    assert.deepEqual((await run()).result, [5, 1, 2]);
  });
});

test('a step that outlasts the wait beside it lets its branch go on', () => {
  const unwound = gate();
  let isShipped = false;
  return simulate((job) => Promise.all([
    job.waitForSignal('paid').finally(unwound.open),
    job.step('pack', () => unwound).then(() => job.step('ship', () => { isShipped = true; })),
  ]), async ({ run }) => assert.deepEqual([(await run()).outcome, isShipped], ['waiting', true]));
});

for (const winner of ['approval', 'patience']) {
  test(`a race that "${winner}" has won stays won, and does not wait for the loser`, () => {
    const seen = new Set();
    return simulate(async (job) => {
      const racers = [job.waitForSignal('approval'), job.sleep('patience', '1 day')];
      // The loser comes first, and so would win among promises that are both settled.
      seen.add(await Promise.race(winner === 'approval' ? racers.reverse() : racers));
      await job.step('decide', () => {});
      await job.waitForSignal('end');
    }, async ({ run, signal }) => {
      await run();
      if (winner === 'approval') await signal('approval', 'yes');
      await run({ scheduled: winner === 'patience' });
      await signal(winner === 'approval' ? 'patience' : 'approval', 'late');
      await signal('end');
      assert.deepEqual([(await run()).outcome, [...seen]], ['completed', [winner === 'approval' ? 'yes' : undefined]]);
    }, { codec: mirror });
  });
}

test('a race of signals that arrive while the job runs is won by the first', async (t) => {
  const seen = new Set();
  const { ends } = await start(t, async (job) => {
    await job.step('ask', async () => {
      for (const name of ['no', 'yes']) await queen.signalJob(job.queue, job.id, name, name);
    });
    seen.add(await Promise.race([job.waitForSignal('yes'), job.waitForSignal('no')]));
    await job.sleep('nap', 0);
  });
  await ends('completed');
  assert.deepEqual([...seen], ['no']);
});

test('a job completes while the loser of its race is open', () => simulate(
  (job) => Promise.race([job.sleep('patience', '1 day'), job.waitForSignal('approval')]), async ({ run, signal }) => {
    await run();
    await signal('approval');
    assert.equal((await run()).result, true);
  }));

test('no step passes a wait whose await was forgotten', () => {
  const done = [];
  return simulate(async (job) => {
    await job.step('welcome', () => { done.push('welcome'); });
    job.sleep('trial', '14 days');
    await job.step('note', () => {});
    await job.step('bill', () => { done.push('bill'); });
  }, async ({ run }) => {
    assert.deepEqual([(await run()).outcome, done], ['waiting', ['welcome']]);
    assert.deepEqual([(await run({ scheduled: true })).outcome, done], ['completed', ['welcome', 'bill']]);
  });
});

test('a job waits again for a name, and gets signals by its key, or that were kept', () => simulate(async (job) => {
  const answers = [];
  while (answers.length < 3) answers.push(await job.waitForSignal('approval', { timeout: '1 day' }) ?? 'nothing');
  return answers;
}, async ({ run, client, queue }) => {
  await run();
  await run({ scheduled: true });
  const signal = (...given) => client.signalByKey(queue, 'order-17', 'approval', ...given);
  assert.deepEqual([await signal(), await signal('lost'), await signal(false, { keep: true })],
    ['signalled', 'too_late', 'kept']);
  assert.deepEqual((await run()).result, ['nothing', true, false]);
  assert.equal(await signal(1, { missingOk: true }), 'absent');
}));

test('a renamed signal wakes the job', () => {
  let name = 'approval';
  return simulate((job) => job.waitForSignal(name), async ({ run, signal }) => {
    await run();
    await signal(name = 'decision', 'yes');
    assert.equal((await run()).result, 'yes');
  });
});

test('a duplicate flow adds nothing, unless the client drops only the job', async () => {
  const queue = await workQueue();
  const flow = [{ queue, name: 'part', message: 1 }, { queue, needs: ['part'], message: 2, dedupKey: 'k' }];
  const count = () => value('SELECT count(*)::integer FROM queen.list_jobs($1)', queue);
  const [, id] = await queen.enqueueFlow(flow);
  assert.deepEqual([await queen.enqueueFlow(flow), await count()], [['', id], 2]);
  const [part, last] = await inTransaction((tx) => new Queen(pool, { duplicates: 'job' }).using(tx).enqueueFlow(flow));
  assert.deepEqual([part.length, last, await count()], [id.length, id, 3]);
});

test('a retried child lets its parent finish', async (t) => {
  let child;
  const { queue, id, ends } = await start(t, async (job) => {
    if (job.message === 1) return (await job.children('parts', [{ message: 2 }]))[0].result;
    return child ? 'repaired' : job.fail(child = job.id);
  });
  await reaches(queue, await until(() => child), 'dead');
  await until(async () => (await queen.getJob(queue, id)).waitReason === 'needs_dead_job');
  await rows('SELECT queen.run_job($1, $2)', queue, child);
  assert.equal((await ends('completed')).result, 'repaired');
});

test('each step has the key that the server computes', () => simulate(async (job) => {
  assert.throws(() => job.stepKey(), /needs the name/);
  const keys = await Promise.all(
    ['zählen', 'b'].map((name) => job.step(name, () => nextTurn().then(() => job.stepKey()))));
  assert.equal(job.stepKey('b'), keys[1]);
  assert.deepEqual(keys, await column("SELECT queen.step_key($1, unnest('{zählen,b}'::text[]))", job.idempotencyKey));
}, ({ run }) => run()));

test('a replay reads its steps in one call', (t) => simulate(async (job) => {
  for (const n of range(50)) await (n % 10 ? job.step(`part ${n}`, () => n) : job.sleep(`nap ${n}`, 0));
}, async ({ tx, run }) => {
  const query = t.mock.method(tx, 'query').mock;
  assert.equal((await run()).outcome, 'completed');
  const count = (name) => query.calls.filter(({ arguments: [{ text }] }) => text?.includes(`queen.${name}(`)).length;
  assert.deepEqual(['save_step', 'await_step', 'load_steps'].map(count), [45, 5, 5]);
}));

test("the helpers for tests run a step's transaction as a savepoint", (t) => {
  const unused = new Pool();
  t.mock.method(unused, 'connect', assert.fail);
  return simulate((job) => Promise.allSettled(['kept', 'undone'].map((name) => job.transaction(name, async (client) => {
    await write(client, job, name);
    await client.query('COMMIT');
    if (name === 'undone') fail();
  }, { using: unused }))), async ({ tx, queue, run }) => {
    await tx.query(`CREATE TABLE ${queue} (effect text)`);
    await run();
    assert.deepEqual((await tx.query(`TABLE ${queue}`)).rows, [{ effect: 'kept' }]);
  });
});
