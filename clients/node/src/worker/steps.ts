import { AsyncLocalStorage } from 'node:async_hooks';
import { createHash } from 'node:crypto';
import { checked, checkFunction, kindOf, warnOnce } from '../checks';
import { seal, sendSealed, unseal } from '../codec';
import { interval, milliseconds, type Duration } from '../duration';
import { encode, resultToJson } from '../encoding';
import { codeOf, ignore, Interruption, Misplaced, SavedFailure } from '../errors';
import type { ChildJob, ChildrenOptions, JobEnd, TransactionOptions, WaitOptions } from '../flow-types';
import { parse } from '../json';
import { Waiting } from '../signals';
import type { ConsumerCalls, Wait } from '../sql/consumer';
import { isDatabase } from '../sql/drivers';
import { checkedFlow, ProducerCalls } from '../sql/producer';
import { atomically, isRefusedCommit } from '../sql/transactions';
import { Branches, Heeded, nextTurn, type Call } from './branches';
import { breaksConnection } from './connection';
import type { JobLease } from './lease';
import { isWritten, Journal, keyOf } from './journal';
import { callsIn, openerIn } from './source';
import { StepFailures } from './step-failures';
import { REQUEUE, Unsaved, verdictFor, verdictOnThrow, type Ending } from './verdicts';

/** What `Steps` needs of the run that has its job. */
export interface StepHost {
  isStopping(): boolean;
  /** Stops waiting for the handler, as if it had thrown this. */
  giveUp(error: Error): void;
}

/** A step whose work is running. */
interface Scope {
  steps: Steps;
  name: string;
  call: Call;
  isTransaction: boolean;
  /** What a call from its work was refused with. */
  refusal?: Error;
}

type Save = (value: unknown, calls: ConsumerCalls) => Promise<void>;

/** After so many refused steps in a row, the handler is a loop that catches everything. */
const MAX_REFUSALS = 1000;
const TOO_LARGE = '54000';
const NOT_SAVED = new Error('the step is saved already, or its job is lost');
/** The outcomes that a wait can have. */
const SIGNAL = ['pending', 'timed_out', 'signalled'] as const;
const JOBS = ['pending', 'timed_out', 'ended'] as const;

const scopes = new AsyncLocalStorage<Scope>();

function resultJson(name: string, value: unknown): string {
  try {
    return resultToJson(value, `the result of step "${name}"`);
  } catch (error) {
    throw new Unsaved((error as Error).message, { cause: error });
  }
}

function checkName(name: unknown): void {
  if (typeof name !== 'string') throw new TypeError(`a step needs a name first, not ${kindOf(name)}`);
  if (name === '' || name === 'needs') throw new TypeError(`a step cannot be named "${name}"`);
}

/**
 * The steps of one delivery. While the handler runs, a wait only looks. The server is told once the handler has
 * unwound: its transactions have ended by then, steps beside the wait are saved, and no two deliveries overlap.
 */
export class Steps {
  private readonly journal: Journal;
  private readonly failures: StepFailures;
  private readonly branches: Branches;
  /** How often each name is in use. Only that of a signal may be repeated. */
  private readonly uses = new Map<string, number>();
  private readonly signals = new Set<string>();
  /** Those that have not ended. */
  private readonly waits = new Map<string, Wait>();
  /** What each further step throws, even if the handler catches it. */
  private refusal?: Error;
  private refusals = 0;
  /** How the delivery ends, whatever the handler does. */
  private exit?: 'wait' | 'requeue' | { error: unknown };
  private ending?: Ending;
  /** The handler has ended, and does not complete the job. */
  private hasFailed = false;
  private hasWaitInStep = false;

  constructor(private readonly lease: JobLease, private readonly host: StepHost) {
    this.journal = new Journal(lease, () => this.lose());
    this.failures = new StepFailures(lease, this.journal);
    this.branches = new Branches(lease.taken.attempt > 1, () => { this.unwind('wait'); });
  }

  get hasExited(): boolean {
    return this.exit !== undefined;
  }

  /** A wait has unwound the handler, and with it the branches beside that wait. */
  private get isCutShort(): boolean {
    return this.exit === 'wait' && !this.hasWaitInStep;
  }

  /** The step from whose work the caller comes. */
  private get scope(): Scope | undefined {
    const scope = scopes.getStore();
    return scope?.steps === this && scope.call.isWorking ? scope : undefined;
  }

  checkCompletion(): void {
    this.checkOutside('complete()');
    if (this.refusal) throw this.refusal;
  }

  /** The same as queen.step_key. */
  key(idempotencyKey: string, name = this.scope?.name): string {
    if (typeof name !== 'string') throw new TypeError('outside of a step, stepKey needs the name of one');
    const bytes = createHash('sha256').update(idempotencyKey.replaceAll('-', ''), 'hex').update(name).digest();
    bytes[6] = (bytes.readUInt8(6) & 0x0f) | 0x80;
    bytes[8] = (bytes.readUInt8(8) & 0x3f) | 0x80;
    return bytes.toString('hex', 0, 16).replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
  }

  step(name: string, work: () => unknown, surplus: unknown): Promise<unknown> {
    return this.named(name, 'step', (call) => {
      checkFunction(work, `the work of step "${name}"`);
      if (Object.keys(surplus ?? {}).length) {
        throw new Misplaced(`step "${name}" takes no options, since a transaction could undo it; use job.transaction`);
      }
      return this.once(call, name, async (save) => {
        await save(await this.within({ name, call, isTransaction: false }, work), this.journal.calls);
      });
    });
  }

  transaction(name: string, work: (transaction: never) => unknown, options: TransactionOptions): Promise<unknown> {
    return this.named(name, 'step', (call) => {
      const { source } = this.lease;
      checkFunction(work, `the work of step "${name}"`);
      if (isDatabase(options)) throw new TypeError('transaction() takes its pool as { using }');
      const open = openerIn(source, checked(options, ['using']).using, 'using');
      return this.once(call, name, (save) => atomically(open,
        (transaction) => this.within({ name, call, isTransaction: true }, () => work(transaction as never)),
        (transaction, value) => save(value, callsIn(transaction, 'transaction()', source)())));
    });
  }

  sleep(name: string, time: Duration | Date): Promise<void> {
    return this.named(name, 'wait', async (call) => {
      const timeout = interval(Math.max(milliseconds(time instanceof Date ? time.getTime() - Date.now() : time), 0));
      await this.goOn(name);
      if (isWritten(await this.journal.recall(call, name, SIGNAL))) return;
      this.checkWait(name);
      await this.wait(call, { name, timeout, options: { sleep: true } });
    });
  }

  waitForSignal(name: string, options: WaitOptions): Promise<unknown> {
    return this.named(name, 'signal', async (call, nth) => {
      const timeout = interval(checked(options, ['timeout']).timeout);
      const place = nth > 1 ? { round: nth } : {};
      await this.goOn(name);
      let step = await this.journal.recall(call, name, SIGNAL, place);
      if (!isWritten(step)) {
        step = await this.journal.look(name, SIGNAL, place);
        // Only the next run learns in which order it and the waits beside it have ended.
        if (isWritten(step) && this.branches.hasRival(call)) throw this.unwind('requeue');
      }
      if (!isWritten(step)) {
        this.checkWait(name);
        await this.wait(call, { name, timeout, options: place });
      }
      if (step.outcome === 'timed_out') return undefined;
      // A signal without a value must not look like a timeout.
      return await unseal(this.lease.source.codec, step.result ?? null) ?? true;
    });
  }

  children(name: string, jobs: readonly ChildJob[], options: ChildrenOptions): Promise<JobEnd[]> {
    return this.named(name, 'wait', async (call) => {
      const { journal, lease: { source: { codec, node }, commits } } = this;
      const { onFailure, timeout } = checked(options, ['onFailure', 'timeout']);
      const wait = { name, timeout: interval(timeout) };
      const own = checkedFlow(jobs);
      await this.goOn(name);
      const step = await journal.recall(call, name, JOBS);
      if (isWritten(step)) return journal.endsOf(name, step);
      this.checkWait(name);
      // A proxy cannot check the lease.
      if (node && commits.receipt.committed) await journal.look(name, JOBS);
      const parent = node ? this.lease.taken : commits.receipt;
      await sendSealed(codec, own.map(({ message }) => encode(message)),
        () => node?.callsOnProxy?.() ?? new ProducerCalls(journal.execute),
        (calls, encoded) => journal.repeating(() => calls.enqueueChildren(parent, name, encoded, own, onFailure)),
      ).catch((error: unknown) => {
        if (codeOf(error) === 'QN001') this.lose();
        throw error;
      });
      commits.note({ step: name });
      return own.length === 0 && step.outcome === 'absent' ? [] : this.wait(call, wait);
    });
  }

  needs(): Promise<Record<string, JobEnd>> {
    return this.track(async (call) => {
      const step = await this.journal.recall(call, 'needs', JOBS);
      if (step.outcome === 'pending') await this.wait(call, { name: 'needs' });
      const ends = isWritten(step) ? await this.journal.endsOf('needs', step) : [];
      return Object.fromEntries(ends.map((end) => [end.name ?? end.id, end]));
    });
  }

  /** The handler has ended. The promise ends with the steps that are under way. */
  end(ending: Ending, hasVerdict: boolean): Promise<void> {
    this.ending = ending;
    this.hasFailed = hasVerdict || 'error' in ending;
    if ('value' in ending && this.branches.wasImpatient && this.branches.isEmpty) this.warnOfHoldUp();
    if (this.branches.hasWaits) this.unwindAtEnd(ending);
    if (this.isCutShort && 'error' in ending && this.failures.isUnsaved(ending.error)) this.exit = ending;
    this.stopAfterFailure();
    return this.branches.settled();
  }

  /** The handler has failed with this error, and its steps have ended. */
  noteError(error: unknown): void {
    const escaped = this.failures.escaped(error);
    if (escaped && !this.lease.abort.reason) this.exit ??= { error: escaped };
  }

  skippedWait(): Promise<string | undefined> {
    return this.journal.skippedWait().catch(ignore);
  }

  /** Ends the delivery of a handler that has unwound. If a step has been written meanwhile, the job runs again. */
  async leave(): Promise<void> {
    const { lease, exit, journal } = this;
    if (typeof exit === 'object') {
      const isFinal = exit.error instanceof Misplaced || exit.error instanceof SavedFailure
        || (exit.error === this.refusal && codeOf(exit.error) === TOO_LARGE);
      lease.verdict = verdictOnThrow(exit.error, isFinal ? 'fail' : 'retry');
      lease.thrown = exit;
      return;
    }
    lease.verdict = REQUEUE;
    lease.isWaiting = !(this.refusal instanceof Interruption);
    const [first, ...others] = this.waits.values();
    if (exit !== 'wait' || !first) return;
    try {
      await this.failures.save();
      const also = others.map(({ name, timeout, options }) => ({ step: name, timeout, ...options }));
      const options = { ...first.options, also: also.length ? also : undefined };
      const { receipt } = lease.commits;
      const { outcome } = await lease.completing(() => journal.calls.awaitStep(receipt, { ...first, options }));
      if (outcome === 'waiting') lease.isLost = true;
    } catch (error) {
      lease.isWaiting = false;
      lease.verdict = verdictFor(breaksConnection(error) ? 'requeue' : 'retry', error);
      lease.thrown = { error };
    }
  }

  /** Replays a step, or performs it. */
  private async once(call: Call, name: string, perform: (save: Save) => Promise<void>): Promise<unknown> {
    const { journal, lease: { source: { codec }, commits } } = this;
    await this.goOn(name);
    await this.failures.replay(call, name);
    const saved = await journal.recall(call, name, ['saved']);
    if (isWritten(saved)) return unseal(codec, saved.result);
    // Unwinding would undo a step around this one.
    if (!this.scope && this.host.isStopping()) throw this.unwind('requeue');

    const state: { json?: string; isSaving?: boolean; mayBeSaved?: boolean } = {};
    try {
      await perform(async (value, calls) => {
        state.isSaving = true;
        // Work that returns after its signal may be incomplete.
        if (this.lease.abort.reason) throw this.lease.abort.reason;
        const json = state.json = value === undefined ? undefined : resultJson(name, value);
        const stored = codec && json !== undefined ? (await seal(codec, { json })).json : json;
        const isSaved = await commits.saving({ step: name }, (receipt) => calls.saveStep(receipt, name, stored));
        state.mayBeSaved = true;
        if (!isSaved) throw NOT_SAVED;
        state.isSaving = false;
      });
    } catch (error) {
      if (state.mayBeSaved) commits.forget(name);
      // The answer to a save or a commit may have got lost.
      const found = state.mayBeSaved ? await journal.look(name, ['saved']) : undefined;
      if (found && isWritten(found)) {
        commits.note({ step: name });
        this.noteProgress();
        return unseal(codec, found.result);
      }
      if (error === NOT_SAVED) this.lose();
      // A commit whose connection has broken may still be under way.
      call.hasFailed = !state.isSaving && (!state.mayBeSaved || isRefusedCommit(error));
      call.onAnswer = () => { this.noteFailure(name, error); };
      throw error;
    }
    this.noteProgress();
    return state.json === undefined ? undefined : parse(state.json);
  }

  private noteProgress(): void {
    const { taken } = this.lease;
    // The server has restarted the attempts.
    if (taken.attempt > 1) taken.is_last = false;
    // The waits have not outlasted this step, whose branch can go on in the next run.
    if (this.isCutShort) this.exit = 'requeue';
  }

  private async within(step: Omit<Scope, 'steps'>, work: () => unknown): Promise<unknown> {
    const scope: Scope = { ...step, steps: this };
    scope.call.isWorking = true;
    // The answers of other calls were held back until this one had its rank.
    this.branches.schedule();
    try {
      const value = await scopes.run(scope, work);
      // The work has caught it.
      if (scope.refusal) throw scope.refusal;
      return value;
    } finally {
      scope.call.isWorking = false;
    }
  }

  private noteFailure(name: string, error: unknown): void {
    if (error instanceof Waiting || typeof this.exit === 'object' || this.lease.abort.reason) return;
    // The handler is unwinding, so it cannot deal with the error, and no wait would bring the job back for it.
    if (this.isCutShort) this.exit = { error };
    this.failures.note(name, error);
    this.stopAfterFailure();
  }

  /** Another branch must not build on a failure that is not saved, nor save one that has ended the handler. */
  private stopAfterFailure(): void {
    if (this.hasFailed && this.failures.isPending()) this.refusal ??= new Waiting();
  }

  /** The handler goes on to a step or a wait, so the failures that it has seen by now must stay true. */
  private async goOn(name: string): Promise<void> {
    if (this.failures.isPending(name)) {
      // A limit on concurrency starts the next step while the error is still on its way out of the handler.
      await nextTurn();
      if (this.hasFailed && this.refusal) throw this.refusal;
    }
    await this.failures.save(name);
  }

  private checkOutside(what: string): void {
    const { scope } = this;
    if (!scope?.isTransaction) return;
    this.refuse(new Misplaced(`${what} is inside the transaction of step "${scope.name}"; move it out`));
  }

  private checkWait(name: string): void {
    const { scope } = this;
    if (scope) this.refuse(new Misplaced(`the wait "${name}" is inside step "${scope.name}"; move it out`));
  }

  private named<T>(
    name: string, kind: 'step' | 'wait' | 'signal', work: (call: Call, nth: number) => Promise<T>,
  ): Promise<T> {
    return this.track(async (call) => {
      const { uses } = this;
      checkName(name);
      if (this.lease.source.transaction) {
        this.refuse(new Misplaced(`"${name}" is inside the transaction of its handler; `
          + 'drop the option transaction, and use job.transaction for each step'));
      }
      this.checkOutside(`"${name}"`);
      const nth = (uses.get(name) ?? 0) + 1;
      if (nth > 1 && !(kind === 'signal' && this.signals.has(name))) {
        throw new TypeError(`step "${name}" is repeated; in a loop, add the index to its name`);
      }
      if (kind === 'signal') this.signals.add(name);
      uses.set(name, nth);
      try {
        return await work(call, nth);
      } catch (error) {
        // The handler may try it again.
        uses.set(name, nth - 1);
        throw error;
      }
    }, kind !== 'step');
  }

  private track<T>(work: (call: Call) => Promise<T>, isWait = false): Promise<T> {
    const refusal = this.refusal ?? this.lease.abort.reason;
    if (refusal && this.branches.isEmpty && ++this.refusals > MAX_REFUSALS) {
      if (!this.ending) this.host.giveUp(refusal);
      return new Promise(ignore);
    }
    if (refusal && (this.ending ?? this.branches.wasImpatient)) this.warnOfHoldUp();
    const call: Call = { rank: -1, isWait, isUnheeded: isWait };
    let result: Promise<T> = this.branches.run(
      call, () => (refusal ? Promise.reject(refusal) : work(call)).catch((error: unknown) => this.raise(call, error)),
    ).finally(() => {
      // A handler that unwinds never gets to await its other steps, whose rejections would end the process.
      if (this.refusal ?? this.lease.abort.reason) result.catch(ignore);
    });
    if (isWait) result = Object.assign(Heeded.resolve(result), { onHeed: () => { call.isUnheeded = false; } });
    return result;
  }

  /** Only the failure of a step's own work is replayed, so a handler must not act on any other error. */
  private raise(call: Call, error: unknown): never {
    const isOwn = call.hasFailed === true || error instanceof Waiting || this.lease.abort.reason !== undefined;
    if (error instanceof Misplaced || !isOwn) this.refuse(error as Error);
    throw error;
  }

  private warnOfHoldUp(): void {
    if (!this.isCutShort) return;
    warnOnce(`a job of queue "${this.lease.source.queue}" is held up by the wait of another of its branches; `
      + 'alongside a wait or after Promise.race, put slow work into steps');
  }

  private wait(call: Call, wait: Wait): Promise<never> {
    const { scope } = this;
    const held = this.branches.hold(call);
    this.waits.set(keyOf(wait.name, wait.options), wait);
    if (scope) this.hasWaitInStep = true;
    if (this.ending) this.unwindAtEnd(this.ending);
    else if (scope ?? this.refusal) this.unwind('wait');
    return held;
  }

  /** The job does not wait for what has lost a race, or has been overtaken by an error. */
  private unwindAtEnd(ending: Ending): void {
    const { hasOvertaken, hasUnheededWait } = this.branches;
    const counts = 'error' in ending ? ending.error instanceof Waiting : !hasOvertaken || hasUnheededWait;
    this.unwind(counts ? 'wait' : undefined);
  }

  private unwind(exit: 'wait' | 'requeue' | undefined): Error {
    const [first] = this.waits.values();
    this.exit ??= exit;
    this.refusal ??= new Waiting(exit === 'requeue' ? undefined : first?.name);
    this.branches.unwind(this.refusal);
    return this.refusal;
  }

  private refuse(error: Error): never {
    const { scope } = this;
    if (scope) scope.refusal = error;
    if (!(this.refusal instanceof Interruption)) [this.exit, this.refusal] = [{ error }, error];
    this.branches.unwind(error);
    throw error;
  }

  private lose(): never {
    // An earlier interruption decides the verdict.
    if (this.lease.abort.reason) throw this.lease.abort.reason;
    const error = new Interruption('lost');
    [this.exit, this.refusal] = ['requeue', error];
    this.branches.unwind(error);
    this.lease.lose(error);
    throw error;
  }
}
