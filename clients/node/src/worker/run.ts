import { AsyncResource } from 'node:async_hooks';
import { isPromise } from 'node:util/types';
import { warnOnce } from '../checks';
import { isEnvelope, seal, unseal } from '../codec';
import { SECOND } from '../duration';
import { Interruption, messageOf } from '../errors';
import { RunningCall, workerCodec } from '../running';
import { isCancellation } from '../signals';
import { inSpan } from '../tracing';
import type { Codec } from '../types';
import { Abort } from './abort';
import { Job, Message } from './delivery';
import { nameOf, type Lease, type JobLease, type PartitionLease } from './lease';
import { callInTransaction } from './in-transaction';
import { callThrough } from './middleware';
import type { HandlerCall, Logger, Middleware } from './options';
import type { Verdict } from './protocol';
import type { Source } from './source';
import { GRACE } from './step-limits';
import type { StepHost } from './steps';
import { Alarm } from './time';
import { COMPLETE, verdictBeforeStart, verdictFor, verdictOf, verdictOnThrow, type Ending } from './verdicts';

/** After this time with one partition, its progress is recorded and others get their turn. */
const TURN = SECOND;
const MAX_LEASE_SIZE = 1000;

export interface RunContext {
  readonly middleware: readonly Middleware[];
  readonly log: Logger;
  readonly isStopping: boolean;
  /** The asynchronous context in which the worker was started. */
  readonly scope: AsyncResource;
  /** Frees the slot of a run whose handler goes on after its grace. */
  vacate?(run: Run): void;
}

/** A message on its way to the handler, or the verdict on one that will not get there. */
export type Input = { message: unknown } | { verdict: Verdict };

export const asInput = (message: unknown): Input => ({ message });
const isSealed = ({ taken }: JobLease) => isEnvelope(taken.message);

class Call implements HandlerCall {
  readonly #abort: Abort;

  constructor(
    readonly queue: string, readonly group: string | undefined, readonly deliveries: (Job | Message)[], abort: Abort,
  ) {
    this.#abort = abort;
  }

  get signal(): AbortSignal {
    return this.#abort.signal;
  }
}

/** Calls the handler, and sets the verdicts of its leases. It never rejects. */
export abstract class Run<H extends Lease = Lease> {
  hasSlot = false;
  /** Ends with the handler, even if that is abandoned. Undefined from then on. */
  handling?: Promise<void>;
  protected abort = new Abort();
  /** Ends the call under way. */
  private settle?: (ending: Ending) => void;
  private graceTimers?: NodeJS.Timeout[];

  constructor(readonly context: RunContext, readonly source: Source, public leases: H[]) {}

  abstract start(): Promise<void>;

  /** If the run must start again, removes and returns the leases that have their verdicts already. */
  takeSettled(): H[] | undefined {
    return undefined;
  }

  /** The leases of the call under way. */
  protected get inHand(): H[] {
    return this.leases;
  }

  /** The server delivers such a job by itself, so it is in no larger batch. */
  get isSuspect(): boolean {
    return this.leases[0]?.isSuspect ?? false;
  }

  get isLost(): boolean {
    return this.leases.every((lease) => lease.isLost);
  }

  interrupt(kind: Interruption['kind'], reason = new Interruption(kind)): void {
    for (const lease of this.leases) lease.abort.fire(reason);
    this.signal(reason);
  }

  /** A batch as a whole is told when none of its deliveries is left. */
  noticeLoss(reason: Interruption): void {
    // They are lost in order, so looking at the last one first saves a large batch quadratic time.
    if (this.inHand.at(-1)?.abort.reason && this.inHand.every((lease) => lease.abort.reason)) this.signal(reason);
  }

  /** Stops waiting for the handler, which has had its signal. */
  abandon(): void {
    this.settle?.({ error: this.abort.reason });
  }

  /** Stops waiting for a handler that will never go on. */
  giveUp(error: Error): void {
    this.handling = undefined;
    this.settle?.({ error });
  }

  isStopping(): boolean {
    return this.context.isStopping;
  }

  private signal(reason: Interruption): void {
    this.abort.fire(reason);
    if (this.settle) (this.graceTimers ??= []).push(setTimeout(() => { this.endGrace(reason); }, GRACE));
  }

  private endGrace({ kind, message }: Interruption): void {
    if (kind !== 'stop') {
      const effect = this.source.group === undefined ? '' : ', but its partition waits until it ends';
      this.context.log.warn(
        `the handler of ${nameOf(this.inHand[0] as H)} ignores its signal (${message}); its slot is free${effect}`);
    }
    // A run that goes on keeps a second handler from starting on its partition.
    if (kind === 'stop' || this.source.group === undefined) this.abandon();
    else this.context.vacate?.(this);
  }

  protected call(deliveries: (Job | Message)[]): Promise<Ending> {
    const { source, abort } = this;
    const { queue, group, codec } = source;
    const handler = source.transaction ? (own: HandlerCall) => callInTransaction(source, own, abort) : source.handler;
    // The handler may change its array.
    const call = new Call(queue, group, deliveries.slice(), abort);
    const handle = () => inSpan(queue, deliveries, () => callThrough(this.context.middleware, handler, call));
    const work = group === undefined || source.transaction
      ? handle : () => handle().then((value) => this.checkAcks(value));
    return this.supervise(codec ? () => workerCodec.run(codec, work) : work);
  }

  /** After `ack(tx)`, only that commit completes a message. For a job, the server sees to that. */
  private checkAcks(value: unknown): unknown {
    const doubtful = (this.inHand as PartitionLease[]).filter((lease) => lease.acknowledged > lease.done);
    return doubtful.length ? Promise.all(doubtful.map((lease) => lease.checkAcknowledged())).then(() => value) : value;
  }

  /** Runs a handler or a codec, either of which may hang, within the time limit. */
  protected async supervise(work: () => Promise<unknown>): Promise<Ending> {
    const { timeout = this.leases[0]?.taken.time_limit_ms } = this.source;
    const alarm = timeout === undefined ? undefined : new Alarm(() => { this.interrupt('timeout'); });
    alarm?.ringBy(performance.now() + (timeout ?? 0));
    // AsyncLocalStorage.enterWith changes the current resource, so each call gets one of its own.
    const scope = this.context.scope.runInAsyncScope(() => new AsyncResource('QueenHandler'));
    const ending = await new Promise<Ending>((resolve) => {
      this.settle = resolve;
      const end = (how: Ending) => {
        this.handling = undefined;
        resolve(how);
      };
      this.handling = scope.runInAsyncScope(work)
        .then((value) => { end({ value }); }, (error: unknown) => { end({ error }); });
    });
    this.settle = undefined;
    this.graceTimers?.forEach(clearTimeout);
    alarm?.cancel();
    return ending;
  }

  /** If it is interrupted, only the messages that the codec is still busy with are to blame. */
  protected async decode(stored: unknown[]): Promise<Input[]> {
    const { abort } = this;
    const inputs: (Input | undefined)[] = [];
    await this.supervise(() => Promise.all(stored.map(async (message, i) => {
      const input = await unseal(this.source.codec, message)
        .then(asInput, (error: unknown) => ({ verdict: this.verdictOnUnreadable(error) }));
      if (!abort.reason) inputs[i] = input;
    })));
    return stored.map((_, i) => inputs[i] ?? { verdict: verdictBeforeStart(abort.reason) });
  }

  /** A log's message waits for a worker that can read it, or its successors would overtake it. */
  private verdictOnUnreadable(error: unknown): Verdict {
    return verdictOnThrow(error, this.source.group === undefined ? 'fail' : 'retry');
  }

  /** Returns the message as the handler expects it, or the verdict on one that is not. */
  protected parse(input: Input): Input {
    try {
      if (!this.source.parse || 'verdict' in input) return input;
      const parsed = this.source.parse(input.message);
      if (!isPromise(parsed)) return { message: parsed };
      // Its rejection would end the process. The message is not to blame, so it waits for a repaired worker.
      parsed.catch(() => undefined);
      const error = new TypeError('parse has returned a promise; check the message in the handler instead');
      return { verdict: verdictFor('retry', error) };
    } catch (error) {
      return { verdict: this.verdictOnUnreadable(error) };
    }
  }
}

export class JobRun extends Run<JobLease> implements StepHost {
  async start(): Promise<void> {
    const { leases } = this;
    const decoded = leases.some(isSealed) ? await this.decode(leases.map((lease) => lease.message())) : undefined;
    const started: JobLease[] = [];
    const jobs: Job[] = [];
    for (let i = 0; i < leases.length; i++) {
      const lease = leases[i] as JobLease;
      if (lease.isLost) continue;
      const input = this.parse(decoded?.[i] ?? asInput(lease.message()));
      if ('message' in input) {
        if (lease.abort.reason) continue;
        started.push(lease);
        jobs.push(new Job(lease, input.message, this));
      } else {
        lease.verdict = input.verdict;
        lease.thrown = { error: input.verdict.cause };
      }
    }
    if (jobs.length === 0) return;

    const running = new RunningCall(jobs);
    const ending = await this.call(jobs);
    const hasSteps = jobs.some((job) => job.usedSteps);
    if (hasSteps) {
      const settled = Promise.all(jobs.map(async (job) => job.usedSteps?.end(ending)));
      // Steps that run beside a wait or an error would otherwise be repeated.
      if (!this.abort.reason) await this.supervise(() => settled);
    }
    running.end();
    const isCancelled = 'error' in ending && started.some((lease) => lease.isCancelled) && isCancellation(ending.error);
    // One job's cancellation costs the others of its batch no attempt.
    const common = isCancelled ? verdictFor('postpone', 'a job of its batch was cancelled', 0) : verdictOf(ending);
    const resumed = [];
    for (let i = 0; i < jobs.length; i++) {
      const lease = started[i] as JobLease;
      const job = jobs[i] as Job;
      job.close();
      if (job.usedSteps?.conclude(ending)) continue;
      const { reason } = lease.abort;
      lease.verdict = reason ? verdictOf(ending, reason) : job.verdict ?? common;
      if (lease.verdict === common && 'error' in ending && !isCancelled) lease.thrown = ending;
      if (lease.verdict !== COMPLETE) continue;
      if (lease.taken.has_steps) resumed.push(this.warnOfSkippedWait(lease, job));
      if (running.duplicates?.has(job.id) && !lease.maybeCompleted) this.warnOfDuplicate();
      if (this.source.batchSize === undefined && 'value' in ending) this.keepResult(lease, job, ending.value);
      if (job.result !== undefined && lease.verdict === COMPLETE) {
        lease.verdict = { outcome: 'complete', result: job.result };
      }
    }
    if (resumed.length) await Promise.all(resumed);
    if (hasSteps) for (const { usedSteps } of jobs) await usedSteps?.leave();
    if (this.source.codec) await this.sealResults(this.source.codec);
  }

  private async warnOfSkippedWait(lease: JobLease, job: Job): Promise<void> {
    const name = await job.steps.skippedWait();
    if (name === undefined) return;
    this.context.log.warn(`${nameOf(lease)} completed without coming back to its wait "${name}"; `
      + 'a handler runs again from its start, so put the checks before a wait into steps');
  }

  private warnOfDuplicate(): void {
    warnOnce(`a job of queue "${this.source.queue}" was dropped as a duplicate of one that was running; `
      + 'if a handler enqueues its successor under its own dedupKey, give that deliverAt: new Date()');
  }

  private async sealResults(codec: Codec): Promise<void> {
    const leases = this.leases.filter(({ verdict }) => verdict.result !== undefined);
    if (leases.length === 0) return;
    await this.supervise(() => Promise.all(leases.map(async (lease) => {
      const json = lease.verdict.result;
      // This is what is reported if the codec fails or hangs.
      lease.verdict = lease.taken.is_needed ? verdictFor('retry', 'the codec has not encoded the result') : COMPLETE;
      try {
        lease.verdict = { outcome: 'complete', result: (await seal(codec, { json })).json };
      } catch (error) {
        this.dropResult(lease, error);
      }
    })));
  }

  private keepResult(lease: JobLease, job: Job, result: unknown): void {
    try {
      if (result !== undefined) job.setResult(result);
    } catch (error) {
      this.dropResult(lease, error);
    }
  }

  /** The work is done, so a result that cannot be stored is no reason to do it again. But others may need it. */
  private dropResult(lease: JobLease, error: unknown): void {
    if (lease.taken.is_needed) lease.verdict = verdictOnThrow(error, 'fail');
    else this.context.log.warn(`${nameOf(lease)} is completed without its result: ${messageOf(error)}`);
  }
}

export class OnePartitionRun extends Run<PartitionLease> {
  async start(): Promise<void> {
    const lease = this.leases[0] as PartitionLease;
    const { source } = this;
    const count = lease.length;
    const turnEndsAt = performance.now() + TURN;
    while (lease.done < count && !lease.abort.reason && !this.context.isStopping) {
      const now = performance.now();
      // A handler that never yields keeps the heartbeats, and the alarm for the lease's end, from running.
      if (lease.done > 0 && (now > turnEndsAt || now > lease.expiresAt - lease.taken.heartbeat_ms)) {
        source.leaseSize = lease.done;
        return;
      }
      this.abort = lease.abort = new Abort();
      const verdict = await this.step(lease);
      if (verdict !== COMPLETE) {
        lease.verdict = verdict;
        return;
      }
    }
    if (lease.done < count) return;
    lease.verdict = COMPLETE;
    source.leaseSize = Math.min(Math.max(source.leaseSize, 2 * count), MAX_LEASE_SIZE);
  }

  /** Calls the handler with the next messages, and counts those that it completes. */
  private async step(lease: PartitionLease): Promise<Verdict> {
    const messages: Message[] = [];
    const end = Math.min(lease.done + (this.source.batchSize ?? 1), lease.length);
    const stored = [];
    for (let index = lease.done; index < end; index++) stored.push(lease.message(index));
    const inputs = stored.some(isEnvelope) ? await this.decode(stored) : stored.map(asInput);
    const { reason: earlyReason } = lease.abort;
    if (earlyReason) return verdictBeforeStart(earlyReason);
    for (const input of inputs) {
      const parsed = this.parse(input);
      if ('verdict' in parsed) {
        if (messages.length > 0) break;
        lease.thrown = { error: parsed.verdict.cause };
        return parsed.verdict;
      }
      messages.push(new Message(lease, lease.done + messages.length, parsed.message));
    }

    const ending = await this.call(messages);
    for (const message of messages) message.close();
    const { reason } = lease.abort;
    const chosen = reason ? undefined : messages.find((message) => message.verdict);
    // After a throw, nothing says that the messages before the chosen one were worked on.
    if (chosen?.verdict && ('value' in ending || chosen === messages[0])) {
      lease.done += messages.indexOf(chosen);
      return chosen.verdict;
    }
    const verdict = verdictOf(ending, reason);
    if (verdict === COMPLETE) lease.done += messages.length;
    else if ('error' in ending) lease.thrown = ending;
    return verdict;
  }
}
