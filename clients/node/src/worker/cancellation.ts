/** The blocks of `job.cancellable`, and what a cancellation has done to them in this run. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { DeadEnd } from '../errors';
import { Cancelled, isCancellation } from '../signals';

/** The jobs in whose blocks the caller is. A handler of batches has several jobs. */
const blocks = new AsyncLocalStorage<ReadonlySet<Cancellation>>();

export class Cancellation {
  /** The errors that the handler has got. */
  readonly thrown = new Set<unknown>();
  openBlocks = 0;
  /** One of them was thrown while no other call was open, so the code that goes on knows of it. */
  isKnown = false;
  /** The first step that such code has called in a block, unless it has gone on to a step or wait outside. */
  skipped?: string;

  get isInBlock(): boolean {
    return blocks.getStore()?.has(this) ?? false;
  }

  get error(): Error | undefined {
    return this.skipped === undefined ? undefined : new DeadEnd(`step "${this.skipped}" is inside a cancellable `
      + 'block, so the cancellation has skipped it\nMove the cleanup behind the block. Then retry the job.');
  }

  runBlock(work: () => unknown): Promise<unknown> {
    this.openBlocks++;
    return blocks.run(new Set(blocks.getStore()).add(this), async () => await work()).finally(() => this.openBlocks--);
  }

  /** Is it this job's cancellation, and nothing else? */
  is(error: unknown): boolean {
    return error instanceof Cancelled ? this.thrown.has(error) : this.thrown.size > 0 && isCancellation(error);
  }
}
