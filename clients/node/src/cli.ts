#!/usr/bin/env node
import './bundle';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import { milliseconds, SECOND } from './duration';
import { messageOf, QueenError } from './errors';
import { breaksConnection } from './worker/connection';
import type { RunOptions } from './worker/options';

const USAGE = `Usage: pg-queen work MODULE [OPTION]...

Runs the Worker that is the default export of MODULE, until SIGTERM or SIGINT.

  -d, --dbname DATABASE    a name or a URL, in place of the worker's own connection
  -q, --queue QUEUE        only this of its queues; may be repeated
  -c, --concurrency N      handlers at once
      --prefetch N         messages to take beyond those that can start at once
      --stop-timeout TIME  how long they may go on after the signal: seconds, or a duration such as 2min
      --burst              stop when no message is ready
      --cluster            the database is a proxy: work on all of its nodes

Exits with 0 after a graceful stop, with 3 if it cannot connect when it starts, and with 1 after other errors.`;

interface Runnable {
  run?: (options: RunOptions) => Promise<void>;
  default?: Runnable;
}

function parse(args: string[]): { path?: string; options: RunOptions } {
  const { values, positionals: [command, path, ...rest] } = parseArgs({
    args,
    allowPositionals: true,
    options: {
      'dbname': { type: 'string', short: 'd' },
      'queue': { type: 'string', short: 'q', multiple: true },
      'concurrency': { type: 'string', short: 'c' },
      'prefetch': { type: 'string' },
      'stop-timeout': { type: 'string' },
      'burst': { type: 'boolean' },
      'cluster': { type: 'boolean' },
      'help': { type: 'boolean', short: 'h' },
    },
  });
  const { dbname, queue: queues, concurrency, prefetch, 'stop-timeout': time, burst, cluster, help } = values;
  if (help) return { options: {} };
  if (command !== 'work' || path === undefined || rest.length) throw new Error('expected "work" and one module');
  if (concurrency !== undefined && !/^[1-9]\d*$/.test(concurrency)) throw new Error('--concurrency needs a number');
  if (prefetch !== undefined && !/^\d+$/.test(prefetch)) throw new Error('--prefetch needs a number');
  const stopTimeout = time === undefined ? undefined : milliseconds(/^[\d.]+$/.test(time) ? +time * SECOND : time);
  const connection = dbname === undefined || dbname.includes('://') ? dbname : { database: dbname };
  return {
    path,
    options: {
      connection, queues, burst, cluster, stopTimeout,
      concurrency: concurrency ? +concurrency : undefined, prefetch: prefetch ? +prefetch : undefined,
    },
  };
}

async function load(path: string): Promise<Runnable | undefined> {
  try {
    return (await import(pathToFileURL(resolve(path)).href) as Runnable).default;
  } catch (error) {
    if ((Object(error) as { code?: string }).code !== 'ERR_UNKNOWN_FILE_EXTENSION') throw error;
    throw new QueenError(`${messageOf(error)}; compile TypeScript first, or set NODE_OPTIONS='--import tsx'`);
  }
}

async function main(args: string[]): Promise<number> {
  let path, options;
  try {
    ({ path, options } = parse(args));
  } catch (error) {
    console.error('pg-queen: %s\n\n%s', messageOf(error), USAGE);
    return 2;
  }
  if (path === undefined) {
    console.log(USAGE);
    return 0;
  }
  const exported = await load(path);
  // TypeScript compiles "export default" to exports.default, which import() wraps once more.
  const worker = exported?.default ?? exported;
  if (typeof worker?.run !== 'function') {
    console.error(`pg-queen: ${path} must export a Worker: "export default worker", or "module.exports = worker"`);
    return 1;
  }
  // The module is the program, whose name marks its cron rules.
  process.argv[1] = resolve(path);
  await worker.run(options);
  return 0;
}

/** The application's pools, and handlers that ignore their signal, would keep the process alive. */
function exit(status: number): void {
  process.stdout.write('', () => process.stderr.write('', () => process.exit(status)));
}

main(process.argv.slice(2)).then(exit, (error: unknown) => {
  if (error instanceof QueenError) console.error('pg-queen: %s', error.message);
  else console.error(error);
  exit(error instanceof QueenError && error.cause !== undefined && breaksConnection(error) ? 3 : 1);
});
