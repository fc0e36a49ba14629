/** Helpers for an application's tests. They work inside a transaction of pg, Knex or Prisma that rolls back. */
import { AssertionError } from 'node:assert';
import { AsyncResource } from 'node:async_hooks';
import { inspect } from 'node:util';
import { Client, type ClientBase, type ClientConfig, type Pool } from 'pg';
import { decode, toJson } from './encoding';
import { AdminCalls } from './sql/admin';
import { clientConfig, executorOf, isDatabase, type Database } from './sql/database';
import type { ClusterNode, JobInfo } from './types';
import { declarationOf, errorOf } from './worker/declaration';
import { JobHold } from './worker/hold';
import { WorkerCalls, type TakenJob } from './worker/protocol';
import { JobRun } from './worker/run';
import type { Worker } from './worker/worker';

/** Runs `test` in a transaction of node-postgres, and rolls that back. */
export async function withRollback<T>(
  database: Pool | ClientConfig | string | undefined, test: (transaction: ClientBase) => T | Promise<T>,
): Promise<T> {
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

/** The jobs that are ready, scheduled or waiting for a retry, and whose messages contain `containing` (like `@>`). */
export async function enqueuedJobs(transaction: Database, queue: string, containing?: unknown): Promise<JobInfo[]> {
  const json = containing === undefined ? undefined : toJson(containing, 'the expected message');
  return new AdminCalls(executorOf(transaction)).waitingJobs(queue, json);
}

function expectation(queue: string, containing: unknown): string {
  return `in queue "${queue}"${containing === undefined ? '' : ` that contains ${inspect(containing, { depth: 5 })}`}`;
}

const messagesOf = (jobs: JobInfo[]) => inspect(jobs.map((job) => job.message), { depth: 5, maxArrayLength: 20 });

/** Asserts that such a job waits, and returns the first. */
export async function assertEnqueued(transaction: Database, queue: string, containing?: unknown): Promise<JobInfo> {
  const [job] = await enqueuedJobs(transaction, queue, containing);
  if (job) return job;
  const found = messagesOf(await enqueuedJobs(transaction, queue));
  throw new AssertionError({ message: `expected a job ${expectation(queue, containing)}, but found ${found}` });
}

export async function assertNotEnqueued(transaction: Database, queue: string, containing?: unknown): Promise<void> {
  const jobs = await enqueuedJobs(transaction, queue, containing);
  if (jobs.length === 0) return;
  const found = messagesOf(jobs);
  throw new AssertionError({ message: `expected no job ${expectation(queue, containing)}, but found ${found}` });
}

export interface RunJobsOptions {
  /** Only these of the worker's queues. */
  queues?: string[];
  /** First makes the jobs ready that are scheduled or wait for a retry. This needs the admin right. */
  scheduled?: boolean;
  /** Whether to rethrow what a handler throws. The default is true. */
  throwErrors?: boolean;
}

export interface JobReport {
  queue: string;
  id: string;
  message: unknown;
  outcome: 'completed' | 'failed' | 'dead' | 'postponed';
  result?: unknown;
  error?: string;
}

/**
 * Runs the worker's handlers and middleware on the jobs that are ready, and on those that the handlers enqueue in the
 * transaction. Each job runs once. The worker need not be started.
 */
export async function runJobs<Queues>(
  transaction: Database, worker: Worker<Queues>, { queues, scheduled, throwErrors = true }: RunJobsOptions = {},
): Promise<JobReport[]> {
  const execute = executorOf(transaction);
  const calls = new WorkerCalls(execute, { worker: null });
  const admin = new AdminCalls(execute);
  const { middleware, log, sources: all } = worker.settingsFor({ queues });
  const node = nodeWithin(transaction);
  const sources = all.filter(({ group }) => group === undefined).map((source) => ({ ...source, node }));

  for (const { queue } of scheduled ? sources : []) {
    for (const job of await admin.waitingJobs(queue, undefined)) await admin.runJob(queue, job.id);
  }

  const context = { middleware, log, isStopping: false, scope: new AsyncResource('QueenWorker') };
  const reports = new Map<JobHold, JobReport>();
  // A job that will run again stays delivered until the end, or one without a delay would run forever.
  const unfinished: JobHold[] = [];
  let thrown: { error: unknown } | undefined;
  for (let before = -1; before < reports.size && !thrown;) {
    before = reports.size;
    for (const source of sources) {
      const { deliveries = [], problems } = await calls.take(source, { slots: source.batchSize ?? 1 });
      if (problems?.[0]) throw errorOf(problems[0]);
      const holds = deliveries.map((job) => new JobHold(source, job as TakenJob));
      // The handler may change its messages.
      const messages = holds.map(({ taken: { message = null, payload } }) => (
        decode(JSON.parse(JSON.stringify(message)), payload)));
      await new JobRun(context, source, holds).start();
      holds.forEach((hold, i) => reports.set(hold, reportOf(hold, messages[i])));
      await record(calls, holds.filter(({ verdict }) => verdict.outcome === 'complete'), reports);
      unfinished.push(...holds.filter(({ verdict }) => verdict.outcome !== 'complete'));
      thrown = throwErrors ? holds.find((hold) => hold.thrown)?.thrown : undefined;
      if (thrown) break;
    }
  }
  try {
    // A declaration may lock its queue until the test ends, so it is made only where it decides on a retry.
    const failing = sources.filter(
      (source) => unfinished.some((hold) => hold.source === source && hold.verdict.outcome === 'retry'));
    if (failing.length) await calls.declare(declarationOf(failing), {});
    await record(calls, unfinished, reports);
  } catch (error) {
    // If the handler's error has aborted the transaction, that error says more.
    thrown ??= { error };
  }
  if (thrown) throw thrown.error;
  return [...reports.values()];
}

/** Reports the outcomes, and corrects the reports where the server decides otherwise than the handler. */
async function record(calls: WorkerCalls, holds: JobHold[], reports: Map<JobHold, JobReport>): Promise<void> {
  if (holds.length === 0) return;
  const { answers } = await calls.report(holds.map((hold) => hold.outcome()));
  answers.forEach(({ status, error }, i) => {
    const report = reports.get(holds[i] as JobHold) as JobReport;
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
      await execute('SAVEPOINT queen_node', []);
      try {
        const result = await work(transaction as ClientBase);
        await execute('RELEASE queen_node', []);
        return result;
      } catch (error) {
        await execute('ROLLBACK TO queen_node', []);
        throw error;
      }
    },
  };
}

const OUTCOMES = {
  complete: 'completed', retry: 'failed', fail: 'dead', postpone: 'postponed', requeue: 'failed', interrupt: 'failed',
} as const;

function reportOf({ source, taken, verdict: { outcome, result, error } }: JobHold, message: unknown): JobReport {
  return {
    queue: source.queue,
    id: taken.id,
    message,
    outcome: OUTCOMES[outcome],
    ...(result !== undefined && { result: JSON.parse(result) as unknown }),
    ...(error !== undefined && outcome !== 'postpone' && { error }),
  };
}
