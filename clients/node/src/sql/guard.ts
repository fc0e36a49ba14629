/**
 * node-postgres reports a broken connection with an event, which ends the process unless something listens. Listening
 * is all that it takes: the statement fails, the pool drops the connection, and other listeners still hear of it.
 */
import type { EventEmitter } from 'node:events';
import { Pool } from 'pg';
import { ignore } from '../errors';
import { has } from './drivers';

const seen = new WeakSet();

function listen(emitter: EventEmitter): void {
  if (!seen.has(emitter)) seen.add(emitter.on('error', ignore));
}

/** Guards a pool of node-postgres or one of its clients, also within Drizzle. The other ORMs listen by themselves. */
export function guard(database: unknown): void {
  const { session, $replicas, _clients: clients } = Object(database) as {
    session?: { client?: unknown }; $replicas?: unknown[]; _clients?: EventEmitter[];
  };
  if (session) [session.client, ...$replicas ?? []].forEach(guard);
  if (!has(database, 'on')) return;
  const emitter = database as EventEmitter;
  // A client without a pool is never replaced, so its application may count on the crash.
  if ('connectionParameters' in emitter && has(emitter, 'release')) listen(emitter);
  if (!('idleCount' in emitter) || seen.has(emitter)) return;
  listen(emitter.on('connect', listen));
  // A pool does not listen to the clients that it has handed out.
  clients?.forEach(listen);
}

interface Kysely {
  getExecutor(): { provideConnection(use: () => Promise<void>): Promise<void> };
}

/**
 * Kysely does not listen, and keeps its pool private. But once it has been used, it passes a request for a connection
 * to that pool at once, so a stand-in for `connect` can see the pool, and is gone before any other code runs.
 */
export function guardKysely(database: object): void {
  if (seen.has(database) || !has(database, 'getExecutor')) return;
  seen.add(database);
  const restore = replace(Pool.prototype, {
    connect(this: Pool) {
      guard(this);
      return Promise.reject(new Error('no connection is needed'));
    },
  });
  try {
    (database as Kysely).getExecutor().provideConnection(() => Promise.resolve()).catch(ignore);
  } finally {
    restore();
  }
}

/** Returns what restores the methods. */
export function replace(target: object, methods: Record<string, unknown>): () => void {
  const names = Object.keys(methods).filter((name) => has(target, name));
  const own = new Map(names.map((name) => [name, Object.getOwnPropertyDescriptor(target, name)]));
  for (const name of names) Reflect.set(target, name, methods[name]);
  return () => {
    for (const [name, descriptor] of own) {
      if (descriptor) Reflect.defineProperty(target, name, descriptor);
      else Reflect.deleteProperty(target, name);
    }
  };
}
