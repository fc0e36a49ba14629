/** The options `cancelAt` and `timeOut` of `runJobs`. */
import { AssertionError } from 'node:assert';
import type { AdminCalls } from './sql/admin';
import type { Position } from './sql/consumer';
import type { TestEvents } from './worker/source';
import { labelOf } from './worker/way';

/** A loop of shorter waits beside the named one would never let that become due. */
const MAX_TIMEOUTS = 100;

const isNamed = (position: Position, name?: string) => position.step === name || labelOf(position) === name;

/** Each option acts once on each job. */
export class NamedEvents implements TestEvents {
  readonly cancelled = new Set<string>();
  /** The step or wait of each job that is timed out, and how often that was tried. */
  private readonly timedOut = new Map<string, { label: string; tries: number }>();
  private readonly unmet: Set<string>;

  constructor(
    private readonly admin: AdminCalls, private readonly cancelAt?: string, private readonly timeOut?: string,
  ) {
    this.unmet = new Set([cancelAt, timeOut].filter((name) => name !== undefined));
    for (const name of this.unmet) {
      if (typeof name !== 'string') throw new TypeError('cancelAt and timeOut take the name of a step or wait');
    }
  }

  note(position: Position): void {
    for (const name of this.unmet) if (isNamed(position, name)) this.unmet.delete(name);
  }

  async cancels(queue: string, id: string, position: Position): Promise<boolean> {
    if (!isNamed(position, this.cancelAt) || this.cancelled.has(id)) return false;
    this.cancelled.add(id);
    await this.admin.cancelJob(queue, id);
    return true;
  }

  timesOut(id: string, step: string): boolean {
    if (step !== this.timeOut || this.timedOut.has(id)) return false;
    this.timedOut.set(id, { label: step, tries: 1 });
    return true;
  }

  /** Acts on the jobs that wait. run_job ends the wait that is due first, which may be another. */
  async reachWaits(queue: string): Promise<void> {
    if (this.cancelAt === undefined && this.timeOut === undefined) return;
    for (const { id, step: label } of await this.admin.openWaits(queue)) {
      const [, step = label, round = 1] = /^(.*)#(\d+)$/s.exec(label) ?? [];
      const position = { step, round: Number(round) };
      this.note(position);
      if (await this.cancels(queue, id, position) || !isNamed(position, this.timeOut)) continue;
      const first = this.timedOut.get(id) ?? { label, tries: 0 };
      this.timedOut.set(id, first);
      if (first.label !== label) continue;
      if (++first.tries > MAX_TIMEOUTS) throw new AssertionError({ message: `"${label}" is never due first` });
      await this.admin.runJob(queue, id);
    }
  }

  check(): void {
    const [name] = this.unmet;
    if (name !== undefined) throw new AssertionError({ message: `no job came to a step or wait "${name}"` });
  }
}
