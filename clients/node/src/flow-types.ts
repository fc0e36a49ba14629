import type { ClientBase, PoolClient } from 'pg';
import type { Duration } from './duration';
import type { Database } from './sql/drivers';
import type { AnyQueues, EnqueueOptions, QueueName } from './types';

/** With `wait`, a job goes on only if all that it waits for have completed. With `run`, any end will do. */
export type OnFailure = 'wait' | 'run';

export interface FlowJobOptions extends EnqueueOptions {
  /** Unique within the call. */
  name?: string;
  /** The names of the jobs that it waits for. */
  needs?: readonly string[];
  /** The default is `wait`. */
  onFailure?: OnFailure;
}

export type FlowJob<Queues = AnyQueues> =
  FlowJobOptions & { [Name in QueueName<Queues>]: { queue: Name; message: Queues[Name] } }[QueueName<Queues>];

/** Without a queue, it goes to that of its parent, whose messages are of type `T`. */
export type ChildJob<T = unknown, Queues = AnyQueues> =
  FlowJob<Queues> | (FlowJobOptions & { queue?: undefined; message: T });

export interface WaitOptions {
  timeout?: Duration;
}

export interface ChildrenOptions extends WaitOptions {
  /** The default is `wait`: the job waits until a dead child is retried. */
  onFailure?: OnFailure;
}

/**
 * What opens transactions: a pool or an ORM, a function such as `(work) => prisma.$transaction(work, options)`, or in a
 * cluster `'node'`, for the node that has the job.
 */
export type TransactionSource =
  | Database
  | { transaction: (...parameters: never[]) => unknown }
  | ((work: (transaction: Database) => Promise<void>) => PromiseLike<unknown>)
  | 'node';

/* eslint-disable @typescript-eslint/no-explicit-any -- only `any` fits the signatures of all libraries */
/** The transactions that a source hands out. Of a method with overloads, TypeScript infers from the last one. */
export type TransactionOf<Source> =
  Source extends 'node' ? ClientBase
  : Source extends { idleCount: number } ? PoolClient
  : Source extends { $transaction(work: (tx: infer Tx) => any, ...rest: any[]): any } ? Tx
  : Source extends { begin(options: string, work: (tx: infer Tx) => any): any } ? Tx
  : Source extends { withoutPlugins: any; transaction(): { execute(work: (tx: infer Tx) => any): any } } ? Tx
  : Source extends { getQueryInterface: any; transaction(): Promise<infer Tx> } ? Tx
  : Source extends { manager: infer Tx } ? Tx
  : Source extends { transaction(work: (tx: infer Tx) => any, ...rest: any[]): any } ? unknown extends Tx ? any : Tx
  : any;
/* eslint-enable @typescript-eslint/no-explicit-any */

export interface StepOptions {
  /** Replaces the job's limit. The handler sees an error of the step's work only in the last of these attempts. */
  maxAttempts?: number;
  /** After this time, `job.signal` fires within the step's work, and the step fails with a `StepTimeout`. */
  timeLimit?: Duration;
}

export interface TransactionOptions<Source = TransactionSource> extends StepOptions {
  using: Source;
}

/** What is left of a value that has been stored as JSON. */
export type Stored<T> =
  T extends { toJSON(): infer Json } ? Json
  : T extends bigint ? string | bigint
  : T extends object ? { [Key in keyof T]: Stored<T[Key]> }
  : T;

/** How a child or a needed job has ended. It is `unfinished` only after a timeout. */
export type JobEnd<Result = unknown> = { name: string | null; queue: string; id: string } & (
  { state: 'completed'; result: Result } | {
    state: 'dead' | 'cancelled' | 'replaced' | 'expired' | 'discarded' | 'deleted' | 'erased' | 'purged' | 'dropped'
    | 'unfinished';
    result: null;
  });

export type SignalResult = 'signalled' | 'kept' | 'too_late' | 'finished' | 'absent';

export interface SignalOptions {
  /** A signal that would be `too_late` is `kept` for the job's next wait of that name. */
  keep?: boolean;
  /** Returns `absent` if there is no such job, instead of throwing. */
  missingOk?: boolean;
}

export interface ListStepsOptions {
  /** Only this step and its jobs. */
  step?: string;
  only?: 'steps' | 'jobs' | 'unfinished' | 'dead' | 'dependents';
  /** By default, the list is complete. */
  maxRows?: number;
  /** The `resumeAfter` of the previous call's last row. */
  after?: string;
}

/** A step, a job that it waits for, or a dependent. The fields are the columns of `queen.list_steps`. */
export interface StepInfo {
  step: string;
  kind: 'saved' | 'signal' | 'sleep' | 'children' | 'needs' | 'failure' | 'job' | 'dependent';
  state: string;
  result: unknown;
  total: number | null;
  ended: number | null;
  completed: number | null;
  name: string | null;
  queue: string | null;
  id: string | null;
  createdAt: Date | null;
  finishedAt: Date | null;
  waitUntil: Date | null;
  resumeAfter: string | null;
}
