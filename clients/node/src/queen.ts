import { setTimeout as sleep } from 'node:timers/promises';
import type { PoolConfig } from 'pg';
import { nodeTransactions } from './cluster/transaction';
import { checkOptions, QueenError } from './errors';
import { createPool } from './hosts';
import { clientConfig, executorOf, isDatabase, type Database } from './sql/database';
import { CRON_OPTIONS, ProducerCalls } from './sql/producer';
import type {
  AnyQueues, CancelResult, CronOptions, EnqueueOptions, JobInfo, OptionsForMany, PushManyOptions, PushOptions,
  QueueKind, QueueName, QueueOptions,
} from './types';

const SHARED_JOB_OPTIONS = ['priority', 'delay', 'deliverAt', 'ttl', 'key', 'onDuplicate', 'maxAttempts', 'headers'];
const JOB_OPTIONS = [...SHARED_JOB_OPTIONS, 'dedupKey'];
const SHARED_PUSH_OPTIONS = ['partition', 'headers'];
const PUSH_MANY_OPTIONS = [...SHARED_PUSH_OPTIONS, 'dedupKey'];
const PUSH_OPTIONS = [...PUSH_MANY_OPTIONS, 'delay', 'deliverAt'];

function checked<Options extends object>(options: Options, known: string[]): Options {
  checkOptions(options, known);
  return options;
}

/** A cron rule cannot be changed at the moment when its message is delivered. */
async function untilInTime(call: () => Promise<string>): Promise<string> {
  for (let tries = 0; tries < 200; tries++) {
    const verdict = await call();
    if (verdict !== 'too_late') return verdict;
    await sleep(50);
  }
  throw new QueenError('the cron rule is being delivered; try again');
}

/** Sends jobs and messages. `Queues` maps the name of each queue to the type of its messages. */
export class Queen<Queues = AnyQueues> {
  private readonly calls: ProducerCalls;
  private ownPool?: ReturnType<typeof createPool>;

  /**
   * @param database The application's pool, client, Knex or Prisma. With a URL or a configuration instead, or with
   * nothing (the `PG…` variables), the instance has a pool of its own.
   */
  constructor(database?: Database | string | PoolConfig);
  /** @internal */
  constructor(calls: ProducerCalls);
  constructor(database?: Database | string | PoolConfig | ProducerCalls) {
    if (database instanceof ProducerCalls) {
      this.calls = database;
      return;
    }
    if (!isDatabase(database)) database = this.ownPool = createPool(clientConfig(database));
    // A node would accept a job whose key another node looks after, and create a queue that the others lack.
    this.calls = nodeTransactions.get(database) ?? new ProducerCalls(executorOf(database));
  }

  /** Returns a client whose calls are part of this transaction. */
  using(transaction: Database): Queen<Queues> {
    // The constructor would take anything else for a configuration, and send outside of the transaction.
    if (!isDatabase(transaction)) throw new TypeError('using() needs a client or transaction of pg, Knex or Prisma');
    return new Queen(transaction);
  }

  /** Adds a job to a work queue, and returns its id. A Buffer is sent as bytes, and anything else as JSON. */
  async enqueue<Name extends QueueName<Queues>>(
    queue: Name, message: Queues[Name], options: EnqueueOptions = {},
  ): Promise<string> {
    return (await this.calls.enqueue(queue, [message], checked(options, JOB_OPTIONS)))[0] as string;
  }

  /** Adds jobs in one statement, all or none, and returns their ids in order. */
  async enqueueMany<Name extends QueueName<Queues>>(
    queue: Name, messages: readonly Queues[Name][], options: OptionsForMany<EnqueueOptions, Queues[Name]> = {},
  ): Promise<string[]> {
    if (messages.length === 0) return [];
    if (typeof options !== 'function') return this.calls.enqueue(queue, messages, checked(options, SHARED_JOB_OPTIONS));
    const each = messages.map((message, i) => checked(options(message, i), JOB_OPTIONS));
    return this.calls.enqueueEach(queue, messages, each);
  }

  /** Appends a message to a partition of a log queue, and returns its id. */
  async push<Name extends QueueName<Queues>>(
    queue: Name, message: Queues[Name], options: PushOptions = {},
  ): Promise<string> {
    return this.calls.push(queue, message, checked(options, PUSH_OPTIONS));
  }

  /** Appends messages in one statement, all or none, and returns their ids in order. */
  async pushMany<Name extends QueueName<Queues>>(
    queue: Name, messages: readonly Queues[Name][], options: OptionsForMany<PushManyOptions, Queues[Name]> = {},
  ): Promise<string[]> {
    if (messages.length === 0) return [];
    return this.calls.pushMany(queue, messages, messages.map((message, i) => (typeof options === 'function'
      ? checked(options(message, i), PUSH_MANY_OPTIONS)
      : checked(options, SHARED_PUSH_OPTIONS))));
  }

  /** Returns a job in any state, or null. A finished job is found only if its queue has `keep_finished`. */
  async getJob<Name extends QueueName<Queues>>(queue: Name, id: string): Promise<JobInfo<Queues[Name]> | null> {
    return await this.calls.getJob(queue, id) as JobInfo<Queues[Name]> | null;
  }

  /** Cancels a job. If it is running, its handler's signal fires at the next heartbeat. */
  async cancelJob(queue: QueueName<Queues>, id: string, options: { force?: boolean } = {}): Promise<CancelResult> {
    return this.calls.cancelJob(queue, id, checked(options, ['force']).force ?? false);
  }

  /** Creates a queue if it is missing, and declares its options. What an admin has configured prevails. */
  async declareQueue(queue: QueueName<Queues>, kind: QueueKind, options: QueueOptions = {}): Promise<void> {
    await this.calls.declareQueue(queue, kind, options);
  }

  /** Creates or updates a cron rule, which the database runs. Every process may declare it at every start. */
  async declareCron<Name extends QueueName<Queues>>(
    queue: Name, name: string, cron: string, message: Queues[Name], options: CronOptions = {},
  ): Promise<void> {
    checkOptions(options, CRON_OPTIONS);
    await untilInTime(() => this.calls.declareCron(queue, name, cron, message, options));
  }

  /** Deletes a cron rule, and returns whether there was one. */
  async unscheduleCron(queue: QueueName<Queues>, name: string): Promise<boolean> {
    return await untilInTime(() => this.calls.unscheduleCron(queue, name)) === 'cancelled';
  }

  /** Ends the instance's own pool. A pool of the application stays open. */
  async close(): Promise<void> {
    const pool = this.ownPool;
    this.ownPool = undefined;
    await pool?.end();
  }
}
