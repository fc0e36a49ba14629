import { AsyncLocalStorage } from 'node:async_hooks';
import { createHash } from 'node:crypto';
import { checked, checkFunction, kindOf, warnOnce } from '../checks';
import { seal, sendSealed, unseal } from '../codec';
import { interval, milliseconds, type Duration } from '../duration';
import { encode, resultToJson } from '../encoding';
import { codeOf, DeadEnd, ignore, Interruption, Misplaced, StepTimeout } from '../errors';
import type { ChildJob, ChildrenOptions, JobEnd, StepOptions, TransactionOptions, WaitOptions } from '../flow-types';
import { parse } from '../json';
import { Cancelled, Postpone, Waiting } from '../signals';
import type { ConsumerCalls, Step, Wait } from '../sql/consumer';
import { isDatabase } from '../sql/drivers';
import { checkedFlow, ProducerCalls } from '../sql/producer';
import { atomically, isRefusedCommit } from '../sql/transactions';
import type { Abort } from './abort';
import { Branches, Heeded, nextTurn, type Call } from './branches';
import { Cancellation } from './cancellation';
import { breaksConnection } from './connection';
import type { JobLease } from './lease';
import { isWritten, Journal, keyOf } from './journal';
import type { Verdict } from './protocol';
import { callsIn, openerIn } from './source';
import { StepFailures } from './step-failures';
import { checkLimits, STEP_OPTIONS, withTimeLimit } from './step-limits';
import { COMPLETE, REQUEUE, Unsaved, verdictFor, verdictOnThrow, type Ending } from './verdicts';
import { labelOf, Way } from './way';

/** What `Steps` needs of the run that has its job. */
export interface StepHost {
  isStopping(): boolean;
  /** Stops waiting for the handler, as if it had thrown this. */
  giveUp(error: Error): void;
  interrupt(kind: 'timeout', reason: Interruption): void;
}

/** A step whose work is running. */
interface Scope {
  steps: Steps;
  name: string;
  call: Call;
  isTransaction: boolean;
  abort: Abort;
  /** What a call from its work was refused with. */
  refusal?: Error;
}

type Kind = 'step' | 'wait' | 'signal';
type Save = (value: unknown, calls: ConsumerCalls) => Promise<void>;

/** After so many refused steps in a row, the handler is a loop that catches everything. */
const MAX_REFUSALS = 1000;
const TOO_LARGE = '54000';
const NOT_SAVED = new Error('the step is saved already, or its job is lost');
/** The outcomes that a wait can have. */
const SIGNAL = ['pending', 'timed_out', 'cancelled', 'signalled'] as const;
const JOBS = ['pending', 'timed_out', 'cancelled', 'ended'] as const;

const scopes = new AsyncLocalStorage<Scope>();

/** Has the wait ended? Throws if a cancellation has ended it. */
function hasEnded(name: string, step: Step): boolean {
  if (step.outcome === 'cancelled') throw new Cancelled(name);
  return isWritten(step);
}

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
  private readonly way = new Way(() => { this.branches.resume(true); });
  private readonly cancellation = new Cancellation();
  /** The first step of a cleanup that has failed without the code going on. */
  private failedCleanup?: { call: Call; error: unknown };
  /** How often each name is in use. Only that of a signal may be repeated. */
  private readonly uses = new Map<string, number>();
  private readonly signals = new Set<string>();
  /** Those that have not ended. */
  private readonly waits = new Map<string, Wait>();
  /** What each further step throws, even if the handler catches it. */
  private refusal?: Error;
  private refusals = 0;
  /** How the delivery ends, whatever the handler does. */
  private exit?: 'wait' | 'requeue' | 'cancelled' | { error: unknown };
  private ending?: Ending;
  /** The handler has ended, and neither completes the job nor ends it as cancelled. */
  private hasFailed = false;
  private hasWaitInStep = false;
  private readonly isOnlyAttempt: boolean;

  constructor(
    private readonly lease: JobLease, private readonly host: StepHost, private readonly job: { verdict?: Verdict },
  ) {
    this.isOnlyAttempt = lease.taken.attempt === 1 && Boolean(lease.taken.is_last);
    this.journal = new Journal(lease, this.way, () => this.lose());
    this.failures = new StepFailures(lease, this.journal, this.way);
    this.branches = new Branches(lease.taken.attempt > 1, () => { this.unwind('wait'); });
  }

  /** What interrupts the caller. */
  get abort(): Abort {
    return this.scope?.abort ?? this.lease.abort;
  }

  /** A wait has unwound the handler, and with it the branches beside that wait. */
  private get isCutShort(): boolean {
    return this.exit === 'wait' && !this.hasWaitInStep;
  }

  /** Promise.all may end the handler at the first `Cancelled`, while other branches have yet to clean up. */
  private get isCleaningUp(): boolean {
    return this.lease.isCancelled && !this.hasFailed;
  }

  /** The step from whose work the caller comes. */
  private get scope(): Scope | undefined {
    const scope = scopes.getStore();
    return scope?.steps === this && scope.call.isWorking ? scope : undefined;
  }

  checkCompletion(): void {
    this.checkOutside('complete()');
    if (this.refusal) throw this.refusal;
    const error = this.way.divergence() ?? this.cancellation.error;
    if (error) this.refuse(error);
  }

  async cancellable(work: () => unknown): Promise<unknown> {
    checkFunction(work, 'the argument of cancellable');
    return await this.cancellation.runBlock(work).finally(() => { this.branches.schedule(); });
  }

  /** It counts as a call, so that a wait beside it does not hold up its branch. */
  hadPassed(name: string): Promise<boolean> {
    return this.track(async () => {
      if (typeof name !== 'string' || name === '') throw new TypeError('hadPassed needs a name');
      return this.journal.hadPassed(name);
    }, 'question');
  }

  /** The same as queen.step_key. */
  key(idempotencyKey: string, name = this.scope?.name): string {
    if (typeof name !== 'string') throw new TypeError('outside of a step, stepKey needs the name of one');
    const bytes = createHash('sha256').update(idempotencyKey.replaceAll('-', ''), 'hex').update(name).digest();
    bytes[6] = (bytes.readUInt8(6) & 0x0f) | 0x80;
    bytes[8] = (bytes.readUInt8(8) & 0x3f) | 0x80;
    return bytes.toString('hex', 0, 16).replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
  }

  step(name: string, work: () => unknown, options: StepOptions): Promise<unknown> {
    return this.named(name, 'step', (call) => {
      checkFunction(work, `the work of step "${name}"`);
      if (isDatabase(options) || 'transaction' in Object(options) || Object.values(options).some(isDatabase)) {
        throw new Misplaced(`step "${name}" takes no transaction, since that could undo it; use job.transaction`);
      }
      return this.once(call, name, checked(options, STEP_OPTIONS), async (save) => {
        await save(await this.limited({ name, call, isTransaction: false }, options, work), this.journal.calls);
      });
    });
  }

  transaction(name: string, work: (transaction: never) => unknown, options: TransactionOptions): Promise<unknown> {
    return this.named(name, 'step', (call) => {
      const { source } = this.lease;
      checkFunction(work, `the work of step "${name}"`);
      if (isDatabase(options)) throw new TypeError('transaction() takes its pool as { using }');
      const open = openerIn(source, checked(options, ['using', ...STEP_OPTIONS]).using, 'using');
      return this.once(call, name, options, (save) => atomically(open,
        (transaction) => this.limited({ name, call, isTransaction: true }, options, () => work(transaction as never)),
        (transaction, value) => save(value, callsIn(transaction, 'transaction()', source)())));
    });
  }

  sleep(name: string, time: Duration | Date): Promise<void> {
    return this.named(name, 'wait', async (call) => {
      const timeout = interval(Math.max(milliseconds(time instanceof Date ? time.getTime() - Date.now() : time), 0));
      await this.goOn(call, name);
      if (hasEnded(name, await this.journal.recall(call, name, SIGNAL))) return;
      this.checkWait(name);
      await this.approach(call, name);
      await this.wait(call, { name, timeout, options: { sleep: true, cancellable: call.isCancellable } });
    });
  }

  waitForSignal(name: string, options: WaitOptions): Promise<unknown> {
    return this.named(name, 'signal', async (call, nth) => {
      const timeout = interval(checked(options, ['timeout']).timeout);
      const place = nth > 1 ? { round: nth } : {};
      const own = { ...place, cancellable: call.isCancellable };
      await this.goOn(call, name, nth);
      let step = await this.journal.recall(call, name, SIGNAL, place);
      if (!isWritten(step)) {
        await this.approach(call, name, nth);
        step = await this.journal.look(name, SIGNAL, place);
        // Only the next run learns in which order it and the waits beside it have ended.
        if (isWritten(step) && this.branches.hasRival(call)) throw this.unwind('requeue');
        // This asks for cleanup, or has the next run load the steps. It returns at once.
        const leavesMark = call.isCancellable ?? !this.lease.taken.has_steps;
        if (isWritten(step) && leavesMark) await this.journal.look(name, SIGNAL, { ...own, wait: true });
      }
      if (!hasEnded(name, step)) {
        this.checkWait(name);
        await this.wait(call, { name, timeout, options: own });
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
      const cancellable = call.isCancellable;
      const wait = { name, timeout: interval(timeout), options: { cancellable } };
      const own = checkedFlow(jobs);
      await this.goOn(call, name);
      const step = await journal.recall(call, name, JOBS);
      if (hasEnded(name, step)) return journal.endsOf(name, step);
      this.checkWait(name);
      await this.approach(call, name);
      // A proxy cannot check the lease.
      if (node && commits.receipt.committed) await journal.look(name, JOBS);
      const parent = node ? this.lease.taken : commits.receipt;
      await sendSealed(codec, own.map(({ message }) => encode(message)),
        () => node?.callsOnProxy?.() ?? new ProducerCalls(journal.execute),
        (calls, encoded) => journal.repeating(
          () => calls.enqueueChildren(parent, name, encoded, own, { on_failure: onFailure, cancellable })),
      ).catch(journal.rethrow);
      commits.note({ step: name });
      // Only the server knows whether a cancellable call has met a cancellation.
      return own.length === 0 && step.outcome === 'absent' && !cancellable ? [] : this.wait(call, wait);
    });
  }

  needs(): Promise<Record<string, JobEnd>> {
    return this.track(async (call) => {
      this.way.note({ step: 'needs', round: 1 });
      const step = await this.journal.recall(call, 'needs', JOBS);
      if (step.outcome === 'pending') await this.wait(call, { name: 'needs' });
      const ends = isWritten(step) ? await this.journal.endsOf('needs', step) : [];
      return Object.fromEntries(ends.map((end) => [end.name ?? end.id, end]));
    }, 'question');
  }

  /** The handler has ended. The promise ends with the steps that are under way. */
  end(ending: Ending): Promise<void> {
    this.ending = ending;
    this.hasFailed = this.job.verdict !== undefined || ('error' in ending && !this.cancellation.is(ending.error));
    if ('value' in ending) this.failedCleanup = undefined;
    if ('value' in ending && this.branches.wasImpatient && this.branches.isEmpty) this.warnOfHoldUp();
    if (this.branches.hasWait()) this.unwindAtEnd(ending);
    if (this.isCutShort && 'error' in ending && this.failures.isUnsaved(ending.error)) this.exit = ending;
    this.stopAfterFailure();
    return this.branches.settled(() => this.isCleaningUp && this.cancellation.openBlocks > 0 && !this.refusal);
  }

  /** The steps have ended too. Returns whether they overrule the handler. */
  conclude(ending: Ending): boolean {
    const { job: { verdict }, lease } = this;
    if (lease.abort.reason || (verdict && verdict.outcome !== 'retry')) return this.exit !== undefined;
    const error = this.hasFailed
      ? this.failures.escaped(verdict?.cause ?? ('error' in ending ? ending.error : undefined))
      : this.way.divergence() ?? this.cancellation.error;
    if (error) this.exit ??= { error };
    else if (this.isCleaningUp) this.exit ??= this.failedCleanup ?? ('error' in ending ? 'cancelled' : undefined);
    return this.exit !== undefined;
  }

  skippedWait(): Promise<string | undefined> {
    return this.journal.skippedWait().catch(ignore);
  }

  /** Sets the verdict of a handler that has unwound, or is overruled. */
  async leave(): Promise<void> {
    const { lease, exit, failures } = this;
    if (typeof exit === 'object') {
      const isFinal = exit.error instanceof Misplaced || exit.error instanceof DeadEnd
        || (exit.error === this.refusal && codeOf(exit.error) === TOO_LARGE);
      lease.verdict = verdictOnThrow(exit.error, isFinal ? 'fail' : 'retry');
      lease.thrown = exit;
    } else if (exit === 'cancelled') {
      // The server knows of the cancellation, and ends the job accordingly.
      lease.verdict = COMPLETE;
    } else if (exit) {
      await this.giveBack();
    }
    // The save of another step may have dropped the limit on the server.
    if (lease.thrown && failures.isLast(lease.thrown.error)) lease.verdict = verdictFor('fail', lease.thrown.error);
    if (!['complete', 'fail'].includes(lease.verdict.outcome)) await failures.saveLast().catch(ignore);
  }

  /** If a step has been written meanwhile, the job runs again at once. */
  private async giveBack(): Promise<void> {
    const { lease, exit, journal } = this;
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
  private async once(call: Call, name: string, limits: StepOptions, run: (save: Save) => unknown): Promise<unknown> {
    const { journal, lease: { source: { codec }, commits } } = this;
    checkLimits(limits);
    await this.goOn(call, name);
    await this.failures.replay(call, name);
    const saved = await journal.recall(call, name, ['saved']);
    if (isWritten(saved)) return unseal(codec, saved.result);
    await this.approach(call, name);
    // Unwinding would undo a step around this one.
    if (!this.scope && this.host.isStopping()) throw this.unwind('requeue');
    if (call.isCancellable && this.lease.isCancelled) {
      // Nothing is saved under its name, so that it can run once it is moved out of the block.
      if (this.cancellation.isKnown && !this.ending) this.cancellation.skipped ??= name;
      throw new Cancelled(name);
    }
    if (call.isCancellable ?? limits.maxAttempts) await this.begin(call, name, limits.maxAttempts);

    const state: { json?: string; isSaving?: boolean; mayBeSaved?: boolean } = {};
    try {
      await run(async (value, calls) => {
        state.isSaving = true;
        // Work that returns after its signal may be incomplete.
        if (this.lease.abort.reason) throw this.lease.abort.reason;
        const json = state.json = value === undefined ? undefined : resultJson(name, value);
        const stored = codec && json !== undefined ? (await seal(codec, { json })).json : json;
        const options = { aside: call.isAside, reset_attempts: call.hasOwnAttempts };
        const isSaved = await commits.saving({ step: name },
          (receipt) => calls.saveStep(receipt, name, stored, options));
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
      if (call.hasFailed && call.hasOwnAttempts && this.endsAttempt(call, error)) {
        this.lease.taken.is_last = false;
        this.refuse(error, new Waiting());
      }
      call.onAnswer = () => { this.noteFailure(call, name, error); };
      throw error;
    }
    this.noteProgress();
    return state.json === undefined ? undefined : parse(state.json);
  }

  /** The handler has come to a step or wait that is not written. */
  private async approach(call: Call, name: string, round = 1): Promise<void> {
    const { source: { queue, test }, taken: { id } } = this.lease;
    const position = { step: name, round };
    // A step around this one has begun already, and one that a cancellation skips is on no way.
    const isOnWay = () => !call.isNested && !(call.isCancellable && !call.isWait && this.lease.isCancelled);
    // Another branch may still be on its way to the call that is owed.
    if (isOnWay() && this.way.divergence() && !await this.branches.pause(call) && isOnWay()) {
      const error = this.refusal || this.hasFailed ? undefined : this.way.divergence(position);
      throw error ?? this.unwind(undefined);
    }
    // A test has no heartbeat, from which a job without cleanup would learn that it has ended.
    if (await test?.events.cancels(queue, id, labelOf(position)) && !call.isCancellable) await this.begin(call, name);
  }

  /** Asks the server before the work of a step. */
  private async begin(call: Call, name: string, maxAttempts?: number): Promise<void> {
    const answer = await this.journal.calls.beginStep(this.lease.commits.receiptFor(name), name,
      { cancellable: call.isCancellable, max_attempts: maxAttempts, failure: this.failures.next(name) });
    if (answer === 'lost') this.lose();
    if (answer === 'cancelled') {
      await this.failures.noteCancelled(call, name);
      this.noteRestart();
      throw new Cancelled(name);
    }
    if (maxAttempts === undefined) return;
    call.hasOwnAttempts = true;
    this.lease.taken.is_last = call.isLastAttempt = answer === 'last_attempt';
  }

  /** Does this error of a step with `maxAttempts` unwind the handler, instead of being thrown into it? */
  private endsAttempt(call: Call, error: unknown): boolean {
    if (error instanceof Waiting || typeof this.exit === 'object' || this.lease.abort.reason) return false;
    return (!call.isLastAttempt || error instanceof Postpone) && this.job.verdict?.outcome !== 'fail';
  }

  /** The server restarts the attempts at a saved step, a cancellation, and the failure of a step that has its own. */
  private noteRestart(): void {
    this.lease.taken.is_last = this.isOnlyAttempt;
  }

  private noteProgress(): void {
    this.noteRestart();
    // The waits have not outlasted this step, whose branch can go on in the next run.
    if (this.isCutShort) this.exit = 'requeue';
  }

  private limited(step: Omit<Scope, 'steps' | 'abort'>, limits: StepOptions, work: () => unknown): Promise<unknown> {
    const { source: { test }, taken: { id } } = this.lease;
    const interrupt = (reason: StepTimeout) => { this.host.interrupt('timeout', reason); };
    if (test?.events.timesOut(id, step.name)) {
      // Without a limit of its own, only the job's could stop it.
      if (limits.timeLimit === undefined) interrupt(new StepTimeout(step.name));
      return Promise.reject(new StepTimeout(step.name));
    }
    const run = (abort: Abort) => this.within({ ...step, abort, steps: this }, work);
    if (limits.timeLimit === undefined) return run(this.abort);
    return withTimeLimit(step.name, milliseconds(limits.timeLimit), this.abort, run, interrupt);
  }

  private async within(scope: Scope, work: () => unknown): Promise<unknown> {
    scope.call.isWorking = true;
    // The answers of other calls were held back until this one had its rank.
    this.branches.schedule();
    const checkTime = () => {
      if (scope.abort.reason instanceof StepTimeout) throw scope.abort.reason;
    };
    try {
      // A step around this one may have run out of time.
      checkTime();
      // Work that ends after its signal may be incomplete, and its own error would not name the step.
      const value = await scopes.run(scope, async () => await work()).finally(checkTime);
      // The work has caught it.
      if (scope.refusal) throw scope.refusal;
      return value;
    } finally {
      scope.call.isWorking = false;
    }
  }

  private noteFailure(call: Call, name: string, error: unknown): void {
    if (error instanceof Waiting || this.lease.abort.reason) return;
    if (typeof this.exit === 'object' && (!call.isLastAttempt || error instanceof Postpone)) return;
    // The handler is unwinding, so it cannot deal with the error, and no wait would bring the job back for it.
    if (this.isCutShort) this.exit = call.isLastAttempt ? 'requeue' : { error };
    if (call.isLastAttempt && typeof this.exit !== 'object') this.noteRestart();
    if (call.isCleanup) this.failedCleanup ??= { call, error };
    this.failures.note(call, name, error);
    this.stopAfterFailure();
  }

  /** Another branch must not build on a failure that is not saved, nor save one that has ended the handler. */
  private stopAfterFailure(): void {
    if (this.hasFailed && this.failures.isPending()) this.refusal ??= new Waiting();
  }

  /** The handler goes on to a step or a wait, so the failures that it has seen by now must stay true. */
  private async goOn(call: Call, name: string, round = 1): Promise<void> {
    if (this.failures.isPending(name)) {
      // A limit on concurrency starts the next step while the error is still on its way out of the handler.
      await nextTurn();
      if (this.hasFailed && this.refusal) throw this.refusal;
    }
    const failed = this.failedCleanup;
    // Another branch would save that failure, and the job would end as cancelled without its cleanup.
    if (failed && this.ending && call.follows !== failed.call) this.refuse(failed.error, new Waiting());
    this.failedCleanup = undefined;
    await this.failures.save(call, { step: name, round });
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

  private named<T>(name: string, kind: Kind, work: (call: Call, nth: number) => Promise<T>): Promise<T> {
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
      this.way.note({ step: name, round: nth });
      if (call.isCleanup) this.cancellation.skipped = undefined;
      try {
        return await work(call, nth);
      } catch (error) {
        // The handler may try it again. But a cancelled wait for a signal has ended its round.
        if (kind !== 'signal' || !(error instanceof Cancelled)) uses.set(name, nth - 1);
        throw error;
      }
    }, kind);
  }

  private track<T>(work: (call: Call) => Promise<T>, kind: Kind | 'question'): Promise<T> {
    const refusal = this.refusal ?? this.lease.abort.reason;
    if (refusal && this.branches.isEmpty && ++this.refusals > MAX_REFUSALS) {
      if (!this.ending) this.host.giveUp(refusal);
      return new Promise(ignore);
    }
    if (refusal && (this.ending ?? this.branches.wasImpatient)) this.warnOfHoldUp();
    const isWait = kind === 'wait' || kind === 'signal';
    const follows = this.branches.justAnswered;
    const call: Call = { rank: -1, isWait, isUnheeded: isWait, isNested: this.scope !== undefined, follows };
    if (call.isNested || kind === 'question') call.isAside = true;
    else if (this.cancellation.isInBlock) call.isCancellable = true;
    else call.isCleanup = this.lease.isCancelled;
    let result: Promise<T> = this.branches.run(
      call, () => (refusal ? Promise.reject(refusal) : work(call)).catch((error: unknown) => this.raise(call, error)),
    ).finally(() => {
      // A handler that unwinds never gets to await its other steps, whose rejections would end the process.
      if (this.refusal ?? this.lease.abort.reason ?? this.lease.isCancelled) result.catch(ignore);
    });
    if (isWait) result = Object.assign(Heeded.resolve(result), { onHeed: () => { call.isUnheeded = false; } });
    return result;
  }

  /** Only the failure of a step's own work is replayed, so a handler must not act on any other error. */
  private raise(call: Call, error: unknown): never {
    if (error instanceof Cancelled && !call.hasFailed) {
      call.hasFailed = true;
      call.onAnswer = () => {
        this.lease.isCancelled = true;
        this.cancellation.thrown.add(error);
        this.cancellation.isKnown ||= this.branches.isEmpty;
      };
    }
    const isOwn = call.hasFailed === true || error instanceof Waiting || this.lease.abort.reason !== undefined;
    if (error instanceof Misplaced || !isOwn) this.refuse(error);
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
    const { branches, cancellation } = this;
    const counts = 'error' in ending
      ? ending.error instanceof Waiting : !branches.hasOvertaken || branches.hasWait((call) => call.isUnheeded);
    // If only one branch has got a `Cancelled`, the waits that its cleanup leaves behind have lost a race.
    const owesCleanup = (call: Call) => call.isCancellable ?? (call.isCleanup && cancellation.thrown.size > 1);
    if (counts || (this.isCleaningUp && branches.hasWait(owesCleanup))) this.unwind('wait');
    else if (this.isCleaningUp) branches.unwind(new Waiting());
    else this.unwind(undefined);
  }

  private unwind(exit: 'wait' | 'requeue' | undefined): Error {
    const [first] = this.waits.values();
    this.exit ??= exit;
    this.refusal ??= new Waiting(exit === 'requeue' ? undefined : first?.name);
    this.branches.unwind(this.refusal);
    return this.refusal;
  }

  /** The attempt fails with `error`, and the handler is unwound with `shown`. */
  private refuse(error: unknown, shown = error as Error): never {
    const { scope } = this;
    if (scope) scope.refusal = shown;
    if (!(this.refusal instanceof Interruption)) [this.exit, this.refusal] = [{ error }, shown];
    this.branches.unwind(shown);
    throw shown;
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
