import { SECOND } from '../duration';
import type { Connection } from './connection';
import type { Source } from './source';
import { Alarm, retryTime, type Timing } from './time';

const LONGEST_REST = 100;

/** A wake may not reach the wait: its connection may hang, or lead to a former primary. */
const WAKE_INTERVAL = SECOND;

/** What the waiter needs of its loop. */
export interface WaitContext {
  /** The sources that the next wait should cover; undefined if the server cannot be waited on. */
  wanted(): Source[] | undefined;
  /** Sleeps in the server, and returns whether a source is ready. */
  sleep(sources: Source[]): Promise<boolean>;
  /** Can a handler start without another take? */
  hasUnstarted(): boolean;
  onFailure(error: unknown, isFirst: boolean): void;
  onEnd(): void;
}

/** Keeps the worker's second connection in queen.worker_wait, so that the server also learns of the worker's death. */
export class Waiter {
  /** A pooler hides a death between statements, so then no handler may start without a wait. */
  isPooled = false;
  /** Ends with the statement under way. */
  ended?: Promise<void>;
  /** The sources of the wait under way; undefined during a take that does not sleep. */
  private watched?: Set<Source>;
  private wakeAt = 0;
  private resumeAt = 0;
  /** The waits in a row after which nothing could be taken. */
  private vainWaits = 0;
  private failures = 0;
  private isClosed = false;
  private pauseEndsAt = 0;
  private lingersUntil = 0;
  // The loop may be held up by a statement of its own.
  private readonly renewal = new Alarm(() => { this.wait(); });

  constructor(
    private readonly connection: Connection, private readonly timing: Timing, private readonly context: WaitContext,
  ) {}

  /** May the loop use the connection for a take? */
  get isFree(): boolean {
    return !this.ended && !this.isPooled && this.failures === 0 && this.connection.isConnected;
  }

  /** Is one of the sources missing from the wait under way, if there is one? */
  misses(sources: Source[]): boolean {
    return sources.some((source) => !this.watched?.has(source));
  }

  /** When to end the wait under way, because it leaves out a source. */
  outdatedAt(): number {
    return this.watched && this.misses(this.context.wanted() ?? []) ? this.wakeAt : Infinity;
  }

  /** The option `wake` for a call that is to end the wait. */
  wake(): true | undefined {
    if (!this.watched || performance.now() < this.wakeAt) return undefined;
    this.wakeAt = performance.now() + WAKE_INTERVAL;
    return true;
  }

  /** Begins a wait, now or soon, unless the connection is in use. */
  wait(): void {
    const sources = this.ended || this.isClosed ? undefined : this.context.wanted();
    if (!sources) return;
    const keptUntil = Math.max(this.lingersUntil, sources.length ? 0 : this.pauseEndsAt);
    const beginAt = Math.max(this.resumeAt, this.isPooled ? 0 : keptUntil);
    if (performance.now() < beginAt) {
      this.renewal.ringBy(beginAt);
      return;
    }
    this.use(sources, async () => { this.rest(await this.context.sleep(sources) ? this.vainWaits + 1 : 0); });
  }

  /** Leaves no gap between waits. During a rest, the wait is on no queues. */
  private waitAtOnce(): void {
    const wanted = this.context.wanted();
    if (!wanted || this.isClosed || this.failures > 0) return;
    const sources = performance.now() < this.resumeAt ? [] : wanted;
    this.use(sources, async () => { if (await this.context.sleep(sources)) this.rest(this.vainWaits + 1); });
    this.wakeAt = this.resumeAt;
  }

  /** A message that cannot be taken must not make the worker spin. */
  private rest(vainWaits: number): void {
    this.vainWaits = vainWaits;
    this.resumeAt = performance.now() + Math.min(Math.max(vainWaits - 3, 0) * 5, LONGEST_REST);
  }

  /** Runs a statement on the connection. `sources` are those for which it sleeps. */
  use(sources: Source[] | undefined, call: () => Promise<unknown>): void {
    this.watched = sources && new Set(sources);
    this.wakeAt = this.lingersUntil = 0;
    this.ended = call().then(() => { this.failures = 0; }, (error: unknown) => {
      this.resumeAt = retryTime(++this.failures);
      // The other connection takes messages meanwhile, if it can.
      for (const source of sources ?? []) source.isReady = true;
      if (!this.isClosed) this.context.onFailure(error, this.failures === 1);
    }).then(() => {
      this.ended = this.watched = undefined;
      this.pauseEndsAt = performance.now() + this.timing.pause;
      if (!this.isClosed) this.renewal.ringBy(this.pauseEndsAt);
      if (this.isPooled && this.context.hasUnstarted()) this.waitAtOnce();
      this.context.onEnd();
    });
  }

  /** Keeps the connection free for a moment: if the handlers end by then, one wait can report, sleep and take. */
  linger(): void {
    this.lingersUntil = performance.now() + this.timing.linger;
  }

  tookMessages(): void {
    this.vainWaits = 0;
    if (this.failures === 0) this.resumeAt = 0;
    if (this.isPooled) this.wait();
    else if (!this.ended && !this.isClosed) this.renewal.ringBy(performance.now() + this.timing.pause);
  }

  /** Ends the pause after a failure, since the server answers again. */
  resume(): void {
    this.resumeAt = 0;
    this.wait();
  }

  /** Goes on with a new connection, and no longer relies on the wait under way. */
  renew(): void {
    this.connection.renew();
    this.watched?.clear();
    this.resumeAt = 0;
  }

  /** Begins no further wait. */
  close(): void {
    this.isClosed = true;
    this.renewal.cancel();
  }
}
