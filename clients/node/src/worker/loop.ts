import { AsyncResource } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Member } from '../cluster/member';
import { SECOND } from '../duration';
import { codeOf, messageOf, Outdated } from '../errors';
import { breaksConnection, refusesLogin } from './connection';
import { Declaration, errorOf } from './declaration';
import type { Hold } from './hold';
import type { Leases } from './leases';
import type { Logger, Middleware } from './options';
import type { Demand } from './protocol';
import { GRACE } from './run';
import { Runner, type Owner } from './runner';
import { Server } from './server';
import type { Settings } from './settings';
import { commonDemand, demandOf, fairest, MAX_MESSAGES, perStatement } from './slots';
import type { Source } from './source';
import { Alarm, retryTime } from './time';

/** A statement for fewer jobs is too short to be worth a second one beside it. */
const BACKLOG = MAX_MESSAGES / 2;

const LONGEST_RETRY_WITH_LEASES = 250;

/** While some queues keep the worker busy, it notices within this time that others have messages. */
const LOOK_INTERVAL = 100;

/** What a take under way may fill, in calls of the source's handler: free slots, and room for prefetching. */
interface Reservation {
  source: Source;
  free: number;
  ahead: number;
}

/** What the loop of a node has of the whole worker. */
export interface NodeContext {
  worker: string;
  runner: Runner;
  scope: AsyncResource;
  member: Member;
  declaration: Declaration;
  /** The node lacks a queue or a group, which only the proxy may create. */
  onMissing(): void;
  onBurstEnd(): void;
}

/**
 * Decides what to take from one server, and when to report. Whatever has ended during one statement is reported with
 * the next, so batches form by themselves under load. The waiting connection takes, too: while the worker is idle,
 * which saves a round trip, and in a large backlog of jobs, so that the server works while handlers do.
 */
export class Loop implements Owner {
  readonly log: Logger;
  readonly middleware: Middleware[];
  readonly scope: AsyncResource;
  readonly leases: Leases;
  readonly runner: Runner;
  /** It takes no more. */
  isStopping = false;
  hasEndedNeed = false;
  /** The loops of the other nodes. */
  peers: Loop[] = [];

  private readonly server: Server;
  private readonly alarm = new Alarm(() => { this.wake(); });
  private readonly interruption = new Alarm(() => {
    for (const run of this.runner.runsOf(this)) run.interrupt('stop');
  });
  private readonly deadline = new Alarm(() => { this.giveUp(); });
  private resume?: () => void;
  /** They lapse if a node is slow to answer. */
  private readonly reservations = new Set<Reservation>();
  /** The node's epoch when it was last seen; null if it was away. */
  private epoch: string | null = null;
  private isPrepared: boolean;
  /** It ends when its handlers have. */
  private isLeaving = false;
  private hasNews = false;
  private hasGivenUp = false;
  /** There is more to take at once. Sending that statement before the handlers start lets server and worker overlap. */
  private isAhead = false;
  private isAboutToAssist = false;
  /** The wait under way may fill all slots. */
  private isWaitingToTake = false;
  /** The last wait took all that it could, and another one would do as well as a take from a source that is ready. */
  private isTrickling = false;
  private failures = 0;
  private retryAt = 0;
  private trouble?: string;
  private awaitsUpdate = false;
  private refusedAt = Infinity;

  constructor(private readonly settings: Settings, private readonly node?: NodeContext) {
    this.log = settings.log;
    this.middleware = settings.middleware;
    this.scope = node?.scope ?? new AsyncResource('QueenWorker');
    this.runner = node?.runner ?? new Runner(settings);
    this.isPrepared = node !== undefined;
    const declaration = node?.declaration ?? new Declaration(settings, this.log);
    this.server = new Server(settings, node?.worker ?? randomUUID(), declaration, {
      // Other nodes may fill each slot as soon as it is free, and leave one only to a node that has messages.
      wanted: () => (this.isStopping || (!this.runner.hasRoom && !node) ? [] : this.quietSources()),
      hasUnstarted: () => this.runner.hasUnstarted,
      wake: () => { this.wake(); },
      onWaitFailure: (error) => {
        if (!this.isStopping && this.trouble === undefined) this.log.warn(`${messageOf(error)}; trying again`);
      },
      onSlow: () => { this.dropReservations(); },
    }, node?.member);
    this.leases = this.server.leases;
    this.runner.owners.add(this);
  }

  /** Why the worker cannot take messages here. Anyone may ask, so it quotes no error, which may name hosts or roles. */
  get obstacle(): string | undefined {
    if (this.awaitsUpdate) return this.trouble;
    if (this.isAway || this.trouble !== undefined) return "the database cannot be used; see the worker's log";
    if (this.server.isLate) return 'the database does not answer';
    return this.isPrepared && !this.server.isOutdated ? undefined : 'the worker is starting';
  }

  /** Only a restart brings a new password. That would lose outcomes, so leases get as long as they last by default. */
  get needsRestart(): boolean {
    return performance.now() > this.refusedAt + (this.leases.size ? 300 : 60) * SECOND;
  }

  get isResponsive(): boolean {
    return !this.isAway && !this.isStopping && !this.server.isStalled && performance.now() >= this.retryAt;
  }

  /** Fails, and closes the connections, if the worker could not work. */
  async prepare(): Promise<void> {
    try {
      await this.server.greet();
      this.isPrepared = true;
    } catch (error) {
      await this.close();
      if (!this.isLeaving) throw error;
    }
  }

  /** Works until it is stopped. Returns the number of deliveries whose outcomes could not be recorded. */
  async work(): Promise<number> {
    while (!this.hasGivenUp && !this.hasStopped) {
      this.hasNews = this.isAhead = false;
      await this.sleepUntil(performance.now() < this.retryAt ? this.retryAt : await this.tryTurn());
    }
    await this.close();
    return this.leases.size;
  }

  quiet(): void {
    this.isStopping = true;
    this.retryAt = 0;
    this.server.noteStop();
    this.runner.advance();
    this.wake();
  }

  stop(): void {
    if (this.isLeaving) return;
    this.isLeaving = true;
    this.quiet();
    const { stopTimeout, timing } = this.settings;
    const { length } = this.runner.runsOf(this);
    if (length) this.log.info(`waiting up to ${stopTimeout / SECOND} s for ${length} handler(s)`);
    this.interruption.ringBy(performance.now() + stopTimeout);
    this.deadline.ringBy(performance.now() + stopTimeout + GRACE + timing.stopAllowance);
    if (!this.isPrepared) this.giveUp();
  }

  /** For when the node may have gone away, come back, failed over, or got other buckets. */
  followNode(): void {
    const { epoch, isUp } = (this.node as NodeContext).member;
    this.server.followNode();
    if (this.epoch === (isUp ? epoch : null)) return;
    this.epoch = isUp ? epoch : null;
    this.retryAt = 0;
    this.server.renewConnections();
    for (const source of this.settings.sources) Object.assign(source, { isReady: true, resumeAt: 0 });
    this.runner.advance();
    this.wake();
    this.wakePeers();
  }

  wake(): void {
    this.hasNews = true;
    this.resume?.();
    this.assistSoon();
    if (!this.isLeaving || this.hasGivenUp || this.runner.isBusyFor(this)) return;
    // A statement that hangs is not worth the whole stop timeout if nothing depends on it, or its node is given up.
    if (this.isAway && this.leases.size === 0) {
      this.deadline.ringBy(0);
    } else if (this.hasStopped || (this.isAway && this.server.isStalled)) {
      this.deadline.ringBy(performance.now() + this.settings.timing.stopAllowance);
    }
  }

  /** Nothing is taken from such a node, but heartbeats and outcomes are still tried. */
  private get isAway(): boolean {
    return this.node?.member.isUp === false;
  }

  private get isDone(): boolean {
    return this.leases.size === 0 && this.server.taking === 0 && !this.runner.isBusyFor(this);
  }

  private get hasStopped(): boolean {
    return this.isLeaving && this.isDone;
  }

  private giveUp(): void {
    this.hasGivenUp = true;
    void this.server.close();
    this.wake();
  }

  private async close(): Promise<void> {
    this.hasGivenUp = true;
    await this.server.leave();
    this.runner.remove(this);
    for (const alarm of [this.alarm, this.interruption, this.deadline]) alarm.cancel();
  }

  private wakePeers(): void {
    for (const peer of this.peers) peer.wake();
  }

  private async sleepUntil(time: number): Promise<void> {
    if (!this.hasNews && performance.now() < time && !this.hasStopped) {
      this.alarm.ringBy(time);
      await new Promise<void>((resolve) => { this.resume = resolve; });
    }
    // Handlers that end at the same moment then share a statement.
    if (!this.isAhead) await nextTurn();
  }

  /** Returns when to go on, unless there is news before. */
  private async tryTurn(): Promise<number> {
    try {
      return await this.turn();
    } catch (error) {
      const message = messageOf(error);
      this.awaitsUpdate = error instanceof Outdated;
      const line = this.awaitsUpdate ? message : `${message}; trying again`;
      if (!this.hasGivenUp && message !== this.trouble) this.log.warn(line);
      this.trouble = message;
      this.refusedAt = refusesLogin(error) ? Math.min(this.refusedAt, performance.now()) : Infinity;
      this.server.noteFailure(error);
      this.retryAt = retryTime(++this.failures, this.leases.size ? LONGEST_RETRY_WITH_LEASES : undefined);
      if (!this.isAway) void this.node?.member.probe();
      this.wakePeers();
      return this.retryAt;
    } finally {
      this.runner.advance();
    }
  }

  private async turn(): Promise<number> {
    const { server, leases } = this;
    const { waiter } = server;
    if (server.isOutdated) await server.checkVersion();
    if (server.mustReport || leases.heartbeatAt <= performance.now()) await this.sendHeartbeats();
    if (this.declareAt <= performance.now()) await server.declare();
    if (server.lookedAt + LOOK_INTERVAL <= performance.now()) await this.look();
    if (this.settings.burst && this.hasEndedNeed && this.isDone && !this.isStopping) {
      await server.settleFlows();
      this.hasEndedNeed = false;
      this.runner.hasWorked = true;
    }

    this.assistSoon();
    const isWaiting = this.waitAndTake();
    const now = performance.now();
    const candidates = this.candidates();
    const source = fairest(candidates);
    if (source) {
      source.isReady = false;
      this.isAhead = await this.take('main', source, candidates.length);
      return 0;
    }
    if (!isWaiting) waiter.wait();
    const wakeAt = waiter.outdatedAt();
    const reportAt = this.reportAt(now);
    if (Math.min(reportAt, wakeAt) <= now) {
      await server.report({ wake: wakeAt <= now ? waiter.wake() : undefined });
      return 0;
    }
    return this.settings.sources.reduce(
      (time, { isReady, resumeAt }) => (isReady && resumeAt > now ? Math.min(time, resumeAt) : time),
      Math.min(leases.heartbeatAt, reportAt, wakeAt, this.declareAt, this.continueBurst()));
  }

  /** When reports are worth a statement of their own. */
  private reportAt(now: number): number {
    const { leases } = this;
    if (leases.hasUrgent) return now;
    const gatheredAt = leases.reportedAt + this.settings.timing.gather;
    return this.runner.isSupplied && now < gatheredAt ? gatheredAt : leases.outcomeAt;
  }

  private async sendHeartbeats(): Promise<void> {
    await this.server.report({ withHeartbeats: true });
    if (this.trouble !== undefined) {
      this.log.info('the database answers again');
      this.server.waiter.resume();
    }
    this.trouble = undefined;
    this.awaitsUpdate = false;
    this.refusedAt = Infinity;
    this.failures = 0;
    this.runner.advance();
  }

  private get declareAt(): number {
    return this.isStopping || this.isAway ? Infinity : this.server.declaration.dueAt;
  }

  private get mayTake(): boolean {
    return !this.isStopping && !this.isAway && !this.isWaitingToTake && !this.server.mustReport && this.runner.hasRoom;
  }

  private quietSources(): Source[] {
    return this.settings.sources.filter((source) => !source.isReady && !source.hasBacklog);
  }

  /** Asks for the sources that no wait has watched, so that they get their turns. */
  private async look(): Promise<void> {
    const { waiter } = this.server;
    const quiet = this.mayTake ? this.quietSources() : [];
    // Otherwise a wait for them begins in this turn.
    const isOccupied = waiter.ended !== undefined || this.wanting().length > 0;
    if (!isOccupied || (this.isTrickling && this.demandOfWait()) || !waiter.misses(quiet)) return;
    await this.server.look(quiet);
  }

  private wanting(mayHaveMessages = (source: Source) => source.isReady): Source[] {
    const now = performance.now();
    return this.settings.sources.filter((source) => mayHaveMessages(source) && source.resumeAt <= now
      && (source.load.occupied < source.concurrency || this.runner.prefetch.slotsFor(source) > 0));
  }

  private rivals(): Source[] {
    return this.peers.flatMap((peer) => (peer.isResponsive ? peer.wanting() : []));
  }

  private candidates(mayHaveMessages?: (source: Source) => boolean): Source[] {
    const sources = this.mayTake ? this.wanting(mayHaveMessages) : [];
    if (sources.length === 0) return sources;
    const { slots, prefetch } = this.runner;
    const rivals = this.rivals();
    return sources.filter((source) => slots.freeFor(source, rivals) + prefetch.slotsFor(source, rivals) > 0);
  }

  /** If all is done, begins another round or stops. Returns when to go on. */
  private continueBurst(): number {
    if (!this.settings.burst || this.isStopping) return Infinity;
    const { runner } = this;
    const present = [this, ...this.peers].filter(({ isAway }) => !isAway);
    const sources = present.flatMap(({ settings }) => settings.sources);
    if (runner.slots.occupied > 0 || present.length === 0) return Infinity;
    if (sources.some(({ isReady }) => isReady) || !present.every(({ isDone }) => isDone)) return Infinity;
    if (present.some(({ hasEndedNeed }) => hasEndedNeed)) return this.hasEndedNeed ? 0 : Infinity;
    if (performance.now() < runner.putOffUntil) return runner.putOffUntil;
    // Handlers may have added messages, so a burst ends only after a round that finds nothing in any queue.
    if (runner.hasWorked) for (const source of sources) source.isReady = true;
    else if (this.node) this.node.onBurstEnd();
    else this.stop();
    runner.hasWorked = false;
    this.wakePeers();
    return 0;
  }

  /** What a wait may take. Only while no handler runs: one that blocks would keep that from other workers. */
  private demandOfWait(): Demand | undefined {
    const { sources, burst } = this.settings;
    if (this.node || burst || !this.runner.isEmpty || !this.server.waiter.isFree || !this.mayTake) return undefined;
    const { slots, prefetch } = this.runner;
    if (sources.length > 1) return commonDemand(sources, slots.free);
    const source = sources[0] as Source;
    return demandOf(source, perStatement(source, slots.freeFor(source) + prefetch.slotsFor(source)));
  }

  private waitAndTake(): boolean {
    const { sources, concurrency, prefetch } = this.settings;
    const { waiter } = this.server;
    const demand = this.isTrickling || !sources.some(({ isReady }) => isReady) ? this.demandOfWait() : undefined;
    if (!demand) return false;
    this.isWaitingToTake = true;
    this.isTrickling = false;
    for (const source of sources) source.isReady = false;
    waiter.use(sources, async () => {
      const { holds, more = false, problems = [] } = await this.server.waitAndTake(demand)
        .finally(() => { this.isWaitingToTake = false; });
      for (const { source } of holds) {
        source.isReady ||= more;
        source.lastTurn = ++this.runner.slots.turns;
      }
      // A wait on several sources takes one message of a partition, and no more than the narrowest handler can start.
      this.isTrickling = holds.length === 1 && problems.length === 0
        && (sources.length === 1 || (concurrency + prefetch === 1 && holds[0]?.source.group === undefined));
      if (holds.length) waiter.linger();
      this.runner.add(this, holds);
    });
    return true;
  }

  /** Takes jobs on the waiting connection, if it is free and the turn is that of a backlog. */
  private assistSoon(): void {
    const { waiter } = this.server;
    if (this.isAboutToAssist || !waiter.isFree || !this.settings.sources.some((source) => source.hasBacklog)) return;
    this.isAboutToAssist = true;
    setImmediate(() => {
      this.isAboutToAssist = false;
      const candidates = this.candidates((source) => source.isReady || source.hasBacklog);
      const source = fairest(candidates);
      if (!source?.hasBacklog || !waiter.isFree) return;
      waiter.use(undefined, () => this.take('assisting', source, candidates.length));
    });
  }

  /** Takes the source's share of the free slots. Returns whether one statement was too small for that. */
  private async take(on: 'main' | 'assisting', source: Source, candidates: number): Promise<boolean> {
    const { runner, server } = this;
    const rivals = this.rivals();
    const contenders = candidates + rivals.length;
    const free = Math.min(Math.ceil(runner.slots.free / contenders), runner.slots.freeFor(source, rivals));
    const share = free + Math.ceil(runner.prefetch.slotsFor(source, rivals) / candidates);
    const slots = perStatement(source, share);
    const reservation = { source, free: Math.min(free, slots), ahead: Math.max(slots - free, 0) };
    const demand = demandOf(source, slots);
    const wake = source.hasBacklog && !server.waiter.isPooled ? server.waiter.wake() : undefined;
    const isTrial = source.failures > 0;
    const wasIdle = this.demandOfWait() !== undefined;
    let holds: Hold[] = [];
    this.isTrickling = false;
    source.lastTurn = ++runner.slots.turns;
    this.reservations.add(reservation);
    this.reserve(reservation, 1);
    this.wakePeers();
    try {
      const haul = await server.take(on, source, { ...demand, wake });
      holds = haul.holds;
      source.isReady ||= haul.more ?? false;
      if (haul.problems?.[0]) this.suspend(source, errorOf(haul.problems[0]));
      else if (isTrial) this.reinstate(source);
    } catch (error) {
      source.isReady = true;
      if (breaksConnection(error)) throw error;
      this.suspend(source, error);
    } finally {
      source.hasBacklog = source.group === undefined && holds.length === demand.slots && holds.length >= BACKLOG;
      if (this.reservations.delete(reservation)) this.reserve(reservation, -1);
      if (holds.length && wasIdle) server.waiter.linger();
      runner.add(this, holds);
      if (holds.length) server.waiter.tookMessages();
      this.wakePeers();
    }
    return slots < share && holds.length === demand.slots;
  }

  private reserve({ source, free, ahead }: Reservation, sign: 1 | -1): void {
    this.runner.slots.occupy(source, sign * free);
    this.runner.prefetch.reserve(source, sign * ahead);
  }

  private dropReservations(): void {
    for (const reservation of this.reservations) this.reserve(reservation, -1);
    this.reservations.clear();
    this.runner.advance();
    this.wake();
    this.wakePeers();
  }

  private suspend(source: Source, error: unknown): void {
    source.isReady = true;
    source.resumeAt = retryTime(++source.failures);
    if (codeOf(error) === 'QN005') this.server.renewConnections();
    if (['42704', 'QN006'].includes(codeOf(error))) {
      // A declaration creates the group, or logs why it cannot.
      this.node?.onMissing();
      return;
    }
    const trouble = `queue ${JSON.stringify(source.queue)}: ${messageOf(error)}; trying again`;
    if (trouble !== source.trouble) this.log.warn(trouble);
    source.trouble = trouble;
  }

  private reinstate(source: Source): void {
    if (source.trouble) this.log.info(`queue ${JSON.stringify(source.queue)} can be read again`);
    source.trouble = undefined;
    source.failures = 0;
  }
}
