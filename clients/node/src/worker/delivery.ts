import { warnOnce } from '../checks';
import { sendSealed } from '../codec';
import { milliseconds, type Duration } from '../duration';
import { resultToJson } from '../encoding';
import { codeOf, Interruption, messageOf, Misplaced, QueenError } from '../errors';
import type {
  ChildJob, ChildrenOptions, JobEnd, StepOptions, Stored, TransactionOf, TransactionOptions, TransactionSource,
  WaitOptions,
} from '../flow-types';
import { typeField } from '../job-type';
import { checkProgress } from '../progress';
import type { Database } from '../sql/drivers';
import type { ClusterNode, MessageHeaders, Priority } from '../types';
import type { Abort } from './abort';
import type { JobLease, Lease, PartitionLease } from './lease';
import type { Verdict } from './protocol';
import { callsIn } from './source';
import { Steps, type StepHost } from './steps';
import { Unsaved, verdictFor } from './verdicts';

/** A larger result could fail the statement, and with it the reports on other jobs. */
const MAX_RESULT_BYTES = 128 * 2 ** 20;

/** What jobs and the messages of a log have in common. */
export abstract class Delivery<T> {
  readonly id: string;
  readonly queue: string;
  readonly message: T;
  readonly headers: MessageHeaders;
  /** 1 at first. */
  readonly attempt: number;
  /** The same in every delivery, also after `retry_dead`. Pass it to services that must act only once. */
  readonly idempotencyKey: string;
  /** @internal What the handler has chosen. It takes effect when the handler ends. */
  declare verdict?: Verdict;
  /** @internal The handler has completed it in a transaction. */
  declare isFinished?: boolean;
  readonly #abort: Abort;
  readonly #node?: ClusterNode;
  #isClosed = false;

  /** @internal */
  constructor(lease: Lease, id: string, message: T, headers?: MessageHeaders | null, key?: string | null) {
    this.id = id;
    this.queue = lease.source.queue;
    this.message = message;
    this.headers = headers ?? {};
    this.attempt = lease.taken.attempt;
    this.idempotencyKey = key ?? id;
    this.#abort = lease.abort;
    this.#node = lease.source.node;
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
    this.#choose(verdictFor('retry', error, delay));
  }

  /** Delivers it again after `delay`, without using an attempt. The reason shows as its last error. */
  postpone(delay: Duration, reason: unknown = 'the handler asked for it'): void {
    this.#choose(verdictFor('postpone', reason, milliseconds(delay)));
  }

  /** Makes it a dead letter, however many attempts it has left. */
  fail(error: unknown = 'the handler gave up'): void {
    this.#choose(verdictFor('fail', error));
  }

  /** @internal Completes it in the transaction in which its handler has run. */
  abstract finish(transaction: Database, result: unknown): Promise<void>;

  /** @internal Its handler has ended. */
  close(): void {
    this.#isClosed = true;
  }

  #choose(verdict: Verdict): void {
    this.verdict = verdict;
    if (!this.#isClosed || this.#abort.reason) return;
    warnOnce(`${verdict.outcome}() has no effect after the handler of queue "${this.queue}" has ended`);
  }
}

/** A job of a work queue, as its handler sees it. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- a handler of Job<T> must fit every worker
export class Job<T = unknown, Queues = any> extends Delivery<T> {
  readonly priority: Priority;
  readonly key: string | null;
  /** @internal */
  declare result?: string;
  readonly #lease: JobLease;
  readonly #host: StepHost;
  #steps?: Steps;

  /** @internal */
  constructor(lease: JobLease, message: T, host: StepHost) {
    const { id, type, headers } = lease.taken;
    super(lease, id, message, type === undefined ? headers : { queen_type: type }, lease.taken.idempotency_key);
    const key = this.headers.queen_key;
    this.priority = lease.taken.priority;
    this.key = typeof key === 'string' ? key : null;
    this.#lease = lease;
    this.#host = host;
  }

  get type(): string | undefined {
    return typeField(this.headers).type;
  }

  /** Within the work of a step, it also fires at that step's `timeLimit`. */
  override get signal(): AbortSignal {
    return this.#steps?.abort.signal ?? super.signal;
  }

  get enqueuedAt(): Date {
    return new Date(Math.round(this.#lease.taken.enqueued_at / 1000));
  }

  /** @internal Undefined unless the handler has used any. */
  get usedSteps(): Steps | undefined {
    return this.#steps;
  }

  /** @internal */
  get steps(): Steps {
    return this.#steps ??= new Steps(this.#lease, this.#host, this);
  }

  /** Runs `work` and saves what it returns, as JSON. Later deliveries skip it, and get the saved value. */
  step<Result>(name: string, work: () => Result, options?: StepOptions): Promise<Stored<Awaited<Result>>> {
    return this.steps.step(name, work, options ?? {}) as Promise<Stored<Awaited<Result>>>;
  }

  /** A step that opens a transaction for `work`, and is saved in that. So its writes take effect exactly once. */
  transaction<Result, Source extends TransactionSource>(
    name: string, work: (transaction: TransactionOf<Source>) => Result, options: TransactionOptions<Source>,
  ): Promise<Stored<Awaited<Result>>> {
    return this.steps.transaction(name, work, options) as Promise<Stored<Awaited<Result>>>;
  }

  /**
   * Runs `work`, in which a new step or an unfinished wait throws `Cancelled` once the job is cancelled. From the first
   * such call on, `cancelJob` lets the job clean up, behind the block, instead of ending it.
   */
  cancellable<Result>(work: () => Result): Promise<Awaited<Result>> {
    return this.steps.cancellable(work) as Promise<Awaited<Result>>;
  }

  /** Had the job passed this line under older code, which lacked the call? A job always gets the same answer. */
  hadPassed(name: string): Promise<boolean> {
    return this.steps.hadPassed(name);
  }

  /** Like `idempotencyKey`, but different for each step. Without a name, it is that of the step under way. */
  stepKey(name?: string): string {
    return this.steps.key(this.idempotencyKey, name);
  }

  /**
   * Like all waits, it unwinds the handler by throwing `Waiting`. The handler later runs again from its start. If it
   * swallows that error, the job still waits, and starts no further step.
   */
  sleep(name: string, time: Duration | Date): Promise<void> {
    return this.steps.sleep(name, time);
  }

  /** Waits for `signalJob`, and returns its value, or undefined after the timeout. It may be called again. */
  waitForSignal<Value = unknown>(name: string, options: WaitOptions = {}): Promise<Value | undefined> {
    return this.steps.waitForSignal(name, options) as Promise<Value | undefined>;
  }

  /** Adds these jobs once, waits for them, and returns their states and results in order. */
  children<Result = unknown>(
    name: string, jobs: readonly ChildJob<T, Queues>[], options: ChildrenOptions = {},
  ): Promise<JobEnd<Result>[]> {
    return this.steps.children(name, jobs, options) as Promise<JobEnd<Result>[]>;
  }

  /** Returns the states and results of the jobs that this one needs, by their names. */
  needs<Results = Record<string, unknown>>(): Promise<{ [Name in keyof Results]: JobEnd<Results[Name]> }> {
    return this.steps.needs() as Promise<never>;
  }

  /** Tells the web UI and `getJob` how far the job is. It only takes a note, which a heartbeat sends a second later. */
  progress(done: number, total?: number | null, text?: string | null): void {
    const progress = { done, total: total ?? undefined, text: text ?? undefined };
    checkProgress(progress);
    this.#lease.noteProgress(progress);
  }

  /** Sets the result of a job in a batch. A handler of single jobs can return it instead. */
  setResult(result: unknown): void {
    const json = result === undefined ? undefined : resultToJson(result, 'the result');
    if (json && Buffer.byteLength(json) > MAX_RESULT_BYTES) throw new TypeError('the result is larger than 128 MB');
    this.result = json;
  }

  /**
   * Completes the job in the handler's own transaction, so that the work takes effect exactly once. From then on, only
   * that commit completes it. Throws if the job is no longer this worker's, and the transaction must then roll back.
   */
  async complete(transaction: Database, result?: unknown): Promise<void> {
    const lease = this.#lease;
    const { source, commits } = lease;
    this.#steps?.checkCompletion();
    this.isFinished = true;
    const begin = callsIn(transaction, 'complete()', source);
    if (result !== undefined) this.setResult(result);
    const results = this.result === undefined ? [] : [{ json: this.result }];
    commits.completed = true;
    const isCompleted = await sendSealed(source.codec, results, begin,
      (calls, [sealed]) => lease.completing(() => calls.complete(commits.receipt, sealed?.json)),
    ).catch((error: unknown) => {
      // Each retry would repeat the work that it has done without a transaction.
      if (error instanceof Misplaced) this.fail(error);
      if (codeOf(error) !== 'QN001') throw error;
    });
    if (isCompleted) return;
    lease.lose(new Interruption('lost'));
    throw new QueenError(`job ${this.id} was cancelled, is completed already, or its delivery has ended`, 'QN001');
  }

  /** @internal */
  async finish(transaction: Database, result: unknown): Promise<void> {
    try {
      if (result !== undefined) this.setResult(result);
    } catch (error) {
      // Any other job is completed without it, as usual.
      if (this.#lease.taken.is_needed) throw new Unsaved(messageOf(error), { cause: error });
    }
    await this.complete(transaction);
  }
}

/** A message of a log queue, as its handler sees it. */
export class Message<T = unknown> extends Delivery<T> {
  readonly group: string;
  readonly partition: string;
  readonly offset: number;
  readonly #lease: PartitionLease;

  /** @internal */
  constructor(lease: PartitionLease, index: number, message: T) {
    const { ids, headers, idempotency_keys: keys } = lease.taken;
    super(lease, ids[index] as string, message, headers?.[index], keys?.[index]);
    this.group = lease.source.group as string;
    this.partition = lease.taken.partition;
    this.offset = lease.taken.offset + index;
    this.#lease = lease;
  }

  /**
   * Completes this message and those before it in the handler's own transaction, so that the work takes effect exactly
   * once. Throws if the lease is lost, and the transaction must then roll back.
   */
  async ack(transaction: Database): Promise<void> {
    const lease = this.#lease;
    const { offset, ids } = lease.taken;
    const calls = callsIn(transaction, 'ack()', lease.source)();
    this.isFinished = true;
    lease.acknowledged = Math.max(lease.acknowledged, this.offset - offset + 1);
    const receipt = lease.commits.acking(this.offset);
    const ack = () => calls.ack(receipt, this.offset);
    await (this.offset === offset + ids.length - 1 ? lease.completing(ack) : ack());
  }

  /** @internal */
  finish(transaction: Database): Promise<void> {
    return this.ack(transaction);
  }
}
