import { SECOND } from '../duration';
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
import { encodeReport, type Answer, type Report, type TakenJob, type TakenPartition } from './protocol';
import type { Source } from './source';
import { COMPLETE, REQUEUE } from './verdicts';

/** How often a heartbeat may record how far a partition has come. */
const OFFSET_INTERVAL = SECOND;

/** How a job's progress gets to its server. */
export interface Holder {
  readonly progressInterval: number;
  hurry(delay: number): void;
}

/** A job, or consecutive messages of a partition, from when it is taken until its outcome is recorded. */
abstract class AnyLease<Taken extends TakenJob | TakenPartition> {
  verdict = REQUEUE;
  /** What the handler has thrown. */
  thrown?: { error: unknown };
  abort = new Abort();
  run?: { noticeLoss(reason: Interruption): void };
  phase: 'waiting' | 'seated' | 'running' | 'ended' = 'waiting';
  isLost = false;
  /** It may be what crashes workers, and the server has yet to let it run alone. */
  isSuspect: boolean;
  /** It starts only when an answer says so. */
  mustAsk: boolean;
  /** The server has recorded that it has not started. */
  isPromised = false;
  /** The handler has completed it in a transaction of its own, which may or may not commit. */
  maybeCompleted = false;
  /** When that call returned; Infinity until then. */
  completedAt = Infinity;
  takenAt = 0;
  /** When the call was sent that took or last extended it. The lease counts from then. */
  renewedAt = 0;
  expiresAt = 0;
  /** The rest of the lease is the handler's time to react to its signal. */
  usableUntil = 0;
  /** The last call had its outcome, and not a heartbeat. */
  hasSentOutcome = false;
  /** Its outcome was in a call that failed, but may have committed. */
  maybeReported = false;
  protected startedAt?: number;
  private isPromising = false;
  private ownCommits?: OwnCommits;

  /** `execute` runs the statements that must not hold up the heartbeats, such as those of steps. */
  constructor(readonly source: Source, readonly taken: Taken, readonly execute: Execute) {
    this.isSuspect = this.mustAsk = taken.alone_ms !== undefined;
  }

  /** A crash would make it a dead letter, or a suspect. */
  get isFragile(): boolean {
    return Boolean(this.taken.is_last) || Boolean(this.taken.after_crash);
  }

  get commits(): OwnCommits {
    return this.ownCommits ??= new OwnCommits(this.taken);
  }

  protected get committed(): string | undefined {
    return this.ownCommits?.json;
  }

  /** The reports, in JSON. */
  abstract outcome(): string;

  heartbeat(now: number, start?: Report['start']): string {
    this.isPromising = this.mustAsk && !start;
    this.isPromised &&= this.isPromising;
    const started = this.isPromising ? false : undefined;
    return encodeReport({ lease: this.taken.lease, outcome: 'extend', start, started, ...this.news(now) });
  }

  /** The heartbeat's other fields. The server applies one with news at once, so they are sent only until it has. */
  protected abstract news(now: number): Partial<Report>;

  /** A promise not to start costs two writes, and saves an attempt in a crash. */
  shouldPromise(now: number): boolean {
    return this.isFragile || now > this.takenAt + this.taken.heartbeat_ms / 2;
  }

  renew(duration: number, sentAt: number, now: number): void {
    this.renewedAt = sentAt;
    this.expiresAt = sentAt + duration;
    this.usableUntil = this.expiresAt - Math.max(this.expiresAt - now, 0) / 10;
  }

  noteHeld({ lease_ms: duration, start }: Answer, sentAt: number): void {
    if (start) this.isSuspect = this.mustAsk = false;
    if (duration === undefined) return;
    this.renew(duration, sentAt, performance.now());
    this.isPromised = this.isPromising;
    // It is neither locked nor gone, so the transaction that completed it has rolled back.
    if (this.completedAt < sentAt) this.maybeCompleted = false;
  }

  /** The server may have cut the lease. */
  noteFailedCall(): void {
    this.maybeReported ||= this.hasSentOutcome;
    this.mustAsk ||= this.phase === 'waiting' || this.phase === 'seated';
  }

  /** If it is not surely still this worker's, the server is asked. */
  mayStart(now: number): boolean {
    this.mustAsk ||= now > this.expiresAt - this.taken.heartbeat_ms;
    return this.isLost || !this.mustAsk;
  }

  start(now: number): void {
    this.phase = 'running';
    this.startedAt = now;
  }

  end(): void {
    this.phase = 'ended';
    this.isSuspect = this.mustAsk = this.isPromised = false;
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

export class JobLease extends AnyLease<TakenJob> {
  /** Its handler has unwound in order to wait, so the job may be delivered again at any moment. */
  isWaiting = false;
  /** Its handler has got a `Cancelled`. */
  isCancelled = false;
  /** In microseconds. */
  private runTime?: number;
  /** The handler's last, the one that heartbeats carry until one is answered, and the one in the last heartbeat. */
  private progress?: Progress;
  private dueProgress?: Progress;
  private sentProgress?: Progress;
  private progressTimer?: NodeJS.Timeout;

  /** A test helper has no `holder`, and reports no progress. */
  constructor(source: Source, taken: TakenJob, execute: Execute, private readonly holder?: Holder) {
    super(source, taken, execute);
  }

  override end(): void {
    super.end();
    clearTimeout(this.progressTimer);
    if (this.startedAt !== undefined) this.runTime = Math.round((performance.now() - this.startedAt) * 1000);
  }

  noteProgress(progress: Progress): void {
    const { holder, progress: last } = this;
    if (!holder || this.phase !== 'running') return;
    if (progress.done === last?.done && progress.total === last.total && progress.text === last.text) return;
    this.progress = progress;
    this.progressTimer ??= setTimeout(() => {
      this.progressTimer = undefined;
      this.dueProgress = this.progress;
      holder.hurry(0);
    }, holder.progressInterval);
  }

  override noteHeld(answer: Answer, sentAt: number): void {
    super.noteHeld(answer, sentAt);
    if (this.dueProgress === this.sentProgress) this.dueProgress = undefined;
  }

  message(): unknown {
    return decode(this.taken.message, this.taken.payload);
  }

  protected news(): Partial<Report> {
    this.sentProgress = this.dueProgress;
    return { id: this.taken.id, progress: this.dueProgress && progressJson(this.dueProgress) };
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
}

export class PartitionLease extends AnyLease<TakenPartition> {
  /** How many of its messages are completed. The verdict is on the next one, if there is one. */
  done = 0;
  /** How many the handler has acknowledged in transactions of its own, which may or may not commit. */
  acknowledged = 0;
  /** `done` as the server has it, and as the last heartbeat had it. */
  private recorded = 0;
  private sent = 0;
  private recordedAt = 0;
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

  override noteHeld(answer: Answer, sentAt: number): void {
    super.noteHeld(answer, sentAt);
    this.recorded = this.sent;
  }

  /** Completes the messages that are done, so that they do not wait for a slow one. */
  protected news(now: number): Partial<Report> {
    const isDue = this.done > this.recorded && now > Math.max(this.takenAt, this.recordedAt) + OFFSET_INTERVAL;
    this.sent = isDue ? this.done : this.recorded;
    if (isDue) this.recordedAt = now;
    return { offset: isDue ? this.offset : undefined, committed: this.committed };
  }

  outcome(): string {
    const { committed, offset } = this;
    return encodeReport({ lease: this.taken.lease, offset, ...this.verdict, cause: undefined, committed });
  }
}

export type Lease = JobLease | PartitionLease;

export function nameOf(lease: Lease): string {
  const queue = `queue ${JSON.stringify(lease.source.queue)}`;
  if (lease instanceof JobLease) return `job ${lease.taken.id} of ${queue}`;
  return `offset ${lease.offset} in partition ${JSON.stringify(lease.taken.partition)} of ${queue}`;
}
