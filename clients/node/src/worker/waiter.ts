import { SECOND } from '../duration';
import { codeOf } from '../errors';
import { ConsumerCalls } from '../sql/consumer';
import type { Connection } from './connection';
import type { Source } from './source';
import { retryTime } from './time';

/** Behind a pooler, the wait of a worker that was killed can keep a server connection for this long. */
const LONGEST_WAIT = 30 * SECOND;

/** While some queues keep the worker busy, it notices within this time that others have messages. */
const LOOK_INTERVAL = 100;

/** Sleeps in queen.wait_any on a connection of its own, and marks the sources that are ready. */
export class Waiter {
  private readonly calls: ConsumerCalls;
  private isWaiting = false;
  private waitAt = 0;
  private lookAt = 0;
  /** The waits in a row after which nothing could be taken. */
  private vainWaits = 0;
  private failures = 0;

  constructor(
    connection: Connection,
    private readonly sources: Source[],
    private readonly onNews: (error?: unknown) => void,
  ) {
    this.calls = new ConsumerCalls(connection.execute);
  }

  /** Refuses a bad name, a missing right and a standby. */
  async check(): Promise<void> {
    await this.calls.wait(this.sources, 0);
  }

  /** For a worker that has room and nothing to take. Returns when to call again, unless there is news before. */
  wait(): number {
    // A source that is ready, but at its own concurrency, would end every wait at once.
    const quiet = this.sources.filter((source) => !source.isReady);
    if (this.isWaiting || quiet.length === 0) return Infinity;
    if (performance.now() < this.waitAt) return this.waitAt;
    void this.sleep(quiet, quiet.length === this.sources.length ? LONGEST_WAIT : LOOK_INTERVAL);
    return Infinity;
  }

  /** For a worker that is busy with some of its sources. */
  look(): void {
    if (this.isWaiting || performance.now() < Math.max(this.lookAt, this.waitAt)) return;
    if (this.sources.some((source) => !source.isReady)) void this.sleep(this.sources, 0);
  }

  tookMessages(): void {
    this.vainWaits = 0;
  }

  private async sleep(sources: Source[], timeout: number): Promise<void> {
    let trouble;
    this.isWaiting = true;
    try {
      const ready = await this.calls.wait(sources, timeout);
      for (const source of ready) source.isReady = true;
      if (sources.length === this.sources.length) this.failures = 0;
      // A message that cannot be taken must not make the worker spin.
      this.vainWaits = ready.length ? this.vainWaits + 1 : 0;
      this.waitAt = performance.now() + Math.min(Math.max(this.vainWaits - 3, 0) * 5, LOOK_INTERVAL);
    } catch (error) {
      // 57014 means that the role's statement_timeout is shorter than the wait.
      if (codeOf(error) !== '57014') {
        if (this.failures === 0) trouble = error;
        this.waitAt = retryTime(++this.failures);
        // The other connection takes messages meanwhile, if it can.
        for (const source of sources) source.isReady = true;
      }
    }
    this.lookAt = performance.now() + LOOK_INTERVAL;
    this.isWaiting = false;
    this.onNews(trouble);
  }
}
