import { decode } from '../encoding';
import { QueenError, type Interruption } from '../errors';
import { parse, stringify } from '../json';
import { progressJson, type Progress } from '../progress';
import { Postpone } from '../signals';
import { ConsumerCalls } from '../sql/consumer';
import type { Execute } from '../sql/database';
import type { MessageHeaders } from '../types';
import { Abort } from './abort';
import { OwnCommits } from './own-commits';
import { encodeReport, type TakenJob, type TakenLease } from './protocol';
import type { Source } from './source';
import { COMPLETE, REQUEUE } from './verdicts';

/** After a shorter wait for a slot, the server's own count of the run time is good enough. */
const NOTABLE_WAIT = 10;

/** How a job's progress gets to its server. */
export interface Pace {
  readonly interval: number;
  hurry(hold: JobHold): void;
}

/** A job or the lease of a partition, from when it is taken until its outcome is recorded. */
abstract class AnyHold<Taken extends TakenJob | TakenLease> {
  verdict = REQUEUE;
  /** What the handler has thrown. */
  thrown?: { error: unknown };
  abort = new Abort();
  run?: { noticeLoss(reason: Interruption): void };
  /** It is `parked` while its handler has to wait for others. */
  phase: 'taken' | 'parked' | 'running' | 'ended' = 'taken';
  isLost = false;
  /** The server may have been promised that it will not start before the next heartbeat is answered. */
  isPromised = false;
  /** The handler has completed it in a transaction of its own, which may or may not commit. */
  maybeCompleted = false;
  /** When that call returned; Infinity until then. */
  completedAt = Infinity;
  /** When the statement that took or last extended it was sent. The lease runs from some moment after that. */
  renewedAt = 0;
  reportAt = 0;
  /** A report on it is under way, so the other connection must leave it alone. */
  isSent = false;
  /** Its outcome was in a call that failed, but may have committed. */
  maybeReported = false;
  /** How often its outcome has met a lock. */
  refusals = 0;
  private ownCommits?: OwnCommits;

  /** `execute` runs the statements that must not hold up the heartbeats, such as those of steps. */
  constructor(readonly source: Source, readonly taken: Taken, readonly execute: Execute) {}

  get commits(): OwnCommits {
    return this.ownCommits ??= new OwnCommits(this.taken);
  }

  protected get committed(): string | undefined {
    return this.ownCommits?.json;
  }

  /** The reports, in JSON. */
  abstract heartbeat(started?: false): string;
  abstract outcome(): string;

  start(): void {
    this.phase = 'running';
  }

  end(): void {
    this.phase = 'ended';
  }

  /** Tells the handler that it is no longer its own. */
  lose(reason: Interruption): void {
    this.abort.fire(reason);
    this.run?.noticeLoss(reason);
  }

  /** Runs a call that completes all of it in the handler's transaction. */
  async completing<T>(call: () => Promise<T>): Promise<T> {
    this.maybeCompleted = true;
    this.completedAt = Infinity;
    try {
      return await call();
    } finally {
      this.completedAt = performance.now();
    }
  }
}

export class JobHold extends AnyHold<TakenJob> {
  /** Its handler has unwound in order to wait, so the job may be delivered again at any moment. */
  isWaiting = false;
  private readonly takenAt = performance.now();
  /** Only if the server is to be told. */
  private startedAt?: number;
  private endedAt?: number;
  /** The handler's last, the one that heartbeats carry until one is answered, and the one in the last heartbeat. */
  private progress?: Progress;
  private dueProgress?: Progress;
  private sentProgress?: Progress;
  private progressTimer?: NodeJS.Timeout;

  /** A test helper has no `pace`, and reports no progress or run time. */
  constructor(source: Source, taken: TakenJob, execute: Execute, private readonly pace?: Pace) {
    super(source, taken, execute);
  }

  override start(): void {
    super.start();
    const now = performance.now();
    if (this.pace && now - this.takenAt >= NOTABLE_WAIT) this.startedAt = now;
  }

  override end(): void {
    super.end();
    clearTimeout(this.progressTimer);
    if (this.startedAt !== undefined) this.endedAt = performance.now();
  }

  noteProgress(progress: Progress): void {
    const { pace, progress: last } = this;
    if (!pace || this.phase !== 'running') return;
    if (progress.done === last?.done && progress.total === last.total && progress.text === last.text) return;
    this.progress = progress;
    this.progressTimer ??= setTimeout(() => {
      this.progressTimer = undefined;
      this.dueProgress = this.progress;
      pace.hurry(this);
    }, pace.interval);
  }

  /** The last heartbeat has arrived. */
  noteHeld(): void {
    if (this.dueProgress === this.sentProgress) this.dueProgress = undefined;
  }

  message(): unknown {
    return decode(this.taken.message, this.taken.payload);
  }

  heartbeat(started?: false): string {
    const { id, lease } = this.taken;
    this.sentProgress = this.dueProgress;
    const progress = this.dueProgress && progressJson(this.dueProgress);
    return encodeReport({ id, lease, outcome: 'extend', started, progress, ran_us: this.runTime });
  }

  outcome(): string {
    const { id, lease } = this.taken;
    const { committed, runTime: ran } = this;
    if (this.verdict !== COMPLETE || committed !== undefined) {
      return encodeReport({ id, lease, ...this.verdict, cause: undefined, ran_us: ran, committed });
    }
    // The usual report has nothing to escape, and this is several times faster.
    return `{"id":"${id}","lease":"${lease}","outcome":"complete"${ran === undefined ? '' : `,"ran_us":${ran}`}}`;
  }

  /** In microseconds. */
  private get runTime(): number | undefined {
    return this.startedAt && Math.round(((this.endedAt ?? performance.now()) - this.startedAt) * 1000);
  }
}

export class LeaseHold extends AnyHold<TakenLease> {
  /** How many of its messages are completed. The verdict is on the next one, if there is one. */
  done = 0;
  /** How many the handler has acknowledged in transactions of its own, which may or may not commit. */
  acknowledged = 0;
  private readonly originals: (string | undefined)[] = [];

  get length(): number {
    return this.taken.ids.length;
  }

  /** Of the message in hand. */
  get offset(): number {
    return this.taken.offset + Math.min(this.done, this.length - 1);
  }

  message(index: number): unknown {
    return decode(this.taken.messages?.[index], this.taken.payloads?.[index]);
  }

  /** Undoes what a handler has changed in the message since the first call. */
  refresh(index: number): void {
    const { messages = [], headers = [] } = this.taken;
    const original = this.originals[index];
    try {
      if (original === undefined) this.originals[index] = stringify([messages[index], headers[index]]);
      else [messages[index], headers[index]] = parse(original) as [unknown, MessageHeaders | null];
    } catch {
      // A message can be nested too deeply to be copied.
    }
  }

  /** Throws unless the handler's own acknowledgements have committed. */
  async checkAcknowledged(): Promise<void> {
    const { lease, server_run: run, offset } = this.taken;
    const calls = new ConsumerCalls(this.execute);
    const isRolledBack = await calls.isAckRolledBack(lease, run, offset + this.acknowledged - 1)
      .catch(() => { throw new Postpone(0, 'the database has not said whether its acknowledgement has committed'); });
    if (isRolledBack) throw new QueenError('its handler has acknowledged it in a transaction that did not commit');
  }

  /** Also completes the messages that are done, so that they do not wait for a slow one. */
  heartbeat(started?: false): string {
    const { committed, offset } = this;
    return encodeReport({ lease: this.taken.lease, outcome: 'extend', offset, started, committed });
  }

  outcome(): string {
    const { committed, offset } = this;
    return encodeReport({ lease: this.taken.lease, offset, ...this.verdict, cause: undefined, committed });
  }
}

export type Hold = JobHold | LeaseHold;

/** The time at which this part of the lease has passed, on the clock of `performance.now`. */
export function leaseUsedAt(hold: Hold, part: number): number {
  return hold.renewedAt + hold.taken.lease_ms * part;
}

export function nameOf(hold: Hold): string {
  const queue = `queue ${JSON.stringify(hold.source.queue)}`;
  if (hold instanceof JobHold) return `job ${hold.taken.id} of ${queue}`;
  return `offset ${hold.offset} in partition ${JSON.stringify(hold.taken.partition)} of ${queue}`;
}
