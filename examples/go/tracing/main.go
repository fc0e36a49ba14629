// One trace from producer to consumer, with OpenTelemetry. Prints both spans.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/jackc/pgx/v5"
	"go.opentelemetry.io/otel/propagation"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

var tracer = sdk.NewTracerProvider().Tracer("shop") // your application's, with its exporter

func end(span trace.Span) {
	s := span.(sdk.ReadOnlySpan)
	fmt.Println(s.Name(), "trace", s.SpanContext().TraceID(), "span", s.SpanContext().SpanID(), "parent", s.Parent().SpanID())
	span.End()
}

// produce passes the span in the headers of one message. The setting queen.traceparent does it for a whole transaction.
func produce(ctx context.Context, tx pgx.Tx) error {
	ctx, span := tracer.Start(ctx, "checkout", trace.WithSpanKind(trace.SpanKindProducer))
	defer end(span)
	carrier := propagation.HeaderCarrier{}
	propagation.TraceContext{}.Inject(ctx, carrier)
	const push = `SELECT queen.push('orders', $1,
		headers => jsonb_build_object('traceparent', $2::text, 'tracestate', $3::text))`
	_, err := tx.Exec(ctx, push, `{"id": 1}`, carrier.Get("traceparent"), carrier.Get("tracestate"))
	return err
}

func consume(ctx context.Context, tx pgx.Tx) error {
	const pop = `SELECT coalesce(headers ->> 'traceparent', ''), coalesce(headers ->> 'tracestate', '')
		FROM queen.pop('orders', 'packing', auto_ack => true)`
	var traceparent, tracestate string
	if err := tx.QueryRow(ctx, pop).Scan(&traceparent, &tracestate); err != nil {
		return err
	}
	parent := propagation.TraceContext{}.Extract(ctx, propagation.HeaderCarrier{"Traceparent": {traceparent}, "Tracestate": {tracestate}})
	_, span := tracer.Start(parent, "pack", trace.WithSpanKind(trace.SpanKindConsumer))
	end(span) // after your work
	return nil
}

func main() {
	ctx := context.Background()
	config, err := pgx.ParseConfig("")
	if err != nil {
		log.Fatal(err)
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // no named prepared statements, for poolers
	conn, err := pgx.ConnectConfig(ctx, config)
	if err == nil {
		err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return produce(ctx, tx) })
	}
	if err == nil {
		err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return consume(ctx, tx) })
	}
	if err != nil {
		log.Fatal(err)
	}
}
