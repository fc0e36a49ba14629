/** Helpers for an application's tests. They work inside a transaction that rolls back. */
import './bundle';
import { AssertionError } from 'node:assert';
import { AsyncResource } from 'node:async_hooks';
import { inspect } from 'node:util';
import { Client, type ClientBase, type ClientConfig, type Pool } from 'pg';
import { checked, checkOptions, textOf, warnOnce } from './checks';
import { isEnvelope, peek, peekJob } from './codec';
import { clientConfig } from './config';
import { toJson } from './encoding';
import { ignore } from './errors';
import { typeField } from './job-type';
import { parse, stringify } from './json';
import { optionsOf } from './queen';
import { Retry } from './signals';
import { AdminCalls } from './sql/admin';
import { executorOf, type Execute } from './sql/database';
import { isDatabase, type Database } from './sql/drivers';
import { ProducerCalls } from './sql/producer';
import { sql } from './sql/statement';
import type { Open } from './sql/transactions';
import { TestEvents } from './test-events';
import type { ClusterNode, JobInfo, QueenOptions } from './types';
import { declarationOf, errorOf } from './worker/declaration';
import { groupIntoRuns } from './worker/grouping';
import { JobLease, PartitionLease, type Lease } from './worker/lease';
import { encodeReport, WorkerCalls } from './worker/protocol';
import type { Source } from './worker/source';
import { verdictFor } from './worker/verdicts';
import type { Worker } from './worker/worker';

/** Runs `test` in a transaction of node-postgres, and rolls that back. */
export async function withRollback<T>(
  database: Pool | ClientConfig | string | undefined, test: (transaction: ClientBase) => T | Promise<T>,
): Promise<T> {
  if (isDatabase(database) && typeof database.connect !== 'function') {
    throw new TypeError('withRollback needs a Pool of node-postgres; with an ORM, roll back its own transaction');
  }
  const pooled = isDatabase(database) ? await database.connect() : undefined;
  const own = pooled ? undefined : new Client(clientConfig(database as ClientConfig | string | undefined));
  const client = pooled ?? own as Client;
  await own?.connect();
  try {
    await client.query('BEGIN ISOLATION LEVEL READ COMMITTED');
    return await test(client);
  } finally {
    await client.query('ROLLBACK').finally(() => {
      pooled?.release();
      return own?.end();
    });
  }
}

/** The operator `@>` of jsonb, for messages that the server cannot read. */
function contains(whole: unknown, part: unknown): boolean {
  if (typeof part !== 'object' || part === null) return whole === part;
  if (Array.isArray(part)) return Array.isArray(whole) && part.every((one) => whole.some((own) => contains(own, one)));
  if (typeof whole !== 'object' || whole === null || Array.isArray(whole) || Buffer.isBuffer(whole)) return false;
  return Object.entries(part).every(([name, value]) => contains((whole as Record<string, unknown>)[name], value));
}

export interface SearchOptions extends QueenOptions {
  /** Only jobs of this type. */
  type?: string;
}

/** A message for the assertion may stand in their place, as in node:assert. */
const searchOf = (options: SearchOptions) => (typeof options === 'object' ? checked(options, ['codec', 'type']) : {});

/** The jobs that are ready, scheduled, retrying or waiting, and whose messages contain `containing` (like `@>`). */
export async function enqueuedJobs(
  transaction: Database, queue: string, containing?: unknown, options: SearchOptions = {},
): Promise<JobInfo[]> {
  const json = containing === undefined ? undefined : toJson(containing, 'the expected message');
  const { type, ...rest } = searchOf(options);
  const { codec } = optionsOf(rest);
  const waiting = await new AdminCalls(executorOf(transaction)).waitingJobs(queue, codec ? undefined : json);
  const stored = type === undefined ? waiting : waiting.filter((job) => job.type === textOf(type));
  if (!codec) return stored;
  const jobs = await Promise.all(stored.map((job) => peekJob(codec, job)));
  if (json === undefined) return jobs;
  const part = parse(json);
  return jobs.filter(({ message }) => contains(message, part) || (Array.isArray(message) && message.includes(part)));
}

function expectation(queue: string, containing: unknown, { type }: SearchOptions): string {
  const place = `${type === undefined ? '' : `of type ${inspect(type)} `}in queue "${queue}"`;
  return containing === undefined ? place : `${place} that contains ${inspect(containing, { depth: 5 })}`;
}

const messagesOf = (jobs: JobInfo[]) => inspect(
  jobs.map(({ type, message }) => (type === undefined ? message : { type, message })),
  { depth: 5, maxArrayLength: 20 });

/** Asserts that such a job waits, and returns the first. */
export async function assertEnqueued(
  transaction: Database, queue: string, containing?: unknown, options: SearchOptions = {},
): Promise<JobInfo> {
  const [job] = await enqueuedJobs(transaction, queue, containing, options);
  if (job) return job;
  const found = messagesOf(await enqueuedJobs(transaction, queue, undefined, { codec: options.codec }));
  const message = `expected a job ${expectation(queue, containing, options)}, but found ${found}`;
  throw new AssertionError({ message });
}

export async function assertNotEnqueued(
  transaction: Database, queue: string, containing?: unknown, options: SearchOptions = {},
): Promise<void> {
  const jobs = await enqueuedJobs(transaction, queue, containing, options);
  if (jobs.length === 0 && containing !== undefined) {
    const all = await enqueuedJobs(transaction, queue, undefined, options);
    if (all.some(({ message }) => isEnvelope(message))) warnOnce(`searching queue "${queue}" needs its codec`);
  }
  if (jobs.length === 0) return;
  const found = messagesOf(jobs);
  const message = `expected no job ${expectation(queue, containing, options)}, but found ${found}`;
  throw new AssertionError({ message });
}

export interface RunJobsOptions {
  /** Only these of the worker's queues. */
  queues?: string[];
  /** First ends the delays, the sleeps and the timeouts of signals that have begun. This needs the admin right. */
  scheduled?: boolean;
  /** Whether to rethrow what a handler throws. The default is true. */
  throwErrors?: boolean;
  /** Cancels each job that comes to this step or wait, unless that is saved or has ended. */
  cancelAt?: string;
  /** Times out this wait, or fails each attempt of this step as if its work had stopped at its limit. */
  timeOut?: string;
}

export interface JobReport {
  queue: string;
  id: string;
  type?: string;
  /** Only a log's message has one. */
  group?: string;
  message: unknown;
  outcome: 'completed' | 'failed' | 'dead' | 'postponed' | 'waiting' | 'cancelled';
  result?: unknown;
  error?: string;
}

/**
 * Runs the worker's handlers and middleware on the jobs and events that are ready, and on those that the handlers add
 * in the transaction. Each job runs once, and again after each wait that ends. The worker need not be started.
 * `job.transaction`, the option `transaction` and `job.node.transaction` hand over a savepoint of this transaction.
 */
export async function runJobs<Queues>(
  transaction: Database, worker: Worker<Queues>, options: RunJobsOptions = {},
): Promise<JobReport[]> {
  checkOptions(options, ['queues', 'scheduled', 'throwErrors', 'cancelAt', 'timeOut'], warnOnce);
  const { queues, scheduled, throwErrors = true, cancelAt, timeOut } = options;
  const execute = executorOf(transaction);
  const calls = new WorkerCalls(execute, { worker: null });
  const admin = new AdminCalls(execute);
  const events = new TestEvents(admin, new ProducerCalls(execute), cancelAt, timeOut);
  const { middleware, log, failures, sources: own } = worker.settingsFor({ queues });
  const node = nodeWithin(transaction);
  const test = { transaction, open: oneByOne((work) => node.transaction(work)), events };
  const sources = own.map((source) => ({ ...source, node, test, suspects: new Map<string, number>() }));
  if (sources.length === 0) warnOnce('runJobs has no handler to run');

  const logs = sources.filter(({ group }) => group !== undefined);
  if (logs.length) await calls.declare(declarationOf(logs), {});
  for (const { queue } of scheduled ? sources.filter(({ group }) => group === undefined) : []) {
    for (const job of await admin.waitingJobs(queue, undefined, true)) await admin.runJob(queue, job.id);
  }

  const context = { middleware, log, isStopping: false, scope: new AsyncResource('QueenWorker') };
  const reports = new Map<Lease, JobReport[]>();
  // What will run again stays delivered until the end, or without a delay it would run forever.
  const unfinished: Lease[] = [];
  let thrown: { error: unknown } | undefined;
  for (let before = -1; before < reports.size && !thrown;) {
    before = reports.size;
    for (const source of sources) {
      if (source.group === undefined) await events.reachWaits(source.queue);
      const leases = await take(calls, source, execute);
      // The handler may change its messages.
      const messages = leases.map(copyMessages);
      for (const run of groupIntoRuns(context, leases)) {
        do await run.start(); while (run.takeSettled());
      }
      thrown = throwErrors ? leases.find(hasThrownError)?.thrown : undefined;
      const keep = (error: unknown) => { thrown ??= { error }; };
      await failRolledBack(calls, leases).catch(keep);
      for (const [i, lease] of leases.entries()) {
        reports.set(lease, await reportsOf(lease, messages[i] as unknown[], events.cancelled));
        failures.note(lease);
      }
      await record(calls, leases.filter((lease) => !lease.isLost && !isUnfinished(lease)), reports).catch(keep);
      unfinished.push(...leases.filter(isUnfinished));
      if (thrown) break;
    }
  }
  try {
    // A declaration may lock its queue until the test ends, so it is made only where it decides on a retry.
    const failing = sources.filter(
      (source) => unfinished.some((lease) => lease.source === source && lease.verdict.outcome === 'retry'));
    if (failing.length) await calls.declare(declarationOf(failing), {});
    await record(calls, unfinished, reports);
  } catch (error) {
    // If the handler's error has aborted the transaction, that error says more.
    thrown ??= { error };
  }
  if (thrown) throw thrown.error;
  events.check();
  return [...reports.values()].flat();
}

/** Takes what one call of the handler gets, or in a log of each partition that much. */
async function take(calls: WorkerCalls, source: Source, execute: Execute): Promise<Lease[]> {
  const { group, batchSize = 1, maxPartitions = 1 } = source;
  const { deliveries = [], problems } = await (
    group === undefined ? calls.take(source, batchSize) : calls.take(source, maxPartitions, batchSize));
  if (problems?.[0]) throw errorOf(problems[0]);
  return deliveries.map((taken) => (
    'id' in taken ? new JobLease(source, taken, execute) : new PartitionLease(source, taken, execute)));
}

function copyMessages(lease: Lease): unknown[] {
  const messages = lease instanceof JobLease ? [lease.message()] : lease.taken.ids.map((_, i) => lease.message(i));
  return messages.map((one) => (Buffer.isBuffer(one) ? one : parse(stringify(one) as string)));
}

/** After `complete(tx)` or `ack(tx)`, only that commit counts. If it has rolled back, the lease is still held. */
async function failRolledBack(calls: WorkerCalls, leases: Lease[]): Promise<void> {
  for (const lease of leases) {
    if (!lease.maybeCompleted || lease.isLost || lease.verdict.outcome !== 'complete') continue;
    const id = lease instanceof JobLease ? lease.taken.id : undefined;
    const { answers } = await calls.report([encodeReport({ id, lease: lease.taken.lease, outcome: 'extend' })]);
    if (answers[0]?.status !== 'held') continue;
    lease.verdict = verdictFor('retry', 'its handler has completed it in a transaction that did not commit');
    if (lease instanceof PartitionLease) lease.done = 0;
  }
}

/** The death of a job is recorded at once if others may go on after it, and that of an event always. */
function isUnfinished(lease: Lease): boolean {
  const { verdict: { outcome }, taken } = lease;
  const dies = outcome === 'fail' || (outcome === 'retry' && taken.is_last);
  if (outcome === 'complete') return false;
  if (lease instanceof JobLease) return !lease.isWaiting && !(dies && lease.taken.is_needed);
  return !dies && !(outcome === 'requeue' && lease.done > 0);
}

function hasThrownError({ thrown, verdict: { outcome } }: Lease): boolean {
  return thrown !== undefined && outcome !== 'postpone' && !(thrown.error instanceof Retry);
}

/** Reports the outcomes, and corrects the reports where the server decides otherwise than the handler. */
async function record(calls: WorkerCalls, leases: Lease[], reports: Map<Lease, JobReport[]>): Promise<void> {
  if (leases.length === 0) return;
  const { answers } = await calls.report(leases.map((lease) => lease.outcome()));
  answers.forEach(({ status, error }, i) => {
    // The verdict is about the lease's last message.
    const report = reports.get(leases[i] as Lease)?.at(-1);
    if (!report) return;
    if (status === 'dead' || status === 'cancelled') report.outcome = status;
    if (status === 'retrying') report.outcome = 'failed';
    if (error !== undefined) report.error = error;
  });
}

/** Lets handlers that are written for a cluster run on the one server of a test. */
function nodeWithin(transaction: Database): ClusterNode {
  const execute = executorOf(transaction);
  return {
    number: 0,
    async transaction(work) {
      await execute(sql`SAVEPOINT queen_node`);
      try {
        const result = await work(transaction as ClientBase);
        await execute(sql`RELEASE queen_node`);
        return result;
      } catch (error) {
        await execute(sql`ROLLBACK TO queen_node`);
        throw error;
      }
    },
  };
}

/** The savepoints of steps that run side by side would end each other. */
function oneByOne(open: Open): Open {
  let last: Promise<unknown> = Promise.resolve();
  return (work) => last = last.catch(ignore).then(() => open(work));
}

const OUTCOMES = {
  complete: 'completed', retry: 'failed', fail: 'dead', postpone: 'postponed', requeue: 'failed', interrupt: 'failed',
} as const;

async function reportsOf(lease: Lease, messages: unknown[], cancelled: Set<string>): Promise<JobReport[]> {
  const { source: { queue, group, codec }, verdict: { outcome, result, error } } = lease;
  const ending = { outcome: OUTCOMES[outcome], ...(error !== undefined && outcome !== 'postpone' && { error }) };
  if (lease instanceof PartitionLease) {
    const { done, taken: { ids } } = lease;
    return Promise.all(ids.slice(0, outcome === 'requeue' ? done : done + 1).map(async (id, i) => ({
      queue, id, group, message: await peek(codec, messages[i]),
      ...i < done ? { outcome: 'completed' as const } : ending,
    })));
  }
  const { id, headers, type } = lease.taken;
  const isRemoved = cancelled.has(id) && lease.abort.reason?.kind === 'lost';
  const isCancelled = isRemoved || (lease.isCancelled && outcome === 'complete');
  return [{
    queue, id, ...typeField(headers ?? { queen_type: type }), message: await peek(codec, messages[0]),
    ...isCancelled ? { outcome: 'cancelled' } : ending,
    ...(lease.isWaiting && { outcome: 'waiting' }),
    ...(result !== undefined && !isCancelled && { result: await peek(codec, parse(result)) }),
  }];
}
