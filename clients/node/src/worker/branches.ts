/** The steps and waits that a handler has under way at once, as with Promise.all or Promise.race. */
import timers from 'node:timers';
import { MINUTE, SECOND } from '../duration';

// An application's tests may replace the timers later.
const { setImmediate, setTimeout, clearTimeout } = timers;

export const nextTurn = () => new Promise((resolve) => { setImmediate(resolve); });

export interface Call {
  /** Its place among the steps that were written before this delivery; -1 until that is known. */
  rank: number;
  isWait?: boolean;
  /** It is a wait whose promise the handler has neither awaited nor passed to `Promise.all` or the like. */
  isUnheeded?: boolean;
  /** The application's code of a step is running. */
  isWorking?: boolean;
  /** That code has failed, in this run or an earlier one. */
  hasFailed?: boolean;
  /** It has its answer, which the handler gets from this. */
  answer?: () => void;
  onAnswer?: () => void;
  /** It is a wait that has not ended, which this unwinds. */
  unwind?: (error: Error) => void;
}

/** A promise that tells when somebody waits for it: `await` calls `then` only on a subclass. */
export class Heeded<T> extends Promise<T> {
  onHeed?: () => void;

  override then<Value = T, Other = never>(
    onValue?: ((value: T) => Value | PromiseLike<Value>) | null,
    onError?: ((error: unknown) => Other | PromiseLike<Other>) | null,
  ): Promise<Value | Other> {
    this.onHeed?.();
    return super.then(onValue, onError);
  }
}

/**
 * Answers one call in each turn of the event loop, in the order in which the steps were written, so that a race has the
 * same winner in each replay. A wait that has not ended is held back for as long as another branch can go on.
 */
export class Branches {
  /** A call was answered beside those that are open, so they may have lost a race. */
  hasOvertaken = false;
  /** The waits were unwound although a branch may still have been busy. */
  wasImpatient = false;
  private readonly open = new Set<Call>();
  /** The branches that were answered beside the open calls, and have made no further call. */
  private atLarge = 0;
  private isScheduled = false;
  private timer?: NodeJS.Timeout;
  private onSettled?: () => void;

  /** `onStuck` must unwind the waits. */
  constructor(private readonly isRetry: boolean, private readonly onStuck: () => void) {}

  get isEmpty(): boolean {
    return this.open.size === 0;
  }

  get hasWaits(): boolean {
    return [...this.open].some((call) => call.unwind);
  }

  get hasUnheededWait(): boolean {
    return [...this.open].some((call) => call.unwind && call.isUnheeded);
  }

  hasRival(wait: Call): boolean {
    return [...this.open].some((call) => call.isWait && call !== wait);
  }

  run<T>(call: Call, work: () => Promise<T>): Promise<T> {
    this.open.add(call);
    this.atLarge = Math.max(this.atLarge - 1, 0);
    this.schedule();
    return work().finally(() => new Promise<void>((resolve) => {
      call.answer = resolve;
      this.schedule();
    }));
  }

  hold(call: Call): Promise<never> {
    this.schedule();
    return new Promise((_, reject) => { call.unwind = reject; });
  }

  unwind(error: Error): void {
    for (const call of this.open) {
      call.unwind?.(error);
      call.unwind = undefined;
    }
  }

  /** Ends when all calls are answered. */
  async settled(): Promise<void> {
    if (!this.isEmpty) await new Promise<void>((resolve) => { this.onSettled = resolve; });
  }

  /** Looks for a call to answer in the next turn. */
  schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    clearTimeout(this.timer);
    setImmediate(() => {
      this.isScheduled = false;
      this.advance();
    });
  }

  private advance(): void {
    // No step may pass a wait whose `await` was forgotten.
    if (this.hasUnheededWait) this.onStuck();
    let first: Call | undefined;
    for (const call of this.open) {
      if (call.unwind) continue;
      if (!first || call.rank < first.rank || (call.rank === first.rank && !first.answer)) first = call;
    }
    if (first?.answer) {
      this.open.delete(first);
      this.hasOvertaken = !this.isEmpty;
      this.atLarge = this.isEmpty ? 0 : this.atLarge + 1;
      first.onAnswer?.();
      first.answer();
      this.schedule();
    } else if (this.isEmpty) {
      this.onSettled?.();
    } else if (!first && this.atLarge === 0) {
      this.onStuck();
    } else if (this.hasWaits) {
      this.timer = setTimeout(() => {
        this.wasImpatient = true;
        this.onStuck();
      }, this.patience(first));
    }
  }

  /** Nothing shows whether a branch has ended or does work outside of a step, or whether a step needs the wait. */
  private patience(busy?: Call): number {
    return !busy || (busy.isWorking && !this.hasOvertaken && !this.isRetry) ? SECOND : 10 * MINUTE;
  }
}
