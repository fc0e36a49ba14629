/** A step's failure is saved once the handler goes on after it, so that each replay takes the same path. */
import { seal, unseal } from '../codec';
import { DeadEnd, messageOf } from '../errors';
import { stringify } from '../json';
import { Cancelled, Retry } from '../signals';
import type { Position } from '../sql/consumer';
import type { Call } from './branches';
import type { JobLease } from './lease';
import { isWritten, type Journal } from './journal';
import { fromSaved, toSaved, type SavedError } from './saved-errors';
import type { Way } from './way';

/** Is it sure that the code which has got the failure makes the next call, and that each replay comes to both? */
const leadsTo = (failed: Call, next: Call) => (
  !failed.isNested && !next.isNested && (!failed.isAside || next.follows === failed));

function causesOf(error: unknown, depth = 5): unknown[] {
  const cause: unknown = Object.getOwnPropertyDescriptor(Object(error), 'cause')?.value;
  return cause === undefined || depth === 1 ? [error] : [error, ...causesOf(cause, depth - 1)];
}

export class StepFailures {
  /** How often each step has failed in this run, replays included. */
  private readonly counts = new Map<string, number>();
  private unsaved: { call: Call; name: string; failure: number; error: unknown; json: string }[] = [];
  /** The errors that are saved, with the names of their steps. */
  private readonly saved = new Map<unknown, string>();
  private saving = Promise.resolve();

  constructor(private readonly lease: JobLease, private readonly journal: Journal, private readonly way: Way) {}

  /** Is a failure unsaved? Trying the failed step again is not going on, so those of `next` do not count. */
  isPending(next?: string): boolean {
    return this.unsaved.some(({ name }) => name !== next);
  }

  isUnsaved(thrown: unknown): boolean {
    return this.unsaved.some(({ error }) => error === thrown);
  }

  /** Does it come from a step's last attempt? A `Retry` that only has that as its cause is the handler's choice. */
  isLast(thrown: unknown): boolean {
    const errors = thrown instanceof Retry ? [thrown] : causesOf(thrown);
    return this.unsaved.some(({ call, error }) => call.isLastAttempt && errors.includes(error));
  }

  /** The job will run again, but a step that has had its last attempt must not. */
  async saveLast(): Promise<void> {
    const names = new Set(this.unsaved.filter(({ call }) => call.isLastAttempt).map(({ name }) => name));
    this.unsaved = this.unsaved.filter(({ name }) => names.has(name));
    if (names.size) await this.saveAll();
  }

  /** Throws what this call of the step has thrown in an earlier run. */
  async replay(call: Call, name: string): Promise<void> {
    const failure = this.next(name);
    const step = await this.journal.recall(call, name, ['failed', 'cancelled'], { failure });
    if (!isWritten(step)) return;
    this.counts.set(name, failure);
    this.way.expect(name, step.then);
    if (step.outcome === 'cancelled') throw new Cancelled(name);
    const error = fromSaved(await unseal(this.lease.source.codec, step.result) as SavedError);
    this.saved.set(error, name);
    call.hasFailed = true;
    throw error;
  }

  /** The number of the step's next failure. */
  next(name: string): number {
    return (this.counts.get(name) ?? 0) + 1;
  }

  /** The server has saved a cancellation as that failure. A replay needs the earlier tries to meet it at this one. */
  noteCancelled(call: Call, name: string): Promise<void> {
    const failure = this.next(name);
    this.counts.set(name, failure);
    this.lease.commits.note({ step: name, failure });
    return this.saveAll(call, { step: name, round: 1 });
  }

  note(call: Call, name: string, error: unknown): void {
    const failure = this.next(name);
    this.counts.set(name, failure);
    // The handler may change the error before it is saved.
    this.unsaved.push({ call, name, failure, error, json: stringify(toSaved(error)) as string });
  }

  /** No branch goes on until the failures so far are saved. */
  save(nextCall?: Call, next?: Position): Promise<void> {
    return this.isPending(next?.step) ? this.saveAll(nextCall, next) : this.saving;
  }

  private saveAll(nextCall?: Call, next?: Position): Promise<void> {
    const { source: { codec }, commits } = this.lease;
    const failures = this.unsaved.splice(0);
    return this.saving = this.saving.then(async () => {
      for (const { call, name, failure, error, json } of failures) {
        const stored = codec ? (await seal(codec, { json })).json : json;
        // The server keeps no way for a failure that is aside.
        const way = nextCall && leadsTo(call, nextCall) ? { next } : { aside: call.isAside };
        const options = { failure, reset_attempts: call.hasOwnAttempts, ...way };
        const isSaved = await commits.saving({ step: name, failure },
          (receipt) => this.journal.calls.saveStep(receipt, name, stored, options));
        // A repeated call finds its own failure. Otherwise the job is lost, and a step would learn that too late.
        if (!isSaved && !isWritten(await this.journal.look(name, ['failed'], { failure }))) this.journal.lose();
        this.saved.set(error, name);
      }
    });
  }

  /** The error for a dead letter, if the handler has thrown a saved failure or wrapped one: no retry could differ. */
  escaped(thrown: unknown): Error | undefined {
    const { source: { queue }, taken: { id } } = this.lease;
    const error = causesOf(thrown).find((cause) => this.saved.has(cause));
    const name = this.saved.get(error);
    if (error === undefined || name === undefined) return undefined;
    return new DeadEnd(`step "${name}" has failed, and each retry would replay that: ${messageOf(error)}; to run `
      + `it again, use queen dead ${queue} ${id} --retry --forget ${name}, or queen.forget_failure`, { cause: thrown });
  }
}
