import type { HandlerCall, Middleware } from './options';

type Handler = (call: HandlerCall) => unknown;

/** Calls the handler within the middleware, from the one at `index` on. */
export function callThrough(chain: readonly Middleware[], handler: Handler, call: HandlerCall, index = 0): unknown {
  const outer = chain[index];
  return outer ? around(outer, call, () => callThrough(chain, handler, call, index + 1)) : handler(call);
}

async function around(outer: Middleware, call: HandlerCall, rest: () => unknown): Promise<unknown> {
  const inner: { result?: Promise<unknown>; hasEnded?: boolean; isRefused?: boolean } = {};
  const next = async () => {
    if (inner.isRefused) return undefined;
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
  if (call.deliveries.every(({ verdict, isFinished }) => verdict ?? isFinished)) return result;
  // A late call must not start the handler of an attempt that has failed.
  inner.isRefused = true;
  throw new TypeError('a middleware has returned without calling next(); to skip a message, return from its handler');
}
