import type { Priority } from '../types';
import { JobLease } from './lease';
import type { Run } from './run';
import type { Source } from './source';

type Line = Record<Priority, Run[]>;

const priorityOf = ({ leases: [lease] }: Run) => (lease instanceof JobLease ? lease.taken.priority : 'medium');
const sizeOf = ({ leases }: Run) => leases.reduce((n, lease) => n + (lease instanceof JobLease ? 1 : lease.length), 0);

/** The runs that wait for a slot. Sources take turns, and their runs start by priority, then in delivery order. */
export class Prefetched {
  private messages = 0;
  private readonly lines = new Map<Source, Line>();

  constructor(private readonly limit: number) {}

  /** How many messages to take ahead. It waits until half have started, so that a call takes many. */
  get wanted(): number {
    return this.messages > this.limit / 2 ? 0 : this.limit - this.messages;
  }

  add(run: Run): void {
    const line = this.lines.get(run.source) ?? { high: [], medium: [], low: [] };
    this.lines.set(run.source, line);
    line[priorityOf(run)].push(run);
    this.messages += sizeOf(run);
  }

  /** Removes and returns the next run of a source that has a slot. */
  next(hasSlot: (source: Source) => boolean): Run | undefined {
    for (const [source, line] of this.lines) {
      if (!hasSlot(source)) continue;
      const run = (line.high[0] ?? line.medium[0] ?? line.low[0]) as Run;
      this.delete(run);
      if (this.lines.size > 1 && this.lines.delete(source)) this.lines.set(source, line);
      return run;
    }
    return undefined;
  }

  delete(run: Run): void {
    const line = this.lines.get(run.source);
    const runs = line?.[priorityOf(run)] ?? [];
    const index = runs.indexOf(run);
    if (!line || index < 0) return;
    if (index === 0) runs.shift();
    else runs.splice(index, 1);
    this.messages -= sizeOf(run);
    if (line.high.length + line.medium.length + line.low.length === 0) this.lines.delete(run.source);
  }
}
