/* eslint-disable prefer-rest-params -- a rest parameter would show in the types */
import { setTimeout as sleep } from 'node:timers/promises';
import type { PoolConfig } from 'pg';
import { checkDefaults, checked, kindOf, lastArgument } from './checks';
import { nodeTransactions } from './cluster/transaction';
import { checkCodec, peek, peekJob, sendSealed } from './codec';
import { clientConfig } from './config';
import { milliseconds, SECOND } from './duration';
import { encode, toJson, type Encoded } from './encoding';
import { QueenError } from './errors';
import type { FlowJob, ListStepsOptions, SignalOptions, SignalResult, StepInfo, WaitOptions } from './flow-types';
import { parse } from './json';
import { OwnPool } from './pool';
import { noteDuplicates, workerCodec } from './running';
import { bind, type Begin } from './sql/database';
import { isDatabase, type Database } from './sql/drivers';
import { checkedFlow, CRON_OPTIONS, JOB_OPTIONS, ProducerCalls, SHARED_JOB_OPTIONS } from './sql/producer';
import type {
  AnyQueues, CancelResult, Codec, CronOptions, EnqueueOptions, JobInfo, OptionsForMany, PushManyOptions, PushOptions,
  QueenOptions, QueueKind, QueueName, QueueOptions,
} from './types';

/** A Cluster gives up a statement after a minute. */
const LONGEST_WAIT = 30 * SECOND;

const SHARED_PUSH_OPTIONS = ['partition', 'headers'];
const PUSH_MANY_OPTIONS = [...SHARED_PUSH_OPTIONS, 'dedupKey', 'dedupWindow'];
const PUSH_OPTIONS = [...PUSH_MANY_OPTIONS, 'delay', 'deliverAt'];
const SIGNAL_OPTIONS = ['keep', 'missingOk'];

function checkArray(messages: unknown): void {
  if (!Array.isArray(messages)) throw new TypeError(`the messages must be an array, not ${kindOf(messages)}`);
}

/** @internal A configuration may have these options, too. */
export function optionsOf(options: QueenOptions, config?: unknown): QueenOptions {
  const inherited = Object(config) as QueenOptions;
  const { codec = inherited.codec, defaults = inherited.defaults, duplicates = inherited.duplicates } =
    checked(options, ['codec', 'defaults', 'duplicates']);
  checkDefaults(defaults);
  if (![undefined, 'job', 'flow'].includes(duplicates)) throw new TypeError("duplicates must be 'job' or 'flow'");
  return { codec: codec === null ? null : checkCodec(codec), duplicates };
}

/** Unlike a message, a signal cannot be bytes. */
const asSignal = (value: unknown): unknown => parse(toJson(value, 'the signal'));

function callsOn(database: Database, caller?: string): Begin<ProducerCalls> {
  const begin = bind(database, caller);
  // A node would accept a job whose key another node looks after, and create a queue that the others lack.
  const onNode = nodeTransactions.get(database);
  return (isDeferred) => onNode ?? new ProducerCalls(begin(isDeferred));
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
  /** @internal */
  private begin: Begin<ProducerCalls>;
  /** @internal It is a function, so that logging the client shows no key. */
  private readonly ownCodec: () => QueenOptions['codec'];
  /** @internal The calls under way that have a codec. The pool does not know those that still wait for it. */
  private pending?: Set<Promise<unknown>>;
  /** @internal */
  private readonly duplicates: QueenOptions['duplicates'];
  private ownPool?: OwnPool;

  /**
   * @param database The application's pool, client, ORM or transaction. With a URL or a configuration instead, or with
   * nothing (the `PG…` variables), the instance has a pool of its own.
   */
  constructor(database?: Database | string | PoolConfig | (PoolConfig & QueenOptions), options?: QueenOptions);
  /** @internal */
  constructor(calls: ProducerCalls, options: QueenOptions);
  constructor(database?: Database | string | PoolConfig | ProducerCalls, options: QueenOptions = {}) {
    const { codec, duplicates } = optionsOf(options, isDatabase(database) ? undefined : database);
    this.ownCodec = () => codec;
    this.duplicates = duplicates;
    if (database instanceof ProducerCalls) {
      this.begin = () => database;
    } else if (isDatabase(database)) {
      this.begin = callsOn(database);
    } else {
      this.ownPool = new OwnPool(clientConfig(database));
      const calls = new ProducerCalls(this.ownPool.execute);
      this.begin = () => calls;
    }
  }

  /**
   * Returns a client whose calls are part of this transaction. By default it has the same codec. A call before its
   * start or after its end throws (25P01; before Prisma 8, P2028), and so does one on a pool. That check costs one
   * statement for each transaction of Drizzle, Kysely or postgres.js, and for each call with TypeORM, an adapter, or a
   * client of node-postgres that lacks `getTransactionStatus`. Drizzle on node-postgres, postgres.js 3 and Kysely 0.27
   * let an ended transaction object run in its connection's next transaction, which is reliably detected only if queen
   * has used that object before.
   */
  using(transaction: Database, options: QueenOptions = {}): Queen<Queues> {
    const begin = callsOn(transaction, 'using()');
    const inherited = { codec: this.ownCodec(), duplicates: this.duplicates };
    const client = new Queen<Queues>(transaction, optionsOf(options, inherited));
    client.begin = begin;
    return client;
  }

  /**
   * Adds a job to a work queue, and returns its id. A Buffer is sent as bytes, and anything else as JSON. So a Date
   * arrives as a string, a nested Buffer as `{ type, data }`, and an undefined property not at all. Throws a TypeError
   * for an undefined message, NaN, an invalid Date, a Map, Set or plain Error, a cycle, and a string with a NUL or an
   * unpaired surrogate. A BigInt is sent as a number.
   */
  async enqueue<Name extends QueueName<Queues>>(
    queue: Name, message: Queues[Name], options: EnqueueOptions = {},
  ): Promise<string> {
    options = lastArgument(options, arguments[3]);
    const own = checked(options, JOB_OPTIONS);
    const ids = this.sendEncoded([message], (calls, encoded) => calls.enqueue(queue, encoded, own));
    return (await (own.dedupKey === undefined ? ids : noteDuplicates([message], ids)))[0] as string;
  }

  /** Adds jobs in one statement, all or none, and returns their ids in order. */
  async enqueueMany<Name extends QueueName<Queues>>(
    queue: Name, messages: readonly Queues[Name][], options: OptionsForMany<EnqueueOptions, Queues[Name]> = {},
  ): Promise<string[]> {
    options = lastArgument(options, arguments[3]);
    checkArray(messages);
    if (messages.length === 0) return [];
    if (typeof options !== 'function') {
      const shared = checked(options, SHARED_JOB_OPTIONS);
      return this.sendEncoded(messages, (calls, encoded) => calls.enqueue(queue, encoded, shared));
    }
    const each = messages.map((message, i) => checked(options(message, i), JOB_OPTIONS));
    const ids = this.sendEncoded(messages, (calls, encoded) => calls.enqueueEach(queue, encoded, each));
    return each.every(({ dedupKey }) => dedupKey === undefined) ? ids : noteDuplicates(messages, ids);
  }

  /** Adds jobs that need each other, all or none, and returns their ids in order; `''` for one that is not added. */
  async enqueueFlow(jobs: readonly FlowJob<Queues>[]): Promise<string[]> {
    lastArgument(undefined, arguments[1]);
    const own = checkedFlow(jobs);
    if (own.length === 0) return [];
    return this.sendEncoded(own.map(({ message }) => message),
      (calls, encoded) => calls.enqueueFlow(encoded, own, this.duplicates));
  }

  /** Appends a message to a partition of a log queue, and returns its id. */
  async push<Name extends QueueName<Queues>>(
    queue: Name, message: Queues[Name], options: PushOptions = {},
  ): Promise<string> {
    options = lastArgument(options, arguments[3]);
    const own = checked(options, PUSH_OPTIONS);
    return this.sendEncoded([message], (calls, [encoded]) => calls.push(queue, encoded as Encoded, own));
  }

  /** Appends messages in one statement, all or none, and returns their ids in order. */
  async pushMany<Name extends QueueName<Queues>>(
    queue: Name, messages: readonly Queues[Name][], options: OptionsForMany<PushManyOptions, Queues[Name]> = {},
  ): Promise<string[]> {
    options = lastArgument(options, arguments[3]);
    checkArray(messages);
    if (messages.length === 0) return [];
    const each = typeof options === 'function'
      ? messages.map((message, i) => checked(options(message, i), PUSH_MANY_OPTIONS))
      : Array<PushManyOptions>(messages.length).fill(checked(options, SHARED_PUSH_OPTIONS));
    return this.sendEncoded(messages, (calls, encoded) => calls.pushMany(queue, encoded, each));
  }

  /** Returns a job in any state, or null. A finished job is found only if its queue has `keep_finished`. */
  async getJob<Name extends QueueName<Queues>>(queue: Name, id: string): Promise<JobInfo<Queues[Name]> | null> {
    const job = await this.begin().getJob(queue, id);
    return job && await peekJob(this.codec(), job) as JobInfo<Queues[Name]>;
  }

  /** Like `getJob`, but first waits until the job has finished or is dead, by default for at most 30 seconds. */
  async waitJob<Name extends QueueName<Queues>>(
    queue: Name, id: string, options: WaitOptions = {},
  ): Promise<JobInfo<Queues[Name]> | null> {
    let left = milliseconds(checked(options, ['timeout']).timeout ?? LONGEST_WAIT);
    while (left > 0 && !await this.begin().waitJob(queue, id, Math.min(left, LONGEST_WAIT))) left -= LONGEST_WAIT;
    return this.getJob(queue, id);
  }

  /** Gives `value` to the job's `waitForSignal(name)`. It is kept if the job is not waiting yet. No job: 42704. */
  async signalJob(
    queue: QueueName<Queues>, id: string, name: string, value: unknown = null, options: SignalOptions = {},
  ): Promise<SignalResult> {
    const own = checked(lastArgument(options, arguments[5]), SIGNAL_OPTIONS);
    return this.sendEncoded([asSignal(value)], (calls, [sent]) => calls.signalJob(queue, id, name, sent?.json, own));
  }

  /** Like `signalJob`, for the job that holds this `dedupKey`. */
  async signalByKey(
    queue: QueueName<Queues>, dedupKey: string, name: string, value: unknown = null, options: SignalOptions = {},
  ): Promise<SignalResult> {
    const own = checked(lastArgument(options, arguments[5]), SIGNAL_OPTIONS);
    return this.sendEncoded([asSignal(value)],
      (calls, [sent]) => calls.signalByKey(queue, dedupKey, name, sent?.json, own));
  }

  /** Lets a dead job's step run again when the job is retried, and returns how many failures it has deleted. */
  async forgetFailure(queue: QueueName<Queues>, id: string, step: string): Promise<number> {
    return this.begin().forgetFailure(queue, id, step);
  }

  /** Returns a job's steps, then the jobs that they wait for, and then its dependents. */
  async listSteps(queue: QueueName<Queues>, id: string, options: ListStepsOptions = {}): Promise<StepInfo[]> {
    const steps = await this.begin().listSteps(queue, id, checked(options, ['step', 'only', 'maxRows', 'after']));
    return Promise.all(steps.map(async (step) => ({ ...step, result: await peek(this.codec(), step.result) })));
  }

  /** Cancels a job. If it is running, its handler's signal fires at the next heartbeat. */
  async cancelJob(queue: QueueName<Queues>, id: string, options: { force?: boolean } = {}): Promise<CancelResult> {
    return this.begin().cancelJob(queue, id, checked(options, ['force']).force ?? false);
  }

  /** Creates a queue if it is missing, and declares its options. What an admin has configured prevails. */
  async declareQueue(queue: QueueName<Queues>, kind: QueueKind, options: QueueOptions = {}): Promise<void> {
    await this.begin().declareQueue(queue, kind, options);
  }

  /** Creates or updates a cron rule, which the database runs. Every process may declare it at every start. */
  async declareCron<Name extends QueueName<Queues>>(
    queue: Name, name: string, cron: string, message: Queues[Name], options: CronOptions = {},
  ): Promise<void> {
    const own = checked(options, CRON_OPTIONS);
    await this.sendEncoded([message], (calls, [encoded]) => (
      untilInTime(() => calls.declareCron(queue, name, cron, encoded as Encoded, own))), () => this.begin(true));
  }

  /** Deletes a cron rule, and returns whether there was one. */
  async unscheduleCron(queue: QueueName<Queues>, name: string): Promise<boolean> {
    const calls = this.begin();
    return await untilInTime(() => calls.unscheduleCron(queue, name)) === 'cancelled';
  }

  /** Ends the instance's own pool. A pool of the application stays open. */
  async close(): Promise<void> {
    const pool = this.ownPool;
    this.ownPool = undefined;
    if (this.pending?.size) await Promise.allSettled(this.pending);
    await pool?.end();
  }

  /** @internal */
  private codec(): Codec | undefined {
    const own = this.ownCodec();
    return own === null ? undefined : own ?? workerCodec.getStore();
  }

  /** @internal */
  protected sendEncoded<T>(
    messages: readonly unknown[], send: (calls: ProducerCalls, encoded: Encoded[]) => Promise<T>, begin = this.begin,
  ): Promise<T> {
    const codec = this.codec();
    const plain = [...messages].map(encode);
    if (!codec) return send(begin(), plain);
    const call = sendSealed(codec, plain, begin, send);
    (this.pending ??= new Set()).add(call);
    return call.finally(() => this.pending?.delete(call));
  }
}
