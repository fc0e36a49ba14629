import { interval } from '../duration';
import { encode, toJson, type Encoded } from '../encoding';
import { withTrace } from '../tracing';
import type {
  CancelResult, CronOptions, EnqueueOptions, JobInfo, MessageHeaders, PushManyOptions, PushOptions, QueueKind,
  QueueOptions,
} from '../types';
import { Calls } from './calls';
import { JOB, toJobInfo } from './job';
import { array, cast, ifAny, jsonTexts, named, sql, type Sql } from './statement';

/** The server refuses any other id with an error, which would abort the caller's transaction. */
const MESSAGE_ID = /^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/i;

function headersJson(headers: MessageHeaders | undefined): string | undefined {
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

function timing({ delay, deliverAt }: EnqueueOptions | PushOptions): Record<string, Sql | undefined> {
  return { delay: cast(interval(delay), 'interval'), deliver_at: cast(deliverAt?.toISOString(), 'timestamptz') };
}

/** An element of the argument of queen.enqueue_many. */
function jobJson({ json, base64 }: Encoded, options: EnqueueOptions): string {
  headersJson(options.headers);
  const fields = toJson({
    payload: base64,
    priority: options.priority,
    delay: interval(options.delay),
    deliver_at: options.deliverAt?.toISOString(),
    ttl: interval(options.ttl),
    key: options.key,
    dedup_key: options.dedupKey,
    on_duplicate: options.onDuplicate,
    max_attempts: options.maxAttempts,
    headers: withTrace(options.headers) ?? null,
  }, 'the options');
  return json === undefined ? fields : `{"message":${json},${fields.slice(1)}`;
}

/** The statements that need the producer right. */
export class ProducerCalls extends Calls {
  protected readonly right = 'producer';

  async enqueue(queue: string, messages: readonly unknown[], options: EnqueueOptions): Promise<string[]> {
    const headers = headersJson(withTrace(options.headers));
    return this.ids(sql`queen.enqueue_array(${queue}${named({
      ...contents(messages.map(encode)),
      ...timing(options),
      headers: ifAny(messages.map(() => headers), jsonTexts),
      dedup_keys: ifAny([options.dedupKey], array),
      key: options.key,
      priority: options.priority,
      ttl: cast(interval(options.ttl), 'interval'),
      on_duplicate: options.onDuplicate,
      max_attempts: cast(options.maxAttempts, 'integer'),
    })})`);
  }

  async enqueueEach(queue: string, messages: readonly unknown[], options: EnqueueOptions[]): Promise<string[]> {
    const jobs = `[${options.map((own, i) => jobJson(encode(messages[i]), own)).join(',')}]`;
    return this.values(sql`SELECT message_id::text AS value FROM queen.enqueue_many(${queue}, ${jobs}::jsonb)`);
  }

  async push(queue: string, message: unknown, options: PushOptions): Promise<string> {
    const encoded = encode(message);
    return this.value(sql`SELECT ${encoded.json === undefined ? sql`queen.push_bytes` : sql`queen.push`}(${queue}${
      named({
        ...content(encoded),
        ...timing(options),
        partition: options.partition,
        headers: cast(headersJson(withTrace(options.headers)), 'jsonb'),
        dedup_key: options.dedupKey,
      })})::text AS value`);
  }

  async pushMany(queue: string, messages: readonly unknown[], options: PushManyOptions[]): Promise<string[]> {
    return this.ids(sql`queen.push_many(${queue}${named({
      ...contents(messages.map(encode)),
      partitions: ifAny(options.map((own) => own.partition), array),
      headers: ifAny(options.map((own) => headersJson(withTrace(own.headers))), jsonTexts),
      dedup_keys: ifAny(options.map((own) => own.dedupKey), array),
    })})`);
  }

  async getJob(queue: string, id: string): Promise<JobInfo | null> {
    if (!MESSAGE_ID.test(id)) return null;
    const job = await this.value(sql`SELECT ${JOB} AS value FROM queen.get_job(${queue}, ${id}::uuid) job`);
    return job ? toJobInfo(job) : null;
  }

  async cancelJob(queue: string, id: string, force: boolean): Promise<CancelResult> {
    if (!MESSAGE_ID.test(id)) return 'absent';
    return await this.value(sql`SELECT queen.cancel_job(${queue}, ${id}::uuid, ${force}::boolean) AS value`
    ) as CancelResult;
  }

  async declareQueue(queue: string, kind: QueueKind, options: QueueOptions): Promise<void> {
    // Prisma cannot read a column of type void.
    await this.rows(sql`SELECT queen.declare_queue(${queue}, ${kind}, ${toJson(options, 'the options')}::jsonb)::text`);
  }

  async declareCron(queue: string, name: string, cron: string, message: unknown, options: CronOptions) {
    const forJobs = JSON.stringify({
      priority: options.priority,
      ttl: interval(options.ttl),
      max_attempts: options.maxAttempts,
      skip_while: options.skipWhile,
    });
    const statement = sql`SELECT verdict AS value FROM queen.declare_cron(${queue}, ${name}, ${cron}${named({
      ...content(encode(message)),
      timezone: options.timezone,
      misfire: options.misfire,
      partition: options.partition,
      headers: cast(headersJson(options.headers), 'jsonb'),
      key: options.key,
      options: forJobs === '{}' ? undefined : cast(forJobs, 'jsonb'),
    })})`;
    // Otherwise the rule's first message would create a log queue.
    await this.declareQueue(queue, options.kind ?? 'work', {});
    return this.value(statement);
  }

  async unscheduleCron(queue: string, name: string): Promise<string> {
    return this.value(sql`SELECT queen.unschedule_cron(${queue}, ${name}) AS value`);
  }

  private async ids(call: Sql): Promise<string[]> {
    return (await this.value(sql`SELECT array_to_string(${call}, ',') AS value`)).split(',');
  }
}
