/** The worker's loop. docs/reference/writing-a-worker.md specifies it. */
import { AsyncResource } from 'node:async_hooks';
import { SECOND } from '../duration';
import { Interruption, messageOf, Outdated } from '../errors';
import { logEnd, logOutcome, logProblem, logRecovery } from './answers';
import { refusesLogin } from './connection';
import { groupIntoRuns } from './grouping';
import { JobLease, nameOf, PartitionLease, type Holder, type Lease } from './lease';
import type { Logger, Middleware } from './options';
import type { Answer, Offer, Result, State } from './protocol';
import type { Run } from './run';
import type { Server } from './server';
import type { Settings } from './settings';
import { NO_OFFER, Slots, type Owner } from './slots';
import { GRACE } from './step-limits';
import { Alarm, retryTime } from './time';
import { WAKE_INTERVAL } from './waker';

/** Further outcomes go with the next call, so that large results or errors cannot exceed the server's limits. */
const MAX_REPORTS_LENGTH = 8_000_000;
const LONGEST_RETRY_WITH_LEASES = 250;

/** A call that is likely to find messages gets this long to end without a wake. */
const PROMPT_ANSWER = 5;

/** Makes one call after another to a server. Each states all that the worker holds there, and returns what is next. */
export class Loop implements Holder, Owner {
  readonly log: Logger;
  readonly middleware: Middleware[];
  /** Each delivery, until the server has answered its outcome. */
  readonly held = new Set<Lease>();
  /** It takes no more. */
  isStopping = false;

  /** The number of the last call, and of the last one that was answered. */
  private take = 0;
  private seen = 0;
  /** Messages may be waiting for a slot. */
  protected more = false;
  /** When the next call is due. */
  private dueAt = Infinity;
  /** Until then, the loop neither calls nor wakes, even if that is due. */
  private patientUntil = 0;
  /** A delivery runs alone, or waits to. */
  protected alone = false;
  /** The runs that have their slots, and wait for the server's permission to start. */
  protected readonly asking = new Set<Run>();
  /** What happens when the next call is due: the end of the rest, or a wake of the call that sleeps. */
  private onDue?: () => void;
  private hasFreedRoom = false;
  private expectsMessages = false;
  /** `slots.finished` when the last call was sent, if that has found a burst drained. */
  private drainedAt?: number;
  /** It ends when its handlers have. */
  protected isLeaving = false;
  private hasGivenUp = false;
  private failures = 0;
  private failedAt = -Infinity;
  private refusedAt = Infinity;
  private trouble?: unknown;
  private isAboutToRing = false;

  private readonly alarm = new Alarm(() => { this.ring(); });
  // This has a timer of its own, because the loop may be waiting for a server that does not answer.
  private readonly expiry = new Alarm(() => { this.expire(); });
  private readonly interruption = new Alarm(() => {
    for (const run of this.slots.runsOf(this)) run.interrupt('stop');
  });
  protected readonly deadline = new Alarm(() => { this.giveUp(); });

  /** In a cluster, the loops of all nodes share `slots` and `scope`. */
  constructor(
    readonly settings: Settings, protected readonly server: Server,
    readonly slots: Slots<Loop> = new Slots(settings), readonly scope = new AsyncResource('QueenWorker'),
  ) {
    this.log = settings.log;
    this.middleware = settings.middleware;
    slots.loops.add(this);
  }

  get progressInterval(): number {
    return this.settings.timing.progress;
  }

  /** Why the worker cannot take messages here. Anyone may ask, so it quotes no error, which may name hosts or roles. */
  get obstacle(): string | undefined {
    if (this.trouble instanceof Outdated) return this.trouble.message;
    if (this.isAway || this.failures > 0) return "the database cannot be used; see the worker's log";
    if (this.server.isLate) return 'the database does not answer';
    return this.server.isOutdated ? 'the worker is starting' : undefined;
  }

  /** Only a restart brings a new password. That would lose outcomes, so leases get as long as they last by default. */
  get needsRestart(): boolean {
    return performance.now() > this.refusedAt + (this.held.size ? 300 : 60) * SECOND;
  }

  /** May other nodes wait for this one? */
  get isResponsive(): boolean {
    return !this.isAway && this.failures === 0 && !this.server.isStalled;
  }

  /** No other delivery may start. */
  get isAlone(): boolean {
    return this.alone && this.isResponsive;
  }

  /** Fails, and closes the connections, if the worker could not work. */
  async prepare(): Promise<void> {
    try {
      await this.server.greet();
    } catch (error) {
      await this.close();
      if (!this.isLeaving) throw error;
    }
  }

  /** Works until it is stopped. Returns the number of deliveries whose outcomes could not be recorded. */
  async work(): Promise<number> {
    while (!this.hasGivenUp) {
      try {
        if (await this.round() === 'stopped') break;
      } catch (error) {
        this.onDue = undefined;
        if (this.state === 'stopped') break;
        this.noteFailure(error);
        await this.rest(0);
      }
    }
    await this.close();
    return this.held.size;
  }

  /** Makes one call, and rests after it. */
  private async round(): Promise<State> {
    const { server, slots } = this;
    if (server.isOutdated) await server.checkVersion();
    if (this.declareAt <= performance.now()) await server.declare();

    const sentAt = performance.now();
    const { state } = this;
    const { finished } = slots;
    const offer = this.offer();
    const timeout = this.timeoutFor(offer);
    this.dueAt = Infinity;
    this.drainedAt = undefined;
    this.hasFreedRoom = false;
    this.more = offer.ahead === 0 && (offer.slots === 0 || offer.limits.some((limit) => limit.slots === 0));
    this.patientUntil = this.expectsMessages && !this.more ? sentAt + PROMPT_ANSWER : 0;
    const listed = [...this.held];
    const reports = this.reportsOn(listed, sentAt);
    if (timeout > 0 && state !== 'stopped') this.onDue = this.wake;
    this.hurry(this.declareAt - sentAt);
    const result = await server.wait(offer, timeout, reports, { take: ++this.take, seen: this.seen, state });
    this.onDue = undefined;
    this.patientUntil = 0;
    this.seen = this.take;
    this.absorb(result, listed, sentAt);

    if (state === 'stopped') return state;
    if (result.drained) this.noteDrained(finished);
    const { again_ms: again = 0 } = result;
    // Without a witness, a pooler hides a death between two calls, so the next one goes out before handlers start.
    if (again > 0 || result.drained || !result.needs_witness) await this.rest(result.drained ? SECOND : again);
    return state;
  }

  /** Acts on the result of a call. */
  protected absorb(result: Result, listed: Lease[], sentAt: number): void {
    const { slots } = this;
    const { answers, deliveries = [], more = false, is_ready: isReady = false } = result;
    if (this.failures > 0) this.log.info('the database answers again');
    this.failures = 0;
    this.refusedAt = Infinity;
    this.trouble = undefined;
    this.more = more;
    this.alone = result.alone ?? false;
    this.expectsMessages = isReady;

    answers.forEach((answer, i) => { this.noteAnswer(listed[i] as Lease, answer, sentAt); });
    if (listed.some((lease) => lease.isLost && lease.phase === 'waiting')) {
      for (const run of slots.runsOf(this)) if (run.leases[0]?.phase === 'waiting' && run.isLost) this.finish(run);
    }
    for (const run of this.asking) {
      if (run.leases.some((lease) => lease.mustAsk && !lease.isLost) || !this.asking.delete(run)) continue;
      if (run.hasSlot) slots.schedule(run);
      else slots.admit(run);
    }
    if (deliveries.length) this.accept(deliveries, sentAt);
    for (const problem of result.problems ?? []) logProblem(this.log, this.server.sourceOf(problem), problem);
    slots.fill();
    if ((this.hasFreedRoom || isReady) && slots.hasRoom) this.noteRoom();
  }

  /** Makes the next call due in this time at the latest. */
  hurry(delay: number): void {
    const time = performance.now() + delay;
    if (time >= this.dueAt) return;
    this.dueAt = time;
    this.ringSoon();
  }

  /** Calls the handler of a run that has its slot, unless the server must agree first. */
  start(run: Run): void {
    const now = performance.now();
    let mayStart = true;
    for (const lease of run.leases) mayStart = lease.mayStart(now) && mayStart;
    if (this.isStopping || run.isLost) {
      this.finish(run);
    } else if (mayStart) {
      for (const lease of run.leases) lease.start(now);
      void run.start().then(() => { this.proceed(run); });
    } else {
      this.ask(run);
    }
  }

  /** The handler has ended, or will not start. */
  finish(run: Run): void {
    if (!this.slots.remove(run)) return;
    this.asking.delete(run);
    for (const lease of run.leases) this.keepOutcome(lease);
    this.vacate(run);
  }

  /** Frees the slot of a run that has ended, or whose handler ignores its signal. */
  vacate(run: Run): void {
    const { slots } = this;
    slots.vacate(run);
    if (slots.hasRoomFor(run.source)) for (const loop of slots.loops) loop.noteRoom();
    if (this.isStopping || (this.settings.burst && slots.occupied === 0)) this.hurry(0);
    if (this.isLeaving) this.limitFarewell();
  }

  /** The outcomes that would soon be due go now, since a handler that blocks may be next. */
  flush(): void {
    if (this.dueAt < performance.now() + SECOND) this.hurry(0);
  }

  quiet(): void {
    this.isStopping = true;
    for (const run of this.slots.runsOf(this)) if (run.leases[0]?.phase !== 'running') this.finish(run);
    this.callNow();
  }

  stop(): void {
    if (this.isLeaving) return;
    this.isLeaving = true;
    this.quiet();
    const { stopTimeout, timing } = this.settings;
    const { length } = this.slots.runsOf(this);
    if (length) this.log.info(`waiting up to ${stopTimeout / SECOND} s for ${length} handler(s)`);
    this.interruption.ringBy(performance.now() + stopTimeout);
    this.deadline.ringBy(performance.now() + stopTimeout + GRACE + timing.stopAllowance);
    this.limitFarewell();
    if (this.server.isOutdated) this.giveUp();
  }

  /** Nothing is taken from such a node, but heartbeats and outcomes are still tried. */
  protected get isAway(): boolean {
    return this.server.member?.isUp === false;
  }

  protected get declareAt(): number {
    return this.isStopping || this.isAway ? Infinity : this.server.declaration.dueAt;
  }

  private get state(): State {
    if (!this.isStopping) return 'working';
    return this.isLeaving && this.held.size === 0 && !this.slots.isBusyFor(this) ? 'stopped' : 'stopping';
  }

  protected offer(): Offer {
    return this.isStopping ? NO_OFFER : this.slots.offer(this.settings.sources);
  }

  private timeoutFor(offer: Offer): number {
    const { timing } = this.settings;
    // Only a result tells the prefetched runs that a delivery no longer runs alone.
    if (this.alone && this.hasFreedRoom) return 0;
    return offer.isBrief ? 0 : this.held.size > 0 || this.server.member ? timing.shortWait : timing.longWait;
  }

  /** On one server, that server decides. */
  protected mayRunAlone(lease: Lease): boolean {
    return lease.isSuspect;
  }

  protected ask(run: Run): void {
    this.asking.add(run);
    this.hurry(0);
  }

  /** A slot is free. Handlers that end within a millisecond share the call that fills it. */
  protected noteRoom(): void {
    this.hasFreedRoom = true;
    if (this.more) this.hurry(this.slots.occupied > 0 ? 1 : 0);
  }

  protected noteFailure(error: unknown): void {
    const message = messageOf(error);
    const isNew = this.failures++ === 0 || message !== messageOf(this.trouble);
    if (isNew && !this.hasGivenUp) this.log.warn(error instanceof Outdated ? message : `${message}; trying again`);
    this.trouble = error;
    this.failedAt = performance.now();
    this.refusedAt = refusesLogin(error) ? Math.min(this.refusedAt, this.failedAt) : Infinity;
    this.patientUntil = retryTime(this.failures, this.held.size ? LONGEST_RETRY_WITH_LEASES : undefined);
    this.server.noteFailure(error);
    for (const lease of this.held) lease.noteFailedCall();
  }

  /** A call that hangs is not worth the whole stop timeout if nothing depends on it. */
  protected limitFarewell(): void {
    if (this.state === 'stopped') this.deadline.ringBy(performance.now() + this.settings.timing.stopAllowance);
  }

  protected endBurst(): void {
    this.stop();
  }

  /** Unlike `hurry`, this does not wait for the pause after a failure or a wake. */
  protected callNow(): void {
    this.dueAt = this.patientUntil = 0;
    this.ringSoon();
  }

  private reportsOn(leases: Lease[], now: number): string[] {
    const { isAlone } = this.slots;
    let length = 0;
    return leases.map((lease) => {
      lease.hasSentOutcome = lease.phase === 'ended' && length < MAX_REPORTS_LENGTH;
      if (lease.hasSentOutcome) {
        const report = lease.outcome();
        length += report.length;
        return report;
      }
      if (lease.phase === 'ended') this.hurry(0);
      if (lease.phase === 'waiting') lease.mustAsk ||= isAlone || lease.shouldPromise(now);
      if (lease.isSuspect) return lease.heartbeat(now, this.mayRunAlone(lease) ? 'alone' : undefined);
      return lease.heartbeat(now, lease.mustAsk && lease.phase !== 'waiting' ? 'now' : undefined);
    });
  }

  private noteAnswer(lease: Lease, answer: Answer, sentAt: number): void {
    if (answer.status === 'locked' || !this.held.has(lease)) return;
    if (answer.status === 'held') {
      lease.noteHeld(answer, sentAt);
      this.expiry.ringBy(lease.usableUntil);
    } else if (lease.hasSentOutcome) {
      this.held.delete(lease);
      logOutcome(this.log, lease, answer);
    } else if (lease.phase === 'ended') {
      // Its outcome comes next, and is answered in the same way.
      lease.maybeReported ||= answer.status === 'cancelled';
    } else {
      this.held.delete(lease);
      // After its own completion, the handler goes on, and its outcome is still reported.
      if (answer.status === 'cancelled' || !lease.maybeCompleted) this.lose(lease, answer);
    }
  }

  private lose(lease: Lease, { status, error }: Answer): void {
    // A job that is cancelled by force leaves no trace, but nothing else ends a lease that was not cut before its time.
    const isRemoved = status === 'lost' && error === undefined && lease instanceof JobLease
      && lease.renewedAt > this.failedAt && performance.now() < lease.usableUntil;
    const kind = status === 'cancelled' || isRemoved ? 'cancelled' : 'lost';
    if (kind === 'cancelled') this.log.info(`${nameOf(lease)} was cancelled`);
    else this.log.warn(`${nameOf(lease)} is no longer this worker's${error === undefined ? '' : `: ${error}`}`);
    lease.isLost = true;
    lease.lose(new Interruption(kind));
  }

  private accept(deliveries: NonNullable<Result['deliveries']>, sentAt: number): void {
    const { server, slots } = this;
    const now = performance.now();
    const leases = deliveries.map((taken) => {
      const source = server.sourceOf(taken);
      const lease = 'id' in taken
        ? new JobLease(source, taken, server.execute, this) : new PartitionLease(source, taken, server.execute);
      if (source.trouble !== undefined) logRecovery(this.log, source);
      lease.takenAt = now;
      lease.renew(taken.lease_ms, sentAt, now);
      this.expiry.ringBy(lease.usableUntil);
      this.held.add(lease);
      return lease;
    });
    const startable = this.isStopping ? [] : slots.withoutOverlaps(leases);
    if (startable.length < leases.length) {
      const kept = new Set(startable);
      for (const lease of leases) if (!kept.has(lease)) this.keepOutcome(lease);
      if (this.isStopping) this.hurry(0);
    }
    for (const run of groupIntoRuns(this, startable)) {
      slots.add(run);
      if (run.isSuspect) this.ask(run);
    }
    this.alone ||= startable.some((lease) => lease.isSuspect);
    // The first handler may end the process, so it waits until the server knows that the others have not started.
    if (startable.some((lease) => lease.phase === 'waiting' && lease.isFragile && !lease.isSuspect)) {
      for (const lease of startable) lease.mustAsk ||= lease.phase === 'seated';
    }
  }

  /** A batch of several partitions may need further calls of its handler. */
  private proceed(run: Run): void {
    const settled = this.slots.has(run) && run.takeSettled();
    if (!settled) {
      this.finish(run);
      return;
    }
    this.slots.releasePartitions(run, settled);
    for (const lease of settled) this.keepOutcome(lease);
    if (run.hasSlot) {
      this.slots.schedule(run);
    } else {
      // Its last call has outlasted the grace period.
      this.slots.admit(run);
      this.slots.fill();
    }
  }

  private keepOutcome(lease: Lease): void {
    lease.end();
    this.settings.failures.note(lease);
    if (lease.isLost) {
      this.held.delete(lease);
      return;
    }
    logEnd(this.log, lease);
    this.held.add(lease);
    this.hurry(lease.taken.report_ms ?? 0);
  }

  /** Handlers may add messages, so a burst ends when each node has found nothing since the last one has ended. */
  private noteDrained(finished: number): void {
    const { slots } = this;
    this.drainedAt = finished;
    if (slots.occupied > 0) return;
    const undecided = [...slots.loops].filter((loop) => !loop.isAway && loop.drainedAt !== slots.finished);
    for (const loop of undecided) if (loop.drainedAt !== undefined) loop.hurry(0);
    if (undecided.length === 0) this.endBurst();
  }

  private expire(): void {
    const now = performance.now();
    for (const lease of this.held) {
      if (now < lease.usableUntil) {
        this.expiry.ringBy(lease.usableUntil);
      } else if (lease.phase === 'running' && !lease.maybeCompleted && !lease.abort.reason) {
        this.log.warn(`the lease of ${nameOf(lease)} could not be extended in time`);
        lease.lose(new Interruption('lost'));
      }
    }
  }

  private async rest(longest: number): Promise<void> {
    this.hurry(this.state === 'stopped' ? 0 : longest);
    this.ringSoon();
    await new Promise<void>((resolve) => { this.onDue = resolve; });
    this.onDue = undefined;
  }

  private readonly wake = (): void => {
    this.server.waker.wake();
    this.patientUntil = performance.now() + WAKE_INTERVAL;
    this.alarm.ringBy(this.patientUntil);
  };

  /** Handlers that start or end at this moment come first. So they share the call, and a backlog needs no timer. */
  private ringSoon(): void {
    if (this.isAboutToRing) return;
    this.isAboutToRing = true;
    setImmediate(() => {
      this.isAboutToRing = false;
      this.ring();
    });
  }

  /** The alarm may be that of an earlier round. */
  private ring(): void {
    const time = Math.max(this.dueAt, this.patientUntil);
    if (this.hasGivenUp || time <= performance.now()) this.onDue?.();
    else if (this.onDue) this.alarm.ringBy(time);
  }

  private giveUp(): void {
    this.hasGivenUp = true;
    void this.server.close();
    this.ring();
  }

  private async close(): Promise<void> {
    this.hasGivenUp = this.isStopping = true;
    this.onDue = undefined;
    await this.server.close();
    // Sources outlive the loop, so its slots and partitions must be freed.
    for (const run of this.slots.runsOf(this)) {
      run.abandon();
      this.finish(run);
    }
    this.slots.loops.delete(this);
    for (const alarm of [this.alarm, this.expiry, this.interruption, this.deadline]) alarm.cancel();
  }
}
