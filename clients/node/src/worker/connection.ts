import type { Socket } from 'node:net';
import { Client, DatabaseError, type ClientConfig } from 'pg';
import { MINUTE, SECOND } from '../duration';
import { QueenError } from '../errors';
import { ConsumerCalls } from '../sql/consumer';
import { executorOf, type Execute } from '../sql/database';
import type { Logger } from './options';

/** A connection whose other end has vanished would otherwise be waited for forever. */
const STATEMENT_LIMIT = 2 * MINUTE;

/** What node-postgres has, but does not declare. */
type Session = Client & { processID: number; connection: { stream: Socket } };

/** Is the connection gone? After a failover, a new one may also find the primary. */
export function breaksConnection(error: unknown): boolean {
  const cause = error instanceof QueenError ? error.cause : error;
  return !(cause instanceof DatabaseError) || cause.severity === 'FATAL' || /^(08|57P|25006)/.test(cause.code ?? '');
}

/** One connection, for one statement at a time. It is opened when it is needed, and again after it has broken. */
export class Connection {
  private session?: Session;
  private isConnected = false;
  private closed?: Promise<void>;

  constructor(private readonly config: ClientConfig, private readonly log: Logger) {}

  readonly execute: Execute = async (text, values) => {
    const limit = setTimeout(() => { this.drop(); }, STATEMENT_LIMIT);
    try {
      return await executorOf(this.session ?? await this.open())(text, values);
    } catch (error) {
      if (breaksConnection(error)) this.drop();
      throw error;
    } finally {
      clearTimeout(limit);
    }
  };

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

  private async open(): Promise<Session> {
    if (this.closed) throw new QueenError('the worker has stopped');
    const session = this.session = new Client(this.config) as Session;
    session.on('error', () => {
      if (this.session === session) this.drop();
    });
    session.on('notice', ({ code, message = '' }) => {
      if (code?.startsWith('01')) this.log.warn(message);
    });
    try {
      await session.connect();
      this.isConnected = true;
      await new ConsumerCalls(executorOf(session)).useReadCommitted(session.processID);
      return session;
    } catch (error) {
      this.drop();
      throw error;
    }
  }

  private drop(): void {
    this.session?.connection.stream.destroy();
    this.session = undefined;
    this.isConnected = false;
  }
}
