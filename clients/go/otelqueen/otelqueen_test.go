package otelqueen_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"pg-queen.internal/queen"
	"pg-queen.internal/queen/otelqueen"
)

// provider stands in for the SDK, which would otherwise be in each user's go.sum.
type provider struct {
	noop.TracerProvider
	tracer
}

func (p *provider) Tracer(string, ...trace.TracerOption) trace.Tracer { return &p.tracer }

type tracer struct {
	noop.Tracer
	ended chan string
}

func (t *tracer) Start(ctx context.Context, _ string, options ...trace.SpanStartOption) (context.Context, trace.Span) {
	parent, config := trace.SpanContextFromContext(ctx), trace.NewSpanStartConfig(options...)
	s := &span{tracer: t, own: parent.WithSpanID(trace.SpanID{0xcc}), line: fmt.Sprintf("%v %.2s/%.2s [%v]",
		config.SpanKind(), parent.TraceID(), parent.SpanID(), parent.TraceState())}
	return trace.ContextWithSpan(ctx, s), s
}

type span struct {
	noop.Span
	tracer *tracer
	own    trace.SpanContext
	line   string
}

func (s *span) SpanContext() trace.SpanContext         { return s.own }
func (s *span) SetStatus(code codes.Code, text string) { s.line += fmt.Sprintf(" %v: %s", code, text) }
func (s *span) End(...trace.SpanEndOption)             { s.tracer.ended <- s.line }

func TestTracesContinue(t *testing.T) {
	if os.Getenv("QUEEN_SERVER_PID") == "" {
		t.Fatal("this test needs a server of its own; run tools/with_server.sh test/clients/go.sh")
	}
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	within := func(id byte) context.Context {
		state, _ := trace.ParseTraceState("k=v")
		return trace.ContextWithSpanContext(t.Context(), trace.NewSpanContext(trace.SpanContextConfig{
			TraceID: trace.TraceID{id}, SpanID: trace.SpanID{0xaa}, TraceState: state,
		}))
	}
	pool, err := pgxpool.New(t.Context(), "")
	check(nil, err)
	defer pool.Close()

	task, log := queen.Task[string]{Queue: rand.Text()}, queen.Log[string]{Queue: rand.Text()}
	spans := &provider{tracer: tracer{ended: make(chan string, 100)}}
	w := queen.NewWorker(pool, queen.Config{Burst: true, Middleware: []queen.Middleware{otelqueen.WithProvider(spans)}})
	log.Consume(w, "g", func(context.Context, queen.Event[string]) error { return nil })
	task.Work(w, func(ctx context.Context, job queen.Job[string]) (err error) {
		switch job.Args {
		case "push":
			_, err = log.Push(ctx, pool, "")
		case "fail":
			err = queen.Fail(errors.New("broken"))
		case "sleep":
			err = queen.Sleep(ctx, "sleep", time.Hour)
		}
		return err
	})
	check(task.Enqueue(within(1), pool, "push"))
	check(task.EnqueueMany(within(2), pool, []string{"fail"}))
	check(queen.EnqueueAll(within(3), pool, task.With("sleep")))
	check(pool.Exec(t.Context(), `SELECT queen.enqueue($1, '""',
		headers => '{"traceparent": "00-04000000000000000000000000000000-bb00000000000000-01"}')`, task.Queue))
	check(task.Enqueue(t.Context(), pool, ""))
	check(task.Enqueue(t.Context(), pool, "", queen.Options{Headers: map[string]any{"traceparent": 1}}))
	// The jobs without a trace do not get that of the worker.
	check(nil, w.Run(within(9)))

	var got []string
	for range len(spans.ended) {
		got = append(got, <-spans.ended)
	}
	slices.Sort(got)
	want := []string{
		"consumer 00/00 []", "consumer 00/00 []", "consumer 01/aa [k=v]", "consumer 01/cc [k=v]",
		"consumer 02/aa [k=v] Error: broken", "consumer 03/aa [k=v]", "consumer 04/bb []",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
