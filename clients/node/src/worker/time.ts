import { SECOND } from '../duration';

const LONGEST_TIMER = 2 ** 31 - 1;

/** The library's own tests change these, so that they neither wait for them nor race against them. */
export const DEFAULT_TIMING = {
  /** A heartbeat also learns of a cancellation, so even a long lease gets one this often. */
  heartbeat: 5 * SECOND,
  /** How long a statement may be without an answer while that endangers a lease. */
  silence: 3 * SECOND,
  /** How long a source is at its concurrency before the worker stops looking at the others, and sleeps. */
  shortWaits: 5 * SECOND,
  /** After the stop timeout and the handlers' grace: the time for recording the outcomes. */
  stopAllowance: 3 * SECOND,
  /** How often a cluster's map is read, and a node that is away is tried. */
  mapInterval: 2 * SECOND,
  /** After this time without an answer, a node is probed, and the others no longer wait for it. */
  slow: SECOND,
  /** How long a probe may be without an answer. */
  nodeTimeout: 3 * SECOND,
  /** How long a call follows a bucket that moves. */
  move: 30 * SECOND,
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
