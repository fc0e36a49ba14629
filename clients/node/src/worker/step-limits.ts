/** The options `maxAttempts` and `timeLimit` of a step. */
import { setMaxListeners } from 'node:events';
import { count } from '../checks';
import { milliseconds, SECOND } from '../duration';
import { StepTimeout, type Interruption } from '../errors';
import type { StepOptions } from '../flow-types';
import { Abort } from './abort';
import { Alarm } from './time';

/** How long an interrupted handler or step is waited for. JavaScript has no way to kill it. */
export const GRACE = SECOND;

export const STEP_OPTIONS = ['maxAttempts', 'timeLimit'];

export function checkLimits({ maxAttempts, timeLimit }: StepOptions): void {
  if (maxAttempts !== undefined) count(maxAttempts, 'maxAttempts', 32_767);
  if (timeLimit !== undefined) count(Math.ceil(milliseconds(timeLimit)), 'timeLimit');
}

/**
 * Runs a step's work with a signal that also fires at its limit. The step fails only once the work has ended, so that
 * it cannot take effect after its compensation. `onIgnored` deals with work that goes on after its grace.
 */
export async function withTimeLimit(
  name: string, limit: number, outer: Abort, work: (abort: Abort) => unknown, onIgnored: (reason: StepTimeout) => void,
): Promise<unknown> {
  const abort = new Abort();
  const follow = () => { abort.fire(outer.reason as Interruption); };
  let timeout: StepTimeout | undefined;
  const alarm = new Alarm(() => {
    if (timeout) {
      onIgnored(timeout);
    } else if (!abort.reason) {
      alarm.ringBy(performance.now() + GRACE);
      abort.fire(timeout = new StepTimeout(name));
    }
  });
  alarm.ringBy(performance.now() + limit);
  abort.reason = outer.reason;
  setMaxListeners(Infinity, outer.signal);
  outer.signal.addEventListener('abort', follow);
  try {
    return await work(abort);
  } finally {
    alarm.cancel();
    outer.signal.removeEventListener('abort', follow);
  }
}
