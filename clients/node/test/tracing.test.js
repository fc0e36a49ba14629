const assert = require('node:assert/strict');
const { test } = require('node:test');
const { createWorker, logQueue, needs, queen, until, workQueue } = require('./support');

test("a handler's span continues the trace of its producer", needs('@opentelemetry/sdk-trace-node'), async (t) => {
  const { trace, SpanStatusCode } = require('@opentelemetry/api');
  const { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } = require('@opentelemetry/sdk-trace-node');
  const exporter = new InMemorySpanExporter();
  new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
  const spansOf = (queue) => exporter.getFinishedSpans().filter((span) => span.name === `process ${queue}`);

  const [queue, log, odd] = [await workQueue(), await logQueue({ retry_delay: '1 h' }), await workQueue()];
  const producer = await trace.getTracer('test').startActiveSpan('request', async (span) => {
    await queen.enqueue(queue, 1);
    await queen.enqueueMany(queue, [2], () => ({}));
    await queen.push(log, 1);
    await queen.pushMany(log, [2]);
    await queen.enqueue(odd, 1, { headers: { traceparent: [5], tracestate: {} } });
    await assert.rejects(queen.enqueue(odd, 1, { headers: new Map([['a', 1]]) }), TypeError);
    return span.spanContext();
  });
  const active = [];
  await createWorker(t)
    .work(queue, () => { active.push(trace.getActiveSpan().spanContext().traceId); })
    .work(odd, () => {})
    .consumeBatch(log, () => Promise.reject(new Error('no')))
    .start();
  await until(() => spansOf(queue).length === 2 && spansOf(log).length && spansOf(odd).length);

  assert.deepEqual(active, [producer.traceId, producer.traceId]);
  assert.deepEqual(spansOf(queue).map((span) => span.parentSpanContext.spanId), [producer.spanId, producer.spanId]);
  assert.deepEqual(spansOf(log)[0].links.map((link) => link.context.spanId), [producer.spanId, producer.spanId]);
  assert.equal(spansOf(log)[0].status.code, SpanStatusCode.ERROR);
  assert.match(spansOf(log)[0].events[0].attributes['exception.stacktrace'], /^Error: no\n +at /);
  assert.equal(spansOf(odd)[0].parentSpanContext, undefined);
});
