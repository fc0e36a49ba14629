import { MINUTE, SECOND } from '../duration';

const LONGEST_TIMER = 2 ** 31 - 1;

/** The library's own tests change these, so that they neither wait for them nor race against them. */
export const DEFAULT_TIMING = {
  /** The timeout of a call: while the worker holds something, and otherwise. */
  shortWait: 5 * SECOND,
  longWait: 30 * SECOND,
  /** How long a statement may be without an answer, beyond the timeout of a wait. */
  deadline: 30 * SECOND,
  /** After this much of that time, the worker is no longer ready. */
  late: 10 * SECOND,
  /** How often a statement without an answer is looked at. */
  watch: 2.5 * SECOND,
  /** Once handlers have kept the event loop for this long, the next one waits for the worker's own work. */
  stretch: 10,
  /** How long a change of a job's progress waits for later ones. So a short job costs no heartbeat. */
  progress: SECOND,
  /** The delay of a delivery that is given back because it must not run beside another. */
  putOff: 5 * SECOND,
  /** How long a handler that ignores its signal keeps its job's next attempt from starting beside it. */
  straggler: 5 * MINUTE,
  /** After the stop timeout and the handlers' grace: the time for recording the outcomes. */
  stopAllowance: 3 * SECOND,
  /** How often a cluster's map is read, and a node that is away is tried. */
  mapInterval: 2 * SECOND,
  /** After this time without an answer, a node is probed, and the others no longer wait for it. */
  slow: SECOND,
  /** How long a probe may be without an answer. */
  nodeTimeout: 3 * SECOND,
};

export type Timing = typeof DEFAULT_TIMING;

/** A timer for the earliest of the times that it is given, on the clock of `performance.now`. */
export class Alarm {
  private at = Infinity;
  private timer?: NodeJS.Timeout;

  constructor(private readonly ring: () => void) {}

  ringBy(time: number): void {
    if (time >= this.at) return;
    clearTimeout(this.timer);
    this.at = time;
    this.timer = setTimeout(() => {
      this.at = Infinity;
      if (performance.now() < time) this.ringBy(time);
      else this.ring();
    }, Math.min(Math.max(Math.ceil(time - performance.now()), 1), LONGEST_TIMER));
  }

  cancel(): void {
    clearTimeout(this.timer);
    this.at = Infinity;
  }
}

/** When to try again. Workers that have lost the server together do not all return at the same moment. */
export function retryTime(failures: number, longest = 5000): number {
  return performance.now() + Math.min(25 * 2 ** failures, longest) * (1 - Math.random() / 2);
}

/** Waits for the work, but no longer than that. */
export async function within(time: number, work: Promise<unknown>): Promise<void> {
  let timer;
  await Promise.race([work, new Promise((resolve) => { timer = setTimeout(resolve, time); })]);
  clearTimeout(timer);
}
