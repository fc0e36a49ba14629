import type { ClientBase } from 'pg';
import type { Duration } from './duration';

/** The default map of queue names to message types: any name, and any message. */
export type AnyQueues = Record<string, unknown>;
export type QueueName<Queues> = keyof Queues & string;

export type MessageHeaders = Record<string, unknown>;
export type Priority = 'high' | 'medium' | 'low';
export type QueueKind = 'work' | 'log';

/** The options of a queue, with their SQL names and values, such as `{ keep_finished: '1 day' }`. */
export type QueueOptions = Record<string, string | number | boolean | null>;

/** Transforms messages and results on their way to and from the server, for example to encrypt them. */
export interface Codec {
  /** Stored with each message. Only a codec of the same name decodes it. */
  readonly name: string;
  /** Null stores the message as it is. */
  encode(data: Buffer): Uint8Array | null | PromiseLike<Uint8Array | null>;
  /** Throws a `Retry` or a `Postpone` if it may succeed later. After another error, a job is a dead letter. */
  decode(data: Buffer): Uint8Array | PromiseLike<Uint8Array>;
}

export interface QueenOptions {
  /** It has no effect. */
  defaults?: '1.4';
  /** In a handler, the default is the codec of its worker. Null turns that off. */
  codec?: Codec | null;
  /** What `enqueueFlow` drops with a duplicate: by default its whole `flow`, or only that `job`. */
  duplicates?: 'job' | 'flow';
}

export interface EnqueueOptions {
  /** What the job does, such as `send_invoice`. Lists, statistics and alerts go by it. */
  type?: string;
  priority?: Priority;
  delay?: Duration;
  deliverAt?: Date;
  /** How long the job may wait before it expires. */
  ttl?: Duration;
  /** Whose job it is, such as a customer. Keys take turns, and can have limits. */
  key?: string;
  /** Jobs with the same `dedupKey` are duplicates. */
  dedupKey?: string;
  /** The `dedupKey` rejects duplicates for this long, even after the job has ended. */
  dedupWindow?: Duration;
  onDuplicate?: 'drop' | 'replace' | 'error';
  maxAttempts?: number;
  headers?: MessageHeaders;
}

export interface PushManyOptions {
  /** The name of what must stay in order, such as a customer. */
  partition?: string;
  /** Drops the message if the partition has recently received the same key. */
  dedupKey?: string;
  /** For how long, in place of the queue's `dedup_window`. It must be the same for all messages of a call. */
  dedupWindow?: Duration;
  headers?: MessageHeaders;
}

export interface PushOptions extends PushManyOptions {
  delay?: Duration;
  deliverAt?: Date;
}

/** The same options for all messages, or a function that returns those of each. */
export type OptionsForMany<Options, T> =
  Omit<Options, 'dedupKey' | 'dedupWindow'> | ((message: T, index: number) => Options);

export interface CronOptions
  extends Pick<EnqueueOptions, 'type' | 'priority' | 'ttl' | 'key' | 'maxAttempts' | 'headers'> {
  /** The kind of the queue; the default is `work`. */
  kind?: QueueKind;
  timezone?: string;
  /** After an outage, `once` sends one message for all that were missed, and `skip` sends none. */
  misfire?: 'once' | 'skip';
  /** Adds no job while the rule's last one is in this condition. */
  skipWhile?: 'waiting' | 'unfinished';
  /** Skips a run while any job of the queue holds this key. */
  dedupKey?: string;
  partition?: string;
}

/** Messages that commit with a transaction on a proxy. They are JSON, and get their ids when they are forwarded. */
export interface Outbox<Queues = AnyQueues> {
  enqueue<Name extends QueueName<Queues>>(
    queue: Name, message: Queues[Name], options?: Omit<EnqueueOptions, 'maxAttempts' | 'dedupWindow'>): Promise<void>;
  push<Name extends QueueName<Queues>>(
    queue: Name, message: Queues[Name], options?: Omit<PushManyOptions, 'dedupKey' | 'dedupWindow'>): Promise<void>;
}

/** The node of a cluster that has delivered a job or a message. */
export interface ClusterNode {
  readonly number: number;
  /** Runs `work` in a transaction on this node, which commits unless it throws. */
  transaction<T>(work: (transaction: ClientBase) => T | Promise<T>): Promise<T>;
}

export type CancelResult = 'cancelled' | 'cancelling' | 'finished' | 'absent';

export type JobState =
  | 'scheduled' | 'waiting' | 'ready' | 'running' | 'retrying'
  | 'dead' | 'completed' | 'cancelled' | 'expired' | 'replaced';

/** What a job's handler has last reported, and when that arrived. */
export interface JobProgress {
  done: number | null;
  total: number | null;
  text: string | null;
  at: Date;
}

/** A job in any state. The fields are those of the SQL type `queen.job`. */
export interface JobInfo<T = unknown> {
  id: string;
  queue: string;
  /** Absent if the job has none. */
  type?: string;
  state: JobState;
  message: T;
  headers: MessageHeaders;
  priority: Priority;
  key: string | null;
  attempts: number;
  maxAttempts: number | null;
  waitReason: string | null;
  waitDetail: string | null;
  lastError: string | null;
  progress: JobProgress | null;
  /** Needs the queue's option `keep_finished`. */
  result: unknown;
  createdAt: Date | null;
  runAt: Date | null;
  startedAt: Date | null;
  finishedAt: Date | null;
  expiresAt: Date | null;
}
