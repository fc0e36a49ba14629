/** Which deliveries of a take share a slot. */
import type { Lease, JobLease, PartitionLease } from './lease';
import { PartitionsRun } from './partitions-run';
import { JobRun, OnePartitionRun, type Run, type RunContext } from './run';
import type { Source } from './source';

/** Leases are spread over as many slots as their partitions or their messages need, so no more than were asked for. */
function leasesPerRun({ group, batchSize = 1, maxPartitions }: Source, leases: Lease[]): number {
  if (group === undefined) return batchSize;
  if (maxPartitions === undefined) return 1;
  const messages = (leases as PartitionLease[]).reduce((sum, { length }) => sum + length, 0);
  return Math.min(Math.ceil(leases.length / Math.ceil(messages / batchSize)), maxPartitions);
}

function runOf(context: RunContext, source: Source, leases: Lease[]): Run {
  const LogRun = source.maxPartitions === undefined ? OnePartitionRun : PartitionsRun;
  const run = source.group === undefined
    ? new JobRun(context, source, leases as JobLease[]) : new LogRun(context, source, leases as PartitionLease[]);
  for (const lease of leases) lease.run = run;
  return run;
}

/** A partition that still has a handler must not keep others waiting. */
function standsApart({ source, taken }: Lease): boolean {
  return taken.alone_ms !== undefined || ('partition' in taken && source.partitions.has(taken.partition));
}

export function groupIntoRuns(context: RunContext, leases: Lease[]): Run[] {
  const runs: Run[] = [];
  const bySource = new Map<Source, Lease[]>();
  for (const lease of leases) {
    const { source } = lease;
    if (source.batchSize === undefined || standsApart(lease)) runs.push(runOf(context, source, [lease]));
    else if (bySource.has(source)) bySource.get(source)?.push(lease);
    else bySource.set(source, [lease]);
  }
  for (const [source, own] of bySource) {
    const size = leasesPerRun(source, own);
    for (let i = 0; i < own.length; i += size) runs.push(runOf(context, source, own.slice(i, i + size)));
  }
  return runs;
}
