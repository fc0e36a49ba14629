// One trace from producer to consumer, with OpenTelemetry. Prints both spans.
// npm install pg @opentelemetry/api @opentelemetry/sdk-trace-node
const { context, propagation, trace, ROOT_CONTEXT, SpanKind } = require('@opentelemetry/api');
const { NodeTracerProvider } = require('@opentelemetry/sdk-trace-node');
const { Client } = require('pg');

new NodeTracerProvider().register(); // your application's, with its exporter
const tracer = trace.getTracer('shop');

function end(span) {
  const { traceId, spanId } = span.spanContext();
  console.log(span.name, 'trace', traceId, 'span', spanId, 'parent', span.parentSpanContext?.spanId ?? 'none');
  span.end();
}

// Every message of the transaction carries the active span, even one that a trigger pushes.
async function produce(client) {
  const carrier = {};
  propagation.inject(context.active(), carrier);
  await client.query('BEGIN');
  await client.query("SELECT set_config('queen.traceparent', $1, true), set_config('queen.tracestate', $2, true)",
    [carrier.traceparent ?? '', carrier.tracestate ?? '']);
  await client.query("SELECT queen.push('orders', $1)", [{ id: 1 }]);
  await client.query('COMMIT');
}

async function consume(client) {
  await client.query('BEGIN');
  const { rows } = await client.query("SELECT * FROM queen.pop('orders', 'packing', auto_ack => true)");
  for (const row of rows) {
    const parent = propagation.extract(ROOT_CONTEXT, row.headers ?? {});
    await tracer.startActiveSpan('pack', { kind: SpanKind.CONSUMER }, parent, async (span) => {
      end(span); // after your work
    });
  }
  await client.query('COMMIT');
}

async function main() {
  const client = new Client();
  await client.connect();
  await tracer.startActiveSpan('checkout', { kind: SpanKind.PRODUCER }, (span) => produce(client).finally(() => end(span)));
  await consume(client);
  await client.end();
}

main();
