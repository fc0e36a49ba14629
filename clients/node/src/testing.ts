/** Helpers for an application's tests. They work inside a transaction that rolls back. */
import './bundle';
import { AssertionError } from 'node:assert';
import { AsyncResource } from 'node:async_hooks';
import { inspect } from 'node:util';
import { Client, type ClientBase, type ClientConfig, type Pool } from 'pg';
import { checked, checkOptions, textOf, warnOnce } from './checks';
import { isEnvelope, peek, peekJob } from './codec';
import { clientConfig } from './config';
import { decode, toJson } from './encoding';
import { ignore } from './errors';
import { typeField } from './job-type';
import { parse, stringify } from './json';
import { optionsOf } from './queen';
import { Retry } from './signals';
import { AdminCalls } from './sql/admin';
import { executorOf } from './sql/database';
import { isDatabase, type Database } from './sql/drivers';
import { sql } from './sql/statement';
import type { Open } from './sql/transactions';
import type { ClusterNode, JobInfo, QueenOptions } from './types';
import { declarationOf, errorOf } from './worker/declaration';
import { JobLease } from './worker/lease';
import { WorkerCalls, type TakenJob } from './worker/protocol';
import { JobRun } from './worker/run';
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
}

export interface JobReport {
  queue: string;
  id: string;
  type?: string;
  message: unknown;
  outcome: 'completed' | 'failed' | 'dead' | 'postponed' | 'waiting';
  result?: unknown;
  error?: string;
}

/**
 * Runs the worker's handlers and middleware on the jobs that are ready, and on those that the handlers enqueue in the
 * transaction. Each job runs once, and again after each wait that ends. The worker need not be started.
 * `job.transaction`, the option `transaction` and `job.node.transaction` hand over a savepoint of this transaction.
 */
export async function runJobs<Queues>(
  transaction: Database, worker: Worker<Queues>, options: RunJobsOptions = {},
): Promise<JobReport[]> {
  checkOptions(options, ['queues', 'scheduled', 'throwErrors'], warnOnce);
  const { queues, scheduled, throwErrors = true } = options;
  const execute = executorOf(transaction);
  const calls = new WorkerCalls(execute, { worker: null });
  const admin = new AdminCalls(execute);
  const { middleware, log, failures, sources: all } = worker.settingsFor({ queues });
  const node = nodeWithin(transaction);
  const test = { transaction, open: oneByOne((work) => node.transaction(work)) };
  const sources = all.filter(({ group }) => group === undefined).map((source) => ({ ...source, node, test }));
  if (queues && sources.length < all.length) warnOnce('runJobs runs no handlers of logs');

  for (const { queue } of scheduled ? sources : []) {
    for (const job of await admin.waitingJobs(queue, undefined, true)) await admin.runJob(queue, job.id);
  }

  const context = { middleware, log, isStopping: false, scope: new AsyncResource('QueenWorker') };
  const reports = new Map<JobLease, JobReport>();
  // A job that will run again stays delivered until the end, or one without a delay would run forever.
  const unfinished: JobLease[] = [];
  let thrown: { error: unknown } | undefined;
  for (let before = -1; before < reports.size && !thrown;) {
    before = reports.size;
    for (const source of sources) {
      const { deliveries = [], problems } = await calls.take(source, source.batchSize ?? 1);
      if (problems?.[0]) throw errorOf(problems[0]);
      const leases = deliveries.map((job) => new JobLease(source, job as TakenJob, execute));
      // The handler may change its messages.
      const messages = leases.map(({ taken: { message = null, payload } }) => (
        decode(parse(stringify(message) as string), payload)));
      await new JobRun(context, source, leases).start();
      for (const [i, lease] of leases.entries()) {
        reports.set(lease, await reportOf(lease, messages[i]));
        failures.note(lease);
      }
      thrown = throwErrors ? leases.find(hasThrownError)?.thrown : undefined;
      await record(calls, leases.filter((lease) => !lease.isLost && !isUnfinished(lease)), reports)
        .catch((error: unknown) => { thrown ??= { error }; });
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
  return [...reports.values()];
}

/** The death of a job is recorded at once if others may go on after it. */
function isUnfinished(lease: JobLease): boolean {
  const { verdict: { outcome }, taken } = lease;
  const dies = outcome === 'fail' || (outcome === 'retry' && taken.is_last);
  return outcome !== 'complete' && !lease.isWaiting && !(dies && taken.is_needed);
}

function hasThrownError({ thrown, verdict: { outcome } }: JobLease): boolean {
  return thrown !== undefined && outcome !== 'postpone' && !(thrown.error instanceof Retry);
}

/** Reports the outcomes, and corrects the reports where the server decides otherwise than the handler. */
async function record(calls: WorkerCalls, leases: JobLease[], reports: Map<JobLease, JobReport>): Promise<void> {
  if (leases.length === 0) return;
  const { answers } = await calls.report(leases.map((lease) => lease.outcome()));
  answers.forEach(({ status, error }, i) => {
    const report = reports.get(leases[i] as JobLease) as JobReport;
    if (status === 'dead' || status === 'retrying') report.outcome = status === 'dead' ? 'dead' : 'failed';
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

async function reportOf({ source, taken, verdict, isWaiting }: JobLease, stored: unknown): Promise<JobReport> {
  const { outcome, result, error } = verdict;
  return {
    queue: source.queue,
    id: taken.id,
    ...typeField(taken.headers ?? { queen_type: taken.type }),
    message: await peek(source.codec, stored),
    outcome: isWaiting ? 'waiting' : OUTCOMES[outcome],
    ...(result !== undefined && { result: await peek(source.codec, parse(result)) }),
    ...(error !== undefined && outcome !== 'postpone' && { error }),
  };
}
