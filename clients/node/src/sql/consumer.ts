import { interval } from '../duration';
import { decode } from '../encoding';
import type { MessageHeaders, Priority, QueueKind, QueueOptions } from '../types';
import { Calls, type Extension } from './calls';
import { IS_PROXY, routed } from './cluster';
import type { Execute } from './database';
import { array, binaryUuids, cast, ifAny, jsonTexts, named, sql, uuids, type Sql } from './statement';

export type Outcome =
  | { kind: 'completed'; result?: string }
  | { kind: 'failed'; error: string; delay?: number }
  | { kind: 'dead'; error: string }
  | { kind: 'postponed'; delay: number }
  | { kind: 'returned' };

export interface TakenMessage {
  id: string;
  message: unknown;
  headers: MessageHeaders;
  idempotencyKey: string;
}

interface Taken {
  /** The receipt of a job, or the lease of a log's messages. */
  token: string;
  leaseTime: number;
  attempt: number;
}

export interface TakenJob extends Taken, Omit<TakenMessage, 'message'> {
  /** The message is decoded only when its handler starts, while the server is busy with the next statement. */
  json: string | null;
  base64: string | null;
  priority: Priority;
  enqueuedAt: number;
}

export interface TakenLease extends Taken {
  partition: string;
  firstOffset: number;
  messages: TakenMessage[];
}

export interface EndedJob {
  taken: TakenJob;
  outcome: Outcome;
}

export interface EndedLease {
  taken: TakenLease;
  /** How many messages are completed. The outcome is that of the next one, if there is one. */
  done: number;
  outcome: Outcome;
}

export interface QueueDescription {
  kind: QueueKind;
  options: QueueOptions;
  declared: QueueOptions | null;
}

type Text = string | null;

interface JobRow {
  head: string; message: Text; payload: Text; headers: Text; idempotency: Text;
}

interface LeaseRow {
  token: string; partition: string; first: string; attempt: string; lease: string;
  ids: string; messages: Text; payloads: Text; headers: Text; idempotency: Text;
}

const parse = (json: Text): unknown => JSON.parse(json ?? 'null');
const errorOf = ({ outcome }: EndedJob | EndedLease) => ('error' in outcome ? outcome.error : null);
const delayOf = ({ outcome }: EndedJob | EndedLease) => ('delay' in outcome ? interval(outcome.delay) : null);
const resultOf = ({ outcome }: EndedJob) => (outcome.kind === 'completed' ? outcome.result : undefined);

const UUID_LENGTH = 36;

/** What a job's head has after its id and receipt. */
function toTerms(text: string) {
  const [priority, ...numbers] = text.split(' ');
  const [attempt, enqueuedAt, leaseTime] = numbers.map(Number) as [number, number, number];
  return { text, priority: priority as Priority, attempt, enqueuedAt, leaseTime };
}

function toJob(row: JobRow, { priority, attempt, enqueuedAt, leaseTime }: ReturnType<typeof toTerms>): TakenJob {
  const id = row.head.slice(0, UUID_LENGTH);
  return {
    id,
    token: row.head.slice(UUID_LENGTH + 1, 2 * UUID_LENGTH + 1),
    json: row.message,
    base64: row.payload,
    headers: row.headers === null ? {} : parse(row.headers) as MessageHeaders,
    idempotencyKey: row.idempotency ?? id,
    priority,
    attempt,
    enqueuedAt,
    leaseTime,
  };
}

function toLease(row: LeaseRow): TakenLease {
  const messages = parse(row.messages) as unknown[] | null;
  const payloads = parse(row.payloads) as Text[] | null;
  const headers = parse(row.headers) as (MessageHeaders | null)[] | null;
  const keys = row.idempotency?.split(',');
  return {
    token: row.token,
    partition: row.partition,
    firstOffset: Number(row.first),
    attempt: Number(row.attempt),
    leaseTime: Number(row.lease),
    messages: row.ids.split(',').map((id, i) => {
      const payload = payloads?.[i] ?? null;
      return {
        id,
        message: payload === null ? messages?.[i] ?? null : decode(null, payload),
        headers: headers?.[i] ?? {},
        idempotencyKey: keys?.[i] ?? id,
      };
    }),
  };
}

const NOTHING = sql``;

interface Whereabouts {
  /** A worker's own connection: it is of node-postgres, and each statement is a transaction. */
  isOwn?: boolean;
  /** The node of a cluster to which it must lead. */
  node?: number;
  extension?: Extension;
}

/** The statements that need the consumer right. */
export class ConsumerCalls extends Calls {
  protected readonly right = 'consumer';

  constructor(execute: Execute, private readonly at: Whereabouts = {}) {
    super(execute, at.extension);
  }

  /** The version is null without the extension. */
  async installation(): Promise<{ database?: string; version?: Text; proxy?: string }> {
    const [row] = await this.rows<{ database: string; version: Text; proxy: string }>(sql`
      SELECT current_database() AS database, ${IS_PROXY}::text AS proxy,
        (SELECT extversion FROM pg_extension WHERE extname = 'queen') AS version`);
    return row ?? {};
  }

  /** Sets nothing behind a pooler, which makes up the process id that it announces. */
  async useReadCommitted(processId: number): Promise<void> {
    await this.rows(sql`SELECT set_config('default_transaction_isolation', 'read committed', false)
      WHERE pg_backend_pid() = ${processId}::bigint`);
  }

  async describeQueue(queue: string): Promise<QueueDescription | null> {
    return parse(await this.value(sql`
      SELECT json_build_object('kind', kind, 'options', options, 'declared', declared)::text AS value
      FROM ${this.schema}.describe_queues(${queue})`) || null) as QueueDescription | null;
  }

  async subscribe(queue: string, group: string, start: string): Promise<void> {
    await this.rows(sql`SELECT ${this.schema}.subscribe(${queue}, ${group}, ${start})::text`);
  }

  /** Sleeps until some of the sources may have messages, and returns those. */
  async wait<Source extends { queue: string; group?: string }>(sources: Source[], timeout: number): Promise<Source[]> {
    const [row] = await this.rows<{ ready_queues: string; ready_groups: string }>(sql`
      CALL ${this.schema}.wait_any(${array(sources.map((source) => source.queue))},
        ${array(sources.map((source) => source.group ?? 'default'))}, ${interval(timeout)}::interval)`);
    const groups = parseArray(row?.ready_groups ?? '');
    const queues = parseArray(row?.ready_queues ?? '');
    const ready = new Set(queues.map((queue, i) => `${queue ?? ''}\0${groups[i] ?? 'default'}`));
    return sources.filter((source) => ready.has(`${source.queue}\0${source.group ?? 'default'}`));
  }

  /** Completes jobs and takes new ones in one commit. `late` has the ids of those that could not be completed. */
  async takeJobs(queue: string, count: number, completed: EndedJob[]): Promise<{ jobs: TakenJob[]; late: string[] }> {
    const completion = completed.length ? this.completion(completed) : {};
    // The driver's cost is per column, so the short ones share one. For a late job, it has only the id.
    const rows = await this.rows<JobRow>(sql`
      SELECT concat_ws(' ', message_id, receipt, priority, attempt, (1000 * date_part('epoch', enqueued_at))::bigint,
          (1000 * date_part('epoch', visible_until - statement_timestamp()))::bigint) AS head,
        message::text, encode(payload, 'base64') AS payload, headers::text,
        CASE WHEN headers IS NOT NULL THEN queen.idempotency_key(message_id, headers)::text END AS idempotency
      FROM queen.dequeue_many(${this.route(queue)}, ${count}::integer${named(completion)})`);
    const jobs = [];
    const late = [];
    let terms;
    for (const row of rows) {
      const text = row.head.slice(2 * UUID_LENGTH + 2);
      if (text === '') {
        late.push(row.head);
        continue;
      }
      // The server is idle meanwhile, and jobs that were added together have the same terms.
      if (terms?.text !== text) terms = toTerms(text);
      jobs.push(toJob(row, terms));
    }
    return { jobs, late };
  }

  /** Completes leases and takes new ones in one commit. Fails with QN001 if one of the former is lost. */
  async takeLeases(queue: string, group: string, count: number, partitions: number, completed: EndedLease[]) {
    const ack = completed.length ? this.impatiently(uuids(completed.map(({ taken }) => taken.token))) : undefined;
    const rows = await this.rows<LeaseRow>(sql`
      SELECT lease::text AS token, partition, first_offset::text AS first, attempt::text,
        array_to_string(message_ids, ',') AS ids,
        to_json(messages)::text AS messages, to_json(headers)::text AS headers,
        (SELECT json_agg(encode(p, 'base64')) FROM unnest(payloads) p)::text AS payloads,
        CASE WHEN headers IS NOT NULL THEN (SELECT string_agg(queen.idempotency_key(id, h::jsonb)::text, ',')
          FROM unnest(message_ids, headers) m (id, h)) END AS idempotency,
        (1000 * date_part('epoch', lease_until - statement_timestamp()))::bigint::text AS lease
      FROM queen.pop_many(${this.route(queue)}, ${group}, ${count}::integer${
        named({ max_partitions: cast(partitions, 'integer'), ack })})`);
    return rows.map(toLease);
  }

  /** Is this the job's last attempt, after others that ended without a word from their workers? */
  async isLastAfterCrashes(queue: string, id: string): Promise<boolean> {
    return await this.value(sql`
      SELECT (attempts >= max_attempts AND coalesce(last_error LIKE 'timed out%', true))::text AS value
      FROM queen.list_jobs(${queue}, message_ids => ${uuids([id])})`) === 'true';
  }

  async extendJobs(jobs: { taken: TakenJob }[], mayBeLocked: boolean): Promise<boolean[]> {
    return this.answers(sql`SELECT (queen.change_visibility(id, token, span) IS NOT NULL)::text AS value
      FROM unnest(${uuids(jobs.map(({ taken }) => taken.id))}, ${this.tokensAndTimes(jobs, mayBeLocked)})
        held (id, token, span)`);
  }

  /** Also completes the messages that are done, so that they do not wait for a slow or postponed one. */
  async extendLeases(leases: { taken: TakenLease; done: number }[], mayBeLocked: boolean): Promise<boolean[]> {
    const lastDone = leases.map(
      ({ taken, done }) => (done > 0 && done < taken.messages.length ? taken.firstOffset + done - 1 : null));
    return this.answers(sql`
      SELECT CASE
        WHEN last IS NOT NULL AND queen.ack(token, last) < 0 THEN false
        ELSE queen.extend_all(ARRAY[token], span) <> '{}' END::text AS value
      FROM unnest(${this.tokensAndTimes(leases, mayBeLocked)}, ${array(lastDone, 'bigint')}) held (token, span, last)`);
  }

  /** Records the outcomes, and returns for each whether its delivery was still valid. */
  async endJobs(jobs: EndedJob[]): Promise<boolean[]> {
    const { message_ids: ids, receipts, results } = this.completion(jobs);
    if (jobs.every(({ outcome }) => outcome.kind === 'completed')) {
      return this.answers(sql`
        SELECT done::text AS value FROM queen.complete_batch(${ids}, ${receipts}${named({ results })}) done
        ${this.guard}`);
    }
    return this.answers(sql`
      SELECT CASE kind
        WHEN 'completed' THEN queen.complete(id, token, result)
        WHEN 'failed' THEN queen.retry(id, token, delay, error)
        WHEN 'dead' THEN queen.fail(id, token, error)
        WHEN 'postponed' THEN queen.postpone(id, token, delay)
        ELSE queen.requeue(id, token) END::text AS value
      FROM unnest(${ids}, ${receipts}, ${results ?? sql`NULL::jsonb[]`}, ${this.outcomes(jobs)})
        ended (id, token, result, kind, delay, error)`);
  }

  /** Records the outcomes. Fails with QN001 if a lease is lost. */
  async endLeases(leases: EndedLease[]): Promise<boolean[]> {
    return this.answers(sql`
      SELECT CASE
        WHEN kind = 'completed' THEN queen.ack(token) >= 0
        WHEN kind IN ('failed', 'dead') THEN queen.nack(token, first + done, delay, error, kind = 'dead') IS NOT NULL
        WHEN done > 0 AND queen.ack(token, first + done - 1) < 0 THEN false
        ELSE queen.release_all(ARRAY[token]) >= 0 END::text AS value
      FROM unnest(${this.impatiently(uuids(leases.map(({ taken }) => taken.token)))},
        ${array(leases.map(({ taken }) => taken.firstOffset), 'bigint')},
        ${array(leases.map(({ done }) => done), 'integer')}, ${this.outcomes(leases)})
        ended (token, first, done, kind, delay, error)`);
  }

  async ack(lease: string, upTo: number): Promise<void> {
    await this.rows(sql`SELECT queen.ack(${lease}::uuid, ${upTo}::bigint)::text${this.guard}`);
  }

  /** Fails a handler's statement on any other server (QN005), which would only say that it lacks the delivery. */
  private get guard(): Sql {
    return this.at.node === undefined || this.at.isOwn ? NOTHING : sql` WHERE (SELECT ${this.route('pg-queen')}) <> ''`;
  }

  /** A consumer takes whatever the node has, so the epoch does not matter. */
  private route(queue: string): Sql | string {
    return this.at.node === undefined ? queue : routed(queue, this.at.node, null);
  }

  private completion(jobs: EndedJob[]) {
    const encode = this.at.isOwn ? binaryUuids : uuids;
    return {
      message_ids: this.impatiently(encode(jobs.map(({ taken }) => taken.id))),
      receipts: encode(jobs.map(({ taken }) => taken.token)),
      results: ifAny(jobs.map(resultOf), (results) => sql`${jsonTexts(results)}::jsonb[]`),
    };
  }

  private outcomes(ended: (EndedJob | EndedLease)[]): Sql {
    return sql`${array(ended.map(({ outcome }) => outcome.kind))}, ${array(ended.map(delayOf), 'interval')},
      ${array(ended.map(errorOf))}`;
  }

  private tokensAndTimes(held: { taken: Taken }[], mayBeLocked: boolean): Sql {
    const tokens = this.impatiently(uuids(held.map(({ taken }) => taken.token)), mayBeLocked ? sql`'5ms'` : undefined);
    return sql`${tokens}, ${array(held.map(({ taken }) => interval(taken.leaseTime)), 'interval')}`;
  }

  /**
   * Keeps one locked delivery from holding up all others (55P03). Setting the timeout while an argument is evaluated
   * needs no round trip, and works behind a pooler.
   */
  private impatiently(argument: Sql, timeout = sql`'250ms'`): Sql {
    if (!this.at.isOwn) return argument;
    return sql`CASE WHEN set_config('lock_timeout', ${timeout}, true) <> '' THEN ${argument} END`;
  }

  private async answers(statement: Sql): Promise<boolean[]> {
    return (await this.values(statement)).map((answer) => answer === 'true');
  }
}

/** The results of CALL cannot be cast to JSON. */
function parseArray(text: string): (string | undefined)[] {
  return Array.from(text.matchAll(/"((?:[^"\\]|\\.)*)"|[^{},"]+/gs),
    ([whole, quoted]) => quoted?.replace(/\\(.)/gs, '$1') ?? (whole === 'NULL' ? undefined : whole));
}
