// Runs a generated handler. A statement returns true if the handler is to return.
const { Cancelled, Postpone } = require('pg-queen');

// Like an HTTP client's error. No library can save a function.
class Declined extends Error {
  constructor(status) {
    super('declined');
    this.response = { status, json() {} };
    this.askStatus = () => status;
  }
}

module.exports = async function interpret(job, pool) {
  const order = job.message;
  const world = JSON.parse((await pool.query('SELECT world_of($1)', [order])).rows[0].world_of);
  const seen = [];
  const ran = [];

  function see(...what) {
    if (seen.push(what) === world.stop) throw new Postpone('1 hour');
  }

  async function work(name, client) {
    const answer = world.answers[name]?.[ran.filter((it) => it === name).length] ?? { value: 'unexpected' };
    ran.push(name);
    if (answer.cancels) await pool.query('SELECT cancel_generated($1)', [job.id]);
    if (client || !answer.error) await (client ?? pool).query('SELECT book($1, $2)', [order, name]);
    if (answer.error === 'outage') throw new Error('an outage');
    if (answer.error === 'postponement') throw new Postpone('1 hour');
    if (answer.error) throw new Declined(answer.error);
    return answer.value;
  }

  const step = (name, atomic, options) => (atomic
    ? job.transaction(name, (client) => work(name, client), { using: pool, ...options })
    : job.step(name, () => work(name), options));

  async function doOrReplace(name) {
    try {
      return [name, await step(name)];
    } catch (error) {
      if (!(error instanceof Declined)) throw error;
      return [`instead of ${name}`, await step(`instead of ${name}`)];
    }
  }

  const ops = {
    async step({ name, atomic, attempts, tries, catches_cancelled: catchesCancelled, hidden, branches }) {
      let status;
      for (let n = 0; n < tries; n++) {
        try {
          return see(name, await step(name, atomic, attempts ? { maxAttempts: attempts } : {}));
        } catch (error) {
          if (!(error instanceof Declined ? branches : error instanceof Cancelled && catchesCancelled)) throw error;
          status = hidden ? error.askStatus?.() : error.response?.status;
        }
      }
      const way = status === 402 ? '402' : 'other';
      see(name, 'failed', way);
      return run(branches[way]);
    },
    async 'side by side'({ names }) {
      const promises = names.map(doOrReplace);
      await Promise.allSettled(promises);
      see(...await Promise.all(promises));
    },
    nested: async ({ name, names }) => see(name, await job.step(name, async () => {
      const values = [];
      for (const inner of names) values.push(await doOrReplace(inner));
      return [values, await work(name)];
    })),
    sleep: ({ name }) => job.sleep(name, '1 day').then(() => see(name)),
    signal: async ({ name }) => see(name, await job.waitForSignal(name, { timeout: '1 day' })),
    async children({ name, count, on_failure: onFailure }) {
      const jobs = Array.from({ length: count }, () => ({ queue: 'pieces', message: order }));
      const ended = await job.children(name, jobs, { onFailure, timeout: '1 day' });
      see(name, ended.map(({ state, result }) => [state, result]));
    },
    async gate(gate) {
      const hasPassed = !world.deployed || await job.hadPassed(gate.name);
      seen.push([gate.name, hasPassed]);
      return run(hasPassed ? gate.old : gate.new);
    },
    cancellable: ({ body }) => job.cancellable(() => run(body)),
    async try({ name, body, cleanup }) {
      try {
        return await run(body);
      } catch (error) {
        if (!(error instanceof Cancelled)) throw error;
        see(name, 'cancelled');
        return run(cleanup);
      }
    },
    return: () => true,
  };

  async function run(statements) {
    for (const statement of statements) {
      if (await ops[statement.op](statement)) return true;
    }
    return false;
  }

  try {
    await run(world.handler);
  } finally {
    await pool.query('SELECT report_run($1, $2)', [order, JSON.stringify({ turn: world.turn, seen, ran })]);
  }
};
