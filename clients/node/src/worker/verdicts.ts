/** Turns what a handler has done into what the server is told. */
import { DecodeError } from '../codec';
import { DAY, milliseconds, SECOND, type Duration } from '../duration';
import { codeOf, describe, type Interruption } from '../errors';
import { Postpone, Retry } from '../signals';
import type { Verdict } from './protocol';

export type Ending = { value: unknown } | { error: unknown };

export const COMPLETE: Verdict = { outcome: 'complete' };
export const REQUEUE: Verdict = { outcome: 'requeue' };

const LOST = 'Lost: the lease was not extended in time; the event loop was blocked, or the database did not answer';

/** Work was done that each retry would repeat in vain. */
export class Unsaved extends TypeError {}

function secondsOf(delay: Duration): number {
  return Math.round(Math.min(Math.max(milliseconds(delay), 0), 365 * DAY)) / SECOND;
}

export function verdictFor(outcome: Verdict['outcome'], cause: unknown, delay?: Duration): Verdict {
  const error = describe(cause instanceof DecodeError ? cause.message : cause);
  return { outcome, cause, error, delay: delay === undefined ? undefined : secondsOf(delay) };
}

export function verdictOnThrow(error: unknown, otherwise: 'retry' | 'fail'): Verdict {
  if (error instanceof Unsaved) return verdictFor('fail', error);
  if (error instanceof Postpone) return verdictFor('postpone', error.message, error.delay);
  return error instanceof Retry ? verdictFor('retry', error, error.delay) : verdictFor(otherwise, error);
}

/** A handler that returns after its signal may have done only a part of the work, so that completes nothing. */
export function verdictOf(ending: Ending, reason?: Interruption): Verdict {
  if (reason?.kind === 'timeout') return { outcome: 'retry', cause: reason, error: `Timeout: ${reason.message}` };
  // The error of job.complete says more, and it may have failed although the lease lives.
  if (reason?.kind === 'lost' && 'error' in ending && codeOf(ending.error) === 'QN001') return verdictOf(ending);
  // It counts as an attempt, like any lease that ends. Otherwise a handler that blocks would run again forever.
  if (reason?.kind === 'lost') return { outcome: 'retry', cause: reason, error: LOST, delay: 0 };
  if (reason) return { outcome: 'interrupt' };
  return 'error' in ending ? verdictOnThrow(ending.error, 'retry') : COMPLETE;
}

/** For a delivery that is interrupted while it is decoded. Its handler has not started, so a stop costs it nothing. */
export function verdictBeforeStart(reason?: Interruption): Verdict {
  return !reason || reason.kind === 'stop' ? REQUEUE : verdictOf({ error: reason }, reason);
}
