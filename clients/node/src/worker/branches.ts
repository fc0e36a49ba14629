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
  isCancellable?: true;
  /** It is a step with `maxAttempts` that has begun. */
  hasOwnAttempts?: true;
  isLastAttempt?: boolean;
  /** It comes from the work of a step. */
  isNested?: boolean;
  /** It is nested, or has run beside another call, so a replay need not come to it. */
  isAside?: true;
  /** It has begun outside of any block, after a cancellation. */
  isCleanup?: boolean;
  /** The failure in whose turn it was made, and so by the code that has got that error. */
  follows?: Call;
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

function find(calls: Iterable<Call>, test: (call: Call) => unknown): Call | undefined {
  for (const call of calls) if (test(call)) return call;
  return undefined;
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
  /** The failure that was answered in this turn. */
  justAnswered?: Call;
  private readonly open = new Set<Call>();
  /** The open calls that lack a rank, those of written steps by their ranks, and the others that have their answers. */
  private readonly unranked = new Set<Call>();
  private readonly written = new Map<number, Call>();
  private readonly fresh = new Set<Call>();
  private lowestRank = Infinity;
  /** The waits that have not ended. */
  private readonly held = new Set<Call>();
  /** The branches that were answered beside the open calls, and have made no further call. */
  private atLarge = 0;
  private readonly paused = new Map<Call, (isReleased: boolean) => void>();
  private isScheduled = false;
  private timer?: NodeJS.Timeout;
  private onSettled?: () => void;

  /** `onStuck` must unwind the waits. */
  constructor(private readonly isRetry: boolean, private readonly onStuck: () => void) {}

  get isEmpty(): boolean {
    return this.open.size === 0;
  }

  hasWait(test: (wait: Call) => unknown = () => true): boolean {
    return find(this.held, test) !== undefined;
  }

  hasRival(wait: Call): boolean {
    return find(this.open, (call) => call.isWait && call !== wait) !== undefined;
  }

  run<T>(call: Call, work: () => Promise<T>): Promise<T> {
    const [oldest] = this.open;
    // Any others were marked when they began.
    if (oldest && !call.isAside) call.isAside = oldest.isAside = true;
    this.open.add(call);
    this.unranked.add(call);
    this.atLarge = Math.max(this.atLarge - 1, 0);
    this.schedule();
    return work().finally(() => new Promise<void>((resolve) => {
      call.answer = resolve;
      if (call.rank === Infinity) this.fresh.add(call);
      this.schedule();
    }));
  }

  hold(call: Call): Promise<never> {
    this.held.add(call);
    this.schedule();
    return new Promise((_, reject) => { call.unwind = reject; });
  }

  /** Holds a call back until `resume`, or returns false once no other branch seems to go on. */
  pause(call: Call): Promise<boolean> {
    this.schedule();
    return new Promise((resolve) => { this.paused.set(call, resolve); });
  }

  resume(isReleased: boolean): void {
    for (const resolve of this.paused.values()) resolve(isReleased);
    this.paused.clear();
    this.schedule();
  }

  unwind(error: Error): void {
    if (this.paused.size) this.resume(false);
    for (const call of this.held) {
      call.unwind?.(error);
      call.unwind = undefined;
    }
    this.held.clear();
  }

  /** Ends when all calls are answered, and no branch is known to be busy between two of them. */
  settled(isBusy: () => boolean): Promise<void> {
    return new Promise((resolve) => {
      this.onSettled = () => { if (!isBusy()) resolve(); };
      if (this.isEmpty) this.onSettled();
    });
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

  /** The call that no other may overtake, which may still lack its answer. Thousands of open calls do not slow this. */
  private first(): Call | undefined {
    for (const call of this.unranked) {
      if (call.rank !== -1) this.unranked.delete(call);
      if (call.rank === -1 || call.rank === Infinity) continue;
      this.written.set(call.rank, call);
      this.lowestRank = Math.min(this.lowestRank, call.rank);
    }
    while (this.written.size && !this.written.has(this.lowestRank)) this.lowestRank++;
    const [[unranked], [fresh]] = [this.unranked, this.fresh];
    return find(this.unranked, (call) => call.answer) ?? unranked ?? this.written.get(this.lowestRank) ?? fresh
      ?? find(this.open, (call) => !call.unwind && !this.paused.has(call));
  }

  private advance(): void {
    // No step may pass a wait whose `await` was forgotten.
    if (this.hasWait((call) => call.isUnheeded)) this.onStuck();
    const first = this.first();
    if (first?.answer) {
      for (const calls of [this.open, this.unranked, this.fresh]) calls.delete(first);
      this.written.delete(first.rank);
      this.hasOvertaken = !this.isEmpty;
      this.atLarge = this.isEmpty ? 0 : this.atLarge + 1;
      first.onAnswer?.();
      first.answer();
      if (first.hasFailed) {
        this.justAnswered = first;
        // This runs when no promise has anything left to do in this turn.
        queueMicrotask(() => { process.nextTick(() => { this.justAnswered = undefined; }); });
      }
      this.schedule();
    } else if (this.isEmpty) {
      this.onSettled?.();
    } else if (this.paused.size) {
      this.timer = setTimeout(() => { this.resume(false); }, first ? 10 * MINUTE : SECOND);
    } else if (!first && this.atLarge === 0) {
      this.onStuck();
    } else if (this.hasWait()) {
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
