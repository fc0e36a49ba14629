import { setTimeout as pause } from 'node:timers/promises';
import { checked, checkFunction, kindOf } from '../checks';
import { seal, sendSealed, unseal } from '../codec';
import { interval, milliseconds, SECOND, type Duration } from '../duration';
import { encode, toJson } from '../encoding';
import { codeOf, ignore, Interruption, QueenError } from '../errors';
import type { ChildJob, ChildrenOptions, JobEnd, StepOptions, WaitOptions } from '../flow-types';
import { Waiting } from '../signals';
import { ConsumerCalls, type Step, type Wait } from '../sql/consumer';
import type { Execute } from '../sql/database';
import { isDatabase, type Database } from '../sql/drivers';
import { checkedFlow, ProducerCalls } from '../sql/producer';
import { breaksConnection } from './connection';
import { leaseUsedAt, type JobHold } from './hold';
import { callsIn } from './source';
import { REQUEUE, Unsaved, verdictFor } from './verdicts';

interface Page {
  jobs: (Omit<JobEnd, 'id'> & { message_id: string })[];
  resume_after?: string | null;
}

const isWritten = ({ outcome }: Step) => outcome !== 'absent' && outcome !== 'pending';

function resultJson(name: string, value: unknown): string {
  try {
    return toJson(value, `the result of step "${name}"`);
  } catch (error) {
    throw new Unsaved((error as Error).message, { cause: error });
  }
}

function isOutage(error: unknown): boolean {
  const cause = error instanceof QueenError ? error.cause : error;
  return cause !== undefined && !(cause instanceof TypeError || cause instanceof RangeError) && breaksConnection(error);
}

/**
 * The steps of one delivery. While the handler runs, a wait only looks. The server is told once the handler has
 * unwound: its transactions have ended by then, steps beside the wait are saved, and no two deliveries overlap.
 */
export class Steps {
  private readonly names = new Set<string>();
  private readonly pending = new Set<Promise<unknown>>();
  private readonly execute: Execute = (statement) => this.repeating(() => this.hold.execute(statement));
  private readonly calls = new ConsumerCalls(this.execute);
  /** Why the handler must unwind. It holds even if the handler catches the error. */
  private exit?: { error: Error; wait?: Wait };

  constructor(private readonly hold: JobHold) {}

  get hasExited(): boolean {
    return this.exit !== undefined;
  }

  throwIfExited(): void {
    if (this.exit) throw this.exit.error;
  }

  step(name: string, work: () => unknown, options: StepOptions): Promise<unknown> {
    return this.named(name, async () => {
      const { source, taken } = this.hold;
      checkFunction(work, `the work of step "${name}"`);
      if (isDatabase(options)) throw new TypeError('a step takes its transaction as { transaction }');
      const own = checked(options, ['transaction']);
      const begin = 'transaction' in own ? callsIn(own.transaction as Database, 'step()', source) : undefined;
      const calls = begin?.(true) ?? this.calls;
      const saved = await this.recall(name, ['saved'], calls);
      if (isWritten(saved)) return unseal(source.codec, saved.result);

      const value = await work();
      // Work that returns after its signal may be incomplete.
      if (this.hold.abort.reason) throw this.hold.abort.reason;
      const json = value === undefined ? undefined : resultJson(name, value);
      const stored = source.codec && json !== undefined ? (await seal(source.codec, { json })).json : json;
      if (!await calls.saveStep(taken, name, stored)) {
        // A call that was repeated after its answer got lost finds its own step.
        const found = begin ? undefined : await this.look(name, ['saved']);
        return found && isWritten(found) ? unseal(source.codec, found.result) : this.lose();
      }
      return json === undefined ? undefined : JSON.parse(json) as unknown;
    });
  }

  sleep(name: string, time: Duration | Date): Promise<void> {
    return this.named(name, async () => {
      const timeout = interval(Math.max(milliseconds(time instanceof Date ? time.getTime() - Date.now() : time), 0));
      if (!isWritten(await this.recall(name, ['pending', 'timed_out', 'signalled']))) {
        this.wait({ name, timeout, options: { sleep: true } });
      }
    });
  }

  waitForSignal(name: string, options: WaitOptions): Promise<unknown> {
    return this.named(name, async () => {
      const timeout = interval(checked(options, ['timeout']).timeout);
      const step = await this.look(name, ['pending', 'timed_out', 'signalled']);
      if (!isWritten(step)) this.wait({ name, timeout });
      return step.outcome === 'timed_out' ? undefined : unseal(this.hold.source.codec, step.result ?? null);
    });
  }

  children(name: string, jobs: readonly ChildJob[], options: ChildrenOptions): Promise<JobEnd[]> {
    return this.named(name, async () => {
      const { source: { codec, node }, taken } = this.hold;
      const { onFailure, timeout } = checked(options, ['onFailure', 'timeout']);
      const wait = { name, timeout: interval(timeout) };
      const own = checkedFlow(jobs);
      const step = await this.recall(name, ['pending', 'timed_out', 'ended']);
      if (isWritten(step)) return this.endsOf(name, step);
      await sendSealed(codec, own.map(({ message }) => encode(message)),
        () => node?.callsOnProxy?.() ?? new ProducerCalls(this.execute),
        (calls, encoded) => this.repeating(() => calls.enqueueChildren(taken, name, encoded, own, onFailure)),
      ).catch((error: unknown) => {
        if (codeOf(error) === 'QN001') this.lose();
        throw error;
      });
      return own.length === 0 && step.outcome === 'absent' ? [] : this.wait(wait);
    });
  }

  needs(): Promise<Record<string, JobEnd>> {
    return this.track(async () => {
      const step = await this.recall('needs', ['pending', 'timed_out', 'ended']);
      if (step.outcome === 'pending') this.wait({ name: 'needs' });
      const ends = isWritten(step) ? await this.endsOf('needs', step) : [];
      return Object.fromEntries(ends.map((end) => [end.name ?? end.id, end]));
    });
  }

  /** Ends with the steps that are under way. */
  async settled(): Promise<void> {
    while (this.pending.size) await Promise.allSettled(this.pending);
  }

  /** Ends the delivery of a handler that has unwound. If the step has been written meanwhile, the job runs again. */
  async leave(): Promise<void> {
    const { hold } = this;
    const wait = this.exit?.wait;
    hold.verdict = REQUEUE;
    if (!wait) return;
    hold.isWaiting = true;
    try {
      const { outcome } = await hold.completing(() => this.calls.awaitStep(hold.taken, wait));
      if (outcome === 'waiting') hold.isLost = true;
    } catch (error) {
      hold.isWaiting = false;
      hold.verdict = verdictFor(breaksConnection(error) ? 'requeue' : 'retry', error);
      hold.thrown = { error };
    }
  }

  /** Outlasts an outage for as long as the lease does, or a step's work would be done again. */
  private async repeating<T>(call: () => Promise<T>): Promise<T> {
    const { hold } = this;
    for (let delay = 50; ; delay = Math.min(2 * delay, SECOND)) {
      try {
        return await call();
      } catch (error) {
        // A test helper renews no lease, and its connection does not come back.
        if (hold.renewedAt === 0 || !isOutage(error)) throw error;
        if (hold.abort.reason) throw hold.abort.reason;
        if (hold.isLost || performance.now() > leaseUsedAt(hold, 1)) throw error;
      }
      await pause(delay);
    }
  }

  private named<T>(name: string, work: () => Promise<T>): Promise<T> {
    return this.track(async () => {
      if (typeof name !== 'string') throw new TypeError(`a step needs a name first, not ${kindOf(name)}`);
      if (name === '' || name === 'needs') throw new TypeError(`a step cannot be named "${name}"`);
      if (this.names.has(name)) throw new TypeError(`step "${name}" is repeated; in a loop, add the index to its name`);
      this.names.add(name);
      try {
        return await work();
      } catch (error) {
        // The handler may try it again.
        this.names.delete(name);
        throw error;
      }
    });
  }

  private track<T>(work: () => Promise<T>): Promise<T> {
    const refusal = this.exit?.error ?? this.hold.abort.reason;
    const call = refusal ? Promise.reject(refusal) : work();
    this.pending.add(call);
    const result: Promise<T> = call.finally(() => {
      this.pending.delete(call);
      // A handler that unwinds never gets to await its other steps, whose rejections would end the process.
      if (this.exit ?? this.hold.abort.reason) result.catch(ignore);
    });
    return result;
  }

  /** Looks at a step that only an earlier delivery can have begun. */
  private async recall(name: string, expected: Step['outcome'][], calls?: ConsumerCalls): Promise<Step> {
    return this.hold.taken.has_steps ? this.look(name, expected, calls) : { outcome: 'absent' };
  }

  private async look(name: string, expected: Step['outcome'][], calls = this.calls, after?: string): Promise<Step> {
    const step = await calls.awaitStep(this.hold.taken, { name, options: { wait: false, after } });
    if (step.outcome === 'lost') this.lose();
    if (step.outcome === 'absent' || expected.includes(step.outcome)) return step;
    throw new QueenError(`the job has a step "${name}" of another kind`, '42809');
  }

  private async endsOf(name: string, first: Step): Promise<JobEnd[]> {
    const ends: JobEnd[] = [];
    for (let step = first; ;) {
      const { jobs, resume_after: after } = step.result as Page;
      for (const job of jobs) {
        const result = await unseal(this.hold.source.codec, job.result ?? null);
        ends.push({ name: job.name ?? null, queue: job.queue, id: job.message_id, state: job.state, result } as JobEnd);
      }
      if (!after) return ends;
      step = await this.look(name, [first.outcome], this.calls, after);
    }
  }

  private wait(wait: Wait): never {
    this.exit ??= { error: new Waiting(wait.name), wait };
    throw this.exit.error;
  }

  private lose(): never {
    // An earlier interruption decides the verdict.
    if (this.hold.abort.reason) throw this.hold.abort.reason;
    const error = new Interruption('lost');
    this.exit = { error };
    this.hold.lose(error);
    throw error;
  }
}
