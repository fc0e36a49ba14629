import { isPromise } from 'node:util/types';
import { SECOND } from '../duration';
import { decode } from '../encoding';
import { describe, Interruption, messageOf } from '../errors';
import type { Outcome } from '../sql/consumer';
import { inSpan } from '../tracing';
import { Abort } from './abort';
import { Job, Message } from './delivery';
import { nameOf, type Hold, type JobHold, type LeaseHold } from './hold';
import type { HandlerCall, Logger, Middleware } from './options';
import type { Source } from './source';
import { Alarm } from './time';

/** How long an interrupted handler is waited for. JavaScript has no way to kill it. */
export const GRACE = SECOND;

/** After this time with one partition, its progress is recorded and others get their turn. */
const TURN = SECOND;
const MAX_LEASE_SIZE = 1000;

export interface RunContext {
  readonly middleware: readonly Middleware[];
  readonly log: Logger;
  readonly isStopping: boolean;
}

type Ending = { value: unknown } | { error: unknown };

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

const LOST = 'Lost: the lease was not extended in time; the event loop was blocked, or the database did not answer';

/** A handler that returns after its signal may have done only a part of the work, so that completes nothing. */
function outcomeOf(ending: Ending, reason: Interruption | undefined): Outcome {
  if (reason?.kind === 'timeout') return { kind: 'failed', error: `Timeout: ${reason.message}` };
  // It counts as an attempt, like any lease that ends. Otherwise a handler that blocks would run again forever.
  if (reason?.kind === 'lost') return { kind: 'failed', error: LOST, delay: 0 };
  if (reason) return { kind: 'returned' };
  return 'error' in ending ? { kind: 'failed', error: describe(ending.error) } : { kind: 'completed' };
}

/** Takes one of the worker's places, calls the handler, and sets the outcomes of its holds. It never rejects. */
export abstract class Run<H extends Hold = Hold> {
  protected abort = new Abort();
  private abandon?: (ending: Ending) => void;
  private graceTimer?: NodeJS.Timeout;

  constructor(protected readonly context: RunContext, readonly source: Source, readonly holds: H[]) {}

  abstract start(): Promise<void>;

  interrupt(kind: Interruption['kind']): void {
    const reason = new Interruption(kind);
    for (const hold of this.holds) hold.abort.fire(reason);
    this.abort.fire(reason);
    // A partition stays with a handler that ignores its timeout, or two would work on it at once.
    if (kind === 'stop' || (kind === 'timeout' && this.source.group === undefined)) {
      this.graceTimer ??= setTimeout(() => this.abandon?.({ error: reason }), GRACE);
    } else if (kind === 'timeout') {
      this.context.log.warn(`${nameOf(this.holds[0] as H)} has timed out; its partition waits until the handler ends`);
    }
  }

  /** Tells the handler that one delivery is no longer its own, and a batch as a whole when none is left. */
  lose(hold: H, reason: Interruption): void {
    hold.abort.fire(reason);
    if (this.holds.every((other) => other.abort.reason)) this.abort.fire(reason);
  }

  /** Resolves with how `work` has ended, or earlier if the run is given up. */
  protected async settle(work: Promise<unknown>): Promise<Ending> {
    const ending = await new Promise<Ending>((resolve) => {
      this.abandon = resolve;
      work.then((value) => { resolve({ value }); }, (error: unknown) => { resolve({ error }); });
    });
    clearTimeout(this.graceTimer);
    return ending;
  }

  protected async call(deliveries: (Job | Message)[]): Promise<Ending> {
    const { queue, group, handler, timeout } = this.source;
    const call = new Call(queue, group, deliveries, this.abort);
    const next = async (i: number): Promise<unknown> => {
      const middleware = this.context.middleware[i];
      return await (middleware ? middleware(call, () => next(i + 1)) : handler(call));
    };
    const alarm = timeout === undefined ? undefined : new Alarm(() => { this.interrupt('timeout'); });
    alarm?.ringBy(performance.now() + (timeout ?? 0));
    const ending = await this.settle(inSpan(queue, deliveries, () => next(0)));
    alarm?.cancel();
    return ending;
  }

  /** Returns the message as the handler expects it, or the outcome of one that is not. */
  protected parse(message: unknown): { message: unknown } | { error: unknown; outcome: Outcome } {
    try {
      if (!this.source.parse) return { message };
      const parsed = this.source.parse(message);
      if (!isPromise(parsed)) return { message: parsed };
      // Its rejection would end the process. The message is not to blame, so it waits for a repaired worker.
      parsed.catch(() => undefined);
      const error = new TypeError('parse has returned a promise; check the message in the handler instead');
      return { error, outcome: { kind: 'failed', error: describe(error) } };
    } catch (error) {
      return { error, outcome: { kind: 'dead', error: describe(error) } };
    }
  }
}

export class JobRun extends Run<JobHold> {
  async start(): Promise<void> {
    const jobs = new Map<JobHold, Job>();
    for (const hold of this.holds) {
      const parsed = this.parse(decode(hold.taken.json, hold.taken.base64));
      if ('message' in parsed) {
        jobs.set(hold, new Job(hold, parsed.message));
      } else {
        hold.outcome = parsed.outcome;
        hold.thrown = parsed;
      }
    }
    if (jobs.size === 0) return;

    const ending = await this.call([...jobs.values()]);
    const common = outcomeOf(ending, undefined);
    for (const [hold, job] of jobs) {
      const { reason } = hold.abort;
      hold.outcome = reason ? outcomeOf(ending, reason) : job.verdict ?? common;
      if (hold.outcome === common && 'error' in ending) hold.thrown = ending;
      if (hold.outcome.kind !== 'completed') continue;
      if (this.source.batchSize === undefined && 'value' in ending) this.keepResult(hold, job, ending.value);
      if (job.result !== undefined) hold.outcome = { kind: 'completed', result: job.result };
    }
  }

  /** The work is done, so a result that cannot be stored is no reason to do it again. */
  private keepResult(hold: JobHold, job: Job, result: unknown): void {
    try {
      if (result !== undefined) job.setResult(result);
    } catch (error) {
      this.context.log.warn(`${nameOf(hold)} is completed without its result: ${messageOf(error)}`);
    }
  }
}

export class LeaseRun extends Run<LeaseHold> {
  async start(): Promise<void> {
    const { partitions } = this.source;
    const hold = this.holds[0] as LeaseHold;
    const { partition } = hold.taken;
    const run = this.workAfter(partitions.get(partition), hold);
    partitions.set(partition, run);
    await run;
    if (partitions.get(partition) === run) partitions.delete(partition);
  }

  /** `earlier` is a handler that has lost its lease on the same partition, and has not ended yet. */
  private async workAfter(earlier: Promise<void> | undefined, hold: LeaseHold): Promise<void> {
    if (earlier) await this.settle(earlier);
    const { source } = this;
    const count = hold.taken.messages.length;
    const turnEndsAt = performance.now() + TURN;
    while (hold.done < count && !hold.abort.reason && !this.context.isStopping) {
      const now = performance.now();
      // A handler that never yields keeps the heartbeats, and the alarm for the lease's end, from running.
      if (hold.done > 0 && (now > turnEndsAt || now > hold.heldUntil - hold.taken.leaseTime / 3)) {
        source.leaseSize = hold.done;
        return;
      }
      this.abort = hold.abort = new Abort();
      const outcome = await this.step(hold);
      if (outcome.kind !== 'completed') {
        hold.outcome = outcome;
        return;
      }
    }
    if (hold.done < count) return;
    hold.outcome = { kind: 'completed' };
    source.leaseSize = Math.min(Math.max(source.leaseSize, 2 * count), MAX_LEASE_SIZE);
  }

  /** Calls the handler with the next messages, and counts those that it completes. */
  private async step(hold: LeaseHold): Promise<Outcome> {
    const messages = [];
    for (const taken of hold.taken.messages.slice(hold.done, hold.done + (this.source.batchSize ?? 1))) {
      const parsed = this.parse(taken.message);
      if ('outcome' in parsed) {
        if (messages.length === 0) return parsed.outcome;
        break;
      }
      messages.push(new Message(hold, hold.done + messages.length, parsed.message));
    }

    const ending = await this.call([...messages]);
    const { reason } = hold.abort;
    const chosen = reason ? undefined : messages.find((message) => message.verdict);
    // After a throw, nothing says that the messages before the chosen one were worked on.
    if (chosen?.verdict && ('value' in ending || chosen === messages[0])) {
      hold.done += messages.indexOf(chosen);
      return chosen.verdict;
    }
    const outcome = outcomeOf(ending, reason);
    if (outcome.kind === 'completed') hold.done += messages.length;
    return outcome;
  }
}
