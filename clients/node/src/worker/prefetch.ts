import type { Priority } from '../types';
import { JobHold, type Hold } from './hold';
import type { Leases } from './leases';
import type { Run } from './run';
import { precedes } from './slots';
import type { Source } from './source';
import { Alarm, type Timing } from './time';

/** A run is imminent if it should start within so many reviews. */
const HORIZON = 4;

/** The runs of one source, each priority in the order in which the server has delivered them. */
class Line {
  messages = 0;
  /** How many have left since the last review. */
  pace = 0;
  /** How many of the first runs are about to start. */
  imminent = 0;
  readonly runs: Record<Priority, Set<Run>> = { high: new Set(), medium: new Set(), low: new Set() };

  constructor(readonly leases: Leases) {}

  get first(): Run {
    const { high, medium, low } = this.runs;
    return (high.size ? high : medium.size ? medium : low).values().next().value as Run;
  }

  all(): Run[] {
    return [...this.runs.high, ...this.runs.medium, ...this.runs.low];
  }
}

const priorityOf = ({ holds: [hold] }: Run) => (hold instanceof JobHold ? hold.taken.priority : 'medium');
const sizeOf = ({ holds }: Run) => holds.reduce((n, hold) => n + (hold instanceof JobHold ? 1 : hold.length), 0);

/** A crash would make it a dead letter, or a suspect that has to run alone. */
export const isFragile = ({ taken }: Hold): boolean => Boolean(taken.is_last) || Boolean(taken.after_crash);

/**
 * The deliveries that a worker has taken beyond its free slots. Parking one costs two heartbeats, so those that are
 * about to start at the handlers' present pace are not parked.
 */
export class Prefetch {
  /** The number of runs. */
  size = 0;
  /** The messages of all lines, and those that takes under way may add. */
  private messages = 0;
  private readonly lines = new Map<Source, Line>();
  private readonly alarm = new Alarm(() => { this.review(); });

  constructor(private readonly limit: number, private readonly timing: Timing) {}

  get room(): number {
    return Math.max(this.limit - this.messages, 0);
  }

  get sources(): Source[] {
    return [...this.lines.keys()];
  }

  /** For how many calls of its handler the source may take ahead. It waits until half of its share has started. */
  slotsFor(source: Source, rivals: Source[] = []): number {
    if (this.room === 0 || rivals.some((rival) => precedes(rival, source) && this.slotsFor(rival) > 0)) return 0;
    const { batchSize = 1 } = source;
    const { messages: held = 0, imminent = 0 } = this.lines.get(source) ?? {};
    // More would not keep fast handlers any busier, and would have to be parked.
    const useful = imminent > 0 ? imminent * batchSize / 2 : Infinity;
    const share = Math.min(this.limit / (this.lines.size + (held ? 0 : 1)), useful);
    return held > share / 2 ? 0 : Math.ceil(Math.min(share - held, this.room) / batchSize);
  }

  /** A negative number ends a reservation. */
  reserve(source: Source, slots: number): void {
    this.messages += slots * (source.batchSize ?? 1);
  }

  add(run: Run, leases: Leases): void {
    const line = this.lines.get(run.source) ?? new Line(leases);
    this.lines.set(run.source, line);
    line.runs[priorityOf(run)].add(run);
    this.count(line, run, 1);
  }

  has(run: Run): boolean {
    return this.lines.get(run.source)?.runs[priorityOf(run)].has(run) ?? false;
  }

  delete(run: Run): void {
    const line = this.lines.get(run.source);
    if (!line?.runs[priorityOf(run)].delete(run)) return;
    line.pace++;
    this.count(line, run, -1);
  }

  first(source: Source): Run | undefined {
    return this.lines.get(source)?.first;
  }

  /** Returns whether the servers know of all of them that they have not started. */
  parkAll(): boolean {
    let isKnown = true;
    for (const line of this.lines.values()) {
      line.pace = line.imminent = 0;
      for (const { holds } of line.all()) {
        line.leases.park(holds);
        isKnown &&= holds.every((hold) => hold.isLost || (hold.isPromised && !hold.isSent));
      }
    }
    return isKnown;
  }

  private count(line: Line, run: Run, sign: 1 | -1): void {
    const messages = sign * sizeOf(run);
    this.size += sign;
    this.messages += messages;
    line.messages += messages;
    if (line.messages === 0) this.lines.delete(run.source);
    if (this.size === 0) this.alarm.cancel();
    else this.reviewSoon();
  }

  private reviewSoon(): void {
    this.alarm.ringBy(performance.now() + this.timing.review);
  }

  private review(): void {
    for (const [source, line] of this.lines) {
      const runs = line.all();
      // Slow handlers may all have started together, so only those count that have ended as well.
      const expected = HORIZON * (line.pace - source.load.occupied);
      // Handlers that wait for the server have not become slow.
      const isHeldUp = runs.some(({ holds }) => holds.some(({ phase, isPromised }) => phase === 'taken' && isPromised));
      line.imminent = Math.max(expected, isHeldUp ? line.imminent : 0);
      runs.forEach(({ holds }, place) => {
        if (place < line.imminent && !holds.some(isFragile)) line.leases.confirm(holds);
        else line.leases.park(holds);
      });
      if (line.imminent > 0) this.reviewSoon();
      line.pace = 0;
    }
  }
}
