import type { ClientBase, ClientConfig } from 'pg';

/** A pool, client or transaction of node-postgres, Knex or Prisma. */
export type Database =
  | { query: (...parameters: never[]) => unknown }
  | { raw: (...parameters: never[]) => unknown }
  | { $queryRawUnsafe: (...parameters: never[]) => unknown };

/** @internal Results are all text, on which the drivers agree. */
export type Execute = (text: string, values: (string | null)[]) => Promise<unknown[]>;

interface Drivers {
  query?: ClientBase['query'];
  raw?: (text: string, values: unknown[]) => PromiseLike<{ rows: unknown[] }>;
  $queryRawUnsafe?: (text: string, ...values: unknown[]) => PromiseLike<unknown[]>;
}

const asText = (text: string) => text;
// The application may have set global type parsers, which must not see our results.
const types = { getTypeParser: () => asText };

/** @internal */
export function isDatabase(candidate: unknown): candidate is Database {
  const { query, raw, $queryRawUnsafe } = Object(candidate) as Drivers;
  return [query, raw, $queryRawUnsafe].some((method) => typeof method === 'function');
}

/** @internal */
export function executorOf(database: Database): Execute {
  if (!isDatabase(database)) throw new TypeError('expected a pool, client or transaction of pg, Knex or Prisma');
  const driver = database as Required<Drivers>;
  if (typeof driver.$queryRawUnsafe === 'function') {
    return async (text, values) => driver.$queryRawUnsafe(text, ...values);
  }
  if (typeof driver.raw === 'function') {
    return async (text, values) => (await driver.raw(text.replace(/\$\d+/g, '?'), values)).rows;
  }
  return async (text, values) => (await driver.query({ text, values, types })).rows as unknown[];
}

/** @internal */
export function clientConfig(connection: string | ClientConfig = {}, name = 'pg-queen'): ClientConfig {
  const defaults = {
    fallback_application_name: name,
    connectionTimeoutMillis: 30_000,
    keepAlive: true,
    keepAliveInitialDelayMillis: 30_000,
  };
  if (typeof connection === 'string') return { ...defaults, connectionString: connection };
  // The options of a Pool have a password that is not enumerable.
  return { ...defaults, ...connection, password: connection.password };
}
