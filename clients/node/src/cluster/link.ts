import { Client, Pool, type PoolClient } from 'pg';
import { MINUTE, SECOND } from '../duration';
import { ignore, messageOf, QueenError, translate } from '../errors';
import { ClusterCalls } from '../sql/cluster';
import { executorOf, type Execute } from '../sql/database';
import { ownExecutor } from '../sql/prepared';
import { breaksConnection, type Session } from '../worker/connection';
import type { ServerConfig } from './address';

/** For a slow statement on a server that otherwise answers. A proxy has the same limit. */
const LONGEST_STATEMENT = MINUTE;

/** The server has not received the call, so another one may get it. */
export class Unsent extends QueenError {}

/** A pool of connections to one server, whose calls can all be ended at once if it hangs. */
export class Link {
  private readonly pool: Pool;
  private readonly sessions = new Set<Client>();
  private readonly waiting = new Set<(error: Error) => void>();
  private readonly executors = new WeakMap<object, Execute>();
  private stale = new WeakSet();
  private reason?: string;

  constructor(private readonly name: string, private readonly config: ServerConfig) {
    const { sessions } = this;
    // A pool does not tell of the connections that it is still opening.
    class Tracked extends Client {
      constructor() {
        super(config);
        sessions.add(this.on('error', ignore).on('end', () => sessions.delete(this)));
      }
    }
    this.pool = new Pool({ allowExitOnIdle: true, ...config, Client: Tracked }).on('error', ignore);
  }

  async connect(): Promise<PoolClient> {
    let giveUp: (error: Error) => void = ignore;
    try {
      const client = await new Promise<PoolClient>((resolve, reject) => {
        this.waiting.add(giveUp = reject);
        this.pool.connect().then(resolve, reject);
      });
      if (!this.executors.has(client)) await this.greet(client);
      if (!this.stale.has(client)) return client;
      client.release(true);
    } catch (error) {
      const { message, code, cause } = translate(error, 'producer');
      // A refused login keeps its code.
      const isRefusal = /^(28|3D|42|53|ERR_)/.test(code ?? '');
      throw new Unsent(`${this.name}: ${this.reason ?? message}`, isRefusal ? code : '08001', cause);
    } finally {
      this.waiting.delete(giveUp);
    }
    return this.connect();
  }

  private async greet(client: Client | PoolClient): Promise<void> {
    const { identity } = this.config;
    try {
      if (identity) await new ClusterCalls(executorOf(client)).assume(identity, (client as Session).processID);
      this.executors.set(client, await ownExecutor(client));
    } catch (error) {
      (client as PoolClient).release(true);
      throw error;
    }
  }

  /** Later calls get new connections. */
  renew(): void {
    this.stale = new WeakSet(this.sessions);
  }

  readonly execute: Execute = async (statement) => {
    const client = await this.connect();
    const limit = this.config.query_timeout || LONGEST_STATEMENT;
    const timer = setTimeout(() => { cut(client, `no answer for ${limit / SECOND} s`); }, limit);
    let isBroken = false;
    try {
      return await (this.executors.get(client) as Execute)(statement);
    } catch (error) {
      isBroken = breaksConnection(error);
      if (!isBroken || (error as QueenError).code === '25006') throw error;
      throw new QueenError(`${this.name}: ${messageOf(error)}; the call may have committed`, '08006', error);
    } finally {
      clearTimeout(timer);
      client.release(isBroken);
    }
  };

  /** Makes all calls fail, now and later. It waits for nothing, since the server may hang. */
  close(reason = 'the connection is closed'): void {
    if (this.reason !== undefined) return;
    this.reason = reason;
    for (const giveUp of this.waiting) giveUp(new Error(reason));
    void this.pool.end();
    // By then, the idle ones have said goodbye.
    setImmediate(() => { for (const session of this.sessions) cut(session, reason); });
  }
}

function cut(client: Client | PoolClient, reason: string): void {
  (client as Session).connection.stream.destroy(new Error(reason));
}
