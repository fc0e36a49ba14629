import { randomUUID } from 'node:crypto';
import type { ServerConfig } from '../cluster/address';
import type { Member } from '../cluster/member';
import { codeOf, isOlder, notInstalled, Outdated, QueenError } from '../errors';
import { ConsumerCalls } from '../sql/consumer';
import type { Execute } from '../sql/database';
import type { Sql } from '../sql/statement';
import { breaksConnection, Connection, Silence, type Patience } from './connection';
import { Declaration } from './declaration';
import {
  keyOf, namesOf, WorkerCalls, type Offer, type Result, type SourceName, type WaitOptions,
} from './protocol';
import type { Settings } from './settings';
import type { Source } from './source';
import { StepPool } from './step-pool';
import { Waker } from './waker';
import { Witness } from './witness';

/** Of all partitions in one call. More gain nothing, and delay heartbeats. */
const MAX_MESSAGES = 10_000;

/** A worker's connections to one server, and the deadlines of its statements. */
export class Server {
  readonly waker: Waker;
  /** Runs the statements of steps. */
  readonly execute: Execute;
  /** The extension is not known to be as new as this library. */
  isOutdated = true;
  /** A node is slow to answer. */
  onSlow?: () => void;
  private readonly main: Connection;
  private readonly connections: Connection[];
  private readonly witness: Witness;
  private readonly calls = new Map<number, WorkerCalls>();
  private readonly plainCalls: ConsumerCalls;
  private readonly names: Sql;
  private readonly maxMessages?: number;
  private readonly byKey: Map<string, Source>;
  private readonly stalled = new Set<Connection>();

  constructor(
    private readonly settings: Settings, private readonly worker = randomUUID() as string,
    readonly declaration = new Declaration(settings, settings.log), readonly member?: Member,
  ) {
    const connect = () => new Connection((member ?? settings).config, settings.log);
    const second = connect();
    const steps = new StepPool(connect);
    this.main = connect();
    this.connections = [this.main, second, ...steps.connections];
    this.execute = steps.execute;
    this.waker = new Waker(this.callsOn(second, 0));
    this.witness = new Witness(worker);
    this.plainCalls = new ConsumerCalls(this.executorOn(this.main, 0));
    this.names = namesOf(settings.sources);
    if (settings.sources.some(({ group }) => group !== undefined)) this.maxMessages = MAX_MESSAGES;
    this.byKey = new Map(settings.sources.map((source) => [keyOf(source), source]));
  }

  get isLate(): boolean {
    return this.main.isLate;
  }

  get isStalled(): boolean {
    return this.stalled.size > 0;
  }

  sourceOf(name: SourceName): Source {
    return this.byKey.get(keyOf(name)) as Source;
  }

  /** Fails if the worker could not work here, not even after an update of the extension. */
  async greet(): Promise<void> {
    const { version, database, proxy } = await this.plainCalls.installation();
    if (proxy === 'true') {
      this.settings.log.warn(
        'the database is a proxy, but without the option cluster the worker sees only this server');
    }
    if (!version) throw new QueenError(notInstalled(database), '3F000');
    if (isOlder(version) && this.settings.burst) throw new Outdated(version);
    if (isOlder(version)) return;
    await this.declaration.sendFirst(this.mainCalls(0));
    this.isOutdated = false;
  }

  async checkVersion(): Promise<void> {
    await this.plainCalls.checkVersion();
    this.isOutdated = false;
  }

  async declare(): Promise<void> {
    try {
      await this.declaration.send(this.mainCalls(0));
    } catch (error) {
      if (breaksConnection(error)) throw error;
      this.declaration.noteFailure(error);
    }
  }

  async wait(offer: Offer, timeout: number, reports: string[], options: WaitOptions): Promise<Result> {
    const { slots, ahead, limits, look } = offer;
    const { take, seen, state } = options;
    const result = await this.mainCalls(timeout).wait(this.names, timeout, slots, reports, {
      take, seen, state, look, may_block: true, max_messages: this.maxMessages, pace_ms: this.settings.pace,
      ahead: ahead || undefined, limits: limits.length ? limits : undefined,
      burst: this.settings.burst ? true : undefined,
    });
    if (result.declare) this.declaration.request();
    if (result.needs_witness) {
      this.witness.start(() => this.main.resolvedConfig);
      await this.witness.firstCall;
    }
    return result;
  }

  noteFailure(error: unknown): void {
    // Whatever has silenced one connection, or leads it to another node, probably does the same to the others.
    if ((error as Error).cause instanceof Silence || codeOf(error) === 'QN005') this.renewConnections();
  }

  /** After a failover. */
  moveTo(config: ServerConfig): void {
    for (const connection of this.connections) connection.moveTo(config);
  }

  /** A node's address may have moved to another server, while the open connections still lead to the old one. */
  renewConnections(): void {
    for (const connection of this.connections) connection.renew();
  }

  /** Makes all calls fail, now and later. */
  async close(): Promise<void> {
    this.witness.close();
    await Promise.all(this.connections.map((connection) => connection.close()));
  }

  private mainCalls(timeout: number): WorkerCalls {
    const calls = this.calls.get(timeout) ?? this.callsOn(this.main, timeout);
    this.calls.set(timeout, calls);
    return calls;
  }

  private callsOn(connection: Connection, timeout: number): WorkerCalls {
    return new WorkerCalls(this.executorOn(connection, timeout), {
      worker: this.worker, node: this.member?.number, connect: () => this.watch(connection, connection.processId()),
    });
  }

  /** For statements that may sleep for that long. */
  private executorOn(connection: Connection, timeout: number): Execute {
    const { watch: interval, late, deadline } = this.settings.timing;
    const patience: Patience = { interval, late: timeout + late, isOver: (silence) => silence >= timeout + deadline };
    const execute = connection.executor(patience);
    return timeout > 0 ? execute : (statement) => this.watch(connection, execute(statement));
  }

  private watch<T>(connection: Connection, call: Promise<T>): Promise<T> {
    return this.member?.watch(call, () => {
      this.stalled.add(connection);
      this.onSlow?.();
    }).finally(() => this.stalled.delete(connection)) ?? call;
  }
}
