import type { Outcome, TakenJob, TakenLease } from '../sql/consumer';
import { Abort } from './abort';
import type { Source } from './source';

/** A job or a lease, from when it is taken until its outcome is recorded. */
abstract class AnyHold<Taken> {
  /** What will be recorded. It is `returned` until the handler has said otherwise. */
  outcome: Outcome = { kind: 'returned' };
  /** What the handler has thrown. */
  thrown?: { error: unknown };
  abort = new Abort();
  isEnded = false;
  isLost = false;
  /** The handler has completed it in a transaction of its own, which may or may not commit. */
  maybeCompleted = false;
  /** When that call returned; Infinity until then. */
  completedAt = Infinity;
  /** The transaction in which the handler has last completed all or some of it. It is locked until that ends. */
  transaction?: object;
  /** Until when no other worker can get it, on the clock of `performance.now`. */
  heldUntil = 0;
  recordAt = 0;
  /** A statement with its outcome is under way, so the other connection must leave it alone. */
  isSent = false;
  /** How often recording its outcome has failed. */
  refusals = 0;

  constructor(readonly source: Source, readonly taken: Taken) {}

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

export class JobHold extends AnyHold<TakenJob> {}

export class LeaseHold extends AnyHold<TakenLease> {
  /** How many of its messages are completed. The outcome is that of the next one, if there is one. */
  done = 0;
}

export type Hold = JobHold | LeaseHold;

export function nameOf(hold: Hold): string {
  const queue = `queue ${JSON.stringify(hold.source.queue)}`;
  if (hold instanceof JobHold) return `job ${hold.taken.id} of ${queue}`;
  const { partition, firstOffset, messages } = hold.taken;
  const offset = firstOffset + Math.min(hold.done, messages.length - 1);
  return `offset ${offset} in partition ${JSON.stringify(partition)} of ${queue}`;
}
