import { warnOnce } from '../checks';
import type { HandlerCall, Middleware } from './options';

/** Calls the handler within the middleware, from the one at `index` on. */
export async function callThrough(
  middleware: readonly Middleware[], handler: (call: HandlerCall) => unknown, call: HandlerCall, index = 0,
): Promise<unknown> {
  const outer = middleware[index];
  if (!outer) return await handler(call);
  const inner: { result?: Promise<unknown>; hasEnded?: boolean } = {};
  const result = await outer(call, () => (
    inner.result = callThrough(middleware, handler, call, index + 1).finally(() => { inner.hasEnded = true; })));
  if (inner.hasEnded || call.deliveries.every(({ verdict }) => verdict) || call.signal.aborted) return result;
  // Otherwise the job would be completed while its handler runs, and might still fail.
  if (inner.result) return inner.result;
  warnOnce(`a middleware has not called next(), so a message of queue "${call.queue}" is completed unhandled`);
  return result;
}
