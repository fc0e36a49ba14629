import { warnOnce } from '../checks';
import type { HandlerCall, Middleware } from './options';

type Handler = (call: HandlerCall) => unknown;

/** These have called `next` before, so they skip a message on purpose. */
const proven = new WeakSet<Middleware>();

/** Calls the handler within the middleware, from the one at `index` on. */
export function callThrough(chain: readonly Middleware[], handler: Handler, call: HandlerCall, index = 0): unknown {
  const outer = chain[index];
  return outer ? around(outer, call, () => callThrough(chain, handler, call, index + 1)) : handler(call);
}

async function around(outer: Middleware, call: HandlerCall, rest: () => unknown): Promise<unknown> {
  const inner: { result?: Promise<unknown>; hasEnded?: boolean } = {};
  const next = async () => {
    proven.add(outer);
    try {
      const value = await rest();
      inner.hasEnded = true;
      return value;
    } catch (error) {
      // A middleware that does not wait has to return first, or it would seem to have caught an immediate error.
      await Promise.resolve().then();
      inner.hasEnded = true;
      throw error;
    }
  };
  const result = await outer(call, () => inner.result = next());
  if (inner.hasEnded || call.deliveries.every(({ verdict }) => verdict) || call.signal.aborted) return result;
  // Otherwise the job would be completed while its handler runs, and might still fail.
  if (inner.result) return inner.result;
  if (result === undefined && !proven.has(outer)) {
    warnOnce(`a middleware has not called next(), so a message of queue "${call.queue}" is completed unhandled; `
      + 'if that is intended, return a value');
  }
  return result;
}
