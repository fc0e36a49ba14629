/** Reads the steps of a job. */
import { setTimeout as pause } from 'node:timers/promises';
import { unseal } from '../codec';
import { SECOND } from '../duration';
import { codeOf, QueenError } from '../errors';
import type { JobEnd } from '../flow-types';
import { ConsumerCalls, type LoadedSteps, type Step, type Wait } from '../sql/consumer';
import type { Execute } from '../sql/database';
import type { Call } from './branches';
import { breaksConnection } from './connection';
import type { JobLease } from './lease';
import type { Way } from './way';

interface Page {
  jobs: (Omit<JobEnd, 'id'> & { message_id: string })[];
  resume_after?: string | null;
}

/** Which wait for a name it is, or which failure of a step. */
interface Place {
  round?: number;
  failure?: number;
}

type Outcomes = readonly Step['outcome'][];

export const isWritten = ({ outcome }: Step) => outcome !== 'absent' && outcome !== 'pending';
export const keyOf = (name: string, { round = 1, failure }: Place = {}) => (
  `${failure ? `failure ${failure}` : round} ${name}`);

function isOutage(error: unknown): boolean {
  const cause = error instanceof QueenError ? error.cause : error;
  return cause !== undefined && !(cause instanceof TypeError || cause instanceof RangeError) && breaksConnection(error);
}

export class Journal {
  readonly execute: Execute = (statement) => this.repeating(() => this.lease.execute(statement));
  readonly calls = new ConsumerCalls(this.execute);
  private readonly steps = new Map<string, Step & { rank: number; large?: boolean }>();
  private readonly passed = new Map<string, boolean>();
  private loading?: Promise<LoadedSteps>;

  constructor(private readonly lease: JobLease, private readonly way: Way, readonly lose: () => never) {}

  /** Finds a step as it was when the handler first asked for any, and gives the call its rank. */
  async recall(call: Call, name: string, expected: Outcomes, place?: Place): Promise<Step> {
    const key = keyOf(name, place);
    if (this.lease.taken.has_steps && (await this.load()).lost) this.lose();
    const step = this.steps.get(key);
    call.rank = step && isWritten(step) ? step.rank : Infinity;
    if (!step?.large) return this.checked(name, step ?? { outcome: 'absent' }, expected);
    // Only a call that may wait asks for cleanup. This one returns at once, since the signal is there.
    const own = step.outcome === 'signalled' && call.isCancellable && { cancellable: call.isCancellable, wait: true };
    return { ...await this.look(name, expected, { ...place, ...own }), then: step.then };
  }

  async look(name: string, expected: Outcomes, options?: Wait['options']) {
    const receipt = this.lease.commits.receiptFor(name);
    const step = await this.calls.awaitStep(receipt, { name, options: { wait: false, ...options } });
    if (step.outcome === 'lost') this.lose();
    return this.checked(name, step, expected);
  }

  async endsOf(name: string, first: Step): Promise<JobEnd[]> {
    const ends: JobEnd[] = [];
    for (let step = first; ;) {
      const { jobs, resume_after: after } = step.result as Page;
      for (const job of jobs) {
        const result = await unseal(this.lease.source.codec, job.result ?? null);
        ends.push({ name: job.name ?? null, queue: job.queue, id: job.message_id, state: job.state, result } as JobEnd);
      }
      if (!after) return ends;
      step = await this.look(name, [first.outcome], { after });
    }
  }

  async hadPassed(name: string): Promise<boolean> {
    // What other branches call while the steps are loaded does not count.
    const { length } = this.way;
    const { lost, last }: LoadedSteps = this.lease.taken.has_steps ? await this.load() : {};
    if (lost) this.lose();
    const replaying = last && !this.way.has(last, length) ? true : undefined;
    const answer = this.passed.get(name)
      ?? await this.calls.hadPassed(this.lease.commits.receipt, name, replaying).catch(this.rethrow);
    this.passed.set(name, answer);
    return answer;
  }

  /** The wait for which the job was woken, if the handler has not come back to it. No handler must read its needs. */
  async skippedWait(): Promise<string | undefined> {
    const waker = (await (this.lease.maybeCompleted ? this.loading : this.load()))?.woken_by;
    return waker && waker.step !== 'needs' && !this.way.has(waker) ? waker.step : undefined;
  }

  /** Outlasts an outage for as long as the lease does, or a step's work would be done again. */
  async repeating<T>(call: () => Promise<T>): Promise<T> {
    const { lease } = this;
    for (let delay = 50; ; delay = Math.min(2 * delay, SECOND)) {
      try {
        return await call();
      } catch (error) {
        // A test helper renews no lease, and its connection does not come back.
        if (lease.renewedAt === 0 || !isOutage(error)) throw error;
        if (lease.abort.reason) throw lease.abort.reason;
        if (lease.isLost || performance.now() > lease.expiresAt) throw error;
      }
      await pause(delay);
    }
  }

  readonly rethrow = (error: unknown): never => {
    if (codeOf(error) === 'QN001') this.lose();
    throw error;
  };

  private load(): Promise<LoadedSteps> {
    return this.loading ??= this.calls.loadSteps(this.lease.taken).then((loaded) => {
      loaded.steps?.forEach((step, rank) => {
        this.steps.set(keyOf(step.step, step.kind === 'failure' ? { failure: step.round } : step), { ...step, rank });
      });
      for (const [name, answer] of Object.entries(loaded.passed ?? {})) this.passed.set(name, answer);
      return loaded;
    });
  }

  private checked(name: string, step: Step, expected: Outcomes): Step {
    if (step.outcome === 'absent' || expected.includes(step.outcome)) return step;
    throw new QueenError(`the job has a step "${name}" of another kind`, '42809');
  }
}
