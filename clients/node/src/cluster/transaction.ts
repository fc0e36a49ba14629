import { setTimeout as sleep } from 'node:timers/promises';
import type { ClientBase } from 'pg';
import { codeOf, QueenError, transactionEnded, translate } from '../errors';
import { QUEEN } from '../sql/calls';
import { routed } from '../sql/cluster';
import { ConsumerCalls } from '../sql/consumer';
import { executorOf, type Execute } from '../sql/database';
import type { Database } from '../sql/drivers';
import { ProducerCalls, type Sending } from '../sql/producer';
import { onClient } from '../sql/transactions';
import type { ClusterNode } from '../types';
import { locate } from './buckets';
import type { BucketMap } from './map';
import type { Member } from './member';

/** The transactions that handlers have begun on nodes. */
export const nodeTransactions = new WeakMap<object, NodeProducer>();

const refuse: Execute = () => Promise.reject(
  new QueenError('a transaction on a node can only enqueue and push; make this call on a Cluster', '0A000'));

/**
 * Sends within a transaction on a node, and so only what belongs there. A node's refusal would abort the transaction,
 * so what can be known is settled before the statement.
 */
class NodeProducer extends ProducerCalls {
  isOpen = true;

  constructor(private readonly map: BucketMap, readonly member: Member, private readonly client: ClientBase) {
    super(refuse, 'queen_cluster');
  }

  private readonly inTransaction: Execute = (statement) => {
    if (!this.isOpen) throw transactionEnded();
    return executorOf(this.client)(statement);
  };

  protected override async send(sending: Sending): Promise<string[]> {
    const { map, member } = this;
    const { queue, kind, partitions, statement } = sending;
    const buckets = await locate(sending, map.encoding, this.inTransaction);
    if (!member.queues.has(queue)) await this.declare(sending);
    const findForeign = () => partitions[buckets.findIndex((bucket) => map.owners[bucket] !== member)];
    if (findForeign() !== undefined) await map.refresh();
    const foreign = findForeign();
    if (foreign !== undefined) {
      const what = kind === 'work'
        ? 'a job with a key, a dedupKey or a delay' : `partition ${JSON.stringify(foreign)}`;
      throw new QueenError(`${what} of queue ${JSON.stringify(queue)} does not belong to ${member.name}, where this `
        + 'transaction is; send it through a Cluster, outside of the transaction, or through an outbox', 'QN005');
    }
    // The node checks a partition's bucket by itself, but not a job's.
    const epoch = kind === 'work' && buckets.length ? member.epoch : null;
    try {
      return await this.ids(statement(QUEEN, routed(queue, member.number, epoch)), this.inTransaction);
    } catch (error) {
      // For the handler's next attempt.
      if (codeOf(error) === 'QN005') await map.refresh();
      if (codeOf(error) === 'QN006') member.queues.delete(queue);
      throw error;
    }
  }

  private async declare({ queue, kind }: Sending): Promise<void> {
    try {
      const proxy = new ProducerCalls(this.map.proxy.execute, 'queen_cluster');
      if (this.map.trouble === undefined) {
        const limit = sleep(this.map.timing.nodeTimeout, undefined, { ref: false });
        await Promise.race([proxy.declareQueue(queue, kind, {}), limit]);
      }
    } catch (error) {
      // Without the proxy, the call still works if the queue exists.
      if (!codeOf(error).startsWith('08')) throw error;
    }
    this.member.queues.add(queue);
  }
}

/** What a handler gets to see of a node. */
export class HandlerNode implements ClusterNode {
  readonly number: number;
  // These have the password, which must not show where a handler logs its node.
  readonly #map: BucketMap;
  readonly #member: Member;

  constructor(map: BucketMap, member: Member) {
    this.number = member.number;
    this.#map = map;
    this.#member = member;
  }

  async transaction<T>(work: (transaction: ClientBase) => T | Promise<T>): Promise<T> {
    const client = await this.#member.connect();
    const producer = new NodeProducer(this.#map, this.#member, client);
    nodeTransactions.set(client, producer);
    return onClient(client, 'BEGIN ISOLATION LEVEL READ COMMITTED',
      () => Promise.resolve(client).then(work).finally(() => { producer.isOpen = false; }));
  }

  /** For children: the node itself would accept keys that another node looks after, and queues that others lack. */
  callsOnProxy(): ProducerCalls {
    return new ProducerCalls(this.#map.proxy.execute, 'queen_cluster');
  }

  /** For complete and ack, in a transaction that may be on the wrong server. */
  callsIn(transaction: Database, execute: Execute): ConsumerCalls {
    if (nodeTransactions.get(transaction)?.member === this.#member) return new ConsumerCalls(execute);
    return new ConsumerCalls((statement) => execute(statement).catch((error: unknown) => {
      const code = codeOf(translate(error, 'consumer'));
      // On a proxy that is no node, a consumer has no right to queen's own functions.
      if (!['QN005', '3F000', '42501'].includes(code)) throw error;
      throw new QueenError(`the transaction is not on node ${this.number}, which has the message${
        code === '42501' ? ', or its role is no consumer' : ''}; use node.transaction()`, 'QN005', error);
    }), this.number);
  }
}
