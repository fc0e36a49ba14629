import { checked, kindOf, textOf, warnOnce } from '../checks';
import { interval } from '../duration';
import { toJson, type Encoded } from '../encoding';
import { QueenError } from '../errors';
import type { ChildJob, ListStepsOptions, OnFailure, SignalOptions, SignalResult, StepInfo } from '../flow-types';
import { typedHeaders } from '../job-type';
import { ExactNumber } from '../json';
import { withTrace } from '../tracing';
import type {
  CancelResult, CronOptions, EnqueueOptions, JobInfo, MessageHeaders, PushManyOptions, PushOptions, QueueKind,
  QueueOptions,
} from '../types';
import { Calls } from './calls';
import { IS_PROXY } from './cluster';
import { leaseOf, type Receipt } from './consumer';
import { firstColumn, type Execute } from './database';
import { JOB, STEP, toJobInfo, toStepInfo } from './job';
import { array, cast, ifAny, jsonTexts, named, repeated, sql, type Sql } from './statement';

/** The server refuses any other id with an error, which would abort the caller's transaction. */
const MESSAGE_ID = /^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/i;

export function headersJson(headers: MessageHeaders | undefined): string | undefined {
  if (headers === undefined) return undefined;
  const text = toJson(headers, 'the headers');
  if (!text.startsWith('{')) throw new TypeError('the headers must be an object');
  return text;
}

function contents(messages: Encoded[]): Record<string, Sql | undefined> {
  return {
    messages: ifAny(messages.map((message) => message.json), jsonTexts),
    payloads: ifAny(messages.map((message) => message.base64),
      (payloads) => sql`ARRAY(SELECT decode(p, 'base64') FROM unnest(${array(payloads)}) p)`),
  };
}

function content({ json, base64 }: Encoded): Record<string, Sql | undefined> {
  return json === undefined ? { payload: sql`decode(${base64}, 'base64')` } : { message: cast(json, 'jsonb') };
}

function timeOf(deliverAt: Partial<Date> | null | undefined): string | undefined {
  if (deliverAt === undefined || deliverAt === null) return undefined;
  if (!deliverAt.toISOString) throw new TypeError(`deliverAt must be a Date, not ${kindOf(deliverAt)}`);
  return deliverAt.toISOString();
}

/** A key as a field of JSON, where the server takes only a string. As a parameter, a number works, too. */
export function keyField(key: unknown): unknown {
  if (typeof key === 'string' || key instanceof ExactNumber) return String(key);
  return key === undefined || key === null || 'toJSON' in Object(key) ? key : textOf(key);
}

/** The same for a number that is given as a string, such as that of an environment variable. */
function countField(count: unknown): unknown {
  return typeof count === 'bigint' || (typeof count === 'string' && /^\d+$/.test(count)) ? Number(count) : count;
}

function onDuplicateOf(options: EnqueueOptions): string | undefined {
  if (options.onDuplicate && !('dedupKey' in options)) warnOnce('onDuplicate has no effect without a dedupKey');
  return options.onDuplicate;
}

function timing({ delay, deliverAt }: EnqueueOptions | PushOptions): Record<string, Sql | undefined> {
  return { delay: cast(interval(delay), 'interval'), deliver_at: cast(timeOf(deliverAt), 'timestamptz') };
}

function terms(options: EnqueueOptions): Record<string, Sql | string | undefined> {
  const { key, priority, ttl } = options;
  return { key, priority, ttl: cast(interval(ttl), 'interval'), on_duplicate: onDuplicateOf(options) };
}

/** An element of the argument of queen.enqueue_many or queen.enqueue_flow. */
function jobJson({ json, base64 }: Encoded, options: Partial<ChildJob>): string {
  headersJson(options.headers);
  const fields = toJson({
    queue: keyField(options.queue),
    name: options.name,
    needs: options.needs,
    on_failure: options.onFailure,
    payload: base64,
    priority: options.priority,
    delay: interval(options.delay),
    deliver_at: timeOf(options.deliverAt),
    ttl: interval(options.ttl),
    key: keyField(options.key),
    dedup_key: keyField(options.dedupKey),
    dedup_window: interval(options.dedupWindow),
    on_duplicate: onDuplicateOf(options),
    max_attempts: countField(options.maxAttempts),
    headers: withTrace(typedHeaders(options)) ?? null,
  }, 'the options');
  return json === undefined ? fields : `{"message":${json},${fields.slice(1)}`;
}

function jobsJson(messages: Encoded[], options: Partial<ChildJob>[]): string {
  return `[${options.map((own, i) => jobJson(messages[i] as Encoded, own)).join(',')}]`;
}

export const SHARED_JOB_OPTIONS = [
  'priority', 'delay', 'deliverAt', 'ttl', 'key', 'onDuplicate', 'maxAttempts', 'headers', 'type',
];
export const JOB_OPTIONS = [...SHARED_JOB_OPTIONS, 'dedupKey', 'dedupWindow'];
const FLOW_JOB_FIELDS = ['queue', 'message', 'name', 'needs', 'onFailure', ...JOB_OPTIONS];

export function checkedFlow(jobs: unknown): ChildJob[] {
  if (!Array.isArray(jobs)) throw new TypeError(`the jobs must be an array, not ${kindOf(jobs)}`);
  return Array.from(jobs, (job: ChildJob) => checked(job, FLOW_JOB_FIELDS));
}

export const CRON_OPTIONS = [
  'kind', 'timezone', 'misfire', 'skipWhile', 'dedupKey', 'partition', 'priority', 'ttl', 'key', 'maxAttempts',
  'headers', 'type',
];

/** The argument `options` of queen.declare_cron. */
export function cronJobOptions({ priority, ttl, maxAttempts, skipWhile, dedupKey }: CronOptions): object | undefined {
  const options = {
    priority, ttl: interval(ttl), max_attempts: countField(maxAttempts), skip_while: skipWhile,
    dedup_key: keyField(dedupKey),
  };
  return Object.values(options).some((value) => value !== undefined) ? options : undefined;
}

export const DEFAULT_PARTITION = 'Default';

/** A call that adds messages and returns their ids, with what a cluster needs to know of it. */
export interface Sending {
  queue: string;
  kind: QueueKind;
  /** That of each message, or one for all, or none if any node will do. */
  partitions: string[];
  statement: (schema: Sql, queue: Sql | string) => Sql;
}

/** One node keeps a queue's keys and timers: that of its default partition. */
function partitionsOf(jobs: EnqueueOptions[]): string[] {
  const isBound = jobs.some(
    (job) => (job.key ?? job.dedupKey ?? job.delay ?? job.deliverAt ?? job.headers?.queen_key) !== undefined);
  return isBound ? [DEFAULT_PARTITION] : [];
}

const joined = (ids: Sql) => sql`SELECT array_to_string(${ids}, ',') AS value`;
const first = (ids: Sql) => sql`SELECT (${ids})[1]::text AS value`;

function signalOptions({ keep, missingOk }: SignalOptions): Sql {
  return sql`${JSON.stringify({ keep: Boolean(keep), missing_ok: Boolean(missingOk) })}::jsonb`;
}

/** The statements that need the producer right. */
export class ProducerCalls extends Calls {
  protected readonly right = 'producer';

  async enqueue(queue: string, messages: Encoded[], options: EnqueueOptions): Promise<string[]> {
    const headers = headersJson(withTrace(typedHeaders(options)));
    const rest = named({
      ...contents(messages),
      ...timing(options),
      headers: repeated(headers, messages.length),
      dedup_keys: ifAny([options.dedupKey], array),
      ...terms(options),
      max_attempts: cast(options.maxAttempts, 'integer'),
      dedup_window: cast(interval(options.dedupWindow), 'interval'),
    });
    const select = messages.length === 1 ? first : joined;
    return this.send({
      queue, kind: 'work', partitions: partitionsOf([options]),
      statement: (schema, name) => select(sql`${schema}.enqueue_array(${name}${rest})`),
    });
  }

  async enqueueEach(queue: string, messages: Encoded[], options: EnqueueOptions[]): Promise<string[]> {
    const jobs = jobsJson(messages, options);
    return this.send({
      queue, kind: 'work', partitions: partitionsOf(options),
      statement: (schema, name) => sql`
        SELECT message_id::text AS value FROM ${schema}.enqueue_many(${name}, ${jobs}::jsonb)`,
    });
  }

  /** A job that is dropped with the rest of its flow has an empty id. */
  async enqueueFlow(messages: Encoded[], jobs: ChildJob[], duplicates?: 'job' | 'flow'): Promise<string[]> {
    const options = cast(duplicates && JSON.stringify({ duplicates }), 'jsonb');
    return this.values(sql`SELECT concat(message_id) AS value
      FROM ${this.schema}.enqueue_flow(${jobsJson(messages, jobs)}::jsonb${named({ options })})`);
  }

  async enqueueChildren(
    parent: Receipt, step: string, messages: Encoded[], jobs: ChildJob[],
    options: { on_failure?: OnFailure; cancellable?: true },
  ) {
    await this.rows(sql`
      SELECT count(*)::text FROM ${this.schema}.enqueue_children(${parent.id}::uuid, ${leaseOf(parent)}, ${step},
        ${jobsJson(messages, jobs)}::jsonb, ${JSON.stringify(options)}::jsonb)`);
  }

  async push(queue: string, message: Encoded, options: PushOptions): Promise<string> {
    if (interval(options.dedupWindow) !== undefined) {
      if ((options.delay ?? options.deliverAt) !== undefined) throw new TypeError('a delayed push has no dedupWindow');
      return (await this.pushMany(queue, [message], [options]))[0] as string;
    }
    const routine = message.json === undefined ? sql`push_bytes` : sql`push`;
    const rest = named({
      ...content(message),
      ...timing(options),
      partition: options.partition,
      headers: cast(headersJson(withTrace(options.headers)), 'jsonb'),
      dedup_key: options.dedupKey,
    });
    const [id = ''] = await this.send({
      queue, kind: 'log', partitions: [options.partition ?? DEFAULT_PARTITION],
      statement: (schema, name) => sql`SELECT ${schema}.${routine}(${name}${rest})::text AS value`,
    });
    return id;
  }

  async pushMany(queue: string, messages: Encoded[], options: PushManyOptions[]): Promise<string[]> {
    const partitions = options.map((own) => own.partition);
    const [window, ...others] = new Set(options.map((own) => interval(own.dedupWindow)));
    if (others.length) throw new TypeError('all messages of a call must have the same dedupWindow');
    const rest = named({
      ...contents(messages),
      partitions: ifAny(partitions, array),
      headers: ifAny(options.map((own) => headersJson(withTrace(own.headers))), jsonTexts),
      dedup_keys: ifAny(options.map((own) => own.dedupKey), array),
      dedup_window: cast(window, 'interval'),
    });
    return this.send({
      queue, kind: 'log', partitions: partitions.map((partition) => partition ?? DEFAULT_PARTITION),
      statement: (schema, name) => joined(sql`${schema}.push_many(${name}${rest})`),
    });
  }

  async storeInOutbox(kind: QueueKind, queue: string, { json }: Encoded, options: EnqueueOptions & PushOptions) {
    if (json === undefined) throw new TypeError('the outbox takes only JSON, and no Buffer');
    const routine = kind === 'work' ? sql`enqueue_outbox` : sql`push_outbox`;
    const rows = await this.rows(sql`SELECT queen_cluster.${routine}(${queue}, ${json}::jsonb${named({
      ...timing(options),
      ...terms(options),
      partition: options.partition,
      headers: cast(headersJson(withTrace(typedHeaders(options))), 'jsonb'),
      dedup_key: options.dedupKey,
    })})::text WHERE ${IS_PROXY}`);
    if (!rows.length) throw new QueenError('the database is not a proxy, so nothing would forward its outbox', '55000');
  }

  async getJob(queue: string, id: string): Promise<JobInfo | null> {
    if (!MESSAGE_ID.test(textOf(id))) return null;
    const job = await this.value(sql`SELECT ${JOB} AS value FROM ${this.schema}.get_job(${queue}, ${id}::uuid) job`);
    return job ? toJobInfo(job) : null;
  }

  async cancelJob(queue: string, id: string, force: boolean): Promise<CancelResult> {
    if (!MESSAGE_ID.test(textOf(id))) return 'absent';
    return await this.value(sql`
      SELECT ${this.schema}.cancel_job(${queue}, ${id}::uuid, ${force}::boolean) AS value`) as CancelResult;
  }

  async signalJob(queue: string, id: string, step: string, json: string | undefined, options: SignalOptions) {
    if (!MESSAGE_ID.test(textOf(id))) {
      if (options.missingOk) return 'absent';
      throw new QueenError('the signal is for no job, since its id is none that enqueue returns', '42704');
    }
    return await this.value(sql`SELECT ${this.schema}.signal_job(${queue}, ${id}::uuid, ${step},
      ${json}::jsonb, ${signalOptions(options)}) AS value`) as SignalResult;
  }

  async signalByKey(queue: string, key: string, step: string, json: string | undefined, options: SignalOptions) {
    return await this.value(sql`SELECT ${this.schema}.signal_by_key(${queue}, ${key}, ${step},
      ${json}::jsonb, ${signalOptions(options)}) AS value`) as SignalResult;
  }

  async forgetFailure(queue: string, id: string, step: string): Promise<number> {
    if (!MESSAGE_ID.test(textOf(id))) return 0;
    const [row] = await this.rows(
      sql`SELECT ${this.schema}.forget_failure(${queue}, ${id}::uuid, ${step})::text AS value`, undefined, 'admin');
    return Number(firstColumn(row));
  }

  async listSteps(queue: string, id: string, { maxRows, ...rest }: ListStepsOptions): Promise<StepInfo[]> {
    if (!MESSAGE_ID.test(textOf(id))) return [];
    const options = toJson({ ...rest, max_rows: maxRows }, 'the options');
    return (await this.values(sql`
      SELECT ${STEP} AS value FROM ${this.schema}.list_steps(${queue}, ${id}::uuid, ${options}::jsonb)`))
      .map(toStepInfo);
  }

  /** Returns whether the job has ended, or is unknown. */
  async waitJob(queue: string, id: string, timeout: number): Promise<boolean> {
    if (!MESSAGE_ID.test(textOf(id))) return true;
    const state = await this.value(sql`
      CALL ${this.schema}.wait_job(${queue}, ${id}::uuid, ${interval(timeout)}::interval)`);
    return !['scheduled', 'waiting', 'ready', 'running', 'retrying'].includes(state);
  }

  async declareQueue(queue: string, kind: QueueKind, options: QueueOptions): Promise<void> {
    // Prisma cannot read a column of type void.
    await this.rows(sql`
      SELECT ${this.schema}.declare_queue(${queue}, ${kind}, ${toJson(options, 'the options')}::jsonb)::text`);
  }

  async declareCron(queue: string, name: string, cron: string, message: Encoded, options: CronOptions) {
    const forJobs = cronJobOptions(options);
    const statement = sql`SELECT verdict AS value FROM ${this.schema}.declare_cron(${queue}, ${name}, ${cron}${named({
      ...content(message),
      timezone: options.timezone,
      misfire: options.misfire,
      partition: options.partition,
      headers: cast(headersJson(typedHeaders(options)), 'jsonb'),
      key: options.key,
      options: cast(forJobs && toJson(forJobs, 'the options'), 'jsonb'),
    })})`;
    // Otherwise the rule's first message would create a log queue.
    await this.declareQueue(queue, options.kind ?? 'work', {});
    return this.value(statement);
  }

  async unscheduleCron(queue: string, name: string): Promise<string> {
    return this.value(sql`SELECT ${this.schema}.unschedule_cron(${queue}, ${name}) AS value`);
  }

  protected send({ queue, statement }: Sending): Promise<string[]> {
    return this.ids(statement(this.schema, queue));
  }

  /** They come in a row each, or all in one. */
  protected async ids(statement: Sql, execute?: Execute): Promise<string[]> {
    const values: (string | null)[] = await this.values(statement, execute);
    return values.length === 1 ? (values[0] ?? '').split(',') : values as string[];
  }
}
