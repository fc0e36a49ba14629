import { Calls } from './calls';
import { IS_PROXY, routed } from './cluster';
import type { Execute } from './database';
import { sql, type Sql } from './statement';

type Text = string | null;

/** A consumer's statements besides the protocol of workers: for a new connection, and in a handler's transaction. */
export class ConsumerCalls extends Calls {
  protected readonly right = 'consumer';

  /** @param node The node of a cluster to which the connection must lead. */
  constructor(execute: Execute, private readonly node?: number) {
    super(execute);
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

  /** Returns whether the delivery was still valid. */
  async complete(id: string, lease: string, result: string | undefined): Promise<boolean> {
    return await this.value(sql`
      SELECT queen.complete(${id}::uuid, ${lease}::uuid, ${result}::jsonb)::text AS value${this.guard}`) === 'true';
  }

  async ack(lease: string, upTo: number): Promise<void> {
    await this.rows(sql`SELECT queen.ack(${lease}::uuid, ${upTo}::bigint)::text${this.guard}`);
  }

  /** Fails a handler's statement on any other server (QN005), which would only say that it lacks the delivery. */
  private get guard(): Sql {
    return this.node === undefined ? sql`` : sql` WHERE (SELECT ${routed('pg-queen', this.node, null)}) <> ''`;
  }
}
