/** Which deliveries of a take share a slot. */
import type { Hold, JobHold, LeaseHold } from './hold';
import { PartitionsRun } from './partitions-run';
import { JobRun, LeaseRun, type Run, type RunContext } from './run';
import type { Source } from './source';

/** Leases are spread over as many slots as their partitions or their messages need, so no more than were asked for. */
function holdsPerRun({ group, batchSize = 1, maxPartitions }: Source, holds: Hold[]): number {
  if (group === undefined) return batchSize;
  if (maxPartitions === undefined) return 1;
  const messages = (holds as LeaseHold[]).reduce((sum, { length }) => sum + length, 0);
  return Math.min(Math.ceil(holds.length / Math.ceil(messages / batchSize)), maxPartitions);
}

function runOf(context: RunContext, source: Source, holds: Hold[]): Run {
  const run = source.group === undefined ? new JobRun(context, source, holds as JobHold[])
    : new (source.maxPartitions === undefined ? LeaseRun : PartitionsRun)(context, source, holds as LeaseHold[]);
  for (const hold of holds) hold.run = run;
  return run;
}

/** A partition that still has a handler must not keep others waiting. */
function standsApart({ source, taken }: Hold): boolean {
  return taken.alone_ms !== undefined || ('partition' in taken && source.partitions.has(taken.partition));
}

export function groupIntoRuns(context: RunContext, holds: Hold[]): Run[] {
  const runs: Run[] = [];
  const bySource = new Map<Source, Hold[]>();
  for (const hold of holds) {
    const { source } = hold;
    if (source.batchSize === undefined || standsApart(hold)) runs.push(runOf(context, source, [hold]));
    else if (bySource.has(source)) bySource.get(source)?.push(hold);
    else bySource.set(source, [hold]);
  }
  for (const [source, own] of bySource) {
    const size = holdsPerRun(source, own);
    for (let i = 0; i < own.length; i += size) runs.push(runOf(context, source, own.slice(i, i + size)));
  }
  return runs;
}
