import { setImmediate as nextTurn } from 'node:timers/promises';
import type { ClientConfig } from 'pg';
import { MINUTE, SECOND } from '../duration';
import { Interruption, messageOf, notInstalled, OUTDATED, QueenError } from '../errors';
import { ConsumerCalls } from '../sql/consumer';
import { ProducerCalls } from '../sql/producer';
import { breaksConnection, Connection } from './connection';
import { JobHold, LeaseHold, nameOf, type Hold } from './hold';
import { Ledger } from './ledger';
import type { Logger, Middleware } from './options';
import { describeQueue, prepare } from './retries';
import { GRACE, JobRun, LeaseRun, type Run, type RunContext } from './run';
import type { Source } from './source';
import { Alarm, retryTime, type DEFAULT_TIMING } from './time';
import { WAIT_PATIENCE, Waiter } from './waiter';

/** For one statement, unless a single batch is larger. More gain nothing, and delay heartbeats. */
const MAX_MESSAGES = 1000;

const LONGEST_RETRY_WITH_LEASES = 250;

/** How long a statement may be without an answer while no lease is in danger. */
const LONGEST_SILENCE = MINUTE;

/** How long a delivery on its last chance keeps the worker from starting others. */
const QUARANTINE = 10 * SECOND;

export interface Settings {
  config: ClientConfig;
  concurrency: number;
  stopTimeout: number;
  log: Logger;
  sources: Source[];
  middleware: Middleware[];
  timing: typeof DEFAULT_TIMING;
  burst?: boolean;
}

/**
 * The worker's loop. It alone uses the main connection: for heartbeats, for outcomes, and to take what can start at
 * once. Whatever has ended during one statement is recorded with the next, so batches form by themselves under load.
 */
export class Dispatcher implements RunContext {
  readonly log: Logger;
  readonly middleware: Middleware[];
  isStopping = false;

  private readonly main: Connection;
  private readonly waiting: Connection;
  private readonly calls: ConsumerCalls;
  private readonly ledger: Ledger;
  private readonly waiter: Waiter;
  private readonly runs = new Set<Run>();
  private readonly alarm = new Alarm(() => { this.wake(); });
  private readonly interruption = new Alarm(() => { for (const run of this.runs) run.interrupt('stop'); });
  private readonly deadline = new Alarm(() => { this.giveUp(); });
  private resume?: () => void;
  private isPrepared = false;
  private hasNews = false;
  private hasGivenUp = false;
  /** There is more to take at once. Sending that statement before the handlers start lets server and worker overlap. */
  private isAhead = false;
  private hasWorked = false;
  private turns = 0;
  private failures = 0;
  private retryAt = 0;
  private trouble = '';
  private quarantine?: { hold: Hold; until: number };

  constructor(private readonly settings: Settings) {
    this.log = settings.log;
    this.middleware = settings.middleware;
    this.main = new Connection(settings.config, this.log, {
      interval: settings.timing.silence,
      isOver: (silence) => silence >= LONGEST_SILENCE || this.ledger.isInDanger,
    });
    this.waiting = new Connection(settings.config, this.log, WAIT_PATIENCE);
    this.calls = new ConsumerCalls(this.main.execute, true);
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
      const { version, database } = await this.calls.installation();
      if (!version) throw new QueenError(notInstalled(database), '3F000');
      if (/^(0|1\.[01])\b/.test(version)) throw new QueenError(OUTDATED, '42883');
      await this.waiter.check();
      const producer = new ProducerCalls(this.main.execute);
      for (const source of this.settings.sources) await prepare(source, this.calls, producer, this.log);
      this.isPrepared = true;
    } catch (error) {
      await this.close();
      if (!this.isStopping) throw error;
    }
  }

  /** Works until it is stopped. Returns the number of deliveries whose outcomes could not be recorded. */
  async work(): Promise<number> {
    while (!this.hasGivenUp && !(this.isStopping && this.ledger.size === 0)) {
      this.hasNews = this.isAhead = false;
      await this.sleepUntil(performance.now() < this.retryAt ? this.retryAt : await this.useDatabase());
    }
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
    void this.waiting.close();
    if (!this.isPrepared) this.giveUp();
    this.wake();
  }

  private giveUp(): void {
    this.hasGivenUp = true;
    void this.main.close();
    this.wake();
  }

  private async close(): Promise<void> {
    await Promise.all([this.main.close(), this.waiting.close()]);
    for (const alarm of [this.alarm, this.interruption, this.deadline]) alarm.cancel();
    this.ledger.close();
  }

  private wake(): void {
    this.hasNews = true;
    this.resume?.();
  }

  private async sleepUntil(time: number): Promise<void> {
    if (!this.hasNews && performance.now() < time && !(this.isStopping && this.ledger.size === 0)) {
      this.alarm.ringBy(time);
      await new Promise<void>((resolve) => { this.resume = resolve; });
    }
    // Handlers that end at the same moment then share a statement.
    if (!this.isAhead) await nextTurn();
  }

  /** Returns when to go on, unless there is news before. */
  private async useDatabase(): Promise<number> {
    const { answers } = this.main;
    try {
      if (this.isStopping) this.ledger.hurry();
      await this.ledger.sendHeartbeats();
      const candidates = this.candidates();
      const source = candidates.reduce<Source | undefined>(fairest, undefined);
      const riders = await this.ledger.record(source);
      if (source) {
        this.waiter.look();
        await this.take(source, Math.ceil(this.room() / candidates.length), riders);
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
      return this.retryAt;
    }
  }

  private report(error: unknown): void {
    const message = messageOf(error);
    if (message !== this.trouble) this.log.warn(`${message}; trying again`);
    this.trouble = message;
  }

  private room(): number {
    if (this.quarantine && (this.quarantine.hold.isEnded || performance.now() >= this.quarantine.until)) {
      this.quarantine = undefined;
    }
    return this.isStopping || this.quarantine ? 0 : this.settings.concurrency - this.runs.size;
  }

  private candidates(): Source[] {
    const now = performance.now();
    return this.room() === 0 ? [] : this.settings.sources.filter(
      (source) => source.isReady && source.running < source.concurrency && source.resumeAt <= now);
  }

  private waitForMore(): number {
    if (this.room() === 0) return this.quarantine?.until ?? Infinity;
    const { burst, sources } = this.settings;
    if (burst && this.runs.size === 0 && !sources.some((source) => source.isReady)) {
      // Handlers may have added messages, so a burst ends only after a round that finds nothing in any queue.
      if (this.hasWorked) for (const source of sources) source.isReady = true;
      else this.stop();
      this.hasWorked = false;
      return 0;
    }
    // A source may have become a candidate while outcomes were recorded.
    return sources.reduce(
      (time, { isReady, running, concurrency, resumeAt }) =>
        (isReady && running < concurrency ? Math.min(time, resumeAt) : time),
      this.candidates().length ? 0 : this.waiter.wait());
  }

  private async take(source: Source, share: number, riders: Hold[]): Promise<void> {
    // After an error, one message at a time: the rollback costs each message of the statement an attempt.
    const free = source.failures ? 1 : Math.min(share, source.concurrency - source.running);
    const places = Math.min(free, Math.ceil(MAX_MESSAGES / (source.batchSize ?? 1)));
    if (places === 0) return;
    const sentAt = performance.now();
    let runs;
    source.lastTurn = ++this.turns;
    source.isReady = false;
    try {
      runs = source.group === undefined
        ? await this.takeJobs(source, places, riders as JobHold[])
        : await this.takeLeases(source, source.group, places, riders as LeaseHold[]);
    } catch (error) {
      source.isReady = true;
      if (breaksConnection(error)) throw error;
      this.ledger.refused(riders);
      if (riders.length) return;
      const trouble = `queue ${JSON.stringify(source.queue)}: ${messageOf(error)}; trying again`;
      if (source.failures === 0 || trouble !== source.trouble) this.log.warn(trouble);
      source.trouble = trouble;
      source.resumeAt = retryTime(++source.failures);
      return;
    }
    if (source.failures) this.log.info(`queue ${JSON.stringify(source.queue)} can be read again`);
    source.failures = 0;
    if (runs.length) this.waiter.tookMessages();

    const holds = runs.flatMap<Hold>((run) => run.holds);
    for (const hold of holds) this.ledger.add(hold, sentAt);
    if (holds.length === 1) await this.isolateIfSuspect(holds[0] as Hold);
    this.isAhead = places < free && runs.length === places;
    for (const run of runs) void this.start(run);
  }

  private async takeJobs(source: Source, places: number, riders: JobHold[]): Promise<Run[]> {
    const size = source.batchSize ?? 1;
    const count = source.failures ? 1 : places * size;
    const { jobs, late } = await this.calls.takeJobs(source.queue, count, riders);
    const lateIds = new Set(late);
    this.ledger.recorded(riders, riders.map((hold) => lateIds.size === 0 || !lateIds.has(hold.taken.id)));
    source.isReady ||= jobs.length === count;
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
  private async isolateIfSuspect(hold: Hold): Promise<void> {
    const { source: { queue }, taken: { attempt } } = hold;
    if (attempt === 1) return;
    try {
      const isSuspect = hold instanceof JobHold
        ? await this.calls.isLastAfterCrashes(queue, hold.taken.id)
        : attempt >= Number((await describeQueue(this.calls, queue))?.options.max_deliveries ?? 5);
      if (isSuspect) this.quarantine = { hold, until: performance.now() + QUARANTINE };
    } catch (error) {
      this.log.warn(`${nameOf(hold)}: ${messageOf(error)}`);
    }
  }

  private async start(run: Run): Promise<void> {
    const { source, holds } = run;
    this.runs.add(run);
    source.running++;
    if (this.isAhead) await nextTurn();
    if (!this.isStopping) await run.start();
    this.runs.delete(run);
    source.running--;
    this.hasWorked = true;
    for (const hold of holds) this.ledger.end(hold);
    // The partition's next message is free once this one is recorded.
    if (source.group !== undefined) source.isReady = true;
    this.wake();
  }
}

/** A free place goes to the source with the fewest handlers running, and then to the one that has waited longest. */
function fairest(best: Source | undefined, source: Source): Source {
  return best && (best.running - source.running || best.lastTurn - source.lastTurn) <= 0 ? best : source;
}
