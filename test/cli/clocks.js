// Time that passes only when a test says so.
'use strict';

const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { until } = require('./browser');

// Restarts the server with the clocks of test/t/Clock.pm, stopped. Returns a function that advances them by so many seconds.
function stopClocks() {
  const { QUEEN_SERVER_DATA: data, QUEEN_SERVER_LOG: log } = process.env;
  const [library, file] = ['clock.so', 'clocks'].map((name) => path.join(data, '..', name));
  let offset = 0;

  execFileSync('cc', ['-O2', '-shared', '-fPIC', '-o', library, 'test/clock.c', '-ldl']);
  fs.writeFileSync(file, new BigInt64Array(6));
  fs.chmodSync(file, 0o666);
  if (/^timing_clock_source\t/m.test(execFileSync('postgres', ['--describe-config'])))
    fs.appendFileSync(path.join(data, 'postgresql.conf'), 'timing_clock_source = system\n');
  execFileSync(path.resolve('tools/as_user.sh'),
    ['env', `CLOCK_FILE=${file}`, `LD_PRELOAD=${library}`, 'pg_ctl', 'restart', '-D', data, '-l', log], { cwd: '/', stdio: 'ignore' });

  const clocks = fs.openSync(file, 'r+');

  return (seconds) => {
    offset += seconds;
    for (const position of [0, 24]) fs.writeSync(clocks, BigInt64Array.of(BigInt(Math.round(offset * 1e6)), 1n), 0, 16, position);
  };
}

// Stops it ten seconds into a minute. Returns a function that lets so many seconds pass, and waits for the keeper's sample.
async function stopTime(t) {
  const advance = stopClocks();
  // The keeper does not notice that a clock has moved until it is woken.
  const isSampled = () => t.sql(`SELECT pg_reload_conf() AND last_run > date_trunc('minute', now())
    FROM queen.pg_stat_queen_workers WHERE task = 'throughput' AND database = current_database()`) === 't';

  t.sql('ALTER SYSTEM SET queen.sleep_after = -1');
  await until(isSampled);
  advance(0);
  advance(Number(t.sql('SELECT 70 - extract(second FROM now())::int')));
  return async (seconds, waits = true) => {
    advance(seconds);
    if (waits) await until(isSampled);
  };
}

module.exports = { stopTime };
