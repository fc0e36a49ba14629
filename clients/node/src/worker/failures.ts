import { isNativeError } from 'node:util/types';
import { SECOND } from '../duration';
import { describe } from '../errors';
import { JobLease, type Lease } from './lease';
import type { Failure, Logger, WorkerOptions } from './options';
import { within } from './time';

const LONGEST_FLUSH = 2 * SECOND;

function failureOf(lease: Lease): Failure {
  const { source: { queue, group }, taken: { attempt, is_last: isLast = false }, verdict } = lease;
  const isFatal = verdict.outcome === 'fail';
  if (lease instanceof JobLease) return { queue, id: lease.taken.id, attempt, isLast: isFatal || isLast };
  const { offset, taken: { partition, ids }, done } = lease;
  // The attempts of a lease are those of its first message.
  const attempts = done === 0 ? { attempt, isLast: isFatal || isLast } : { attempt: 1, isLast: isFatal };
  return { queue, group, partition, offset, id: ids[done] as string, ...attempts };
}

/** Tells the application's `onError` of each failed attempt. No outcome waits for it, or depends on it. */
export class Failures {
  private readonly pending = new Set<Promise<unknown>>();

  constructor(private readonly onError: WorkerOptions['onError'], private readonly log: Logger) {}

  note(lease: Lease): void {
    const { onError } = this;
    const { outcome, cause, error: text } = lease.verdict;
    if (!onError || (outcome !== 'retry' && outcome !== 'fail')) return;
    const error = cause instanceof Error || isNativeError(cause) ? cause : new Error(text, { cause });
    const call: Promise<unknown> = new Promise((resolve) => { resolve(onError(error, failureOf(lease))); })
      .catch((own: unknown) => this.log.warn(`onError has failed: ${describe(own)}`))
      .finally(() => this.pending.delete(call));
    this.pending.add(call);
  }

  /** The process may exit as soon as its worker has stopped. */
  async flush(): Promise<void> {
    if (this.pending.size) await within(LONGEST_FLUSH, Promise.all(this.pending));
  }
}
