// What the tests of the pages put between the browser and the data, or stop: clocks, servers, proxies and nodes.
'use strict';

const { execFileSync, spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const readline = require('node:readline');
const { assert, test, until } = require('./browser');

const DATA = process.env.QUEEN_SERVER_DATA;

function asServer(...command) {
  execFileSync(`${process.cwd()}/tools/as_user.sh`, command, { cwd: '/', stdio: 'ignore' });
}

const pgCtl = (...args) => asServer('pg_ctl', '-s', '-D', DATA, '-l', process.env.QUEEN_SERVER_LOG, ...args);

// Stops the processes of the test's server meanwhile. The kernel goes on accepting connections.
async function whileHung(t, run) {
  const postmaster = fs.readFileSync(`${DATA}/postmaster.pid`, 'utf8').split('\n')[0];
  const backends = t.sql("SELECT pid FROM pg_stat_activity WHERE application_name = 'queen ui'").split('\n').filter(Boolean);
  const signal = (name) => [postmaster, ...backends].forEach((pid) => process.kill(Number(pid), name));

  signal('SIGSTOP');
  try {
    await run();
  } finally {
    signal('SIGCONT');
  }
}

async function listen(server) {
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return `127.0.0.1:${server.address().port}`;
}

// From now on the page's timers run only in tick.
async function stopClock(page) {
  await page.clock.install({ time: 0 });
  await page.clock.pauseAt(3600000);
  await page.reload();
  return page;
}

const openStill = async (t, address, options) => stopClock(await t.open(address, options));
const answered = (page) => until(() => page.evaluate('!live.isBusy'));

// Lets a refresh fall due and end.
async function tick(page, milliseconds = 60000) {
  await page.clock.fastForward(milliseconds);
  await answered(page);
}

// Returns { proxy (how a reader reaches it), lastNode('stop' or 'start') }.
async function startCluster(t, nodes) {
  const cluster = spawn('/usr/bin/python3', ['-B', 'test/cli/small_cluster.py', nodes], { stdio: ['pipe', 'pipe', 'inherit'] });
  const ended = once(cluster, 'close');
  const lines = readline.createInterface(cluster.stdout)[Symbol.asyncIterator]();
  const lastNode = async (command) => {
    cluster.stdin.write(`${command}\n`);
    assert.equal((await lines.next()).value, command);
  };

  t.servers.push({ log: '', stop: () => cluster.stdin.end() && ended });
  return { proxy: (await lines.next()).value, lastNode };
}

function testWithCluster(title, run) {
  if (fs.existsSync(`${String(execFileSync('pg_config', ['--sharedir'])).trim()}/extension/plproxy.control`)) test(title, run);
  else console.log(`ok ${title} # SKIP not available: PL/Proxy`);
}

module.exports = { DATA, answered, asServer, listen, openStill, pgCtl, startCluster, stopClock, testWithCluster, tick, whileHung };
