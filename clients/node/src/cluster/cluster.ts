import type { PoolConfig } from 'pg';
import { checkOptions } from '../errors';
import { Queen } from '../queen';
import { clientConfig, executorOf, isDatabase, type Database } from '../sql/database';
import { ProducerCalls } from '../sql/producer';
import type { AnyQueues, Outbox } from '../types';
import { DEFAULT_TIMING } from '../worker/time';
import { BucketMap } from './map';
import { Router } from './router';
import { nodeTransactions } from './transaction';

const OUTBOX_JOB_OPTIONS = ['priority', 'delay', 'deliverAt', 'ttl', 'key', 'dedupKey', 'onDuplicate', 'headers'];

/** Sends jobs and messages straight to the nodes of a cluster. Each node commits its part of a call by itself. */
export class Cluster<Queues = AnyQueues> extends Queen<Queues> {
  /** @internal */
  readonly map: BucketMap;
  /** @internal */
  private readonly router: Router;

  /** @param proxy A URL or a configuration; the default is what the `PG…` variables say. Each node gets such a pool. */
  constructor(proxy?: string | PoolConfig) {
    if (isDatabase(proxy)) {
      throw new TypeError('a Cluster opens its own connections; pass a URL or a configuration, such as pool.options');
    }
    const map = new BucketMap(clientConfig(proxy), { ...DEFAULT_TIMING });
    const router = new Router(map);
    super(router);
    this.map = map;
    this.router = router;
  }

  /** Returns a client that sends within a handler's `node.transaction()`, and refuses what belongs to other nodes. */
  override using(transaction: Database): Queen<Queues> {
    if (!nodeTransactions.has(transaction)) {
      throw new TypeError("using() of a Cluster needs a handler's node.transaction(); on a proxy, use outbox()");
    }
    return super.using(transaction);
  }

  /** Stores messages in a transaction on a proxy, which forwards them after the commit. */
  outbox(transaction: Database): Outbox<Queues> {
    const calls = new ProducerCalls(executorOf(transaction), 'queen_cluster');
    return {
      async enqueue(queue, message, options = {}) {
        checkOptions(options, OUTBOX_JOB_OPTIONS);
        await calls.storeInOutbox('work', queue, message, options);
      },
      async push(queue, message, options = {}) {
        checkOptions(options, ['partition', 'headers']);
        await calls.storeInOutbox('log', queue, message, options);
      },
    };
  }

  /** Waits for the calls under way, and ends all connections. */
  override close(): Promise<void> {
    return this.router.close();
  }
}
