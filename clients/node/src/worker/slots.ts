import { SECOND } from '../duration';
import { JobLease, PartitionLease, type Lease } from './lease';
import { Prefetched } from './prefetched';
import type { Limit, Offer } from './protocol';
import type { Run, RunContext } from './run';
import type { Settings } from './settings';
import type { Source } from './source';

/** The most that the server takes as a number of slots. */
const MAX_SLOTS = 10_000;

export const NO_OFFER: Offer = { slots: 0, ahead: 0, limits: [] };

/** The loop that has taken a delivery. */
export interface Owner extends RunContext {
  readonly isAlone: boolean;
  start(run: Run): void;
  flush(): void;
}

/** Undefined if the source needs none: each of its deliveries is one message, and may fill any slot. */
function limitOf({ queue, group, batchSize, maxPartitions, leaseSize, concurrency, load }: Source): Limit | undefined {
  if (concurrency === Infinity && batchSize === undefined && leaseSize === 1) return undefined;
  const slots = concurrency === Infinity ? undefined : Math.min(concurrency - load.occupied, MAX_SLOTS);
  const size = batchSize ?? 1;
  if (group === undefined) return { queue, slots, per_slot: batchSize };
  if (maxPartitions === undefined) return { queue, group, slots, batch_size: Math.max(leaseSize, size) };
  return { queue, group, slots, batch_size: size, per_slot: Math.min(maxPartitions, size) };
}

/** Decides what may run, and when it starts. In a cluster, the loops of all nodes share it. */
export class Slots<Loop extends Owner = Owner> {
  readonly loops = new Set<Loop>();
  occupied = 0;
  /** How many runs have ended. */
  finished = 0;
  private readonly prefetched: Prefetched;
  /** This includes those that wait, and those that go on without a slot. */
  private readonly runs = new Set<Run>();
  /** Those that get a slot before any prefetched one: a suspect, and those whose partition has had a handler. */
  private readonly pending = new Set<Run>();
  /** Those that have their slots, and start in this order. */
  private readonly starting: Run[] = [];
  /** Handlers that go on after their signal, although their attempts have ended. */
  private readonly stragglers = new Set<Run>();
  private stretchEndsAt?: number;

  constructor(private readonly settings: Settings) {
    this.prefetched = new Prefetched(settings.prefetch);
  }

  /** May anything be taken? */
  get hasRoom(): boolean {
    return this.free > 0 || this.prefetched.wanted > 0;
  }

  /** A delivery runs alone or waits to, so no other gets a slot. */
  get isAlone(): boolean {
    for (const loop of this.loops) if (loop.isAlone) return true;
    return false;
  }

  /** Does a handler go on whose messages a stop has given back? */
  get hasStragglersOfStop(): boolean {
    return [...this.stragglers].some((run) => run.leases.some((lease) => lease.abort.reason?.kind === 'stop'));
  }

  private get free(): number {
    return this.settings.concurrency - this.occupied;
  }

  hasRoomFor(source: Source): boolean {
    return this.isFreeFor(source) || this.prefetched.wanted > 0;
  }

  /** What a call may take. */
  offer(sources: Source[]): Offer {
    const limits = sources.flatMap((source) => limitOf(source) ?? []);
    return { slots: Math.min(this.free, MAX_SLOTS), ahead: this.prefetched.wanted, limits };
  }

  has(run: Run): boolean {
    return this.runs.has(run);
  }

  runsOf(loop: Loop): Run[] {
    return [...this.runs].filter((run) => run.context === loop);
  }

  isBusyFor(loop: Loop): boolean {
    for (const run of this.runs) if (run.hasSlot && run.context === loop) return true;
    return false;
  }

  /** Leaves out the jobs whose previous attempts still run here. Their verdict lets another worker take them. */
  withoutOverlaps(leases: Lease[]): Lease[] {
    // A job that an admin runs again starts over with its first attempt.
    if (this.stragglers.size === 0 && leases.every(({ taken }) => taken.attempt === 1)) return leases;
    const running = new Set([...this.runs, ...this.stragglers].flatMap((run) => run.leases).map(
      (lease) => lease instanceof JobLease && !lease.isWaiting && !(lease.isLost && lease.phase === 'waiting')
        && lease.taken.id));
    const delay = this.settings.timing.putOff / SECOND;
    return leases.filter((lease) => {
      if (!(lease instanceof JobLease && running.has(lease.taken.id))) return true;
      lease.verdict = { outcome: 'requeue', delay, error: 'its previous attempt is still running' };
      return false;
    });
  }

  /** A suspect waits until it is admitted. */
  add(run: Run): void {
    this.runs.add(run);
    if (run.isSuspect) return;
    if (this.isFreeFor(run.source) && !this.isAlone) this.seat(run);
    else this.prefetched.add(run);
  }

  /** The server lets a suspect start, or a batch that has lost its slot needs one for its next part. */
  admit(run: Run): void {
    this.pending.add(run);
  }

  /** Gives the free slots to the runs that wait. */
  fill(): void {
    if (this.runs.size === this.occupied) return;
    const { isAlone } = this;
    for (const run of this.pending) {
      const isExcluded = isAlone && run.leases[0]?.taken.alone_ms === undefined;
      if (!isExcluded && this.isFreeFor(run.source)) this.seat(run);
    }
    if (isAlone) return;
    for (let run; this.free > 0 && (run = this.prefetched.next(this.isFreeFor));) this.seat(run);
  }

  /** Each start has a callback of its own, so that the time until the handler's first real pause can be measured. */
  schedule(run: Run): void {
    this.starting.push(run);
    setImmediate(this.startNext);
  }

  /** Forgets a run, and returns whether it was known. It keeps its slot until `vacate`. */
  remove(run: Run): boolean {
    if (!this.runs.delete(run)) return false;
    this.finished++;
    if (!run.hasSlot && !this.pending.delete(run)) this.prefetched.delete(run);
    this.releasePartitions(run, run.leases);
    if (run.handling) this.rememberStraggler(run, run.handling);
    return true;
  }

  vacate(run: Run): void {
    if (run.hasSlot) this.occupy(run, -1);
    this.fill();
  }

  releasePartitions(run: Run, leases: Lease[]): void {
    const { partitions } = run.source;
    for (const { taken } of leases) {
      if ('partition' in taken && partitions.get(taken.partition) === run) partitions.delete(taken.partition);
    }
  }

  private readonly isFreeFor = ({ load, concurrency }: Source): boolean => this.free > 0 && load.occupied < concurrency;

  /** A partition may still have a handler that has lost its lease. */
  private seat(run: Run): void {
    const { source, leases } = run;
    const hasRival = (lease: Lease) => (
      lease instanceof PartitionLease && (source.partitions.get(lease.taken.partition) ?? run) !== run);
    if (leases.some(hasRival)) {
      this.pending.add(run);
      return;
    }
    this.pending.delete(run);
    this.occupy(run, 1);
    for (const lease of leases) {
      lease.phase = 'seated';
      if (lease instanceof PartitionLease) source.partitions.set(lease.taken.partition, run);
    }
    this.schedule(run);
  }

  private occupy(run: Run, slots: 1 | -1): void {
    run.hasSlot = slots > 0;
    run.source.load.occupied += slots;
    this.occupied += slots;
  }

  private readonly startNext = (): void => {
    if (this.mustYield()) {
      for (const loop of this.loops) loop.flush();
      setTimeout(() => setImmediate(this.startNext), 1);
      return;
    }
    const run = this.starting.shift() as Run;
    if (run.hasSlot) (run.context as Owner).start(run);
  };

  /** Otherwise handlers that each block for a moment would together hold up heartbeats and outcomes. */
  private mustYield(): boolean {
    if (this.stretchEndsAt !== undefined) return performance.now() > this.stretchEndsAt;
    this.stretchEndsAt = performance.now() + this.settings.timing.stretch;
    setImmediate(() => { this.stretchEndsAt = undefined; });
    return false;
  }

  /** A promise may never settle, and its job must still get its next attempt if there is no other worker. */
  private rememberStraggler(run: Run, handling: Promise<void>): void {
    const forget = () => {
      clearTimeout(timer);
      this.stragglers.delete(run);
    };
    const timer = setTimeout(forget, this.settings.timing.straggler).unref();
    this.stragglers.add(run);
    void handling.then(forget);
  }
}
