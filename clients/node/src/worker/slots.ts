import type { Demand } from './protocol';
import type { Source } from './source';

/** For one statement, unless a single batch is larger. More gain nothing, and delay heartbeats. */
export const MAX_MESSAGES = 1000;

/** A free slot goes to the queue with the fewest handlers running, and then to the source that has waited longest. */
export function precedes(source: Source, other: Source): boolean {
  return (source.load.occupied - other.load.occupied || source.lastTurn - other.lastTurn) < 0;
}

export function fairest(sources: Source[]): Source | undefined {
  return sources.reduce<Source | undefined>((best, next) => (best && !precedes(next, best) ? best : next), undefined);
}

/** How many of the free slots one statement may fill. */
export function perStatement(source: Source, free: number): number {
  return Math.min(free, Math.ceil(MAX_MESSAGES / (source.batchSize ?? 1)));
}

/** What to ask the server for, in order to fill so many slots. */
export function demandOf(source: Source, slots: number): Demand {
  // After an error, one message at a time: the rollback costs each message of the statement an attempt.
  if (source.failures) return { slots: 1 };
  const { group, batchSize = 1, maxPartitions } = source;
  if (group === undefined) return { slots: slots * batchSize };
  if (maxPartitions !== undefined) {
    const partitions = Math.min(maxPartitions, batchSize);
    return { slots: slots * partitions, batch_size: batchSize, max_messages: slots * batchSize };
  }
  const size = Math.max(source.leaseSize, batchSize);
  return { slots, batch_size: size, max_messages: Math.max(size, MAX_MESSAGES) };
}

/** What an idle worker can start whichever source delivers it. No such number of jobs would also fill a batch. */
export function commonDemand(sources: Source[], free: number): Demand | undefined {
  const slots = sources.reduce((most, source) => perStatement(source, Math.min(most, source.concurrency)), free);
  return sources.every(({ batchSize }) => batchSize === undefined) ? { slots } : undefined;
}

/** Counts a worker's slots. In a cluster, the loops of all nodes share them. */
export class Slots {
  /** The sum of all loads. */
  occupied = 0;
  turns = 0;

  constructor(private readonly concurrency: number) {}

  get free(): number {
    return this.concurrency - this.occupied;
  }

  /** How many the source may fill. One is left to each of the rivals, on other nodes, whose turn comes first. */
  freeFor(source: Source, rivals: Source[] = []): number {
    const ahead = rivals.filter((rival) => precedes(rival, source));
    const own = source.concurrency - source.load.occupied - ahead.filter(({ load }) => load === source.load).length;
    return Math.max(Math.min(this.free - ahead.length, own), 0);
  }

  /** A negative number frees slots. */
  occupy(source: Source, slots: number): void {
    source.load.occupied += slots;
    this.occupied += slots;
  }
}
