import { SECOND } from '../duration';
import { codeOf } from '../errors';
import { ConsumerCalls } from '../sql/consumer';
import type { Connection, Patience } from './connection';
import type { Source } from './source';
import { retryTime } from './time';

/** Behind a pooler, the wait of a worker that was killed can keep a server connection for this long. */
const LONGEST_WAIT = 30 * SECOND;

/** While some queues keep the worker busy, it notices within this time that others have messages. */
const LOOK_INTERVAL = 100;

const WAIT_PATIENCE: Patience = { interval: LONGEST_WAIT / 2, isOver: (silence) => silence > LONGEST_WAIT };

/** Sleeps in queen.wait_any on a connection of its own, and marks the sources that are ready. */
export class Waiter {
  private readonly calls: ConsumerCalls;
  private isWaiting = false;
  private isLent = false;
  private waitAt = 0;
  private lookAt = 0;
  /** The waits in a row after which nothing could be taken. */
  private vainWaits = 0;
  private failures = 0;
  /** The time that has passed in short waits without news, while some sources were busy. */
  private quietTime = 0;
  /** The sources that the long wait in progress leaves out. */
  private leftOut: Source[] = [];
  private isInterrupted = false;

  constructor(
    private readonly connection: Connection,
    private readonly sources: Source[],
    private readonly shortWaitsFor: number,
    private readonly onNews: (error?: unknown) => void,
  ) {
    this.calls = new ConsumerCalls(connection.executor(WAIT_PATIENCE));
  }

  /** Refuses a bad name, a missing right and a standby. */
  async check(): Promise<void> {
    await this.calls.wait(this.sources, 0);
  }

  /** For a worker that has room and nothing to take. Returns when to call again, unless there is news before. */
  wait(): number {
    this.interruptIfOutdated();
    // A source that is ready, but at its own concurrency, would end every wait at once.
    const quiet = this.sources.filter((source) => !source.isReady);
    if (this.isWaiting || this.isLent || quiet.length === 0) return Infinity;
    if (performance.now() < this.waitAt) return this.waitAt;
    const busy = this.sources.filter((source) => source.isReady);
    if (busy.length === 0) this.quietTime = 0;
    // A wait that leaves out a busy source must end when that one runs dry, and ending it early costs the connection.
    // So the first waits are short, which is cheaper for a source that is busy only for a moment.
    const isShort = busy.length > 0 && this.quietTime < this.shortWaitsFor;
    if (!isShort) this.leftOut = busy;
    void this.sleep(quiet, isShort ? LOOK_INTERVAL : LONGEST_WAIT);
    return Infinity;
  }

  /** For a worker that is busy with some of its sources. */
  look(): void {
    this.interruptIfOutdated();
    if (this.isWaiting || this.isLent || performance.now() < Math.max(this.lookAt, this.waitAt)) return;
    if (this.sources.some((source) => !source.isReady)) void this.sleep(this.sources, 0);
  }

  /** Runs `use` and returns true, unless the connection is closed or needed for a wait or a look. */
  async lend(use: () => Promise<void>): Promise<boolean> {
    if (!this.isWaiting) this.look();
    if (this.isWaiting || !this.connection.isConnected) return false;
    this.isLent = true;
    try {
      await use();
      return true;
    } finally {
      this.isLent = false;
    }
  }

  tookMessages(): void {
    this.vainWaits = 0;
  }

  /** Goes on with a new connection. */
  renew(): void {
    if (this.isWaiting) this.interrupt();
    else this.connection.renew();
  }

  private interruptIfOutdated(): void {
    if (!this.leftOut.every((source) => source.isReady)) this.interrupt();
  }

  private interrupt(): void {
    this.leftOut = [];
    this.quietTime = 0;
    this.isInterrupted = true;
    this.connection.drop();
  }

  private async sleep(sources: Source[], timeout: number): Promise<void> {
    let trouble;
    this.isWaiting = true;
    try {
      const ready = await this.calls.wait(sources, timeout);
      for (const source of ready) source.isReady = true;
      if (sources.length === this.sources.length) this.failures = 0;
      else if (ready.length === 0) this.quietTime += timeout;
      // A message that cannot be taken must not make the worker spin.
      this.vainWaits = ready.length ? this.vainWaits + 1 : 0;
      this.waitAt = performance.now() + Math.min(Math.max(this.vainWaits - 3, 0) * 5, LOOK_INTERVAL);
    } catch (error) {
      // 57014 means that the role's statement_timeout is shorter than the wait.
      if (!this.isInterrupted && codeOf(error) !== '57014') {
        if (this.failures === 0) trouble = error;
        this.waitAt = retryTime(++this.failures);
        // The other connection takes messages meanwhile, if it can.
        for (const source of sources) source.isReady = true;
      }
    }
    this.lookAt = performance.now() + LOOK_INTERVAL;
    this.leftOut = [];
    this.isWaiting = this.isInterrupted = false;
    this.onNews(trouble);
  }
}
