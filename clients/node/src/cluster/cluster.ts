import type { PoolConfig } from 'pg';
import { checked } from '../checks';
import { clientConfig } from '../config';
import type { Encoded } from '../encoding';
import { optionsOf, Queen } from '../queen';
import { bind } from '../sql/database';
import { isDatabase, type Database } from '../sql/drivers';
import { ProducerCalls } from '../sql/producer';
import type { AnyQueues, Outbox, QueenOptions, QueueKind } from '../types';
import { DEFAULT_TIMING } from '../worker/time';
import { BucketMap } from './map';
import { Router } from './router';
import { nodeTransactions } from './transaction';

const OUTBOX_JOB_OPTIONS = [
  'priority', 'delay', 'deliverAt', 'ttl', 'key', 'dedupKey', 'onDuplicate', 'headers', 'type',
];

/** Sends jobs and messages straight to the nodes of a cluster. Each node commits its part of a call by itself. */
export class Cluster<Queues = AnyQueues> extends Queen<Queues> {
  /** @internal */
  readonly map: BucketMap;
  /** @internal */
  private readonly router: Router;

  /** @param proxy A URL or a configuration; the default is what the `PG…` variables say. Each node gets such a pool. */
  constructor(proxy?: string | PoolConfig | (PoolConfig & QueenOptions), options: QueenOptions = {}) {
    if (isDatabase(proxy)) {
      throw new TypeError('a Cluster opens its own connections; pass a URL or a configuration, such as pool.options');
    }
    const map = new BucketMap(clientConfig(proxy), { ...DEFAULT_TIMING });
    const router = new Router(map);
    super(router, optionsOf(options, proxy));
    this.map = map;
    this.router = router;
  }

  /** Returns a client that sends within a handler's `node.transaction()`, and refuses what belongs to other nodes. */
  override using(transaction: Database, options?: QueenOptions): Queen<Queues> {
    if (!nodeTransactions.has(transaction)) {
      throw new TypeError("using() of a Cluster needs a handler's node.transaction(); on a proxy, use outbox()");
    }
    return super.using(transaction, options);
  }

  /** Stores messages in a transaction on a proxy, which forwards them after the commit. */
  outbox(transaction: Database): Outbox<Queues> {
    const begin = bind(transaction, 'outbox()');
    const store = (kind: QueueKind, known: string[]) => async (queue: string, message: unknown, options = {}) => {
      const own = checked(options, known);
      await this.sendEncoded([message], (calls, [encoded]) => calls.storeInOutbox(kind, queue, encoded as Encoded, own),
        (isDeferred) => new ProducerCalls(begin(isDeferred), 'queen_cluster'));
    };
    return { enqueue: store('work', OUTBOX_JOB_OPTIONS), push: store('log', ['partition', 'headers']) };
  }

  /** Waits for the calls under way, and ends all connections. */
  override async close(): Promise<void> {
    await super.close();
    await this.router.close();
  }
}
