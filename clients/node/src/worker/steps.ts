import { AsyncLocalStorage } from 'node:async_hooks';
import { createHash } from 'node:crypto';
import { checked, checkFunction, kindOf, warnOnce } from '../checks';
import { seal, sendSealed, unseal } from '../codec';
import { warnOfTrap } from '../defaults';
import { interval, milliseconds, type Duration } from '../duration';
import { encode, toJson } from '../encoding';
import { codeOf, ignore, Interruption, Misplaced, outdated, QueenError, SavedFailure } from '../errors';
import type { ChildJob, ChildrenOptions, JobEnd, StepOptions, TransactionOptions, WaitOptions } from '../flow-types';
import { Waiting } from '../signals';
import type { ConsumerCalls, Wait } from '../sql/consumer';
import { isDatabase, type Database } from '../sql/drivers';
import { checkedFlow, ProducerCalls } from '../sql/producer';
import { atomically } from '../sql/transactions';
import { Branches, type Call } from './branches';
import { breaksConnection } from './connection';
import type { JobHold } from './hold';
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
}

type Save = (value: unknown, calls: ConsumerCalls) => Promise<void>;

/** After so many refused steps in a row, the handler is a loop that catches everything. */
const MAX_REFUSALS = 1000;
const NOT_SAVED = new Error('the step is saved already, or its job is lost');

const scopes = new AsyncLocalStorage<Scope>();

function resultJson(name: string, value: unknown): string {
  try {
    return toJson(value, `the result of step "${name}"`);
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
  private hasSaved = false;
  private hasWaitInStep = false;

  constructor(private readonly hold: JobHold, private readonly host: StepHost) {
    this.journal = new Journal(hold, () => this.lose());
    this.failures = new StepFailures(hold, this.journal);
    this.branches = new Branches(hold.taken.attempt > 1, () => { this.unwind('wait'); });
  }

  get hasExited(): boolean {
    return this.exit !== undefined;
  }

  private get rules() {
    return this.hold.source.rules;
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

  throwIfExited(): void {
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

  step(name: string, work: () => unknown, options: StepOptions): Promise<unknown> {
    return this.named(name, (call) => {
      checkFunction(work, `the work of step "${name}"`);
      if (isDatabase(options)) throw new TypeError('a step takes its transaction as { transaction }');
      const own = checked(options, ['transaction']);
      const joined = 'transaction' in own
        ? callsIn(own.transaction as Database, 'step()', this.hold.source)(true) : undefined;
      return this.once(call, name, joined, async (save) => {
        await save(await this.within({ name, call, isTransaction: false }, work), joined ?? this.journal.calls);
      });
    });
  }

  transaction(name: string, work: (transaction: never) => unknown, options: TransactionOptions): Promise<unknown> {
    return this.named(name, (call) => {
      const { source } = this.hold;
      checkFunction(work, `the work of step "${name}"`);
      if (isDatabase(options)) throw new TypeError('transaction() takes its pool as { using }');
      const open = openerIn(source, checked(options, ['using']).using, 'using');
      return this.once(call, name, undefined, (save) => atomically(open,
        (transaction) => this.within({ name, call, isTransaction: true }, () => work(transaction as never)),
        (transaction, value) => save(value, callsIn(transaction, 'transaction()', source)())));
    });
  }

  sleep(name: string, time: Duration | Date): Promise<void> {
    return this.named(name, async (call) => {
      const timeout = interval(Math.max(milliseconds(time instanceof Date ? time.getTime() - Date.now() : time), 0));
      call.isWait = true;
      await this.goOn(name);
      if (isWritten(await this.journal.recall(call, name, ['pending', 'timed_out', 'signalled']))) return;
      this.checkWait(name);
      await this.wait(call, { name, timeout, options: { sleep: true } });
    });
  }

  waitForSignal(name: string, options: WaitOptions): Promise<unknown> {
    return this.named(name, async (call, nth) => {
      const timeout = interval(checked(options, ['timeout']).timeout);
      const place = nth > 1 ? { round: nth } : {};
      call.isWait = true;
      await this.goOn(name);
      let step = await this.journal.recall(call, name, ['pending', 'timed_out', 'signalled'], place);
      if (!isWritten(step)) {
        step = await this.journal.look(name, ['pending', 'timed_out', 'signalled'], place);
        // Only the next run learns in which order it and the waits beside it have ended.
        if (isWritten(step) && this.branches.hasRival(call)) throw this.unwind('requeue');
      }
      if (!isWritten(step)) {
        this.checkWait(name);
        await this.wait(call, { name, timeout, options: place });
      }
      if (step.outcome === 'timed_out') return undefined;
      const value = await unseal(this.hold.source.codec, step.result ?? null);
      if (value === null && this.rules.plainSignal === undefined) {
        warnOfTrap('plainSignal: true', 'waitForSignal has returned a falsy null for a signal without a value');
      }
      return value ?? this.rules.plainSignal ?? null;
    }, true);
  }

  children(name: string, jobs: readonly ChildJob[], options: ChildrenOptions): Promise<JobEnd[]> {
    return this.named(name, async (call) => {
      const { journal, hold: { source: { codec, node }, taken } } = this;
      const { onFailure = this.rules.onChildFailure, timeout } = checked(options, ['onFailure', 'timeout']);
      const wait = { name, timeout: interval(timeout) };
      const own = checkedFlow(jobs);
      call.isWait = true;
      await this.goOn(name);
      const step = await journal.recall(call, name, ['pending', 'timed_out', 'ended']);
      if (isWritten(step)) {
        const ends = await journal.endsOf(name, step);
        if (!onFailure && ends.some(({ state }) => state === 'dead')) {
          warnOfTrap("onChildFailure: 'wait'", 'a job went on after its child had died, and will miss its retry');
        }
        return ends;
      }
      this.checkWait(name);
      await sendSealed(codec, own.map(({ message }) => encode(message)),
        () => node?.callsOnProxy?.() ?? new ProducerCalls(journal.execute),
        (calls, encoded) => journal.repeating(() => calls.enqueueChildren(taken, name, encoded, own, onFailure)),
      ).catch((error: unknown) => {
        if (codeOf(error) === 'QN001') this.lose();
        throw error;
      });
      return own.length === 0 && step.outcome === 'absent' ? [] : this.wait(call, wait);
    });
  }

  needs(): Promise<Record<string, JobEnd>> {
    return this.track(async (call) => {
      const step = await this.journal.recall(call, 'needs', ['pending', 'timed_out', 'ended']);
      if (step.outcome === 'pending') await this.wait(call, { name: 'needs' });
      const ends = isWritten(step) ? await this.journal.endsOf('needs', step) : [];
      return Object.fromEntries(ends.map((end) => [end.name ?? end.id, end]));
    });
  }

  /** The handler has ended. The promise ends with the steps that are under way. */
  end(ending: Ending): Promise<void> {
    this.ending = ending;
    if ('value' in ending && this.branches.wasImpatient && this.branches.isEmpty) this.warnOfHoldUp();
    if (this.branches.hasWaits) this.unwindAtEnd(ending);
    if (this.isCutShort && 'error' in ending && this.failures.isUnsaved(ending.error)) this.exit = ending;
    // Another branch must not build on a failure that is not saved, nor save one that has ended the handler.
    if (this.failures.hasUnsaved && this.rules.saveFailures) this.refusal ??= new Waiting();
    return this.branches.settled();
  }

  /** The handler has failed with this error, and its steps have ended. */
  noteError(error: unknown): void {
    const escaped = this.failures.escaped(error);
    if (escaped && !this.hold.abort.reason) this.exit ??= { error: escaped };
    if (this.hasSaved && this.hold.taken.attempt > 1 && this.rules.resetAttempts === undefined && !this.exit
      && verdictOnThrow(error, 'retry').outcome === 'retry') {
      warnOfTrap('resetAttempts: true', 'a job has saved a step since its last failure, but its attempts still count');
    }
  }

  skippedWait(): Promise<string | undefined> {
    return this.journal.skippedWait().catch(ignore);
  }

  /** Ends the delivery of a handler that has unwound. If a step has been written meanwhile, the job runs again. */
  async leave(): Promise<void> {
    const { hold, exit, journal } = this;
    if (typeof exit === 'object') {
      const isFinal = exit.error instanceof Misplaced || exit.error instanceof SavedFailure;
      hold.verdict = verdictOnThrow(exit.error, isFinal ? 'fail' : 'retry');
      hold.thrown = exit;
      return;
    }
    hold.verdict = REQUEUE;
    hold.isWaiting = !(this.refusal instanceof Interruption);
    const [first, ...others] = this.waits.values();
    if (exit !== 'wait' || !first) return;
    try {
      await this.failures.save();
      const also = others.length && await journal.isCurrent()
        ? others.map(({ name, timeout, options }) => ({ step: name, timeout, ...options })) : undefined;
      const options = { ...first.options, also, wake_on: this.rules.wakeOn === 'any' ? 'any' as const : undefined };
      const { outcome } = await hold.completing(() => journal.calls.awaitStep(hold.taken, { ...first, options }));
      if (outcome === 'waiting') hold.isLost = true;
    } catch (error) {
      hold.isWaiting = false;
      hold.verdict = verdictFor(breaksConnection(error) ? 'requeue' : 'retry', error);
      hold.thrown = { error };
    }
  }

  /** Replays a step, or performs it. `joined` is the handler's own transaction, if the step is part of that. */
  private async once(
    call: Call, name: string, joined: ConsumerCalls | undefined, perform: (save: Save) => Promise<void>,
  ): Promise<unknown> {
    const { journal, hold: { source: { codec }, taken } } = this;
    await this.goOn(name);
    await this.failures.replay(call, name);
    const saved = await journal.recall(call, name, ['saved'], {}, joined);
    if (isWritten(saved)) return unseal(codec, saved.result);
    if (joined) this.misplaced(`step "${name}" is inside a transaction that could undo it; use job.transaction`);
    // Unwinding would undo the step or the transaction around this one.
    if (!joined && !this.scope) this.checkStop();

    const options = this.rules.resetAttempts ? { reset_attempts: true } : {};
    const state: { json?: string; mayBeSaved?: boolean } = {};
    try {
      await perform(async (value, calls) => {
        // Work that returns after its signal may be incomplete.
        if (this.hold.abort.reason) throw this.hold.abort.reason;
        const json = state.json = value === undefined ? undefined : resultJson(name, value);
        const stored = codec && json !== undefined ? (await seal(codec, { json })).json : json;
        const isSaved = await calls.saveStep(taken, name, stored, options);
        state.mayBeSaved = !joined;
        if (!isSaved) throw NOT_SAVED;
      });
    } catch (error) {
      // The answer to a save or a commit may have got lost.
      const found = state.mayBeSaved ? await journal.look(name, ['saved']) : undefined;
      if (found && isWritten(found)) return unseal(codec, found.result);
      if (error === NOT_SAVED) this.lose();
      call.onAnswer = () => { this.noteFailure(name, error); };
      if (error instanceof Misplaced) this.refuse(error);
      throw error;
    }
    this.hasSaved = true;
    if (this.rules.resetAttempts && taken.attempt > 1) taken.is_last = false;
    // The waits have not outlasted this step, whose branch can go on in the next run.
    if (this.isCutShort && !joined) this.exit = 'requeue';
    return state.json === undefined ? undefined : JSON.parse(state.json) as unknown;
  }

  private async within(scope: Omit<Scope, 'steps'>, work: () => unknown): Promise<unknown> {
    scope.call.isWorking = true;
    try {
      const value = await scopes.run({ ...scope, steps: this }, work);
      // The work has caught it.
      if (this.refusal instanceof Misplaced) throw this.refusal;
      return value;
    } finally {
      scope.call.isWorking = false;
    }
  }

  private noteFailure(name: string, error: unknown): void {
    if (error instanceof Waiting || error instanceof Misplaced || this.hold.abort.reason) return;
    // The handler is unwinding, so it cannot deal with the error, and no wait would bring the job back for it.
    if (this.isCutShort) this.exit = { error };
    this.failures.note(name, error);
    if (this.ending && this.rules.saveFailures) this.refusal ??= new Waiting();
  }

  /** The handler goes on to a step or a wait, so the failures that it has seen by now must stay true. */
  private async goOn(name: string): Promise<void> {
    const { journal, rules: { saveFailures, resetAttempts, wakeOn } } = this;
    await this.failures.save(name);
    if ((saveFailures || resetAttempts || wakeOn === 'any') && !await journal.isCurrent()) {
      // It is no failure of a step, for which a handler should compensate.
      this.refuse(new QueenError(`${outdated()}, and grant its consumers their right again`, '42883'));
    }
  }

  private checkWait(name: string): void {
    const { scope } = this;
    if (scope) this.misplaced(`the wait "${name}" is inside step "${scope.name}"; move it out`);
  }

  private misplaced(message: string): void {
    if (this.rules.strictSteps) this.refuse(new Misplaced(message));
    if (this.rules.strictSteps !== undefined) return;
    warnOfTrap('strictSteps: true', 'a step runs again if a wait inside it, or a transaction around it, undoes it');
  }

  private checkStop(): void {
    const { stopBetweenSteps } = this.rules;
    if (!this.host.isStopping()) return;
    if (stopBetweenSteps) throw this.unwind('requeue');
    if (stopBetweenSteps !== undefined) return;
    warnOfTrap('stopBetweenSteps: true', 'a stopping worker has begun a step, which is repeated if it is cut short');
  }

  private named<T>(name: string, work: (call: Call, nth: number) => Promise<T>, mayRepeat = false): Promise<T> {
    return this.track(async (call) => {
      const { scope, uses } = this;
      checkName(name);
      if (this.hold.source.transaction) {
        this.refuse(new Misplaced(`"${name}" is inside the transaction of its handler; `
          + 'drop the option transaction, and use job.transaction for each step'));
      }
      if (scope?.isTransaction) {
        this.refuse(new Misplaced(`"${name}" is inside the transaction of step "${scope.name}"; move it out`));
      }
      const nth = (uses.get(name) ?? 0) + 1;
      if (nth > 1 && !(mayRepeat && this.signals.has(name))) {
        throw new TypeError(`step "${name}" is repeated; in a loop, add the index to its name`);
      }
      if (mayRepeat) this.signals.add(name);
      uses.set(name, nth);
      try {
        return await work(call, nth);
      } catch (error) {
        // The handler may try it again.
        uses.set(name, nth - 1);
        throw error;
      }
    });
  }

  private track<T>(work: (call: Call) => Promise<T>): Promise<T> {
    const refusal = this.refusal ?? this.hold.abort.reason;
    if (refusal && this.branches.isEmpty && ++this.refusals > MAX_REFUSALS) {
      if (!this.ending) this.host.giveUp(refusal);
      return new Promise(ignore);
    }
    if (refusal && (this.ending ?? this.branches.wasImpatient)) this.warnOfHoldUp();
    const result: Promise<T> = this.branches.run(refusal ? () => Promise.reject(refusal) : work).finally(() => {
      // A handler that unwinds never gets to await its other steps, whose rejections would end the process.
      if (this.refusal ?? this.hold.abort.reason) result.catch(ignore);
    });
    return result;
  }

  private warnOfHoldUp(): void {
    if (!this.isCutShort) return;
    warnOnce(`a job of queue "${this.hold.source.queue}" is held up by the wait of another of its branches; `
      + 'beside a wait or after a race, put slow work into steps');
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
    const counts = 'error' in ending ? ending.error instanceof Waiting : !this.branches.hasOvertaken;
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
    if (!(this.refusal instanceof Interruption)) [this.exit, this.refusal] = [{ error }, error];
    this.branches.unwind(error);
    throw error;
  }

  private lose(): never {
    // An earlier interruption decides the verdict.
    if (this.hold.abort.reason) throw this.hold.abort.reason;
    const error = new Interruption('lost');
    [this.exit, this.refusal] = ['requeue', error];
    this.branches.unwind(error);
    this.hold.lose(error);
    throw error;
  }
}
