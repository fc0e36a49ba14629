import type * as OpenTelemetry from '@opentelemetry/api';
import { messageOf } from './errors';
import { isCancellation, Postpone } from './signals';
import type { MessageHeaders } from './types';

function load(): typeof OpenTelemetry | undefined {
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- the package is optional
    return require('@opentelemetry/api') as typeof OpenTelemetry;
  } catch {
    return undefined;
  }
}

const api = load();

/** Adds the active trace context, unless the headers name one. Baggage is left out: it may be private. */
export function withTrace(headers: MessageHeaders | undefined): MessageHeaders | undefined {
  if (!api || headers?.traceparent !== undefined) return headers;
  // A copy would hide an array or a Map from the check that refuses them.
  if (Symbol.iterator in Object(headers)) return headers;
  const carrier: Record<string, string | undefined> = {};
  api.propagation.inject(api.context.active(), carrier);
  const { traceparent, tracestate } = carrier;
  return traceparent === undefined ? headers : { ...headers, traceparent, tracestate };
}

/** Runs a handler in a consumer span: a child of its message's producer, or linked to the producers of a batch. */
export async function inSpan(
  queue: string, deliveries: readonly { id: string; headers: MessageHeaders }[], handler: () => unknown,
): Promise<unknown> {
  // Until the application registers an SDK, there is no propagator.
  if (!api?.propagation.fields().length) return await handler();
  const producerOf = ({ traceparent, tracestate }: MessageHeaders) => api.propagation.extract(
    api.ROOT_CONTEXT, { traceparent, tracestate: typeof tracestate === 'string' ? tracestate : undefined });
  const only = deliveries.length === 1 ? deliveries[0] : undefined;
  const options = {
    kind: api.SpanKind.CONSUMER,
    links: only ? [] : deliveries.flatMap(({ headers }) => {
      const context = api.trace.getSpanContext(producerOf(headers));
      return context ? [{ context }] : [];
    }),
    attributes: {
      'messaging.system': 'queen',
      'messaging.operation.type': 'process',
      'messaging.destination.name': queue,
      ...(only ? { 'messaging.message.id': only.id } : { 'messaging.batch.message_count': deliveries.length }),
    },
  };
  const parent = only ? producerOf(only.headers) : api.ROOT_CONTEXT;
  return api.trace.getTracer('pg-queen').startActiveSpan(`process ${queue}`, options, parent, async (span) => {
    try {
      return await handler();
    } catch (error) {
      if (error instanceof Postpone || isCancellation(error)) throw error;
      span.recordException(error instanceof Error ? error : messageOf(error));
      span.setStatus({ code: api.SpanStatusCode.ERROR, message: messageOf(error) });
      throw error;
    } finally {
      span.end();
    }
  });
}
