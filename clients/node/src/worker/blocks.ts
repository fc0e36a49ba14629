/** The blocks of `job.cancellable`, and which calls in them can meet a cancellation. */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Call } from './branches';

/** The innermost block of each job. A handler of batches has several jobs. */
const blocks = new AsyncLocalStorage<ReadonlyMap<object, Block>>();

export const blockOf = (job: object) => blocks.getStore()?.get(job);

export class Block {
  private readonly outer?: Block;
  private hasEnded = false;

  /** `isCleaningUp` says that its code has got the cancellation, and may compensate. */
  constructor(private readonly job: object, private isCleaningUp: boolean) {
    this.outer = blockOf(job);
  }

  async run(work: () => unknown): Promise<unknown> {
    try {
      return await blocks.run(new Map(blocks.getStore()).set(this.job, this), work);
    } finally {
      this.hasEnded = true;
    }
  }

  /**
   * Promise.all ends the block at its first `Cancelled`, but stops no other branch. Such a branch must not go on beside
   * the compensation, unless it has got the cancellation itself.
   */
  isCancellable(follows?: Call): boolean {
    return !this.isCleaningUp || (this.hasEnded && !follows?.isCleanup);
  }

  noteCancelled(): void {
    this.isCleaningUp = true;
    this.outer?.noteCancelled();
  }
}
