import { ConsumerCalls } from '../sql/consumer';
import { bind, type Begin, type Execute } from '../sql/database';
import type { Database } from '../sql/drivers';
import type { ProducerCalls } from '../sql/producer';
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
  readonly handler: (call: { deliveries: readonly unknown[]; signal: AbortSignal }) => unknown;
  readonly node?: ClusterNode & {
    /** The calls fail if the transaction is on another server. */
    callsIn?(transaction: Database, execute: Execute): ConsumerCalls;
    callsOnProxy?(): ProducerCalls;
  };

  /** It may have messages. */
  isReady: boolean;
  /** The last statement asked for many jobs, and got them all. */
  hasBacklog: boolean;
  /** The slots of its handlers that run, and those that statements under way may fill, on all nodes. */
  readonly load: { occupied: number };
  lastTurn: number;
  failures: number;
  resumeAt: number;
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
