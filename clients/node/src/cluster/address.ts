import type { ConnectionOptions } from 'node:tls';
import { Client, type PoolConfig } from 'pg';
import type { Identity, Keywords } from '../sql/cluster';

/** That of a node has the identity which each new connection takes on. */
export type ServerConfig = PoolConfig & { identity?: Identity };

/** node-postgres lets a URL prevail over all other fields, so the URL has to be taken apart. */
function withoutUrl(config: ServerConfig): ServerConfig {
  const { connectionParameters: parsed } = new Client(config) as Client & { connectionParameters: PoolConfig };
  return { ...config, ...parsed, password: parsed.password, connectionString: undefined, stream: undefined };
}

function tlsOf(own: PoolConfig['ssl'], servername?: string): ConnectionOptions | false {
  // The key is not enumerable.
  return own ? { ...typeof own === 'object' && { ...own, key: own.key }, servername } : false;
}

/** A configuration for each host of a node. What its keywords lack is as in the client's connection to the proxy. */
export function configsOf(proxy: ServerConfig, keywords: Keywords): ServerConfig[] {
  const own = withoutUrl(proxy);
  const list = (name: string) => (keywords[name] ?? '').split(',');
  const [hosts, addresses, ports] = [list('host'), list('hostaddr'), list('port')];
  return Array.from({ length: Math.max(hosts.length, addresses.length) }, (_, i) => {
    const host = addresses[i] || hosts[i] || own.host;
    return {
      ...own,
      host,
      port: Number(ports[i] ?? ports[0]) || own.port,
      database: keywords.dbname ?? own.database,
      // The client's options may name its tenant, which must never get lost.
      options: [keywords.options, own.options].filter(Boolean).join(' '),
      ssl: !host?.startsWith('/') && tlsOf(own.ssl, addresses[i] ? hosts[i] : undefined),
    };
  });
}
