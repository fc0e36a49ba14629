import { SECOND } from '../duration';
import { Interruption } from '../errors';
import { JobHold, leaseUsedAt, nameOf, type Hold } from './hold';
import type { Logger } from './options';
import type { Answer, Result } from './protocol';
import { Alarm, retryTime } from './time';

/** The last tenth of a lease is the handler's time to react to its signal. */
const USABLE = 0.9;

/** Further outcomes go with the next call, so that large results or errors cannot exceed the server's limits. */
const MAX_REPORTS_LENGTH = 8_000_000;

/** What a worker holds on one server: keeps it with heartbeats, notices when it is lost, and reports its outcomes. */
export class Leases {
  heartbeatAt = Infinity;
  /** When the last call was sent that could carry outcomes. */
  reportedAt = 0;
  private readonly holds = new Set<Hold>();
  private ended: Hold[] = [];
  /** Those that need a heartbeat with the next call, because they are parked, about to start, or have progressed. */
  private readonly urgent = new Set<Hold>();
  private disconnectedAt = -Infinity;
  // This has a timer of its own, because the worker may be waiting for a server that does not answer.
  private readonly expiry = new Alarm(() => { this.expire(); });

  /** `onUrgent` is called when a heartbeat is needed at once. */
  constructor(
    private readonly log: Logger, private readonly longestInterval: number, private readonly onUrgent: () => void,
  ) {}

  get size(): number {
    return this.holds.size;
  }

  /** When there is next an outcome to send. */
  get outcomeAt(): number {
    return this.ended.reduce((time, hold) => (hold.isSent ? time : Math.min(time, hold.reportAt)), Infinity);
  }

  get hasUrgent(): boolean {
    for (const hold of this.urgent) if (!hold.isSent) return true;
    return false;
  }

  /** Would a crash now lose an outcome that the server could record? */
  get hasUnreported(): boolean {
    return this.ended.some((hold) => hold.refusals === 0);
  }

  /** Has a lease gone without a heartbeat for so long that less than half of it is left? */
  get isInDanger(): boolean {
    const now = performance.now();
    return [...this.holds].some((hold) => now > leaseUsedAt(hold, 1 / 2));
  }

  /** `sentAt` is when the statement that took them was sent, which may have slept for long. */
  add(holds: Hold[], sentAt: number): void {
    const now = performance.now();
    for (const hold of holds) {
      this.holds.add(hold);
      this.renew(hold, sentAt);
      this.heartbeatAt = Math.min(this.heartbeatAt, now + this.intervalOf(hold), leaseUsedAt(hold, 1 / 3));
    }
  }

  /** Tells the server that these have not started, so that a crash costs them no attempt. */
  park(holds: Hold[]): void {
    if (holds[0]?.phase === 'parked') return;
    for (const hold of holds) {
      hold.phase = 'parked';
      this.hurry(hold);
    }
  }

  /** Keeps these from starting until the server has answered the heartbeats that are urgent now. */
  holdBack(holds: Hold[]): void {
    for (const hold of holds) {
      hold.isPromised = true;
      this.hurry(hold);
    }
  }

  /** Sends its heartbeat with the next call. */
  hurry(hold: Hold): void {
    if (hold.isLost || this.urgent.has(hold)) return;
    this.urgent.add(hold);
    this.onUrgent();
  }

  /** Are they surely still this worker's, so that they may start? If not, a heartbeat finds out. */
  confirm(holds: Hold[]): boolean {
    const now = performance.now();
    let isSure = true;
    for (const hold of holds) {
      hold.phase = 'taken';
      if (hold.isLost) continue;
      if (!hold.isPromised && hold.renewedAt > this.disconnectedAt && now < leaseUsedAt(hold, 1 / 2)) continue;
      isSure = false;
      if (!hold.isSent && hold.reportAt <= now) this.hurry(hold);
    }
    return isSure;
  }

  /** The handler is done with it, or will not start. */
  end(hold: Hold): void {
    const { outcome, error = '' } = hold.verdict;
    hold.end();
    hold.reportAt = 0;
    this.urgent.delete(hold);
    if (hold.isLost) {
      this.holds.delete(hold);
      return;
    }
    if (outcome === 'retry' || outcome === 'fail') {
      const when = outcome === 'fail' ? 'for good' : `in attempt ${hold.taken.attempt}`;
      this.log.warn(`${nameOf(hold)} failed ${when}: ${error}`);
    }
    this.ended.push(hold);
  }

  /** A connection has broken, so the server may have cut the leases. */
  noteDisconnection(): void {
    this.disconnectedAt = performance.now();
  }

  close(): void {
    this.expiry.cancel();
  }

  /** Passes the outcomes that are due, and all heartbeats or the urgent ones, to `call`, and acts on the answers. */
  async report(withHeartbeats: boolean, call: (reports: string[]) => Promise<Result>): Promise<Result> {
    const sentAt = this.reportedAt = performance.now();
    const heartbeats: string[] = [];
    const reports: string[] = [];
    // The other connection may add holds meanwhile, whose first heartbeat must not be forgotten.
    if (withHeartbeats) this.heartbeatAt = Infinity;
    const extended = this.addHeartbeats(heartbeats, withHeartbeats ? this.holds : this.urgent);
    const ended = this.addOutcomes(reports, sentAt);
    try {
      // The server reads completions fastest if they come first.
      const result = await call(reports.concat(heartbeats));
      extended.forEach(({ hold, isPromise }, i) => {
        this.noteHeartbeat(hold, result.answers[ended.length + i] as Answer, sentAt, isPromise);
      });
      ended.forEach((hold, i) => { this.noteOutcome(hold, result.answers[i] as Answer); });
      if (ended.length) this.ended = this.ended.filter((hold) => this.holds.has(hold));
      if (this.holds.size === 0) this.heartbeatAt = Infinity;
      return result;
    } catch (error) {
      for (const hold of ended) hold.maybeReported = true;
      if (withHeartbeats) this.heartbeatAt = 0;
      throw error;
    } finally {
      for (const { hold } of extended) hold.isSent = false;
      for (const hold of ended) hold.isSent = false;
    }
  }

  private addHeartbeats(reports: string[], due: Set<Hold>): { hold: Hold; isPromise: boolean }[] {
    // A heartbeat would end a job as cancelled that can still be completed, so an outcome is tried first.
    const holds = [...due].filter((hold) => !hold.isSent && (hold.phase !== 'ended' || hold.refusals > 0));
    return holds.map((hold) => {
      const isPromise = hold.phase === 'parked';
      this.urgent.delete(hold);
      hold.isPromised ||= isPromise;
      hold.isSent = true;
      reports.push(hold.heartbeat(isPromise ? false : undefined));
      return { hold, isPromise };
    });
  }

  private addOutcomes(reports: string[], now: number): Hold[] {
    let length = 0;
    return this.ended.filter((hold) => {
      if (hold.isSent || hold.reportAt > now || length > MAX_REPORTS_LENGTH) return false;
      const report = hold.outcome();
      reports.push(report);
      length += report.length;
      return hold.isSent = true;
    });
  }

  private noteHeartbeat(hold: Hold, answer: Answer, sentAt: number, isPromise: boolean): void {
    let next = sentAt + this.intervalOf(hold);
    if (answer.status === 'held') {
      hold.taken.lease_ms = answer.lease_ms ?? hold.taken.lease_ms;
      hold.isPromised = isPromise;
      if (hold instanceof JobHold) hold.noteHeld();
      this.renew(hold, sentAt);
      // It is neither locked nor gone, so the transaction that completed it has rolled back.
      if (hold.completedAt < sentAt) hold.maybeCompleted = false;
    } else if (answer.status === 'locked') {
      if (!hold.maybeCompleted) next = Math.min(next, retryTime(5));
      if (hold.phase !== 'ended') hold.reportAt = next;
    } else if (hold.phase === 'ended') {
      hold.maybeReported ||= answer.status === 'cancelled';
    } else if (answer.status === 'cancelled' || !hold.maybeCompleted) {
      this.lose(hold, answer);
    }
    this.heartbeatAt = Math.min(this.heartbeatAt, next);
  }

  private noteOutcome(hold: Hold, { status, error }: Answer): void {
    if (status === 'locked') {
      hold.reportAt = retryTime(++hold.refusals, SECOND);
      this.heartbeatAt = Math.min(this.heartbeatAt, performance.now() + this.intervalOf(hold));
      return;
    }
    this.holds.delete(hold);
    const { outcome, result } = hold.verdict;
    if (error !== undefined) {
      const what = status === 'done' && result ? 'is completed without its result' : 'had its report refused';
      this.log.warn(`${nameOf(hold)} ${what}: ${error}`);
    } else if (status === 'lost' && outcome === 'retry' && hold.maybeCompleted && !hold.abort.reason) {
      this.log.warn(`${nameOf(hold)} is not retried if its handler's own completion has committed before the error`);
    } else if (status === 'dead' && outcome === 'interrupt') {
      this.log.warn(`${nameOf(hold)} was stopped in its only attempt, and is a dead letter`);
    } else if (status === 'lost' && outcome !== 'requeue' && !hold.maybeCompleted) {
      // That is also the answer to a repeated report.
      if (hold.maybeReported && performance.now() < leaseUsedAt(hold, 1)) return;
      this.log.warn(`${nameOf(hold)} was no longer this worker's when its outcome was recorded, and may run again`);
    }
  }

  private intervalOf(hold: Hold): number {
    return Math.min(hold.taken.heartbeat_ms, this.longestInterval);
  }

  private renew(hold: Hold, sentAt: number): void {
    hold.renewedAt = sentAt;
    this.expiry.ringBy(leaseUsedAt(hold, USABLE));
  }

  private lose(hold: Hold, { status, error }: Answer): void {
    // A job that is cancelled by force leaves no trace, but nothing else ends a lease that was not cut before its time.
    const isRemoved = status === 'lost' && hold instanceof JobHold && hold.renewedAt > this.disconnectedAt
      && performance.now() < leaseUsedAt(hold, USABLE);
    const kind = status === 'cancelled' || isRemoved ? 'cancelled' : 'lost';
    hold.isLost = true;
    this.urgent.delete(hold);
    this.holds.delete(hold);
    if (kind === 'cancelled') this.log.info(`${nameOf(hold)} was cancelled`);
    else this.log.warn(`${nameOf(hold)} is no longer this worker's${error === undefined ? '' : `: ${error}`}`);
    hold.lose(new Interruption(kind));
  }

  private expire(): void {
    const now = performance.now();
    for (const hold of this.holds) {
      if (now < leaseUsedAt(hold, USABLE)) {
        this.expiry.ringBy(leaseUsedAt(hold, USABLE));
      } else if (hold.phase === 'running' && !hold.maybeCompleted && !hold.abort.reason) {
        this.log.warn(`the lease of ${nameOf(hold)} could not be extended in time`);
        hold.lose(new Interruption('lost'));
      }
    }
  }
}
