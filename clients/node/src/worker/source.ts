import type { QueueOptions } from '../types';
import type { HandlerCall } from './options';

/** A queue with its handler, and what the worker knows about it. */
export interface Source {
  readonly queue: string;
  /** Undefined for a work queue. */
  readonly group?: string;
  readonly start: string;
  /** Undefined for a handler of single messages. */
  readonly batchSize?: number;
  readonly concurrency: number;
  readonly timeout?: number;
  readonly parse?: (message: unknown) => unknown;
  readonly queueOptions: QueueOptions;
  readonly handler: (call: HandlerCall) => unknown;

  /** It may have messages. */
  isReady: boolean;
  /** The last statement asked for many jobs, and got them all. */
  hasBacklog: boolean;
  /** The places of its handlers that run, and those that statements under way may fill. */
  occupied: number;
  lastTurn: number;
  failures: number;
  resumeAt: number;
  /** The last error in taking from it that was logged. */
  trouble?: string;
  /** How many messages of a partition the handler can be expected to finish in one turn. */
  leaseSize: number;
  /** The run that was last started in each partition, until it ends. */
  readonly partitions: Map<string, Promise<void>>;
}
