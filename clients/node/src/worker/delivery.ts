import { DAY, milliseconds, type Duration } from '../duration';
import { toJson } from '../encoding';
import { describe, Interruption, QueenError } from '../errors';
import { ConsumerCalls, type Outcome, type TakenMessage } from '../sql/consumer';
import { executorOf, type Database } from '../sql/database';
import type { ClusterNode, MessageHeaders, Priority } from '../types';
import type { Abort } from './abort';
import type { JobHold, LeaseHold } from './hold';

function delayOf(delay: Duration): number {
  return Math.min(Math.max(milliseconds(delay), 0), 365 * DAY);
}

/** What jobs and the messages of a log have in common. */
export abstract class Delivery<T> {
  readonly id: string;
  readonly queue: string;
  readonly message: T;
  readonly headers: MessageHeaders;
  /** 1 at first. */
  readonly attempt: number;
  /** The same in every delivery, and after a redrive. Pass it to services that must act only once. */
  readonly idempotencyKey: string;
  /** @internal What the handler has chosen. It takes effect when the handler ends. */
  declare verdict?: Outcome;
  readonly #abort: Abort;
  readonly #node?: ClusterNode;

  /** @internal */
  constructor(hold: JobHold | LeaseHold, taken: Omit<TakenMessage, 'message'>, message: T) {
    this.id = taken.id;
    this.queue = hold.source.queue;
    this.message = message;
    this.headers = taken.headers;
    this.attempt = hold.taken.attempt;
    this.idempotencyKey = taken.idempotencyKey;
    this.#abort = hold.abort;
    this.#node = hold.source.node;
  }

  /** Where it is in a cluster. All of a batch are on the same node. */
  get node(): ClusterNode {
    if (!this.#node) throw new TypeError('only a worker with the option cluster has nodes');
    return this.#node;
  }

  /** Fires when the work should end. Its `reason` is an `Interruption`. From then on, returning completes nothing. */
  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  /** Counts this attempt as failed, and makes the next after `delay`, or after the queue's own delay. */
  retry(delay?: Duration, error: unknown = 'the handler asked for a retry'): void {
    this.verdict = { kind: 'failed', error: describe(error), delay: delay === undefined ? undefined : delayOf(delay) };
  }

  /** Delivers it again after `delay`, without using an attempt. */
  postpone(delay: Duration): void {
    this.verdict = { kind: 'postponed', delay: delayOf(delay) };
  }

  /** Makes it a dead letter, however many attempts it has left. */
  fail(error: unknown = 'the handler gave up'): void {
    this.verdict = { kind: 'dead', error: describe(error) };
  }
}

/** A job of a work queue, as its handler sees it. */
export class Job<T = unknown> extends Delivery<T> {
  readonly priority: Priority;
  readonly key: string | null;
  /** @internal */
  declare result?: string;
  readonly #hold: JobHold;

  /** @internal */
  constructor(hold: JobHold, message: T) {
    super(hold, hold.taken, message);
    const key = hold.taken.headers.queen_key;
    this.priority = hold.taken.priority;
    this.key = typeof key === 'string' ? key : null;
    this.#hold = hold;
  }

  get enqueuedAt(): Date {
    return new Date(this.#hold.taken.enqueuedAt);
  }

  /** Sets the result of a job in a batch. A handler of single jobs can return it instead. */
  setResult(result: unknown): void {
    this.result = result === undefined ? undefined : toJson(result, 'the result');
  }

  /**
   * Completes the job in the handler's own transaction, so that the work takes effect exactly once. Throws if the job
   * is no longer this worker's, and the transaction must then roll back.
   */
  async complete(transaction: Database, result?: unknown): Promise<void> {
    const hold = this.#hold;
    const calls = hold.source.node?.callsIn?.(transaction) ?? new ConsumerCalls(executorOf(transaction));
    if (result !== undefined) this.setResult(result);
    hold.transaction = transaction;
    const outcome: Outcome = { kind: 'completed', result: this.result };
    const [done] = await hold.completing(() => calls.endJobs([{ taken: hold.taken, outcome }]));
    if (done) return;
    hold.isLost = true;
    hold.abort.fire(new Interruption('lost'));
    throw new QueenError(`job ${this.id} was cancelled, is completed already, or its delivery has ended`, 'QN001');
  }
}

/** A message of a log queue, as its handler sees it. */
export class Message<T = unknown> extends Delivery<T> {
  readonly group: string;
  readonly partition: string;
  readonly offset: number;
  readonly #hold: LeaseHold;

  /** @internal */
  constructor(hold: LeaseHold, index: number, message: T) {
    super(hold, hold.taken.messages[index] as TakenMessage, message);
    this.group = hold.source.group as string;
    this.partition = hold.taken.partition;
    this.offset = hold.taken.firstOffset + index;
    this.#hold = hold;
  }

  /**
   * Completes this message and those before it in the handler's own transaction, so that the work takes effect exactly
   * once. Throws if the lease is lost, and the transaction must then roll back.
   */
  async ack(transaction: Database): Promise<void> {
    const hold = this.#hold;
    const { token, firstOffset, messages } = hold.taken;
    const calls = hold.source.node?.callsIn?.(transaction) ?? new ConsumerCalls(executorOf(transaction));
    const ack = () => calls.ack(token, this.offset);
    hold.transaction = transaction;
    await (this.offset === firstOffset + messages.length - 1 ? hold.completing(ack) : ack());
  }
}
