/** The configuration of the library's own connections. */
import type { ClientConfig } from 'pg';
import { kindOf, warnOnce } from './checks';
import { isDatabase, SUPPORTED } from './sql/drivers';

const SCALAR_SETTINGS = [
  'connectionString', 'host', 'port', 'database', 'user', 'options', 'application_name', 'fallback_application_name',
  'client_encoding', 'binary', 'replication', 'pipeline', 'sslnegotiation', 'enableChannelBinding',
  'scramMaxIterations', 'keepAlive', 'keepAliveInitialDelayMillis', 'connectionTimeoutMillis', 'query_timeout',
  'statement_timeout', 'lock_timeout', 'idle_in_transaction_session_timeout', 'max', 'min', 'poolSize', 'maxUses',
  'idleTimeoutMillis', 'maxLifetimeSeconds', 'allowExitOnIdle',
];
const OTHER_SETTINGS = ['password', 'ssl', 'stream', 'types', 'log', 'onConnect', 'verify', 'Client', 'Promise'];
const CLIENT_METHODS = ['execute', 'exec', 'run', 'sql', 'begin', 'transaction', 'commit', 'rollback', 'release'];

/** An object literal, even one from another realm, as in Jest. */
function isPlain(value: object): boolean {
  return Object.getPrototypeOf(Object.getPrototypeOf(value) ?? Object.prototype) === null;
}

/**
 * node-postgres takes any object, and connects as the `PG…` variables say. If that object was the transaction of an
 * unknown library, the job would survive its rollback.
 */
function check(given: unknown): void {
  // This comes from `condition && url`.
  if (given === false) return;
  const config = Object(given) as Record<string, unknown>;
  const names = Object.keys(config).filter((name) => !['codec', 'defaults', 'duplicates'].includes(name)
    && (config[name] !== undefined || SCALAR_SETTINGS.includes(name))
    // pg-connection-string leaves sslmode and the like beside the ssl that it has made of them.
    && !(/^(ssl.|uselibpqcompat)/.test(name) && 'ssl' in config));
  const scalars = names.filter((name) => SCALAR_SETTINGS.includes(name) && Object(config[name]) !== config[name]);
  const unknown = names.filter((name) => !scalars.includes(name) && !OTHER_SETTINGS.includes(name));
  const list = unknown.slice(0, 5).map((name) => JSON.stringify(name)).join(', ');
  const isConfig = typeof given === 'object' && given !== null
    && (scalars.length > 0 || 'password' in config || 'ssl' in config || (isPlain(given) && unknown.length === 0))
    && !CLIENT_METHODS.some((name) => typeof config[name] === 'function')
    && !unknown.some((name) => isDatabase(config[name]));
  if (!isConfig && isPlain(config) && names.includes('connection')) {
    throw new TypeError('pass the connection itself, as in new Queen(url, { codec })');
  }
  if (!isConfig) {
    throw new TypeError(`${kindOf(given)}${list && isPlain(config) ? ` with ${list}` : ''} is neither a URL, nor a `
      + `configuration of node-postgres, nor a client or transaction of ${SUPPORTED}`);
  }
  const misspelt = unknown.find((name) => 'encode' in Object(config[name]));
  if (misspelt) throw new TypeError(`unknown option "${misspelt}"; did you mean "codec"?`);
  if (list) warnOnce(`the connection has settings that node-postgres ignores: ${list}`);
}

export function clientConfig(connection: string | ClientConfig = {}, name = 'pg-queen'): ClientConfig {
  const defaults = {
    fallback_application_name: name,
    connectionTimeoutMillis: 30_000,
    keepAlive: true,
    keepAliveInitialDelayMillis: 30_000,
  };
  if (connection instanceof URL) connection = connection.href;
  if (typeof connection === 'string') return { ...defaults, connectionString: connection };
  check(connection);
  // The options of a Pool have a password that is not enumerable.
  return { ...defaults, ...connection, password: connection.password };
}
