import { hostname } from 'node:os';
import { seal } from '../codec';
import { SECOND } from '../duration';
import { encode, toJson } from '../encoding';
import { messageOf, QueenError, translate } from '../errors';
import { typedHeaders } from '../job-type';
import { parse } from '../json';
import { cronJobOptions, headersJson, keyField } from '../sql/producer';
import type { Codec, CronOptions } from '../types';
import { VERSION } from '../version';
import type { Logger } from './options';
import { namesOf, type Declared, type Problem, type WorkerCalls } from './protocol';
import type { Rule, Settings } from './settings';
import type { Source } from './source';

/** These headers tell the application's rules from all others, which a worker must not delete. */
const ownerOf = (application: string) => ({ declared_by: `pg-queen:${application}` });

export function ruleOf(queue: string, name: string, cron: string, message: unknown, options: CronOptions): Rule {
  const { kind = 'work', timezone, misfire, partition, key } = options;
  const headers = typedHeaders(options);
  const { base64: payload } = encode(message);
  if (!['work', 'log'].includes(kind)) throw new TypeError("kind must be 'work' or 'log'");
  headersJson(headers);
  // An option for jobs makes the rule's queue a work queue, if it is still missing.
  const forJobs = cronJobOptions(kind === 'work' ? { ...options, priority: options.priority ?? 'medium' } : options);
  return parse(toJson({
    queue, name, cron, timezone, misfire, partition: keyField(partition), key: keyField(key), headers, options: forJobs,
    ...payload === undefined ? { message } : { payload },
  }, 'the cron rule')) as Rule;
}

export async function sealRule(codec: Codec, rule: Rule): Promise<Rule> {
  const { message, payload, ...rest } = rule;
  const { json } = await seal(codec, payload === undefined ? encode(message) : { base64: payload });
  return json === undefined ? rule : { ...rest, message: parse(json) };
}

/** A rule on another program's queue gets no mark, or its workers would delete it if they had the same name. */
export function withOwner(rules: Rule[], sources: Source[], application: string): Rule[] {
  const owner = ownerOf(application);
  const own = new Set(sources.filter(({ group }) => group === undefined).map(({ queue }) => queue));
  return rules.map((rule) => (own.has(rule.queue) ? { ...rule, headers: { ...rule.headers, ...owner } } : rule));
}

export function declarationOf(sources: Source[], rest: object = {}): string {
  return toJson({
    ...rest,
    sources: sources.map(({ queue, group, start, queueOptions }) => ({
      queue, group, start: group === undefined ? undefined : start,
      options: Object.keys(queueOptions).length ? queueOptions : undefined,
    })),
  }, 'the options');
}

export function errorOf({ sqlstate: code, error: message, hint }: Problem): QueenError {
  // It has no cause, since the statement itself has succeeded.
  return new QueenError(translate({ code, message, hint }, 'consumer').message, code);
}

/** Tells one server who the worker is and what it serves, and does so again when that is wanted. */
export class Declaration {
  private isWanted = true;
  private isRepeat = false;
  private earliestAt = 0;
  private startedAt = performance.now();
  private logged = new Set<string>();

  constructor(
    private readonly settings: Settings, private readonly log: Logger, private readonly isOnNode = false,
  ) {}

  get dueAt(): number {
    return this.isWanted ? this.earliestAt : Infinity;
  }

  request(): void {
    this.isWanted = true;
  }

  /** For a node that joins later, where an old worker must not undo what a newer release has declared. */
  asRepeatOf(first: Declaration): this {
    this.isRepeat = true;
    this.startedAt = first.startedAt;
    return this;
  }

  /** For a worker that starts. Refuses a bad name or option, a missing right, the wrong kind, and a standby. */
  async sendFirst(calls: WorkerCalls): Promise<void> {
    const { problems = [] } = await calls.wait(namesOf(this.settings.sources), 0);
    for (const problem of problems) {
      const method = problem.group === undefined ? 'consume' : 'work';
      if (problem.sqlstate === '42809') throw new QueenError(`${problem.error}; use worker.${method}()`, '42809');
      if (problem.sqlstate === '42501') throw errorOf(problem);
    }
    const declared = await this.call(calls);
    // A worker needs no right to declare, and its queues need not exist yet.
    const lasting = declared.problems.find(({ sqlstate }) => !['42501', '42704'].includes(sqlstate));
    if (declared.done && lasting) throw errorOf(lasting);
    this.note(declared);
  }

  async send(calls: WorkerCalls): Promise<void> {
    this.note(await this.call(calls));
  }

  noteFailure(error: unknown): void {
    this.warn([`the queues could not be declared: ${messageOf(error)}; trying again`]);
  }

  /** Logs the lines that the previous declaration did not have. */
  private warn(lines: string[]): void {
    for (const line of lines) if (!this.logged.has(line)) this.log.warn(line);
    this.logged = new Set(lines);
  }

  private async call(calls: WorkerCalls): Promise<Declared> {
    const { config, concurrency, sources, rules, application } = this.settings;
    const declaration = declarationOf(sources, {
      name: config.application_name || process.env.PGAPPNAME || config.fallback_application_name,
      host: hostname(),
      pid: process.pid,
      library: 'node',
      version: VERSION,
      slots: Math.min(concurrency, 2 ** 31 - 1),
      cron: { headers: ownerOf(application as string), rules },
    });
    const uptime = Math.round(performance.now() - this.startedAt) / SECOND;
    this.isWanted = false;
    try {
      return await calls.declare(declaration, { on_node: this.isOnNode, ...this.isRepeat && { repeat: true, uptime } });
    } catch (error) {
      this.request();
      throw error;
    } finally {
      this.earliestAt = performance.now() + SECOND;
    }
  }

  private note({ problems, removed, done }: Declared): void {
    if (done) this.isRepeat = true;
    else this.request();
    const next = done ? '' : '; trying again';
    this.warn(problems.map((one) => `${subjectOf(one)} could not be declared: ${errorOf(one).message}${next}`));
    for (const rule of removed) this.log.info(`${subjectOf(rule)} is no longer in the code, and was deleted`);
  }
}

function subjectOf({ queue, rule }: { queue: string; rule?: string }): string {
  return `${rule === undefined ? '' : `cron rule ${JSON.stringify(rule)} of `}queue ${JSON.stringify(queue)}`;
}
