import type { ClientConfig } from 'pg';
import type { Duration } from '../duration';
import type { Codec, QueueOptions } from '../types';
import type { Job, Message } from './delivery';

/** `console`, pino and winston all fit. */
export interface Logger {
  info(message: string): unknown;
  warn(message: string): unknown;
}

/** An attempt that has failed. `group`, `partition` and `offset` are those of a log's message. */
export interface Failure {
  queue: string;
  id: string;
  /** 1 at first. */
  attempt: number;
  /** No attempt follows. */
  isLast: boolean;
  group?: string;
  partition?: string;
  offset?: number;
}

export interface WorkerOptions {
  /** A URL or a configuration of node-postgres. The default is what the `PG…` variables say. */
  connection?: string | ClientConfig;
  /** The connection is to the proxy of a cluster, and the worker takes messages on each of its nodes. */
  cluster?: boolean;
  /** How many handlers run at once, of all queues together. The default is 10. */
  concurrency?: number;
  /**
   * How many messages it takes beyond those that it can start at once, up to 10,000. The default is 0. All queues share
   * the number, which in a log is rounded up to what is taken of a partition at once. Jobs on their last attempt gain
   * no speed.
   */
  prefetch?: number;
  /** How long handlers may go on after a request to stop. The default is 25 seconds. */
  stopTimeout?: Duration;
  /** The default writes to standard error. */
  logger?: Logger;
  /**
   * Called for each failed attempt, from the first one on. It is meant for an error tracker. That includes timeouts,
   * `retry`, `fail`, and errors of `parse` and of a codec, whose own error is the `cause`; the dead letter has only its
   * class. A batch that is split reports only the message that fails alone, and logs its first error. A stopping worker
   * waits up to two seconds for a returned promise.
   */
  onError?: (error: Error, failure: Failure) => unknown;
  /**
   * Decodes messages, and encodes results and the messages of cron rules. A result that cannot be encoded is logged and
   * left out, or makes a dead letter if other jobs need it.
   */
  codec?: Codec;
  /** It deletes only the cron rules of workers with this name. The default is the package and its main file. */
  application?: string;
  /** It has no effect. */
  defaults?: '1.4';
}

/** For one run, in place of the worker's own options. */
export interface RunOptions
  extends Pick<WorkerOptions, 'connection' | 'cluster' | 'concurrency' | 'prefetch' | 'stopTimeout'> {
  /** Only these of the worker's queues. */
  queues?: string[];
  /** Stops when no message is ready. */
  burst?: boolean;
}

export interface WorkOptions<T> {
  /** How many of the worker's handlers may be this one. */
  concurrency?: number;
  /** Interrupts a handler that takes longer, as a failed attempt. The default is the queue's `time_limit`. */
  timeout?: Duration;
  /** Checks or converts each message first. If it throws, a job becomes a dead letter, and a partition waits. */
  parse?: (message: unknown) => T;
  /** Declared when the worker starts. */
  queueOptions?: QueueOptions;
}

export interface ConsumeOptions<T> extends WorkOptions<T> {
  /** The consumer group. The default is `default`. */
  group?: string;
  /** Where a new group starts. The default is `earliest`. */
  start?: 'earliest' | 'latest' | Date;
  /** It has no effect: a partition waits at a failing message, unless its queue has `max_deliveries`. */
  retries?: 'standard' | 'unlimited';
}

export interface InTransaction<Source> {
  /** The handler gets a transaction of this pool or ORM, in which its writes and its completion commit together. */
  transaction: Source;
}

export interface BatchOptions {
  /** The most that one call of the handler gets. The default is 100. */
  batchSize?: number;
}

export interface PartitionOptions {
  /**
   * How many partitions one call may get, up to 1,000. It also raises the default of `batchSize` to that number.
   * A batch that fails is then split, so that only the message that fails by itself uses an attempt.
   */
  maxPartitions?: number;
}

/** One call of a handler. */
export interface HandlerCall {
  readonly queue: string;
  /** Undefined for a work queue. */
  readonly group: string | undefined;
  readonly deliveries: readonly (Job | Message)[];
  readonly signal: AbortSignal;
}

/** Wraps each call of a handler. It must call `next` and return its result, or the attempt fails. */
export type Middleware = (call: HandlerCall, next: () => Promise<unknown>) => unknown;
