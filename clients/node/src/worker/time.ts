const LONGEST_TIMER = 2 ** 31 - 1;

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
