import { fork, type ChildProcess } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { ServerConfig } from '../cluster/address';
import { SECOND } from '../duration';
import { ignore } from '../errors';

const RESTART_INTERVAL = 60 * SECOND;
const START_PATIENCE = 3 * SECOND;

export interface WitnessOrders {
  worker: string;
  config: ServerConfig;
}

/**
 * A process that tells the server each second that a pooled worker lives, even while a handler blocks the event loop,
 * and at last that it has died. Without one, as in a bundle, a death may only show later.
 */
export class Witness {
  /** A job may kill its worker, so the first ones wait for the witness's first call. */
  firstCall?: Promise<void>;
  private child?: ChildProcess;
  private startAt = 0;

  constructor(private readonly worker: string) {}

  /** Replaces the earlier one. */
  start(configOf: () => ServerConfig | undefined): void {
    if (performance.now() < this.startAt || process.env.QUEEN_WITNESS === 'off') return;
    this.startAt = performance.now() + RESTART_INTERVAL;
    this.child?.kill('SIGKILL');
    try {
      const program = join(__dirname, 'witness-process.js');
      const config = configOf();
      if (!config || !existsSync(program)) return;
      const child = this.child = fork(program, {
        // What the application preloads, such as a monitoring agent, is not to run twice.
        env: process.versions.pnp ? process.env : { ...process.env, NODE_OPTIONS: '' },
        detached: true, execArgv: [], serialization: 'advanced', stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
      }).on('error', ignore);
      child.send({ worker: this.worker, config } satisfies WitnessOrders);
      this.firstCall ??= new Promise((resolve) => {
        const timer = setTimeout(resolve, START_PATIENCE);
        const end = (): void => {
          clearTimeout(timer);
          resolve();
        };
        child.once('message', end).once('exit', end);
      });
      child.unref();
      child.channel?.unref();
    } catch {
      // The configuration has a function, such as for checking certificates, without which nobody may connect.
      this.child?.kill('SIGKILL');
    }
  }

  close(): void {
    this.startAt = Infinity;
    this.child?.kill('SIGKILL');
  }
}
