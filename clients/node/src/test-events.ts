/** The options `cancelAt` and `timeOut` of `runJobs`. A later round of a wait has a label such as "approval#2". */
import { AssertionError } from 'node:assert';
import type { AdminCalls } from './sql/admin';
import type { ProducerCalls } from './sql/producer';

/** A loop of shorter waits beside the named one would never let that become due. */
const MAX_TIMEOUTS = 100;

export class TestEvents {
  readonly cancelled = new Set<string>();
  /** How often each job was timed out. */
  private readonly timeouts = new Map<string, number>();

  constructor(
    private readonly admin: AdminCalls, private readonly producer: ProducerCalls,
    private readonly cancelAt?: string, private readonly timeOut?: string,
  ) {}

  /** The job is at a step or wait that is not written. Returns whether that has cancelled it. */
  async cancels(queue: string, id: string, label: string): Promise<boolean> {
    if (label !== this.cancelAt || this.cancelled.has(id)) return false;
    this.cancelled.add(id);
    await this.producer.cancelJob(queue, id, false);
    return true;
  }

  timesOut(id: string, label: string): boolean {
    if (label !== this.timeOut) return false;
    const count = (this.timeouts.get(id) ?? 0) + 1;
    if (count > MAX_TIMEOUTS) throw new AssertionError({ message: `"${label}" is timed out again and again` });
    this.timeouts.set(id, count);
    return true;
  }

  /** Acts on the jobs that wait. run_job ends the wait that is due first, which may be another. */
  async reachWaits(queue: string): Promise<void> {
    if (this.cancelAt === undefined && this.timeOut === undefined) return;
    for (const { id, label } of await this.admin.openWaits(queue)) {
      if (!await this.cancels(queue, id, label) && this.timesOut(id, label)) await this.admin.runJob(queue, id);
    }
  }

  check(): void {
    const name = (this.cancelled.size ? undefined : this.cancelAt) ?? (this.timeouts.size ? undefined : this.timeOut);
    if (name !== undefined) throw new AssertionError({ message: `no job came to a new step or open wait "${name}"` });
  }
}
