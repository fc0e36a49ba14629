import type { Socket } from 'node:net';
import { Client, DatabaseError } from 'pg';
import type { ServerConfig } from '../cluster/address';
import { SECOND } from '../duration';
import { QueenError } from '../errors';
import { firstOf, hostsOf, refuseStandby } from '../hosts';
import { ClusterCalls } from '../sql/cluster';
import { ConsumerCalls } from '../sql/consumer';
import { executorOf, type Execute } from '../sql/database';
import { ownExecutor } from '../sql/prepared';

/** A connection whose other end has vanished would otherwise be waited for forever. */
export interface Patience {
  /** How often a statement that has no answer yet is looked at. */
  interval: number;
  /** The silence after which the answer is clearly overdue. */
  late: number;
  /** Whether to give the connection up, after the server has sent nothing for that long. */
  isOver(silence: number): boolean;
}

/** For a connection that is accepted and never answered, as by a pooler that is paused. */
const OPENING: Patience = { interval: 3 * SECOND, late: 10 * SECOND, isOver: (silence) => silence >= 30 * SECOND };

/** What node-postgres has, but does not declare. */
export type Session = Client & {
  processID: number; binary: boolean; connection: { stream: Socket }; connectionParameters: ServerConfig;
};

/** A statement has passed its deadline. */
export class Silence extends Error {}

const causeOf = (error: unknown): unknown => (error instanceof QueenError ? error.cause : error);

/** A pooler has one SQLSTATE for everything. */
export function refusesLogin(error: unknown): boolean {
  const cause = causeOf(error);
  return (cause instanceof DatabaseError && /^28/.test(cause.code ?? ''))
    || /authentication failed|password must be a/.test(String(cause));
}

/** Is the connection gone? After a failover, a new one may also find the primary. */
export function breaksConnection(error: unknown): boolean {
  const cause = causeOf(error);
  return !(cause instanceof DatabaseError) || cause.severity === 'FATAL' || /^(08|57P|25006)/.test(cause.code ?? '');
}

/** One connection, for one statement at a time. It is opened when it is needed, and again after it has broken. */
export class Connection {
  isConnected = false;
  private session?: Session;
  private stale?: Session;
  private readonly executors = new WeakMap<Session, Execute>();
  private closed?: Promise<void>;
  private isBusy = false;
  private statements = 0;
  private watchdog?: { timer: NodeJS.Timeout; patience: Patience };
  private progress = '';
  private silence = 0;

  constructor(private config: ServerConfig, private readonly log: { warn(message: string): unknown }) {}

  readonly executor = (patience: Patience): Execute => async (statement) => {
    const session = await this.current();
    return this.guarded(patience, () => (this.executors.get(session) ?? executorOf(session))(statement));
  };

  get isLate(): boolean {
    return this.isBusy && this.silence >= (this.watchdog?.patience.late ?? Infinity);
  }

  /** With which another process can open the same connection. The password and the key are not enumerable. */
  get resolvedConfig(): ServerConfig | undefined {
    const hosts = hostsOf(this.config).map((host) => new Client(host) as Session);
    const { password, ssl, ...others } = (hosts[0] as Session).connectionParameters;
    const { identity, enableChannelBinding, stream } = this.config;
    // A password from a function may expire.
    if (stream || typeof password === 'function') return undefined;
    const list = (name: 'host' | 'port') => hosts.map((host) => host[name]).join(',');
    return Object.assign(others, hosts.length > 1 && { host: list('host'), port: list('port') }, {
      identity, enableChannelBinding, password,
      ssl: ssl && typeof ssl === 'object' ? { ...ssl, key: ssl.key } : ssl,
    });
  }

  /** As the server, or a pooler, has announced it. */
  async processId(): Promise<number> {
    return (await this.current()).processID;
  }

  private current(): Session | Promise<Session> {
    if (this.stale && this.stale === this.session) this.drop(true);
    if (this.session) return this.session;
    const hosts = hostsOf(this.config);
    return firstOf(hosts, (host) => this.guarded(OPENING, () => this.open(host, hosts.length > 1)));
  }

  private async guarded<T>(patience: Patience, work: () => Promise<T>): Promise<T> {
    this.isBusy = true;
    this.statements++;
    this.silence = 0;
    if (this.watchdog?.patience !== patience) {
      clearInterval(this.watchdog?.timer);
      // After a handler has blocked the event loop, timers run before the answer that has arrived meanwhile is read.
      const timer = setInterval(() => setImmediate(() => { this.watch(patience); }), patience.interval).unref();
      this.watchdog = { timer, patience };
    }
    try {
      return await work();
    } catch (error) {
      if (breaksConnection(error)) this.drop(causeOf(error) instanceof DatabaseError);
      throw error;
    } finally {
      this.isBusy = false;
    }
  }

  /** Breaks the connection, and with it the statement, if the server stays silent. One timer serves all statements. */
  private watch(patience: Patience): void {
    const socket = this.session?.connection.stream;
    if (!socket || !this.isBusy) {
      clearInterval(this.watchdog?.timer);
      this.watchdog = undefined;
      return;
    }
    const progress = `${this.statements} ${socket.bytesRead}`;
    this.silence = progress === this.progress ? this.silence + patience.interval : 0;
    this.progress = progress;
    if (this.silence === 0 || !patience.isOver(this.silence)) return;
    socket.destroy(new Silence(`the database has not answered for ${this.silence / SECOND} s`));
  }

  /**
   * Closes the connection for good. That also ends a wait: the server notices that its client is gone, and pgbouncer
   * closes its own connection. A cancel request is not needed, and can crash pgbouncer before version 1.19.1.
   */
  close(): Promise<void> {
    return this.closed ??= this.end();
  }

  private async end(): Promise<void> {
    const limit = setTimeout(() => { this.drop(); }, SECOND);
    // After end(), node-postgres would leave a connect() pending forever.
    if (this.isConnected) await this.session?.end();
    clearTimeout(limit);
    this.drop();
  }

  private async open(host: ServerConfig, isOneOfMany: boolean): Promise<Session> {
    if (this.closed) throw new QueenError('the worker has stopped');
    const session = this.session = new Client(host) as Session;
    // The configuration may be that of the application's pool. This timeout would end each wait.
    session.connectionParameters.query_timeout = 0;
    session.binary = false;
    session.on('error', () => {
      if (this.session === session) this.drop();
    });
    session.on('notice', ({ code, message = '' }) => {
      if (code?.startsWith('01')) this.log.warn(message);
    });
    try {
      await session.connect();
      this.isConnected = true;
      if (isOneOfMany) await refuseStandby(session);
      await new ConsumerCalls(executorOf(session)).useReadCommitted(session.processID);
      const { identity } = this.config;
      if (identity) await new ClusterCalls(executorOf(session)).assume(identity, session.processID);
      this.executors.set(session, await ownExecutor(session));
      return session;
    } catch (error) {
      this.drop();
      throw error;
    }
  }

  /** The next statement gets a new connection. */
  renew(): void {
    this.stale = this.session;
  }

  /** After a failover. */
  moveTo(config: ServerConfig): void {
    if (config !== this.config) this.drop();
    this.config = config;
  }

  /**
   * Makes the statement that runs fail. The next one connects again. Without a goodbye, the server may take the worker
   * for dead.
   */
  private drop(saysGoodbye = false): void {
    if (saysGoodbye && this.isConnected) this.session?.connection.end();
    this.session?.connection.stream.destroy();
    this.session = undefined;
    this.isConnected = false;
  }
}
