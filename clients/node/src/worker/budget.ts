import type { Source } from './source';

/** A free place goes to the queue with the fewest handlers running, and then to the source that has waited longest. */
function precedes(source: Source, other: Source): boolean {
  return (source.load.occupied - other.load.occupied || source.lastTurn - other.lastTurn) < 0;
}

export function fairest(sources: Source[]): Source | undefined {
  return sources.reduce<Source | undefined>((best, next) => (best && !precedes(next, best) ? best : next), undefined);
}

/** A worker's places. In a cluster, the dispatchers of all nodes share them. */
export class Budget {
  /** The sum of all loads. */
  occupied = 0;
  turns = 0;
  /** A handler has ended since a burst has last looked at all queues. */
  hasWorked = false;
  /** Runs that have their messages already, and wait for a place. */
  private overdue: { source: Source; start: () => void }[] = [];

  constructor(private readonly concurrency: number) {}

  get room(): number {
    return this.concurrency - this.occupied;
  }

  /** How many places the source may fill. One is left to each of the rivals, on other nodes, whose turn comes first. */
  freeFor(source: Source, rivals: Source[] = []): number {
    const ahead = rivals.filter((rival) => precedes(rival, source));
    const own = source.concurrency - source.load.occupied - ahead.filter(({ load }) => load === source.load).length;
    return Math.max(Math.min(this.room - ahead.length, own), 0);
  }

  /** A negative number frees places. */
  occupy(source: Source, places: number): void {
    source.load.occupied += places;
    this.occupied += places;
    if (places < 0 && this.overdue.length) this.overdue = this.overdue.filter((run) => !this.tryToStart(run));
  }

  /** Occupies the next place that is free. */
  admit(source: Source): Promise<void> {
    return new Promise((start) => {
      if (!this.tryToStart({ source, start })) this.overdue.push({ source, start });
    });
  }

  private tryToStart({ source, start }: Budget['overdue'][number]): boolean {
    if (this.room === 0 || this.freeFor(source) === 0) return false;
    this.occupy(source, 1);
    start();
    return true;
  }
}
