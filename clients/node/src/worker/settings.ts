import type { ClientConfig } from 'pg';
import type { Codec } from '../types';
import type { Failures } from './failures';
import type { Logger, Middleware } from './options';
import type { Source } from './source';
import type { Timing } from './time';

/** A cron rule, with all fields of its declaration. */
export interface Rule {
  queue: string;
  name: string;
  headers?: object;
  message?: unknown;
  payload?: string;
}

/** A worker's options and handlers, checked and with their defaults. */
export interface Settings {
  config: ClientConfig;
  /** Whose cron rules it declares. The default is filled in at the start. */
  application?: string;
  cluster: boolean;
  concurrency: number;
  prefetch: number;
  stopTimeout: number;
  /** From QUEEN_PACE; undefined for the server's default. */
  pace?: number;
  log: Logger;
  failures: Failures;
  codec?: Codec;
  sources: Source[];
  rules: Rule[];
  middleware: Middleware[];
  timing: Timing;
  burst?: boolean;
}
