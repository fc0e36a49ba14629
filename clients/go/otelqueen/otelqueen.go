// Package otelqueen carries OpenTelemetry traces through queen's queues.
//
// Importing it adds the headers traceparent and tracestate to each message that is sent within a span. A program that
// only sends needs nothing else:
//
//	import _ "pg-queen.internal/queen/otelqueen"
package otelqueen

import (
	"context"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"pg-queen.internal/queen"
)

// All of queen's libraries use this format. Baggage is left out, since it may be private.
var format propagation.TraceContext

func init() {
	queen.SetContextHeaders(func(ctx context.Context) map[string]any {
		carrier := propagation.MapCarrier{}
		format.Inject(ctx, carrier)
		headers := make(map[string]any, len(carrier))
		for name, value := range carrier {
			headers[name] = value
		}
		return headers
	})
}

// New returns middleware that runs each handler in a span of its sender's trace, with the global tracer provider.
func New() queen.Middleware { return WithProvider(otel.GetTracerProvider()) }

// WithProvider is like [New], with another tracer provider.
func WithProvider(provider trace.TracerProvider) queen.Middleware {
	tracer := provider.Tracer("pg-queen", trace.WithInstrumentationVersion(queen.Version))
	return func(ctx context.Context, delivery queen.Delivery, next func(context.Context) error) error {
		carrier := propagation.MapCarrier{}
		for _, name := range format.Fields() {
			carrier[name], _ = delivery.Headers[name].(string)
		}
		// A message without a trace does not belong to that of the worker's start.
		ctx = format.Extract(trace.ContextWithSpanContext(ctx, trace.SpanContext{}), carrier)
		ctx, span := tracer.Start(ctx, "process "+delivery.Queue, trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(
			attribute.String("messaging.system", "queen"),
			attribute.String("messaging.operation.type", "process"),
			attribute.String("messaging.destination.name", delivery.Queue),
			attribute.String("messaging.message.id", delivery.ID),
		))
		defer span.End()

		err := next(ctx)
		if queen.IsFailure(err) {
			span.RecordError(err)
			span.SetStatus(codes.Error, err.Error())
		}
		return err
	}
}
