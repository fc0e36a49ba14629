import type { Member } from '../cluster/member';
import { SECOND } from '../duration';
import { ignore, isOlder, notInstalled, Outdated, QueenError } from '../errors';
import { ConsumerCalls } from '../sql/consumer';
import type { Execute } from '../sql/database';
import { breaksConnection, Connection, Silence, type Patience } from './connection';
import type { Declaration } from './declaration';
import { JobHold, LeaseHold, type Hold, type Pace } from './hold';
import { Leases } from './leases';
import { keyOf, WorkerCalls, type CallOptions, type Demand, type Result, type SourceName } from './protocol';
import type { Settings } from './settings';
import type { Source } from './source';
import { StepPool } from './step-pool';
import { within } from './time';
import { Waiter } from './waiter';
import { Witness } from './witness';

const LONGEST_WAIT = 30 * SECOND;

/** The answers to a wait's reports come only at its end. Until then, the worker cannot tell that they have arrived. */
const WAIT_WITH_REPORTS = { shortest: SECOND / 4, longest: 2 * SECOND };

/** How long a worker that has nothing left to report tries to say that it has stopped. */
const FAREWELL = 2 * SECOND;

/** What a server needs of its loop. */
export interface ServerContext {
  /** The sources that the next wait should cover. */
  wanted(): Source[];
  hasUnstarted(): boolean;
  wake(): void;
  /** Called for the first of a series. */
  onWaitFailure(error: unknown): void;
  /** A node is slow to answer. */
  onSlow(): void;
}

export type Haul = Result & { holds: Hold[] };

/** A worker's connections to one server, and what its calls there have to pass on from one to the next. */
export class Server {
  readonly leases: Leases;
  readonly waiter: Waiter;
  /** Nothing may be taken before the next report, which has all heartbeats and names the unanswered takes. */
  mustReport = false;
  /** The extension is not known to be as new as this library. */
  isOutdated = true;
  /** The takes under way. */
  taking = 0;
  /** When the server last said which of all sources are ready. */
  lookedAt = -Infinity;
  private readonly main: Connection;
  private readonly waiting: Connection;
  private readonly steps: StepPool;
  private readonly pace: Pace;
  private readonly witness: Witness;
  private readonly calls: Record<'main' | 'assisting' | 'waiting' | 'waitingBriefly', WorkerCalls>;
  private readonly plainCalls: ConsumerCalls;
  private readonly byKey: Map<string, Source>;
  private readonly stalled = new Set<Connection>();
  private state?: CallOptions['state'];
  private lastTake = 0;
  private failures = 0;
  private readonly patientUntil = new Map<Connection, number>();
  private unanswered: number[] = [];

  constructor(
    private readonly settings: Settings, worker: string, readonly declaration: Declaration,
    private readonly context: ServerContext, private readonly member?: Member,
  ) {
    const { log, timing, sources } = settings;
    this.byKey = new Map(sources.map((source) => [keyOf(source), source]));
    this.leases = new Leases(log, timing.heartbeat, () => { context.wake(); });
    this.pace = { interval: timing.progress, hurry: (hold) => { this.leases.hurry(hold); } };
    this.main = new Connection((member ?? settings).config, log);
    this.waiting = new Connection((member ?? settings).config, log);
    this.steps = new StepPool(() => new Connection((member ?? settings).config, log));
    this.witness = new Witness(worker);
    const brief = (connection: Connection): Patience => ({
      interval: timing.silence, late: timing.late,
      isOver: (silence) => silence >= timing.deadline || this.givesUpEarly(connection),
    });
    const long: Patience = {
      interval: 5 * SECOND, late: LONGEST_WAIT + timing.late,
      isOver: (silence) => silence >= LONGEST_WAIT + timing.deadline,
    };
    const callsOn = (connection: Connection, execute: Execute) => new WorkerCalls(execute, {
      worker, node: member?.number, connect: () => this.watch(connection, connection.processId()),
    });
    const watched = (connection: Connection): Execute => {
      const execute = connection.executor(brief(connection));
      return (statement) => this.watch(connection, execute(statement));
    };
    this.calls = {
      main: callsOn(this.main, watched(this.main)),
      assisting: callsOn(this.waiting, watched(this.waiting)),
      waiting: callsOn(this.waiting, this.waiting.executor(long)),
      waitingBriefly: callsOn(this.waiting, this.waiting.executor(brief(this.waiting))),
    };
    this.plainCalls = new ConsumerCalls(watched(this.main));
    this.waiter = new Waiter(this.waiting, timing, {
      wanted: () => (this.isOutdated ? undefined : context.wanted()),
      sleep: (wanted) => this.markReady(this.calls.waiting, wanted, LONGEST_WAIT),
      hasUnstarted: () => context.hasUnstarted(),
      onFailure: (error, isFirst) => {
        if (isFirst) context.onWaitFailure(error);
        this.noteFailure(error);
      },
      onEnd: () => { context.wake(); },
    });
  }

  get isLate(): boolean {
    return this.main.isLate || this.waiting.isLate;
  }

  get isStalled(): boolean {
    return this.stalled.size > 0;
  }

  /** Fails if the worker could not work here, not even after an update of the extension. */
  async greet(): Promise<void> {
    const { version, database, proxy } = await this.plainCalls.installation();
    if (proxy === 'true') {
      this.settings.log.warn(
        'the database is a proxy, but without the option cluster the worker sees only this server');
    }
    if (!version) throw new QueenError(notInstalled(database), '3F000');
    this.isOutdated = isOlder(version);
    if (this.isOutdated && this.settings.burst) throw new Outdated(version);
    // This also opens the waiting connection before any handler can end the process.
    if (!this.isOutdated) await this.declaration.sendFirst(this.calls.assisting);
  }

  async checkVersion(): Promise<void> {
    await this.plainCalls.checkVersion();
    this.isOutdated = false;
  }

  async declare(): Promise<void> {
    try {
      await this.declaration.send(this.calls.main);
    } catch (error) {
      if (breaksConnection(error)) throw error;
      this.declaration.noteFailure(error);
    }
  }

  /** Sends the outcomes that are due. */
  async report({ withHeartbeats = false, wake }: { withHeartbeats?: boolean; wake?: true }): Promise<void> {
    const unanswered = this.unanswered.length ? [...this.unanswered] : undefined;
    const { state, failures } = this;
    this.note(await this.leases.report(
      withHeartbeats, (reports) => this.calls.main.report(reports, { state, wake, unanswered })));
    this.unanswered.splice(0, unanswered?.length ?? 0);
    if (withHeartbeats && failures === this.failures && state === this.state) this.mustReport = false;
  }

  /** Marks those of the sources that are ready, without waiting. */
  async look(sources: Source[]): Promise<void> {
    await this.markReady(this.calls.main, sources, 0);
  }

  settleFlows(): Promise<unknown> {
    return this.calls.main.settleFlows();
  }

  take(on: 'main' | 'assisting', source: Source, demand: Demand & CallOptions): Promise<Haul> {
    return this.reportAndTake((take, reports) => this.calls[on].take(source, { ...demand, take }, reports));
  }

  async waitAndTake(demand: Demand): Promise<Haul> {
    const { sources } = this.settings;
    const { shortest, longest } = WAIT_WITH_REPORTS;
    const timeout = Math.min(Math.max(Math.floor(this.leases.heartbeatAt - performance.now()), shortest), longest);
    const haul = await this.reportAndTake((take, reports) => (reports.length
      ? this.calls.waitingBriefly.wait(sources, timeout, { ...demand, take }, reports)
      : this.calls.waiting.wait(sources, LONGEST_WAIT, { ...demand, take })));
    for (const problem of haul.problems ?? []) this.sourceOf(problem).isReady = true;
    if (!haul.more) this.lookedAt = performance.now();
    return haul;
  }

  noteFailure(error: unknown): void {
    // Whatever has silenced one connection has probably silenced the other.
    if ((error as Error).cause instanceof Silence) this.renewConnections();
    this.failures++;
    this.mustReport = true;
    if (breaksConnection(error)) this.leases.noteDisconnection();
  }

  noteStop(): void {
    this.state = 'stopping';
    this.mustReport = true;
  }

  /** After a failover. */
  followNode(): void {
    for (const connection of this.connections) connection.moveTo((this.member as Member).config);
  }

  /** A node's address may have moved to another server, while the open connections still lead to the old one. */
  renewConnections(): void {
    for (const connection of [this.main, ...this.steps.connections]) connection.renew();
    this.waiter.renew();
  }

  /** Says that the worker has stopped, if the server listens, and closes the connections. */
  async leave(): Promise<void> {
    this.waiter.close();
    this.state = 'stopped';
    if (!this.isOutdated) await within(FAREWELL, this.report({}).then(() => this.waiter.ended, ignore));
    await this.close();
    this.leases.close();
  }

  /** Makes all calls fail, now and later. */
  async close(): Promise<void> {
    this.waiter.close();
    this.witness.close();
    await Promise.all(this.connections.map((connection) => connection.close()));
  }

  private get connections(): Connection[] {
    return [this.main, this.waiting, ...this.steps.connections];
  }

  private async reportAndTake(call: (take: number, reports: string[]) => Promise<Result>): Promise<Haul> {
    const take = this.lastTake = this.lastTake % (2 ** 31 - 1) + 1;
    const sentAt = performance.now();
    this.taking++;
    try {
      const result = this.note(await this.leases.report(false, (reports) => call(take, reports)));
      if (result.needs_witness) await this.witness.firstCall;
      const { steps, pace } = this;
      const holds = (result.deliveries ?? []).map((taken) => {
        const source = this.sourceOf(taken);
        if ('id' in taken) return new JobHold(source, taken, steps.execute, pace);
        return new LeaseHold(source, taken, steps.execute);
      });
      this.leases.add(holds, sentAt);
      return { ...result, holds };
    } catch (error) {
      if (breaksConnection(error)) this.unanswered.push(take);
      this.noteFailure(error);
      throw error;
    } finally {
      this.taking--;
    }
  }

  /** A source with a problem counts as ready, since the take from it deals with that. */
  private async markReady(calls: WorkerCalls, sources: Source[], timeout: number): Promise<boolean> {
    const { state } = this;
    const { ready = [], problems = [] } = this.note(await calls.wait(sources, timeout, { slots: 0, state }));
    for (const name of [...ready, ...problems]) this.sourceOf(name).isReady = true;
    if (timeout === 0 || sources.length === this.byKey.size) this.lookedAt = performance.now();
    return ready.length > 0;
  }

  /** Another connection may save a lease. But if commits stall, each try would leave a session behind. */
  private givesUpEarly(connection: Connection): boolean {
    if (performance.now() < (this.patientUntil.get(connection) ?? 0) || !this.leases.isInDanger) return false;
    this.patientUntil.set(connection, performance.now() + this.settings.timing.deadline);
    return true;
  }

  private note(result: Result): Result {
    this.waiter.isPooled = result.pooled ?? false;
    if (result.needs_witness) this.witness.start(() => this.main.resolvedConfig);
    if (result.declare) this.declaration.request();
    return result;
  }

  private sourceOf(name: SourceName): Source {
    return this.byKey.get(keyOf(name)) as Source;
  }

  private watch<T>(connection: Connection, call: Promise<T>): Promise<T> {
    return this.member?.watch(call, () => {
      this.stalled.add(connection);
      this.context.onSlow();
    }).finally(() => this.stalled.delete(connection)) ?? call;
  }
}
