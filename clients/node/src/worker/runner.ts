import { setImmediate as nextTurn } from 'node:timers/promises';
import { SECOND } from '../duration';
import { groupIntoRuns } from './grouping';
import { JobHold, type Hold, type LeaseHold } from './hold';
import type { Leases } from './leases';
import { isFragile, Prefetch } from './prefetch';
import type { Run, RunContext } from './run';
import type { Settings } from './settings';
import { fairest, Slots } from './slots';
import { Alarm } from './time';

/** The turns of the event loop in which a loop reads an answer, and sends its next statement. */
const TURNS_FOR_A_STATEMENT = 3;

/** The loop that has taken a delivery. */
export interface Owner extends RunContext {
  readonly leases: Leases;
  /** May others wait for its server? */
  readonly isResponsive: boolean;
  /** The server has yet to wake the dependents of a job, for which a burst must wait. */
  hasEndedNeed: boolean;
  wake(): void;
}

const followsCrash = ({ taken }: Hold): boolean => taken.after_crash ?? false;
const isDropped = ({ isLost, phase }: Hold): boolean => isLost && (phase === 'taken' || phase === 'parked');

/** Gives the deliveries of all loops their slots, and decides when their handlers start. */
export class Runner {
  readonly slots: Slots;
  readonly prefetch: Prefetch;
  readonly owners = new Set<Owner>();
  /** A handler has ended since a burst has last looked at all queues. */
  hasWorked = false;
  /** When the last delivery comes back that was put off because it could not run alone. */
  putOffUntil = 0;
  /** This includes those that are prefetched, and those that go on without a slot. */
  private readonly runs = new Map<Run, Owner>();
  private readonly seated = new Set<Run>();
  private readonly waiting = new Set<Run>();
  /** Handlers that go on after their signal, although their attempts have ended. */
  private readonly stragglers = new Set<Run>();
  private alone?: { run: Run; waitsUntil: number; endsAt?: number };
  private readonly alarm = new Alarm(() => { this.announce(); });
  private isAdvancing = false;
  private isYielding = false;
  private stretchEndsAt?: number;

  constructor(private readonly settings: Settings) {
    this.slots = new Slots(settings.concurrency);
    this.prefetch = new Prefetch(settings.prefetch, settings.timing);
  }

  get isEmpty(): boolean {
    return this.runs.size === 0;
  }

  /** May anything be taken? */
  get hasRoom(): boolean {
    if (this.alone) return false;
    return this.slots.free > 0 || (this.prefetch.room > 0 && [...this.waiting].every((run) => !run.aloneFor));
  }

  /** Can more handlers start without another take? */
  get isSupplied(): boolean {
    return this.prefetch.size > 0 && !this.alone;
  }

  get hasUnstarted(): boolean {
    return this.waiting.size + this.prefetch.size > 0;
  }

  /** Does a handler go on whose messages a stop has given back? */
  get hasStragglersOfStop(): boolean {
    return [...this.stragglers].some((run) => run.holds.some((hold) => hold.abort.reason?.kind === 'stop'));
  }

  runsOf(owner: Owner): Run[] {
    return [...this.runs.keys()].filter((run) => this.runs.get(run) === owner);
  }

  isBusyFor(owner: Owner): boolean {
    for (const run of this.seated) if (this.runs.get(run) === owner) return true;
    return false;
  }

  add(owner: Owner, holds: Hold[]): void {
    const runs = groupIntoRuns(owner, this.withoutConflicts(owner, holds));
    for (const run of runs) {
      this.runs.set(run, owner);
      if (this.settings.prefetch === 0 || run.aloneFor !== undefined) this.waiting.add(run);
      else this.prefetch.add(run, owner.leases);
    }
    this.advance();
    const fragile = runs.filter((run) => run.holds.some(isFragile) && this.prefetch.has(run));
    if (fragile.length === 0) return;
    // The first handler may end the process.
    for (const run of fragile) owner.leases.park(run.holds);
    for (const run of runs) if (this.seated.has(run)) owner.leases.holdBack(run.holds);
  }

  /** Starts what may start now. */
  advance(): void {
    if (this.alone?.endsAt !== undefined) {
      if (performance.now() >= this.alone.endsAt) this.alone = undefined;
      else this.alarm.ringBy(this.alone.endsAt);
    }
    if (!this.hasUnstarted || this.isAdvancing) return;
    this.isAdvancing = true;
    for (const run of this.waiting) if (this.isMoot(run)) this.finish(run);
    for (const run of this.waiting) if (!this.seated.has(run)) this.seat(run);
    if (this.prefetch.size) this.seatPrefetched();
    for (const run of this.isYielding ? [] : this.waiting) {
      if (!this.seated.has(run) || !this.mayStart(run)) continue;
      this.waiting.delete(run);
      // Each has a callback of its own, so that the time until its first real pause can be measured.
      setImmediate(() => { this.start(run); });
    }
    this.isAdvancing = false;
  }

  /** For a loop that has ended. Sources outlive it, so its slots and partitions must be freed. */
  remove(owner: Owner): void {
    this.owners.delete(owner);
    for (const run of this.runsOf(owner)) {
      run.abandon();
      this.finish(run);
    }
    if (this.owners.size === 0) this.alarm.cancel();
  }

  /** Gives back what must not run beside a handler of this worker, so that another worker can take it. */
  private withoutConflicts(owner: Owner, holds: Hold[]): Hold[] {
    // A job that an admin runs again starts over with its first attempt.
    const hasOverdue = this.stragglers.size > 0 || this.runs.size > this.seated.size + this.prefetch.size;
    if (!hasOverdue && holds.every(({ taken }) => taken.attempt === 1 && !taken.after_crash)) return holds;
    const held = [...this.runs.keys()].flatMap((run) => run.holds);
    const running = [...held, ...[...this.stragglers].flatMap((run) => run.holds)];
    const ids = new Set(
      running.map((hold) => hold instanceof JobHold && !isDropped(hold) && !hold.isWaiting && hold.taken.id));
    const { putOff } = this.settings.timing;
    let hasSuspect = held.some((hold) => followsCrash(hold) && !hold.isLost);
    return holds.filter((hold) => {
      let error;
      if (hold instanceof JobHold && ids.has(hold.taken.id)) {
        error = 'its previous attempt is still running';
      } else if (hold.taken.alone_ms !== undefined && hasSuspect) {
        error = 'it must run alone after a crash, and its worker had another such delivery';
        this.putOffUntil = performance.now() + putOff + SECOND;
      } else {
        hasSuspect ||= followsCrash(hold);
        return true;
      }
      hold.verdict = { outcome: 'requeue', delay: putOff / SECOND, error };
      owner.leases.end(hold);
      return false;
    });
  }

  private ownerOf(run: Run): Owner {
    return this.runs.get(run) as Owner;
  }

  private isMoot(run: Run): boolean {
    return this.ownerOf(run).isStopping || run.holds.every((hold) => hold.isLost);
  }

  private seatPrefetched(): void {
    const { prefetch, slots } = this;
    for (;;) {
      for (const source of prefetch.sources) {
        for (let run; (run = prefetch.first(source)) && this.isMoot(run);) this.finish(run);
      }
      if (this.alone || slots.free === 0) return;
      const source = fairest(prefetch.sources.filter((one) => slots.freeFor(one) > 0));
      const run = source && prefetch.first(source);
      if (!run) return;
      source.lastTurn = ++slots.turns;
      prefetch.delete(run);
      this.waiting.add(run);
      this.seat(run);
    }
  }

  /** Its slot may have gone to another node, and its partition may still have a handler that has lost its lease. */
  private seat(run: Run): void {
    const { source, aloneFor } = run;
    const partitions = source.group === undefined ? [] : (run.holds as LeaseHold[]).map(({ taken }) => taken.partition);
    const isExcluded = this.alone !== undefined && (this.alone.endsAt !== undefined || aloneFor !== undefined);
    const isBehind = partitions.some((partition) => (source.partitions.get(partition) ?? run) !== run);
    if (isExcluded || isBehind || this.slots.freeFor(source) === 0) {
      this.ownerOf(run).leases.park(run.holds);
      return;
    }
    this.seated.add(run);
    this.slots.occupy(source, 1);
    for (const partition of partitions) source.partitions.set(partition, run);
    if (aloneFor === undefined) return;
    this.alone = { run, waitsUntil: performance.now() + aloneFor };
    this.prefetch.parkAll();
  }

  private mayStart(run: Run): boolean {
    const { leases, isResponsive } = this.ownerOf(run);
    if (run === this.alone?.run && performance.now() < this.alone.waitsUntil && this.hasOthersAtRisk()) {
      this.alarm.ringBy(this.alone.waitsUntil);
      leases.park(run.holds);
    } else if (leases.confirm(run.holds)) {
      return true;
    }
    // The other nodes need the slot.
    if (!isResponsive && this.owners.size > 1) this.finish(run);
    return false;
  }

  private hasOthersAtRisk(): boolean {
    return this.slots.occupied > 1 || !this.prefetch.parkAll()
      || [...this.owners].some((owner) => owner.isResponsive && owner.leases.hasUnreported);
  }

  private start(run: Run): void {
    if (!this.runs.has(run)) return;
    if (this.isMoot(run)) {
      this.finish(run);
    } else if (this.mustYield() || !this.mayStart(run)) {
      if (this.runs.has(run)) this.waiting.add(run);
    } else {
      if (run === this.alone?.run) this.alarm.ringBy(this.alone.endsAt = performance.now() + (run.aloneFor ?? 0));
      for (const hold of run.holds) hold.start();
      run.onOverdue = () => { this.vacate(run); };
      void run.start().then(() => { this.proceed(run); });
    }
  }

  /** Otherwise handlers that each block for a moment would together hold up heartbeats and outcomes. */
  private mustYield(): boolean {
    if (this.stretchEndsAt === undefined) {
      this.stretchEndsAt = performance.now() + this.settings.timing.stretch;
      setImmediate(() => { this.stretchEndsAt = undefined; });
    } else if (!this.isYielding && performance.now() > this.stretchEndsAt) {
      void this.yieldToLoops();
    }
    return this.isYielding;
  }

  private async yieldToLoops(): Promise<void> {
    this.isYielding = true;
    for (let turn = 0; turn < TURNS_FOR_A_STATEMENT; turn++) await nextTurn();
    this.isYielding = false;
    // Those that were about to start have come back behind others that got their slots later.
    for (const run of this.seated) if (this.waiting.delete(run)) this.waiting.add(run);
    this.advance();
  }

  private proceed(run: Run): void {
    const owner = this.runs.get(run);
    const settled = owner && run.takeSettled();
    if (!settled) {
      this.finish(run);
      return;
    }
    for (const hold of settled) this.release(owner, run, hold);
    this.waiting.add(run);
    this.announce();
  }

  private release(owner: Owner, run: Run, hold: Hold): void {
    const { source, taken } = hold;
    owner.leases.end(hold);
    this.settings.failures.note(hold);
    if ('is_needed' in taken) owner.hasEndedNeed = true;
    if (!('partition' in taken)) return;
    if (source.partitions.get(taken.partition) === run) source.partitions.delete(taken.partition);
    // The partition's next message is free once this one is recorded.
    source.isReady = true;
  }

  private finish(run: Run): void {
    const owner = this.runs.get(run);
    if (!owner) return;
    this.runs.delete(run);
    this.waiting.delete(run);
    this.prefetch.delete(run);
    for (const hold of run.holds) this.release(owner, run, hold);
    if (run.handling) this.rememberStraggler(run, run.handling);
    this.hasWorked = true;
    this.vacate(run);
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

  private vacate(run: Run): void {
    if (this.seated.delete(run)) this.slots.occupy(run.source, -1);
    if (run === this.alone?.run) this.alone = undefined;
    this.announce();
  }

  private announce(): void {
    this.advance();
    for (const owner of this.owners) owner.wake();
  }
}
