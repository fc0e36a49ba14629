import { QueenError } from '../errors';
import { Calls } from './calls';
import type { Execute } from './database';
import { array, sql, type Sql } from './statement';

/** Of a session on the proxy. Settings of the role or the database may have chosen them, which a node need not have. */
export interface Identity {
  role: string;
  tenant: string;
}

/** The keywords of a node's connection, as libpq knows them. */
export type Keywords = Partial<Record<string, string>>;

export interface MapRow extends Identity {
  node: number;
  epoch: string | null;
  buckets: number[];
  connection: string;
  options: Keywords;
  encoding: string;
}

/** Unlike queen_cluster.bucket_map, this needs neither the extension nor a right, and asks no node. */
export const IS_PROXY = sql`EXISTS (SELECT FROM pg_foreign_server WHERE srvname = 'queen_cluster')`;

/** In place of a queue's name. The node then refuses what is not its own (QN005), or would exist only there (QN006). */
export function routed(queue: string, node: number, epoch: string | null): Sql {
  return sql`queen_cluster.routed(${queue}, ${node}::integer, ${epoch}::bigint)`;
}

/** The statements that find the way in a cluster. Any right allows them. */
export class ClusterCalls extends Calls {
  protected readonly right = 'producer';

  constructor(execute: Execute) {
    super(execute, 'queen_cluster');
  }

  async bucketMap(): Promise<MapRow[]> {
    const rows = await this.values(sql`
      SELECT json_build_object('node', node, 'epoch', epoch::text, 'buckets', buckets, 'connection', connection,
        'options', options, 'encoding', getdatabaseencoding(), 'role', current_setting('role'),
        'tenant', current_setting('queen.tenant'))::text AS value FROM queen_cluster.bucket_map()`);
    return rows.map((row) => JSON.parse(row) as MapRow);
  }

  /** A pooler makes up the process id that it announces; behind one, settings would reach other clients. */
  async assume({ role, tenant }: Identity, processId: number): Promise<void> {
    const isSame = await this.value(sql`
      SELECT bool_and(CASE WHEN wanted IN ('', current_setting(name, true)) THEN true
        WHEN pg_backend_pid() = ${processId}::bigint THEN set_config(name, wanted, false) <> ''
        ELSE false END)::text AS value
      FROM (VALUES ('role', ${role}), ('queen.tenant', ${tenant})) given (name, wanted)`);
    if (isSame === 'true') return;
    throw new QueenError('behind a pooler, a login needs the same role and tenant as on the proxy', '28000');
  }

  /** Fails with QN005 unless this server is that node. */
  async checkNode(node: number, epoch: string | null): Promise<void> {
    await this.rows(sql`SELECT ${routed('pg-queen', node, epoch)}`);
  }

  async buckets(names: string[]): Promise<number[]> {
    return (await this.values(sql`
      SELECT queen_cluster.bucket(name, name)::text AS value FROM unnest(${array(names)}) name`)).map(Number);
  }
}
