// What the tests of the pages share: queen ui, a headless Chromium, and a new database for each test.
//
//   const { test, main, assert } = require('./browser');
//   test('a title', async (t) => {
//     t.sql("SELECT queen.create_queue('orders')");
//     const page = await t.open('/queues');
//     await page.getByRole('link', { name: 'orders' }).click();
//   });
//   main();
//
// A test also fails on a script's error, a console error or a violation of the content security policy.
'use strict';

const assert = require('node:assert/strict');
const { execFileSync, spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const readline = require('node:readline');
const { chromium } = require('playwright-core');

// only a test that hangs takes that long
const PATIENCE = 1000 * Number(process.env.PG_TEST_TIMEOUT_DEFAULT ?? 180);
const tests = [];

// options: database, its name
function test(title, run, options = {}) {
  tests.push({ title, run, options });
}

async function until(condition) {
  for (const end = performance.now() + PATIENCE; !(await condition());) {
    assert.ok(performance.now() < end, `never true: ${condition}`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

// A text as an SQL literal.
function literal(text) {
  return `'${text.replaceAll("'", "''")}'`;
}

function psql(query, environment) {
  return execFileSync('psql', ['-qXAt', '-v', 'ON_ERROR_STOP=1'], {
    input: query, encoding: 'utf8', stdio: 'pipe', timeout: PATIENCE,
    env: { ...process.env, PGCLIENTENCODING: 'UTF8', ...environment },
  }).replace(/\n$/, '');
}

class Trial {
  constructor(browser, database) {
    Object.assign(this, { browser, database, servers: [], contexts: [], errors: [] });
  }

  // What psql -At prints. Each statement commits by itself. environment: such as { PGUSER: 'alice' }
  sql(query, environment = {}) {
    return psql(query, { PGDATABASE: this.database, ...environment });
  }

  // A worker counts only while its session lasts. Returns a function that runs a statement there.
  connect(name) {
    const psql = spawn('psql', ['-qX', '-v', 'ON_ERROR_STOP=1', '-o', '/dev/null', this.database],
      { stdio: ['pipe', 'pipe', 'inherit'], env: { ...process.env, PGAPPNAME: name } });
    const lines = readline.createInterface(psql.stdout)[Symbol.asyncIterator]();

    this.servers.push({ log: '', stop: () => psql.kill() });
    return async (statement) => {
      psql.stdin.write(`${statement};\n\\echo done\n`);
      assert.equal((await lines.next()).value, 'done', statement);
    };
  }

  // Starts a queen ui, and returns { address (with the token), origin, local (where it listens), log, stop(signal) }.
  async serve(args = [], environment = {}) {
    const listen = args.includes('--listen') ? [] : ['--listen', '0'];
    const timeout = args.includes('--timeout') ? [] : ['--timeout', `${PATIENCE}ms`];
    const child = spawn('queen', ['ui', ...timeout, ...listen, ...args],
      { env: { ...process.env, PGDATABASE: this.database, ...environment } });
    const ended = once(child, 'close');
    const server = { log: '', stop: (signal) => { child.kill(signal); return ended; } };

    this.servers.push(server);
    child.stderr.on('data', (data) => { server.log += data; });
    [server.address] = await Promise.race([once(readline.createInterface(child.stdout), 'line'), ended]);
    assert.equal(typeof server.address, 'string', server.log);
    server.origin = new URL(server.address).origin;
    await until(() => (server.local = /listening on (\S+);/.exec(server.log)?.[1]));
    return server;
  }

  // An empty page of a new visitor. options: those of Playwright's newContext, such as viewport and colorScheme
  async visitor(options = {}) {
    const context = await this.browser.newContext(options);

    this.contexts.push(context);
    context.setDefaultTimeout(PATIENCE);
    context.on('weberror', (error) => this.errors.push(String(error.error())));
    context.on('console', (message) => {
      // Chromium also logs a page that is answered with an error's status, which a test may well ask for
      const isOfPage = /^Failed to load resource/.test(message.text()) && !message.location().url.includes('/assets/');

      if (message.type() === 'error' && !isOfPage) this.errors.push(`${message.text()} (${message.location().url})`);
    });
    return context.newPage();
  }

  // A logged-in page at this address; page.goto('/dead') works too. args and environment are for its own queen ui.
  async open(target = '/', { args, environment, ...options } = {}) {
    const server = args || environment ? await this.serve(args, environment) : (this.server ??= await this.serve());
    const page = await this.visitor({ baseURL: server.origin, ...options });

    await page.request.get(server.address, { maxRedirects: 0 });
    await page.goto(target);
    return page;
  }

  async end() {
    await Promise.all(this.contexts.map((context) => context.close()));
    await Promise.all(this.servers.map((server) => server.stop()));
    // which frees its background workers
    psql(`DROP DATABASE ${this.database} WITH (FORCE)`, { PGDATABASE: 'postgres' });
  }
}

function launch() {
  // The shell has the same engine, but does not start a browser's own windows for each visitor.
  const executablePath = ['chromium-headless-shell', 'chromium', 'chromium-browser']
    .flatMap((name) => process.env.PATH.split(path.delimiter).map((directory) => path.join(directory, name)))
    .find((file) => fs.existsSync(file));

  assert.ok(executablePath, 'there is no chromium in PATH');
  return chromium.launch({
    executablePath,
    timeout: PATIENCE,
    args: ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking',
      '--disable-component-update', '--disable-sync'],
  });
}

async function main() {
  const browser = await launch();

  for (const [number, { title, run, options }] of tests.entries()) {
    const name = `${path.basename(process.argv[1], '_test.js')}: ${title}`;
    const trial = new Trial(browser, options.database ?? `test${number + 1}`);

    if (!name.includes(process.env.ONLY ?? '')) continue;
    try {
      psql(`CREATE DATABASE ${trial.database}`, { PGDATABASE: 'postgres' });
      try {
        trial.sql('CREATE EXTENSION queen');
        await run(trial);
        assert.deepEqual(trial.errors, []);
      } finally {
        await trial.end();
      }
      console.log('ok', name);
    } catch (error) {
      process.exitCode = 1;
      console.log('not ok', name);
      console.log(error.stack, ...trial.errors, ...trial.servers.map((server) => `\n${server.log}`));
    }
  }
  await browser.close();
}

module.exports = { assert, launch, literal, main, test, until };
