import { SECOND } from '../duration';
import { ignore } from '../errors';
import type { WorkerCalls } from './protocol';

/** A wake may not reach the call, so it is repeated after this time. */
export const WAKE_INTERVAL = 5 * SECOND;

/** Ends the call that sleeps, by way of the second connection, which is opened when it is first needed. */
export class Waker {
  private isBusy = false;
  private isWanted = false;

  constructor(private readonly calls: WorkerCalls) {}

  wake(): void {
    this.isWanted = true;
    if (!this.isBusy) void this.send();
  }

  /** A wake that is under way may have been meant for the previous call. */
  private async send(): Promise<void> {
    this.isBusy = true;
    while (this.isWanted) {
      this.isWanted = false;
      await this.calls.report([], { wake: true }).catch(ignore);
    }
    this.isBusy = false;
  }
}
