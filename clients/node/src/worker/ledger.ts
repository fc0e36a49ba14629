import { HOUR, SECOND } from '../duration';
import { codeOf, escapeCharacters, messageOf } from '../errors';
import type { ConsumerCalls, TakenMessage } from '../sql/consumer';
import { breaksConnection } from './connection';
import { JobHold, LeaseHold, nameOf, type Hold } from './hold';
import type { Logger } from './options';
import { fallbackDelays } from './retries';
import type { Source } from './source';
import { Alarm, retryTime } from './time';

/** The errors that one delivery can cause: it is lost or locked, or its error or result cannot be stored. */
const ONE_DELIVERY = /^(QN00[123]|55P03|40P01|57014|22...|54...)$/;

/** Whether the delivery was still valid, or why the server could not say. */
type Answer = boolean | Error;

/** One delivery can roll back the statement for all, so then each half is tried by itself. */
async function answersTo<H extends Hold>(
  holds: H[], call: (some: H[]) => Promise<boolean[]>, isKnownToBeLocked?: (hold: H) => boolean,
): Promise<Answer[]> {
  if (holds.length === 0) return [];
  try {
    return await call(holds);
  } catch (error) {
    if (breaksConnection(error) || !ONE_DELIVERY.test(codeOf(error))) throw error;
    if (holds.length === 1) return [codeOf(error) === 'QN001' ? false : error as Error];
    if (codeOf(error) === '55P03' && isKnownToBeLocked && holds.every(isKnownToBeLocked)) {
      return holds.map(() => error as Error);
    }
    const half = holds.length >> 1;
    return [
      ...await answersTo(holds.slice(0, half), call, isKnownToBeLocked),
      ...await answersTo(holds.slice(half), call, isKnownToBeLocked),
    ];
  }
}

const canRide = (hold: Hold, source: Source) => hold.outcome.kind === 'completed' && hold.refusals === 0
  && (hold instanceof JobHold) === (source.group === undefined);
const hasTransaction = (hold: Hold) => hold.transaction !== undefined;
const jobsOf = (holds: Hold[]) => holds.filter((hold) => hold instanceof JobHold);
const leasesOf = (holds: Hold[]) => holds.filter((hold) => hold instanceof LeaseHold);

/** What a worker holds: keeps it with heartbeats, notices when it is lost, and records its outcomes. */
export class Ledger {
  /** Heartbeats are under way. */
  isExtending = false;
  private readonly holds = new Set<Hold>();
  private ended: Hold[] = [];
  private heartbeatAt = Infinity;
  // This has a timer of its own, because the worker may be waiting for a server that does not answer.
  private readonly expiry = new Alarm(() => { this.expire(); });

  constructor(
    private readonly calls: ConsumerCalls,
    private readonly log: Logger,
    private readonly longestInterval: number,
    private readonly onLost: (hold: Hold, kind: 'cancelled' | 'lost') => void,
  ) {}

  get size(): number {
    return this.holds.size;
  }

  /** When there is next something to send. */
  get dueAt(): number {
    return this.ended.reduce((time, hold) => (hold.isSent ? time : Math.min(time, hold.recordAt)), this.heartbeatAt);
  }

  /** Has a lease gone without a heartbeat for so long that less than half of it is left? */
  get isInDanger(): boolean {
    const now = performance.now();
    return [...this.holds].some((hold) => !hold.isLost && hold.heldUntil - now < hold.taken.leaseTime / 2);
  }

  /** `sentAt` is when the statement that took it was sent; the lease runs from some moment after that. */
  add(hold: Hold, sentAt: number): void {
    // The time was measured from the statement's start, so it is slightly too long, and may exceed the maximum.
    hold.taken.leaseTime = Math.min(Math.max(hold.taken.leaseTime, SECOND), (hold instanceof JobHold ? 6 : 12) * HOUR);
    this.holds.add(hold);
    this.heartbeatAt = Math.min(this.heartbeatAt, sentAt + this.intervalOf(hold));
    this.renew(hold, sentAt);
  }

  /** The handler is done with it. */
  end(hold: Hold): void {
    const { outcome } = hold;
    hold.isEnded = true;
    if (hold.isLost) {
      this.holds.delete(hold);
      return;
    }
    if (outcome.kind === 'failed' || outcome.kind === 'dead') {
      const when = outcome.kind === 'dead' ? 'for good' : `in attempt ${hold.taken.attempt}`;
      this.log.warn(`${nameOf(hold)} failed ${when}: ${outcome.error}`);
    }
    // A log has no call to postpone a message, so the worker keeps the lease for that long.
    if (hold instanceof LeaseHold && outcome.kind === 'postponed') {
      hold.recordAt = performance.now() + outcome.delay;
      // Only their number is still needed, and any number of partitions may be postponed.
      hold.taken.messages = new Array<TakenMessage>(hold.taken.messages.length);
    }
    this.ended.push(hold);
  }

  /** Ends all postponements, for a worker that is stopping. */
  hurry(): void {
    for (const hold of this.ended) if (hold.refusals === 0) hold.recordAt = 0;
  }

  close(): void {
    this.expiry.cancel();
  }

  async sendHeartbeats(): Promise<void> {
    if (performance.now() < this.heartbeatAt) return;
    // Those that a handler's transaction may have locked go last, by transaction, so that no other waits for them.
    const groups = new Map<object | undefined, Hold[]>([[undefined, []]]);
    for (const hold of this.holds) {
      // A heartbeat would end a job as cancelled that can still be completed, so a job that has ended gets none.
      if (hold.isLost || (hold.isEnded && hold instanceof JobHold)) continue;
      const group = groups.get(hold.transaction);
      if (group) group.push(hold);
      else groups.set(hold.transaction, [hold]);
    }
    // The other connection may add holds meanwhile, whose first heartbeat must not be forgotten.
    this.heartbeatAt = Infinity;
    this.isExtending = true;
    try {
      for (const [transaction, holds] of groups) {
        const next = await this.extend(holds, !!transaction);
        this.heartbeatAt = Math.min(this.heartbeatAt, next);
      }
    } catch (error) {
      this.heartbeatAt = 0;
      throw error;
    } finally {
      this.isExtending = false;
    }
  }

  /** Returns when they need their next heartbeat. */
  private async extend(holds: Hold[], mayBeLocked: boolean): Promise<number> {
    const [jobs, leases] = [jobsOf(holds), leasesOf(holds)];
    const sentAt = performance.now();
    const answers = [
      ...await answersTo(jobs, (some) => this.calls.extendJobs(some, mayBeLocked), hasTransaction),
      ...await answersTo(leases, (some) => this.calls.extendLeases(some, mayBeLocked), hasTransaction),
    ];
    let next = Infinity;
    [...jobs, ...leases].forEach((hold, i) => {
      const answer = answers[i];
      if (answer === false) {
        // Nothing is left of a postponement whose lease is gone.
        if (hold.isEnded) hold.recordAt = 0;
        else if (!hold.maybeCompleted) this.lose(hold);
        return;
      }
      if (answer === true) {
        this.renew(hold, sentAt);
        // It is neither locked nor gone, so the transaction that completed it has rolled back.
        if (hold.completedAt < sentAt) hold.maybeCompleted = false;
      }
      const maySoonSucceed = answer !== true && !mayBeLocked;
      next = Math.min(next, maySoonSucceed ? retryTime(4) : sentAt + this.intervalOf(hold));
    });
    return next;
  }

  /** Records the outcomes that are due, except for the riders of a take from `source`. */
  async record(source?: Source): Promise<void> {
    await this.send((hold) => !source || !canRide(hold, source), async (holds) => {
      if (holds.length === 0) return;
      await this.chooseDelays(holds);
      const [jobs, leases] = [jobsOf(holds), leasesOf(holds)];
      this.recorded(jobs, await answersTo(jobs, (some) => this.calls.endJobs(some)));
      this.recorded(leases, await answersTo(leases, (some) => this.calls.endLeases(some)));
      for (const hold of leases) hold.source.isReady = true;
    });
  }

  /** Riders are what a take from `source` can complete in its own commit. It passes them to `recorded` or `refused`. */
  withRiders<T>(source: Source, take: (riders: Hold[]) => Promise<T>): Promise<T> {
    return this.send((hold) => canRide(hold, source), take);
  }

  private async send<T>(isWanted: (hold: Hold) => boolean, call: (holds: Hold[]) => Promise<T>): Promise<T> {
    const now = performance.now();
    const holds = this.ended.filter((hold) => !hold.isSent && hold.recordAt <= now && isWanted(hold));
    for (const hold of holds) hold.isSent = true;
    try {
      return await call(holds);
    } finally {
      for (const hold of holds) hold.isSent = false;
    }
  }

  recorded(holds: Hold[], answers: Answer[]): void {
    if (holds.length === 0) return;
    holds.forEach((hold, i) => {
      const answer = answers[i];
      if (answer instanceof Error) {
        this.tryAgain(hold, answer);
        return;
      }
      this.holds.delete(hold);
      if (!answer && !hold.maybeCompleted && hold.outcome.kind !== 'returned') {
        this.log.warn(`${nameOf(hold)} was no longer this worker's when its outcome was recorded, and may run again`);
      }
    });
    this.ended = this.ended.filter((hold) => this.holds.has(hold));
  }

  /** A take has failed, perhaps because of one of its riders. They are then recorded by themselves. */
  refused(riders: Hold[]): void {
    for (const hold of riders) hold.refusals++;
  }

  private tryAgain(hold: Hold, error: Error): void {
    const { outcome } = hold;
    const code = codeOf(error);
    hold.recordAt = retryTime(++hold.refusals, SECOND);
    if (code === '22023' && hold instanceof LeaseHold) {
      // The handler's own transaction has completed the message before the handler failed.
      hold.outcome = { kind: 'returned' };
    } else if (code === '22P05' && 'error' in outcome) {
      // The database's encoding lacks a character.
      hold.outcome = { ...outcome, error: escapeCharacters(outcome.error, /[\u0080-\uffff]/g) };
    } else if (/^(22|54)/.test(code) && outcome.kind === 'completed') {
      this.log.warn(`${nameOf(hold)} is completed without its result: ${messageOf(error)}`);
      hold.outcome = { kind: 'completed' };
    } else if (code !== '55P03') {
      this.log.warn(`the outcome of ${nameOf(hold)} could not be recorded: ${messageOf(error)}; trying again`);
    }
  }

  private async chooseDelays(holds: Hold[]): Promise<void> {
    const known = new Map<Source, number[]>();
    for (const hold of holds) {
      const { source, outcome } = hold;
      if (outcome.kind !== 'failed' || outcome.delay !== undefined) continue;
      const delays = known.get(source) ?? await fallbackDelays(source, this.calls);
      known.set(source, delays);
      hold.outcome = { ...outcome, delay: delays[hold.taken.attempt - 1] };
    }
  }

  private intervalOf(hold: Hold): number {
    return Math.min(hold.taken.leaseTime / 3, this.longestInterval);
  }

  /** The last tenth of a lease is the handler's time to react to its signal. */
  private renew(hold: Hold, sentAt: number): void {
    hold.heldUntil = sentAt + hold.taken.leaseTime * 0.9;
    this.expiry.ringBy(hold.heldUntil);
  }

  private lose(hold: Hold): void {
    // A job's receipt ends before its time only if somebody has removed the job.
    const kind = hold instanceof JobHold && performance.now() < hold.heldUntil ? 'cancelled' : 'lost';
    hold.isLost = true;
    if (kind === 'cancelled') this.log.info(`${nameOf(hold)} was cancelled`);
    else this.log.warn(`${nameOf(hold)} is no longer this worker's`);
    this.onLost(hold, kind);
  }

  private expire(): void {
    const now = performance.now();
    for (const hold of this.holds) {
      if (hold.isEnded || hold.isLost || hold.maybeCompleted || hold.abort.reason) continue;
      if (now < hold.heldUntil) {
        this.expiry.ringBy(hold.heldUntil);
      } else {
        this.log.warn(`the lease of ${nameOf(hold)} could not be extended in time`);
        this.onLost(hold, 'lost');
      }
    }
  }
}
