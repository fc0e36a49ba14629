import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { ignore, messageOf, QueenError } from '../errors';

/** Returns why a worker is not live, or not ready. */
type Check = (path: '/live' | '/ready') => string | undefined;

interface Endpoint {
  server: Server;
  checks: Set<Check>;
  listening: Promise<unknown>;
}

/** By address. The workers of one process share a port, and are ready if all of them are. */
const endpoints = new Map<string, Endpoint>();

function parseAddress(address: string): { host?: string; port: number } {
  const [, bracketed, plain, digits] = /^(?:(?:\[(.+)\]|([^:]*)):)?(\d{1,5})$/.exec(address) ?? [];
  const port = Number(digits);
  if (port >= 1 && port <= 65535) return { host: bracketed ?? (plain || undefined), port };
  throw new QueenError(`QUEEN_HEALTH must be PORT or HOST:PORT, and not ${JSON.stringify(address)}`);
}

/** Each statement has a deadline, so the worker's loop turns whenever the event loop can answer. */
function statusOf({ method, url = '' }: IncomingMessage, checks: Set<Check>): [number, string] {
  const [path] = url.split('?');
  if (path !== '/live' && path !== '/ready') return [404, 'try /live or /ready'];
  if (method !== 'GET' && method !== 'HEAD') return [405, 'use GET'];
  const obstacle = [...checks].map((check) => check(path)).find(Boolean);
  return obstacle === undefined ? [200, 'ok'] : [503, obstacle];
}

function listen(address: string): Endpoint {
  const checks = new Set<Check>();
  const server = createServer((request: IncomingMessage, response: ServerResponse) => {
    const [status, text] = statusOf(request, checks);
    response.writeHead(status, {
      'Content-Type': 'text/plain; charset=utf-8', 'X-Content-Type-Options': 'nosniff', 'Connection': 'close',
    }).end(`${text}\n`);
  });
  server.on('error', ignore).on('connection', (socket) => socket.unref());
  return { server, checks, listening: once(server.listen(parseAddress(address)), 'listening') };
}

/** Answers health checks at the address, if there is one. Returns the function that ends this. */
export async function serveHealth(address: string | undefined, check: Check): Promise<() => void> {
  if (!address) return ignore;
  const endpoint = endpoints.get(address) ?? listen(address);
  const end = () => {
    endpoint.checks.delete(check);
    if (endpoint.checks.size > 0) return;
    endpoints.delete(address);
    endpoint.server.close();
  };
  endpoints.set(address, endpoint);
  endpoint.checks.add(check);
  try {
    await endpoint.listening;
    return end;
  } catch (error) {
    end();
    throw new QueenError(`cannot answer health checks at QUEEN_HEALTH: ${messageOf(error)}`);
  }
}
