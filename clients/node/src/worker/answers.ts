/** What a worker logs about outcomes, and about the server's answers. */
import { errorOf } from './declaration';
import { nameOf, type Lease } from './lease';
import type { Logger } from './options';
import type { Answer, Problem } from './protocol';
import type { Source } from './source';

export function logEnd(log: Logger, lease: Lease): void {
  const { outcome, error = '' } = lease.verdict;
  if (outcome !== 'retry' && outcome !== 'fail') return;
  const when = outcome === 'fail' ? 'for good' : `in attempt ${lease.taken.attempt}`;
  log.warn(`${nameOf(lease)} failed ${when}: ${error}`);
}

export function logOutcome(log: Logger, lease: Lease, { status, error }: Answer): void {
  const { outcome, result } = lease.verdict;
  if (error !== undefined) {
    const what = status === 'lost' ? "is no longer this worker's"
      : status === 'done' && result ? 'is completed without its result' : 'had its report refused';
    log.warn(`${nameOf(lease)} ${what}: ${error}`);
  } else if (status === 'lost' && outcome === 'retry' && lease.maybeCompleted && !lease.abort.reason) {
    log.warn(`${nameOf(lease)} is not retried if its handler's own completion has committed before the error`);
  } else if (status === 'dead' && outcome === 'interrupt') {
    log.warn(`${nameOf(lease)} was stopped in its only attempt, and is a dead letter`);
  } else if (status === 'lost' && outcome !== 'requeue' && !lease.maybeCompleted) {
    // That is also the answer to a repeated report.
    if (lease.maybeReported && performance.now() < lease.expiresAt) return;
    log.warn(`${nameOf(lease)} was no longer this worker's when its outcome was recorded, and may run again`);
  }
}

/** Logs why a queue is skipped, unless the log has that already. */
export function logProblem(log: Logger, source: Source, problem: Problem): void {
  // A declaration creates the group, or logs why it cannot.
  if (problem.sqlstate === '42704' || problem.error === source.trouble) return;
  source.trouble = problem.error;
  log.warn(`queue ${JSON.stringify(source.queue)}: ${errorOf(problem).message}; trying again`);
}

export function logRecovery(log: Logger, source: Source): void {
  source.trouble = undefined;
  log.info(`queue ${JSON.stringify(source.queue)} can be read again`);
}
