#!/usr/bin/env node
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { QueenError } from './errors';
import { breaksConnection } from './worker/connection';

const USAGE = `Usage: pg-queen work MODULE

Runs the Worker that is the default export of MODULE, until SIGTERM or SIGINT.
Exits with 0 after a graceful stop, with 3 if it cannot connect when it starts, and with 1 after other errors.`;

interface Runnable {
  run?: () => Promise<void>;
  default?: Runnable;
}

async function main([command, path, ...rest]: string[]): Promise<number> {
  if ([command, path].some((word) => word === '--help' || word === '-h')) {
    console.log(USAGE);
    return 0;
  }
  if (command !== 'work' || path === undefined || rest.length) {
    console.error(USAGE);
    return 2;
  }
  const exported = (await import(pathToFileURL(resolve(path)).href) as Runnable).default;
  // TypeScript compiles "export default" to exports.default, which import() wraps once more.
  const worker = exported?.default ?? exported;
  if (typeof worker?.run !== 'function') {
    console.error(`pg-queen: ${path} must export a Worker: "export default worker", or "module.exports = worker"`);
    return 1;
  }
  try {
    await worker.run();
    return 0;
  } catch (error) {
    if (!(error instanceof QueenError)) throw error;
    console.error('pg-queen: %s', error.message);
    return error.cause !== undefined && breaksConnection(error) ? 3 : 1;
  }
}

/** The application's pools, and handlers that ignore their signal, would keep the process alive. */
function exit(status: number): void {
  process.stdout.write('', () => process.stderr.write('', () => process.exit(status)));
}

main(process.argv.slice(2)).then(exit, (error: unknown) => {
  console.error(error);
  exit(1);
});
