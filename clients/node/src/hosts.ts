/** Lists of hosts, which libpq has and node-postgres lacks. */
import { Client, DatabaseError, type ClientBase, type PoolConfig } from 'pg';
import { configsOf } from './cluster/address';
import { SECOND } from './duration';
import { executorOf } from './sql/database';
import { sql } from './sql/statement';

/** A host that does not answer must not keep the others from being tried. */
const LONGEST_CONNECT = 10 * SECOND;

function split(config: PoolConfig): PoolConfig[] {
  const url = config.connectionString ?? '';
  const [, head = '', authority = '', tail = ''] = /^(\w+:\/\/(?:[^/?]*@)?)([^/?]*)(.*)$/s.exec(url) ?? [];
  const addresses = authority.split(',');
  if (addresses.length > 1) return addresses.map((one) => ({ ...config, connectionString: head + one + tail }));
  const { host, port } = new Client(config);
  if (!host.includes(',')) return [config];
  // node-postgres keeps only the first of the ports.
  const inUrl = new URLSearchParams(tail.split('?')[1]).get('port') ?? /:(\d+)$/.exec(authority)?.[1];
  return configsOf(config, { host, port: String((url ? inUrl : config.port) ?? process.env.PGPORT ?? port) });
}

/** A configuration for each host. */
export function hostsOf(config: PoolConfig): PoolConfig[] {
  try {
    const hosts = split(config);
    const connectionTimeoutMillis = Math.min(config.connectionTimeoutMillis || Infinity, LONGEST_CONNECT);
    return hosts.length === 1 ? hosts : hosts.map((host) => ({ ...host, connectionTimeoutMillis }));
  } catch {
    // Connecting reports an invalid URL, without showing its password.
    return [config];
  }
}

class Standby extends Error {}

export async function refuseStandby(client: ClientBase): Promise<void> {
  const rows = await executorOf(client)(sql`SELECT WHERE current_setting('transaction_read_only') = 'on'`);
  if (rows.length) throw Object.assign(new Standby('none of the hosts is a primary'), { code: '25006' });
}

/** Tries the hosts in turn. If all fail, it throws the error that says most. */
export async function firstOf<Host, T>(hosts: Host[], connect: (host: Host) => Promise<T>): Promise<T> {
  const errors: unknown[] = [];
  for (const host of hosts) {
    try {
      return await connect(host);
    } catch (error) {
      errors.push(error);
    }
  }
  const refusal = errors.find((error) => error instanceof DatabaseError);
  throw refusal ?? errors.find((error) => !(error instanceof Standby)) ?? errors[0];
}
