import { ConsumerCalls } from '../sql/consumer';
import { bind, type Begin, type Execute } from '../sql/database';
import type { Database } from '../sql/drivers';
import type { ProducerCalls } from '../sql/producer';
import { openerOf, type Open, type Opener } from '../sql/transactions';
import type { TestEvents } from '../test-events';
import type { ClusterNode, Codec, QueueOptions } from '../types';

/** A queue with its handler, and what the worker knows about it. Each node of a cluster has a shallow copy. */
export interface Source {
  readonly queue: string;
  /** Undefined for a work queue. */
  readonly group?: string;
  readonly start: string;
  /** Undefined for a handler of single messages. */
  readonly batchSize?: number;
  /** Undefined unless a batch may have several partitions. */
  readonly maxPartitions?: number;
  readonly concurrency: number;
  readonly timeout?: number;
  readonly codec?: Codec;
  readonly parse?: (message: unknown) => unknown;
  readonly queueOptions: QueueOptions;
  /** What opens the transaction in which the handler runs. */
  readonly transaction?: unknown;
  /** The transaction of a test helper, and what opens a savepoint in it. No other connection would see its jobs. */
  readonly test?: { transaction: Database; open: Open; events: TestEvents };
  readonly handler: (call: { deliveries: readonly unknown[]; signal: AbortSignal }, transaction?: Database) => unknown;
  readonly node?: ClusterNode & {
    /** The calls fail if the transaction is on another server. */
    callsIn?(transaction: Database, execute: Execute): ConsumerCalls;
    callsOnProxy?(): ProducerCalls;
  };

  /** The slots of its handlers, on all nodes. */
  readonly load: { occupied: number };
  /** The last error in taking from it that was logged. */
  trouble?: string;
  /** How many messages of a partition the handler can be expected to finish in one turn. */
  leaseSize: number;
  /** The run that has each partition, until its handler ends. */
  readonly partitions: Map<string, object>;
  /** For partitions that were given back after a failed batch, the last offset that may have caused that. */
  readonly suspects: Map<string, number>;
}

export function callsIn(transaction: Database, caller: string, { node }: Source): Begin<ConsumerCalls> {
  const begin = bind(transaction, caller);
  return (isDeferred) => {
    const execute = begin(isDeferred);
    return node?.callsIn?.(transaction, execute) ?? new ConsumerCalls(execute);
  };
}

export function openerIn({ node, test }: Source, using: unknown, option: string): Opener {
  if (using === 'node' && !node) throw new TypeError('only a worker with the option cluster has nodes');
  if (test && using === test.transaction) return test.open;
  const open = openerOf(using === 'node' ? node : using, option);
  return test?.open ?? open;
}
