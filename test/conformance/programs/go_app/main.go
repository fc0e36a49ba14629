// A worker as the guide has it. With the argument "produce", it sends what the harness asks for instead.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"pg-queen.internal/queen"
)

// The application's own statements need this behind a pooler that keeps no prepared ones.
const settings = "default_query_exec_mode=exec"

type message struct {
	Name    string      `json:"name"`
	Account int64       `json:"account,omitempty"`
	Amount  json.Number `json:"amount,omitempty"`
}

func (m message) has(word string) bool       { return strings.Contains(m.Name, word) }
func (m message) part(suffix string) message { return message{Name: m.Name + "-" + suffix} }

type tenantKey struct{}
type inheritedKey struct{}

// enterTenant keeps what an earlier handler has left in the context, which should be nothing.
func enterTenant(ctx context.Context, m message) context.Context {
	return context.WithValue(context.WithValue(ctx, inheritedKey{}, ctx.Value(tenantKey{})), tenantKey{}, m.Name)
}

var client = http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

func deliver(ctx context.Context, delivery queen.Delivery, m message) error {
	if m.has("-forking") {
		if err := exec.Command("sleep", "3600").Start(); err != nil {
			return err
		}
	}
	if m.has("-deaf") {
		ctx = context.WithoutCancel(ctx)
	}
	body, _ := json.Marshal(m)
	request, err := http.NewRequestWithContext(ctx, "POST", os.Getenv("WORK_URL"), bytes.NewReader(body))
	if err != nil {
		return err
	}
	for name, value := range map[string]any{
		"Idempotency-Key": delivery.IdempotencyKey, "Queen-Attempt": delivery.Attempt, "Handler-Pid": os.Getpid(),
		"traceparent": delivery.Headers["traceparent"], "tracestate": delivery.Headers["tracestate"],
		"Inherited": ctx.Value(inheritedKey{}),
	} {
		if value != nil {
			request.Header.Set(name, fmt.Sprint(value))
		}
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); err != nil {
		return err
	}

	reason := errors.New(string(body))
	seconds, _ := strconv.Atoi(response.Header.Get("Retry-After"))
	switch delay := time.Duration(seconds) * time.Second; {
	case response.StatusCode < 300:
		return nil
	case response.StatusCode == http.StatusUnprocessableEntity:
		return queen.Fail(reason)
	case response.StatusCode == http.StatusTooManyRequests:
		return queen.Postpone(delay, reason)
	case delay > 0:
		return queen.RetryIn(delay, reason)
	}
	return reason
}

func deliverInStep(ctx context.Context, job queen.Job[message]) error {
	_, err := queen.Step(ctx, "first", func(ctx context.Context) (bool, error) {
		return true, deliver(ctx, job.Delivery, job.Args)
	})
	return err
}

func runFlow(ctx context.Context, job queen.Job[message]) error {
	task := queen.Task[message]{Queue: job.Queue}
	if err := deliverInStep(ctx, job); err != nil {
		return err
	}
	children := []queen.NewJob{task.With(job.Args.part("child1")), task.With(job.Args.part("child2"))}
	if _, err := queen.Children(ctx, "children", children); err != nil {
		return err
	}
	if err := queen.Sleep(ctx, "rest", time.Second); err != nil {
		return err
	}
	return deliver(ctx, job.Delivery, job.Args.part("last"))
}

// runChain sends the next job in a step, which outlasts an outage.
func runChain(ctx context.Context, job queen.Job[message]) error {
	if err := deliverInStep(ctx, job); err != nil {
		return err
	}
	_, err := queen.StepTx(ctx, "next", func(ctx context.Context, tx pgx.Tx) (string, error) {
		return queen.Task[message]{Queue: job.Queue}.Enqueue(ctx, tx, job.Args.part("next"))
	})
	return err
}

type application struct{ pool *pgxpool.Pool }

func (app application) handleJob(ctx context.Context, job queen.Job[message]) error {
	switch ctx = enterTenant(ctx, job.Args); {
	case job.Args.has("-flow") && !job.Args.has("-child") && os.Getenv("FLOWS") != "":
		return runFlow(ctx, job)
	case job.Args.has("-chain") && !job.Args.has("-next"):
		return runChain(ctx, job)
	case job.Args.has("-sending"):
		task := queen.Task[message]{Queue: job.Queue, Defaults: queen.Options{DedupKey: "contested"}}
		if _, err := task.Enqueue(ctx, app.pool, message{Name: "jobs-sent"}); err != nil {
			return err
		}
	}
	return deliver(ctx, job.Delivery, job.Args)
}

func handleEvent(ctx context.Context, event queen.Event[message]) error {
	return deliver(enterTenant(ctx, event.Message), event.Delivery, event.Message)
}

func probe(check func() error) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if err := check(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}
}

func work(ctx context.Context) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	pool, err := pgxpool.New(ctx, settings)
	if err != nil {
		return err
	}
	defer pool.Close()

	// A missing variable is zero, which stands for the default.
	slots, _ := strconv.Atoi(os.Getenv("CONCURRENCY"))
	seconds, _ := strconv.Atoi(os.Getenv("STOP_TIMEOUT"))
	w := queen.NewWorker(pool, queen.Config{
		Slots: slots, StopTimeout: time.Duration(seconds) * time.Second, Application: os.Getenv("APPLICATION"),
	})
	for queue := range strings.SplitSeq(os.Getenv("QUEUES"), ",") {
		queen.Task[message]{Queue: queue}.Work(w, application{pool}.handleJob)
	}
	queen.Log[message]{Queue: "events"}.Consume(w, "billing", handleEvent)
	for name := range strings.FieldsSeq(os.Getenv("RULES")) {
		queen.Task[message]{Queue: "idle3"}.Cron(w, name, "0 0 29 2 *", message{Name: name})
	}

	quiet := make(chan os.Signal, 1)
	signal.Notify(quiet, syscall.SIGTSTP)
	go func() {
		<-quiet
		w.Quiet()
	}()
	if address := os.Getenv("QUEEN_HEALTH"); address != "" {
		http.Handle("/ready", probe(w.Ready))
		http.Handle("/live", probe(w.Live))
		go func() { log.Fatal(http.ListenAndServe(address, nil)) }()
	}
	return w.Run(ctx)
}

func main() {
	run := work
	if len(os.Args) > 1 {
		run = produce
	}
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
