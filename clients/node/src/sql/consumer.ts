import { isOlder, Outdated } from '../errors';
import { parse } from '../json';
import { Calls, type Extension } from './calls';
import { IS_PROXY, routed } from './cluster';
import type { Execute } from './database';
import { sql, type Sql } from './statement';

type Text = string | null;

export interface Receipt {
  /** Undefined in a log. */
  id?: string;
  lease: string;
  /** What the handler has committed so far, for queen.check_lease. */
  committed?: string;
}

export function leaseOf({ id, lease, committed }: Receipt): Sql {
  if (committed === undefined) return sql`${lease}::uuid`;
  return sql`queen.check_lease(${id}::uuid, ${lease}::uuid, ${committed}::jsonb)`;
}

/** The arguments of queen.await_step. */
export interface Wait {
  name: string;
  timeout?: string;
  options?: {
    wait?: boolean; sleep?: true; cancellable?: true; after?: string; round?: number; failure?: number;
    also?: object[];
  };
}

export interface Step {
  outcome: 'saved' | 'signalled' | 'ended' | 'timed_out' | 'waiting' | 'lost' | 'pending' | 'absent' | 'failed'
  | 'cancelled';
  result?: unknown;
  /** What earlier runs went on to after this failure. */
  then?: Position[];
}

/** A step, or the nth wait for a name. */
export interface Position {
  step: string;
  round: number;
}

/** The answer of queen.load_steps. */
export interface LoadedSteps {
  lost?: boolean;
  steps?: (Step & Position & { kind: string; large?: boolean })[];
  woken_by?: Position;
  passed?: Record<string, boolean>;
  last?: Position;
}

/** The driver replaces a lone surrogate in a name in the same way, and jsonb would refuse its escape. */
export function optionsJson(options: object): string {
  return JSON.stringify(options, (key, value: unknown) => (
    key === 'step' ? Buffer.from(value as string).toString() : value));
}

/** A consumer's statements besides the protocol of workers: for a new connection, and in a handler's transaction. */
export class ConsumerCalls extends Calls {
  protected readonly right = 'consumer';

  /** @param node The node of a cluster to which the connection must lead. */
  constructor(execute: Execute, private readonly node?: number) {
    super(execute);
  }

  /** The version is null without the extension. */
  async installation(extension: Extension = 'queen'): Promise<{ database?: string; version?: Text; proxy?: string }> {
    const [row] = await this.rows<{ database: string; version: Text; proxy: string }>(sql`
      SELECT current_database() AS database, ${IS_PROXY}::text AS proxy,
        (SELECT extversion FROM pg_extension WHERE extname = ${extension}) AS version`);
    return row ?? {};
  }

  /** Throws an `Outdated` if the extension is older than this library. */
  async checkVersion(extension?: Extension): Promise<void> {
    const { version } = await this.installation(extension);
    if (version && isOlder(version)) throw new Outdated(version, extension);
  }

  /** Sets nothing behind a pooler, which makes up the process id that it announces. */
  async useReadCommitted(processId: number): Promise<void> {
    await this.rows(sql`SELECT set_config('default_transaction_isolation', 'read committed', false)
      WHERE pg_backend_pid() = ${processId}::bigint`);
  }

  /** Returns false if the job was cancelled, and throws QN001 if it is no longer this delivery's. */
  async complete(receipt: Receipt, result: string | undefined): Promise<boolean> {
    return await this.value(sql`
      SELECT queen.complete(${receipt.id}::uuid, ${leaseOf(receipt)}, ${result}::jsonb)::text
        AS value${this.guard}`) === 'true';
  }

  async beginStep(
    receipt: Receipt, name: string, options: { cancellable?: true; max_attempts?: number; failure: number },
  ): Promise<string> {
    return await this.value(sql`SELECT queen.begin_step(${receipt.id}::uuid, ${leaseOf(receipt)}, ${name},
      ${JSON.stringify(options)}::jsonb) AS value${this.guard}`);
  }

  async hadPassed(receipt: Receipt, name: string, replaying?: true): Promise<boolean> {
    return await this.value(sql`SELECT queen.had_passed(${receipt.id}::uuid, ${leaseOf(receipt)}, ${name},
      ${JSON.stringify({ replaying })}::jsonb)::text AS value${this.guard}`) === 'true';
  }

  async saveStep(
    receipt: Receipt, name: string, result: string | undefined,
    options: { aside?: true; reset_attempts?: true; failure?: number; next?: Position },
  ): Promise<boolean> {
    return await this.value(sql`SELECT queen.save_step(${receipt.id}::uuid, ${leaseOf(receipt)}, ${name},
      ${result}::jsonb, ${optionsJson(options)}::jsonb)::text AS value${this.guard}`) === 'true';
  }

  async loadSteps({ id, lease }: Receipt): Promise<LoadedSteps> {
    return parse(
      await this.value(sql`SELECT queen.load_steps(${id}::uuid, ${lease}::uuid)::text AS value`)) as LoadedSteps;
  }

  async awaitStep(receipt: Receipt, { name, timeout, options = {} }: Wait): Promise<Step> {
    // A result that was undefined must not come back as null.
    return parse(await this.value(sql`
      SELECT concat('{"outcome":"', outcome, '"', ',"result":' || result::text, '}') AS value
      FROM queen.await_step(${receipt.id}::uuid, ${leaseOf(receipt)}, ${name}, ${timeout}::interval,
        ${JSON.stringify(options)}::jsonb)${this.guard}`)) as Step;
  }

  async ack(receipt: Receipt, upTo: number): Promise<void> {
    await this.rows(sql`SELECT queen.ack(${leaseOf(receipt)}, ${upTo}::bigint)::text${this.guard}`);
  }

  /** check_lease looks only if it is told of another run of the server. What a failover has lost does not count. */
  async isAckRolledBack(lease: string, run: string | undefined, acked: number): Promise<boolean> {
    const checked = (server_run = '?') => leaseOf({ lease, committed: JSON.stringify({ server_run, acked }) });
    return await this.value(sql`SELECT (${checked()} <> ${checked(run)})::text AS value`) === 'true';
  }

  /** Fails a handler's statement on any other server (QN005), which would only say that it lacks the delivery. */
  private get guard(): Sql {
    return this.node === undefined ? sql`` : sql` WHERE (SELECT ${routed('pg-queen', this.node, null)}) <> ''`;
  }
}
