/** The server's calls for workers. docs/reference/writing-a-worker.md specifies them. */
import { interval } from '../duration';
import { escapeCharacters, translate } from '../errors';
import { parse } from '../json';
import { Calls, type Extension } from '../sql/calls';
import { routed } from '../sql/cluster';
import type { Execute } from '../sql/database';
import { array, ifAny, sql, type Sql } from '../sql/statement';
import type { MessageHeaders, Priority } from '../types';

/** The form of deliveries that is fastest to parse. */
const FORM = { inline: true, bare_type: true };

export interface SourceName {
  readonly queue: string;
  /** Undefined for a work queue. */
  readonly group?: string;
}

export function keyOf({ queue, group }: SourceName): string {
  return group === undefined ? queue : `${queue}\0${group}`;
}

interface Taken extends SourceName {
  lease: string;
  server_run?: string;
  lease_ms: number;
  heartbeat_ms: number;
  report_ms?: number;
  attempt: number;
  /** In microseconds. */
  enqueued_at: number;
  is_last?: boolean;
  after_crash?: boolean;
  alone_ms?: number;
  time_limit_ms?: number;
}

export interface TakenJob extends Taken {
  id: string;
  priority: Priority;
  message?: unknown;
  payload?: string;
  headers?: MessageHeaders;
  type?: string;
  idempotency_key?: string;
  has_steps?: boolean;
  is_needed?: boolean;
}

export interface TakenPartition extends Taken {
  partition: string;
  offset: number;
  ids: string[];
  messages?: unknown[];
  payloads?: (string | null)[];
  headers?: (MessageHeaders | null)[];
  idempotency_keys?: (string | null)[];
}

/** The part of a report that ends a delivery. A delay is in seconds. */
export interface Verdict {
  readonly outcome: 'complete' | 'retry' | 'fail' | 'postpone' | 'requeue' | 'interrupt';
  readonly result?: string;
  readonly error?: string;
  readonly delay?: number;
  /** What `error` describes. It is for `onError`, and is not reported. */
  readonly cause?: unknown;
}

export interface Report extends Omit<Verdict, 'outcome'> {
  outcome: Verdict['outcome'] | 'extend';
  lease: string;
  id?: string;
  offset?: number;
  committed?: string;
  start?: 'now' | 'alone';
  started?: false;
  progress?: string;
  ran_us?: number;
  cause?: undefined;
}

/** A character that the database's encoding lacks would fail the whole statement. */
export const encodeReport = (report: Report): string => escapeCharacters(JSON.stringify(report), /[\u0080-\uffff]/g);

export interface Answer {
  status: 'held' | 'done' | 'retrying' | 'dead' | 'cancelled' | 'lost' | 'locked' | 'invalid';
  lease_ms?: number;
  start?: boolean;
  error?: string;
}

export interface Problem extends SourceName {
  rule?: string;
  sqlstate: string;
  error: string;
  hint?: string;
}

export interface Declared {
  problems: Problem[];
  removed: { queue: string; rule: string }[];
  done?: boolean;
}

export interface Result {
  answers: Answer[];
  deliveries?: (TakenJob | TakenPartition)[];
  problems?: Problem[];
  again_ms?: number;
  more?: boolean;
  is_ready?: boolean;
  alone?: boolean;
  drained?: boolean;
  declare?: boolean;
  needs_witness?: boolean;
}

export type State = 'working' | 'stopping' | 'stopped';

export interface Limit extends SourceName {
  slots?: number;
  per_slot?: number;
  batch_size?: number;
}

/** What a call may take. */
export interface Offer {
  readonly slots: number;
  readonly ahead: number;
  readonly limits: readonly Limit[];
  readonly look?: true;
  /** The call must not sleep, since other nodes wait for the slots. */
  readonly isBrief?: boolean;
}

export interface WaitOptions extends Partial<Pick<Offer, 'ahead' | 'limits' | 'look'>> {
  take?: number;
  seen?: number;
  state?: State;
  may_block?: true;
  burst?: true;
  pace_ms?: number;
  max_messages?: number;
}

export interface Caller {
  /** Null for the helpers for tests. */
  worker: string | null;
  /** The node of a cluster to which the connection must lead. */
  node?: number;
  extension?: Extension;
  /** Opens the connection if need be, and returns the process id that the server has announced. */
  connect?: () => Promise<number>;
}

/** Each of the `reports` is in JSON already. */
export class WorkerCalls extends Calls {
  protected readonly right = 'consumer';

  constructor(execute: Execute, private readonly caller: Caller) {
    super(execute, caller.extension);
  }

  declare(declaration: string, options: { repeat?: boolean; uptime?: number; on_node?: boolean }): Promise<Declared> {
    return this.result(sql`SELECT ${this.schema}.worker_declare(${this.caller.worker}::uuid, ${declaration}::jsonb,
      ${JSON.stringify(options)}::jsonb)${this.column}`);
  }

  async report(reports: string[], options: { wake?: true; witness?: 'alive' | 'gone' } = {}): Promise<Result> {
    return this.result(sql`SELECT queen.worker_report(${this.caller.worker}::uuid, ${listOf(reports)}::json,
      ${await this.options(options)}::jsonb)${this.column}`);
  }

  /** For the helpers for tests. */
  async take(source: SourceName, slots: number, batchSize?: number): Promise<Result> {
    const options = await this.options(FORM, { test: true, batch_size: batchSize });
    return this.result(sql`SELECT queen.worker_take(${this.caller.worker}::uuid, ${namesOf([source])},
      ${slots}::integer, NULL, ${options}::jsonb)${this.column}`);
  }

  async wait(names: Sql, timeout: number, slots = 0, reports: string[] = [], options?: WaitOptions): Promise<Result> {
    const { worker, node } = this.caller;
    // Any other server refuses a take. A consumer takes whatever the node has, so the epoch does not matter.
    const id = node === undefined || slots + (options?.ahead ?? 0) === 0
      ? worker : sql`CASE WHEN ${routed('pg-queen', node, null)} <> '' THEN ${worker}::uuid END`;
    // CALL reads the defaults of missing arguments each time, even if it is prepared.
    return this.result(sql`CALL queen.worker_wait(${id}::uuid, ${names}, ${slots}::integer,
      ${listOf(reports)}::json, ${interval(timeout)}::interval, ${await this.options(options, FORM)}::jsonb, NULL)`);
  }

  /** Other drivers would parse JSON themselves. A worker's own connection saves the server that copy. */
  private get column(): Sql {
    return this.caller.worker === null ? sql`::text AS result` : sql` AS result`;
  }

  private async options(...parts: (object | undefined)[]): Promise<string> {
    try {
      return JSON.stringify(Object.assign({ backend_pid: await this.caller.connect?.() }, ...parts));
    } catch (error) {
      throw translate(error, this.right);
    }
  }

  private async result<T>(statement: Sql): Promise<T> {
    return parse(await this.value(statement)) as T;
  }
}

function listOf(reports: string[]): string | null {
  return reports.length ? `[${reports.join(',')}]` : null;
}

export function namesOf(sources: readonly SourceName[]): Sql {
  const groups = ifAny(sources.map(({ group }) => group), array) ?? sql`NULL`;
  return sql`${array(sources.map(({ queue }) => queue))}, ${groups}`;
}
