import { milliseconds, type Duration } from './duration';

/** Thrown by a handler or a codec's `decode`: the attempt has failed, and the next one follows after `delay`. */
export class Retry extends Error {
  override name = 'Retry';
  /** In milliseconds; undefined for the queue's own delay. */
  readonly delay: number | undefined;

  constructor(delay?: Duration, reason: unknown = 'a retry was asked for') {
    super(...errorArguments(reason));
    this.delay = delay === undefined ? undefined : milliseconds(delay);
  }
}

/** Thrown by a handler or a codec's `decode`: the message is redelivered after `delay`, and uses no attempt. */
export class Postpone extends Error {
  override name = 'Postpone';
  /** In milliseconds. */
  readonly delay: number;

  constructor(delay: Duration, reason: unknown = 'a postponement was asked for') {
    super(...errorArguments(reason));
    this.delay = milliseconds(delay);
  }
}

/** Unwinds a handler whose job has to wait. Like any `Postpone`, it is no failure, and a `catch` should rethrow it. */
export class Waiting extends Postpone {
  override name = 'Waiting';

  /** @internal */
  constructor(step?: string) {
    super(0, step === undefined ? 'the job goes on in its next run' : `the handler waits for step "${step}"`);
  }
}

/** Thrown by a step or wait in `job.cancellable` once the job is cancelled. Clean up behind that block. */
export class Cancelled extends Error {
  override name = 'Cancelled';

  /** @internal */
  constructor(step: string) {
    super(`the job was cancelled at step "${step}"`);
  }
}

/** @internal Is it a `Cancelled`, or a group of nothing else? */
export function isCancellation(thrown: unknown): boolean {
  return thrown instanceof Cancelled
    || (thrown instanceof AggregateError && thrown.errors.length > 0 && thrown.errors.every(isCancellation));
}

function errorArguments(reason: unknown): [string, ErrorOptions?] {
  return reason instanceof Error ? [reason.message, { cause: reason }] : [String(reason)];
}
