import { connect, type Socket } from 'node:net';
import { Client, DatabaseError, type ClientConfig } from 'pg';
import { MINUTE, SECOND } from '../duration';
import { QueenError } from '../errors';
import { ConsumerCalls } from '../sql/consumer';
import { executorOf, type Execute } from '../sql/database';
import type { Logger } from './options';

/** A connection whose other end has vanished would otherwise be waited for forever. */
const STATEMENT_LIMIT = 2 * MINUTE;
const CANCEL_REQUEST_CODE = 80877102;

/** What node-postgres has, but does not declare. */
type Session = Client & { processID: number; secretKey: number; connection: { stream: Socket } };

/** Is the connection gone? After a failover, a new one may also find the primary. */
export function breaksConnection(error: unknown): boolean {
  const cause = error instanceof QueenError ? error.cause : error;
  return !(cause instanceof DatabaseError) || cause.severity === 'FATAL' || /^(08|57P|25006)/.test(cause.code ?? '');
}

/** One connection, for one statement at a time. It is opened when it is needed, and again after it has broken. */
export class Connection {
  private session?: Session;
  private isConnected = false;
  private isPooled = false;
  private closed?: Promise<void>;
  private pending?: Promise<unknown>;

  constructor(private readonly config: ClientConfig, private readonly log: Logger) {}

  readonly execute: Execute = async (text, values) => {
    const limit = setTimeout(() => { this.drop(); }, STATEMENT_LIMIT);
    try {
      const statement = executorOf(this.session ?? await this.open())(text, values);
      this.pending = statement;
      return await statement;
    } catch (error) {
      if (breaksConnection(error)) this.drop();
      throw error;
    } finally {
      this.pending = undefined;
      clearTimeout(limit);
    }
  };

  /** Closes the connection for good, even while a statement runs. */
  close(): Promise<void> {
    return this.closed ??= this.end();
  }

  private async end(): Promise<void> {
    const { session, pending } = this;
    if (!session || !this.isConnected) {
      // After end(), node-postgres would leave a connect() pending forever.
      this.drop();
      return;
    }
    let limit;
    const patience = new Promise((resolve) => { limit = setTimeout(resolve, SECOND); });
    // A server notices that its client is gone, but behind a pooler, a wait would keep its server connection.
    const cancellation = pending && this.isPooled ? cancel(session) : undefined;
    await Promise.race([patience, Promise.allSettled([cancellation && pending])]);
    await Promise.race([patience, Promise.allSettled([session.end()])]);
    clearTimeout(limit);
    cancellation?.destroy();
    session.connection.stream.destroy();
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
      this.isPooled = !await new ConsumerCalls(executorOf(session)).useReadCommitted(session.processID);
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

/** Sends the protocol's request to cancel a statement. Unlike pg_cancel_backend, a pooler passes it on. */
function cancel({ host, port, processID, secretKey }: Session): Socket {
  const request = Buffer.alloc(16);
  [request.length, CANCEL_REQUEST_CODE, processID, secretKey].forEach((word, i) => request.writeInt32BE(word, 4 * i));
  const socket = host.startsWith('/') ? connect(`${host}/.s.PGSQL.${port}`) : connect(port, host);
  socket.on('error', () => undefined).write(request);
  return socket;
}
