import { setImmediate as nextTurn } from 'node:timers/promises';
import type { ClientConfig } from 'pg';
import type { Member } from '../cluster/member';
import { MINUTE, SECOND } from '../duration';
import { codeOf, Interruption, messageOf, notInstalled, outdated, QueenError } from '../errors';
import { ConsumerCalls } from '../sql/consumer';
import type { Execute } from '../sql/database';
import { ProducerCalls } from '../sql/producer';
import { Budget, fairest } from './budget';
import { breaksConnection, Connection, type Patience } from './connection';
import type { Fleet } from './fleet';
import { JobHold, LeaseHold, nameOf, type Hold } from './hold';
import { Ledger } from './ledger';
import type { Logger, Middleware } from './options';
import { describeQueue, prepare } from './retries';
import { GRACE, JobRun, LeaseRun, type Run, type RunContext } from './run';
import type { Source } from './source';
import { Alarm, retryTime, type Timing } from './time';
import { Waiter } from './waiter';

/** For one statement, unless a single batch is larger. More gain nothing, and delay heartbeats. */
const MAX_MESSAGES = 1000;

/** A statement for fewer jobs is too short to be worth a second one beside it. */
const BACKLOG = MAX_MESSAGES / 2;

const LONGEST_RETRY_WITH_LEASES = 250;

/** How long a statement may be without an answer while no lease is in danger. */
const LONGEST_SILENCE = MINUTE;

/** How long a delivery on its last chance keeps the worker from starting others. */
const QUARANTINE = 10 * SECOND;

export interface Settings {
  config: ClientConfig;
  cluster: boolean;
  concurrency: number;
  stopTimeout: number;
  log: Logger;
  sources: Source[];
  middleware: Middleware[];
  timing: Timing;
  burst?: boolean;
}

/**
 * The worker's loop. It alone uses the main connection: for heartbeats, for outcomes, and to take what can start at
 * once. Whatever has ended during one statement is recorded with the next, so batches form by themselves under load.
 * With a large backlog of jobs, the waiting connection assists, so that the server works while handlers do.
 * In a cluster, each node has such a loop.
 */
export class Dispatcher implements RunContext {
  readonly log: Logger;
  readonly middleware: Middleware[];
  isStopping = false;
  /** The dispatchers of the other nodes. */
  peers: Dispatcher[] = [];

  private readonly budget: Budget;
  private readonly main: Connection;
  private readonly waiting: Connection;
  private readonly calls: ConsumerCalls;
  private readonly assistingCalls: ConsumerCalls;
  private readonly producer: ProducerCalls;
  private readonly ledger: Ledger;
  private readonly waiter: Waiter;
  private readonly runs = new Set<Run>();
  private readonly alarm = new Alarm(() => { this.wake(); });
  private readonly interruption = new Alarm(() => { for (const run of this.runs) run.interrupt('stop'); });
  private readonly deadline = new Alarm(() => { this.giveUp(); });
  private resume?: () => void;
  /** Ends with the take on the waiting connection. */
  private assistance?: Promise<void>;
  /** The places that the takes under way may fill. They lapse if a node is slow to answer. */
  private readonly reservations = new Set<{ source: Source; places: number }>();
  /** The connections on which a node is slow to answer. */
  private readonly stalled = new Set<Connection>();
  /** The node's epoch when it was last seen; null if it was away. */
  private epoch: string | null = null;
  private isPrepared: boolean;
  private isUsingDatabase = false;
  private hasNews = false;
  private hasGivenUp = false;
  /** There is more to take at once. Sending that statement before the handlers start lets server and worker overlap. */
  private isAhead = false;
  private failures = 0;
  private retryAt = 0;
  private trouble = '';
  /** `until` is Infinity while the run has not started. */
  private quarantine?: { run: Run; until: number };

  constructor(private readonly settings: Settings, private readonly fleet?: Fleet, private readonly member?: Member) {
    this.budget = fleet?.budget ?? new Budget(settings.concurrency);
    this.isPrepared = fleet !== undefined;
    this.log = settings.log;
    this.middleware = settings.middleware;
    const patience: Patience = {
      interval: settings.timing.silence,
      isOver: (silence) => silence >= LONGEST_SILENCE || this.ledger.isInDanger,
    };
    this.main = new Connection((member ?? settings).config, this.log);
    this.waiting = new Connection((member ?? settings).config, this.log);
    const at = { isOwn: true, node: member?.number };
    this.calls = new ConsumerCalls(this.watched(this.main, patience), at);
    this.assistingCalls = new ConsumerCalls(this.watched(this.waiting, patience), at);
    this.producer = new ProducerCalls(this.main.executor(patience));
    this.ledger = new Ledger(this.calls, this.log, settings.timing.heartbeat, (hold, kind) => {
      for (const run of this.runs) if (run.holds.includes(hold)) run.lose(hold, new Interruption(kind));
    });
    this.waiter = new Waiter(this.waiting, settings.sources, settings.timing.shortWaits, (error) => {
      if (error !== undefined && !this.isStopping && !this.trouble) this.log.warn(`${messageOf(error)}; trying again`);
      this.wake();
    });
  }

  /** Fails, and closes the connections, if the worker could not work. */
  async prepare(): Promise<void> {
    try {
      const { version, database, proxy } = await this.calls.installation();
      if (proxy === 'true') {
        this.log.warn('the database is a proxy, but without the option cluster the worker sees only this server');
      }
      if (!version) throw new QueenError(notInstalled(database), '3F000');
      if (/^(0|1\.[01])\b/.test(version)) throw new QueenError(outdated(), '42883');
      await this.waiter.check();
      for (const source of this.settings.sources) await prepare(source, this.calls, this.producer, this.log);
      this.isPrepared = true;
    } catch (error) {
      await this.close();
      if (!this.isStopping) throw error;
    }
  }

  /** Works until it is stopped. Returns the number of deliveries whose outcomes could not be recorded. */
  async work(): Promise<number> {
    while (!this.hasGivenUp && !this.hasStopped) {
      this.hasNews = this.isAhead = false;
      await this.sleepUntil(performance.now() < this.retryAt ? this.retryAt : await this.useDatabase());
    }
    // Sources outlive the dispatcher, so the place of a suspect that never started must be freed.
    if (this.quarantine?.until === Infinity) this.finish(this.quarantine.run);
    await this.close();
    return this.ledger.size;
  }

  stop(): void {
    if (this.isStopping) return;
    this.isStopping = true;
    const { stopTimeout, timing } = this.settings;
    if (this.runs.size) this.log.info(`waiting up to ${stopTimeout / SECOND} s for ${this.runs.size} handler(s)`);
    this.interruption.ringBy(performance.now() + stopTimeout);
    this.deadline.ringBy(performance.now() + stopTimeout + GRACE + timing.stopAllowance);
    // The jobs of a take that is cut off would stay hidden, and lose an attempt.
    void Promise.resolve(this.assistance).then(() => this.waiting.close());
    if (!this.isPrepared) this.giveUp();
    this.wake();
  }

  /** For when the node may have gone away, come back, failed over, or got other buckets. */
  followNode(): void {
    const { config, epoch, isUp } = this.member as Member;
    this.main.moveTo(config);
    this.waiting.moveTo(config);
    if (this.epoch === (isUp ? epoch : null)) return;
    this.epoch = isUp ? epoch : null;
    this.retryAt = 0;
    this.renewConnections();
    for (const source of this.settings.sources) Object.assign(source, { isReady: true, resumeAt: 0 });
    this.wake();
    this.wakePeers();
  }

  /** A node's address may have moved to another server, while the open connections still lead to the old one. */
  private renewConnections(): void {
    this.main.renew();
    this.waiter.renew();
  }

  private watched(connection: Connection, patience: Patience): Execute {
    const { member } = this;
    const execute = connection.executor(patience);
    if (!member) return execute;
    const onSlow = () => {
      this.stalled.add(connection);
      for (const { source, places } of this.reservations) this.budget.occupy(source, -places);
      this.reservations.clear();
      this.wakePeers();
    };
    return (text, values) => member.watch(execute(text, values), onSlow).finally(() => this.stalled.delete(connection));
  }

  /** Nothing is taken from such a node, but heartbeats and outcomes are still tried. */
  private get isAway(): boolean {
    return this.member?.isUp === false;
  }

  /** May the other nodes wait for this one? */
  private get isResponsive(): boolean {
    return !this.isAway && !this.isStopping && this.stalled.size === 0 && performance.now() >= this.retryAt;
  }

  private get hasStopped(): boolean {
    return this.isStopping && this.ledger.size === 0 && !this.assistance;
  }

  private giveUp(): void {
    this.hasGivenUp = true;
    void this.main.close();
    void this.waiting.close();
    this.wake();
  }

  private async close(): Promise<void> {
    this.hasGivenUp = true;
    await Promise.all([this.main.close(), this.waiting.close()]);
    for (const alarm of [this.alarm, this.interruption, this.deadline]) alarm.cancel();
    this.ledger.close();
  }

  private wake(): void {
    this.hasNews = true;
    this.resume?.();
    this.assistSoon();
    if (this.isStopping && this.isAway && !this.hasGivenUp && this.runs.size === 0) {
      this.deadline.ringBy(performance.now() + (this.ledger.size ? this.settings.timing.stopAllowance : 0));
    }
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
  private async useDatabase(): Promise<number> {
    const { answers } = this.main;
    this.isUsingDatabase = true;
    try {
      if (this.isStopping) this.ledger.hurry();
      await this.ledger.sendHeartbeats();
      this.assistSoon();
      const candidates = this.candidates();
      const source = fairest(candidates);
      const isAssisted = this.assistance !== undefined
        || (this.quarantine !== undefined && this.peers.some((peer) => peer.mayHoldSuspect));
      await this.ledger.record(source);
      // A second suspect, taken at the same time, has been given back by now.
      if (this.quarantine?.until === Infinity && !isAssisted) {
        this.quarantine.until = performance.now() + QUARANTINE;
        void this.start(this.quarantine.run, false);
        this.wakePeers();
      }
      if (source) {
        this.waiter.look();
        await this.serve(source, candidates.length);
      }
      if (this.trouble && this.main.answers > answers) {
        this.log.info('the database answers again');
        this.trouble = '';
        this.failures = 0;
      }
      return source ? 0 : Math.min(this.ledger.dueAt, this.waitForMore());
    } catch (error) {
      if (!this.hasGivenUp) this.report(error);
      this.retryAt = retryTime(++this.failures, this.ledger.size ? LONGEST_RETRY_WITH_LEASES : undefined);
      if (!this.isAway) void this.member?.probe();
      this.wakePeers();
      return this.retryAt;
    } finally {
      this.isUsingDatabase = false;
      // A peer's suspect may have waited for this.
      for (const peer of this.peers) if (peer.quarantine?.until === Infinity && !this.quarantine) peer.wake();
    }
  }

  private report(error: unknown): void {
    const message = messageOf(error);
    if (message !== this.trouble) this.log.warn(`${message}; trying again`);
    this.trouble = message;
  }

  private room(): number {
    if (this.quarantine && (!this.runs.has(this.quarantine.run) || performance.now() >= this.quarantine.until)) {
      this.quarantine = undefined;
    }
    return this.isStopping || this.isAway || this.quarantineEnd() !== undefined ? 0 : this.budget.room;
  }

  /** A suspect endangers the messages of all nodes. */
  private quarantineEnd(): number | undefined {
    return (this.quarantine ?? this.peers.find((peer) => peer.isIsolating)?.quarantine)?.until;
  }

  private get isIsolating(): boolean {
    if (!this.quarantine || !this.runs.has(this.quarantine.run)) return false;
    return this.quarantine.until === Infinity ? this.isResponsive : performance.now() < this.quarantine.until;
  }

  /** It is taking something, or has yet to give it back. */
  private get mayHoldSuspect(): boolean {
    return this.isResponsive && !this.quarantine
      && (this.isUsingDatabase || this.assistance !== undefined || this.ledger.dueAt <= performance.now());
  }

  private wanting(mayHaveMessages = (source: Source) => source.isReady): Source[] {
    const now = performance.now();
    return this.settings.sources.filter(
      (source) => mayHaveMessages(source) && source.load.occupied < source.concurrency && source.resumeAt <= now);
  }

  private rivals(): Source[] {
    return this.peers.flatMap((peer) => (peer.isResponsive ? peer.wanting() : []));
  }

  private candidates(mayHaveMessages?: (source: Source) => boolean): Source[] {
    const sources = this.room() === 0 ? [] : this.wanting(mayHaveMessages);
    if (sources.length === 0 || this.peers.length === 0) return sources;
    const rivals = this.rivals();
    return sources.filter((source) => this.budget.freeFor(source, rivals) > 0);
  }

  private waitForMore(): number {
    if (this.isStopping) return Infinity;
    if (this.settings.burst && this.continueBurst()) return 0;
    if (this.room() === 0) {
      // Other nodes may fill each place as soon as it is free, and leave one only to a node that has messages.
      return Math.min(this.quarantineEnd() ?? Infinity, this.member?.isUp ? this.waiter.wait() : Infinity);
    }
    const now = performance.now();
    // A source may have become a candidate while outcomes were recorded.
    return this.settings.sources.reduce(
      (time, { isReady, resumeAt }) => (isReady && resumeAt > now ? Math.min(time, resumeAt) : time),
      this.candidates().length ? 0 : this.waiter.wait());
  }

  /** If all is done, begins another round or stops, and returns true. */
  private continueBurst(): boolean {
    const present = [this, ...this.peers].filter(({ isAway }) => !isAway);
    const sources = present.flatMap(({ settings }) => settings.sources);
    if (this.budget.occupied > 0 || present.length === 0) return false;
    if (sources.some(({ isReady }) => isReady) || present.some(({ stalled }) => stalled.size > 0)) return false;
    // Handlers may have added messages, so a burst ends only after a round that finds nothing in any queue.
    if (this.budget.hasWorked) for (const source of sources) source.isReady = true;
    else (this.fleet ?? this).stop();
    this.budget.hasWorked = false;
    this.wakePeers();
    return true;
  }

  /** Takes and starts messages on the main connection. */
  private async serve(source: Source, candidates: number): Promise<void> {
    const { free, places } = this.placesFor(source, candidates);
    if (places === 0) return;
    source.isReady = false;
    const runs = await this.take(this.calls, source, places);
    if (await this.isolateIfSuspect(this.calls, runs)) return;
    this.isAhead = places < free && runs.length === places;
    for (const run of runs) void this.start(run, this.isAhead);
  }

  private assistSoon(): void {
    if (this.assistance || this.room() === 0 || !this.settings.sources.some((source) => source.hasBacklog)) return;
    this.assistance = nextTurn().then(async () => {
      const hasTried = await this.assist();
      this.assistance = undefined;
      if (hasTried || this.isStopping || this.quarantineEnd() !== undefined) this.wake();
    });
  }

  /** Takes and starts jobs on the waiting connection, if it is free and the turn is that of a backlog. */
  private async assist(): Promise<boolean> {
    const candidates = this.candidates((source) => source.isReady || source.hasBacklog);
    const source = fairest(candidates);
    // A heartbeat locks jobs that may have ended since, and in another order than their completion would.
    if (!source?.hasBacklog || this.trouble || this.ledger.isExtending) return false;
    return this.waiter.lend(async () => {
      try {
        const runs = await this.take(this.assistingCalls, source, this.placesFor(source, candidates.length).places);
        if (await this.isolateIfSuspect(this.assistingCalls, runs)) return;
        for (const run of runs) void this.start(run, false);
      } catch (error) {
        if (!this.hasGivenUp) this.report(error);
      }
    });
  }

  /** The source's share of the room, and how much of that one statement may fill. */
  private placesFor(source: Source, candidates: number): { free: number; places: number } {
    const rivals = this.rivals();
    // After an error, one message at a time: the rollback costs each message of the statement an attempt.
    const most = source.failures ? 1 : Math.ceil(this.room() / (candidates + rivals.length));
    const free = Math.min(most, this.room(), this.budget.freeFor(source, rivals));
    return { free, places: Math.min(free, Math.ceil(MAX_MESSAGES / (source.batchSize ?? 1))) };
  }

  private occupy(source: Source, places: number): void {
    this.budget.occupy(source, places);
    this.wakePeers();
  }

  /** Each of the runs occupies a place until it is passed to `finish`. */
  private take(calls: ConsumerCalls, source: Source, places: number): Promise<Run[]> {
    return this.ledger.withRiders(source, async (riders) => {
      const sentAt = performance.now();
      const isTrial = source.failures > 0;
      let runs: Run[] = [];
      let hasPlaces;
      const reservation = { source, places };
      source.lastTurn = ++this.budget.turns;
      this.reservations.add(reservation);
      this.occupy(source, places);
      try {
        runs = source.group === undefined
          ? await this.takeJobs(calls, source, places, riders as JobHold[])
          : await this.takeLeases(source, source.group, places, riders as LeaseHold[]);
      } catch (error) {
        source.isReady = true;
        source.hasBacklog = false;
        if (breaksConnection(error)) throw error;
        this.ledger.refused(riders);
        if (riders.length === 0) this.suspend(source, error);
        return [];
      } finally {
        hasPlaces = this.reservations.delete(reservation);
        if (hasPlaces) this.occupy(source, runs.length - places);
      }
      if (isTrial) {
        if (source.trouble) this.log.info(`queue ${JSON.stringify(source.queue)} can be read again`);
        source.trouble = undefined;
        source.failures = 0;
      }
      if (runs.length) this.waiter.tookMessages();
      for (const run of runs) for (const hold of run.holds) this.ledger.add(hold, sentAt);
      if (hasPlaces) return runs;
      for (const run of runs) void this.startLate(run);
      return [];
    });
  }

  private suspend(source: Source, error: unknown): void {
    source.resumeAt = retryTime(++source.failures);
    if (this.member && codeOf(error) === 'QN005') this.renewConnections();
    if (this.member && codeOf(error) === 'QN006') {
      this.fleet?.inform(this.member);
      return;
    }
    const trouble = `queue ${JSON.stringify(source.queue)}: ${messageOf(error)}; trying again`;
    if (trouble !== source.trouble) this.log.warn(trouble);
    source.trouble = trouble;
  }

  private async takeJobs(calls: ConsumerCalls, source: Source, places: number, riders: JobHold[]): Promise<Run[]> {
    const size = source.batchSize ?? 1;
    const count = source.failures ? 1 : places * size;
    const { jobs, late } = await calls.takeJobs(source.queue, count, riders);
    const lateIds = new Set(late);
    this.ledger.recorded(riders, riders.map((hold) => lateIds.size === 0 || !lateIds.has(hold.taken.id)));
    source.isReady ||= jobs.length === count;
    source.hasBacklog = jobs.length === count && count >= BACKLOG && source.failures === 0;
    const runs = [];
    for (let i = 0; i < jobs.length; i += size) {
      runs.push(new JobRun(this, source, jobs.slice(i, i + size).map((job) => new JobHold(source, job))));
    }
    return runs;
  }

  private async takeLeases(source: Source, group: string, places: number, riders: LeaseHold[]): Promise<Run[]> {
    const size = Math.max(source.leaseSize, source.batchSize ?? 1);
    const count = source.failures ? 1 : Math.min(places * size, Math.max(size, MAX_MESSAGES));
    const leases = await this.calls.takeLeases(source.queue, group, count, places, riders);
    this.ledger.recorded(riders, riders.map(() => true));
    source.isReady ||= leases.length > 0;
    return leases.map((lease) => new LeaseRun(this, source, [new LeaseHold(source, lease)]));
  }

  /**
   * A message that kills the process costs all that run beside it an attempt, each time. The server delivers a last
   * attempt alone, which saves them only if the worker does not start the culprit a moment later.
   */
  private async isolateIfSuspect(calls: ConsumerCalls, runs: Run[]): Promise<boolean> {
    const [run] = runs;
    if (runs.length > 1 || run?.holds.length !== 1 || !await this.isSuspect(calls, run.holds[0] as Hold)) return false;
    if (this.quarantineEnd() !== undefined) {
      // Two connections have each taken one. Giving this one back uses no attempt.
      this.finish(run);
    } else {
      this.quarantine = { run, until: Infinity };
      this.runs.add(run);
    }
    return true;
  }

  private async isSuspect(calls: ConsumerCalls, hold: Hold): Promise<boolean> {
    const { source: { queue }, taken: { attempt } } = hold;
    if (attempt === 1) return false;
    try {
      return hold instanceof JobHold
        ? await calls.isLastAfterCrashes(queue, hold.taken.id)
        : attempt >= Number((await describeQueue(calls, queue))?.options.max_deliveries ?? 5);
    } catch (error) {
      this.log.warn(`${nameOf(hold)}: ${messageOf(error)}`);
      return false;
    }
  }

  private async start(run: Run, isAhead: boolean): Promise<void> {
    this.runs.add(run);
    if (isAhead) await nextTurn();
    if (!this.isStopping) await run.start();
    this.runs.delete(run);
    this.finish(run);
  }

  /** For a run whose place has gone to another node meanwhile. It has heartbeats while it waits for the next. */
  private async startLate(run: Run): Promise<void> {
    this.runs.add(run);
    await this.budget.admit(run.source);
    if (run.holds.some((hold) => !hold.abort.reason)) return this.start(run, false);
    this.runs.delete(run);
    this.finish(run);
  }

  private finish({ source, holds }: Run): void {
    this.occupy(source, -1);
    this.budget.hasWorked = true;
    for (const hold of holds) this.ledger.end(hold);
    // The partition's next message is free once this one is recorded.
    if (source.group !== undefined) source.isReady = true;
    this.wake();
  }
}
