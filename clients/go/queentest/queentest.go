// Package queentest runs jobs and consumers inside a test's transaction, which rolls back. It needs no running worker,
// and ignores rate limits. The test's role needs queen's admin privilege.
//
// Each function takes the transaction as a pgx.Tx, or as queen.SQL of a *sql.Tx. Handlers and steps that have a
// transaction get a savepoint in it, so it must be of the kind that they use.
package queentest

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"pg-queen.internal/queen"
	"pg-queen.internal/queen/internal/testhook"
)

// Tx begins a transaction that rolls back when the test ends.
func Tx(t testing.TB, pool *pgxpool.Pool) pgx.Tx {
	t.Helper()
	tx, err := pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	return tx
}

// Enqueued returns the task's jobs that are scheduled, ready, retrying or waiting.
func Enqueued[A any](t testing.TB, tx queen.DB, task queen.Task[A]) []queen.JobInfo[A] {
	t.Helper()
	jobs, err := task.Pending(t.Context(), tx)
	if err != nil {
		t.Fatal(err)
	}
	return jobs
}

// RequireEnqueued returns such a job whose arguments have the same JSON as args, or else ends the test.
func RequireEnqueued[A any](t testing.TB, tx queen.DB, task queen.Task[A], args A) queen.JobInfo[A] {
	t.Helper()
	jobs := Enqueued(t, tx, task)
	wanted, found := spell(t, args), spellAll(t, jobs)
	i := slices.Index(found, wanted)
	if i < 0 {
		t.Fatalf("expected a job of type %q in queue %q with %s, but found %s", task.Type, task.Queue, wanted, found)
	}
	return jobs[i]
}

// RequireNotEnqueued ends the test if the task has such a job with one of args; without args, any such job.
func RequireNotEnqueued[A any](t testing.TB, tx queen.DB, task queen.Task[A], args ...A) {
	t.Helper()
	for _, found := range spellAll(t, Enqueued(t, tx, task)) {
		if len(args) == 0 || slices.ContainsFunc(args, func(one A) bool { return spell(t, one) == found }) {
			t.Fatalf("expected no such job of type %q in queue %q, but found %s", task.Type, task.Queue, found)
		}
	}
}

// spell sorts the keys of objects, since the server does not keep their order.
func spell(t testing.TB, args any) string {
	t.Helper()
	var plain any
	encoded, err := json.Marshal(args)
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	if decoder.UseNumber(); err == nil && decoder.Decode(&plain) == nil {
		encoded, err = json.Marshal(plain)
	}
	if err != nil {
		t.Fatal(err)
	}
	return string(encoded)
}

func spellAll[A any](t testing.TB, jobs []queen.JobInfo[A]) []string {
	t.Helper()
	all := make([]string, len(jobs))
	for i, job := range jobs {
		all[i] = spell(t, job.Args)
	}
	return all
}

// Option changes what [Run] does.
type Option func(*testhook.Plan)

var (
	// ReplayEachStep runs a handler again from its start after each step, as a crash would. That shows side effects
	// outside of steps, and code that cannot deal with a saved result or failure.
	ReplayEachStep Option = func(plan *testhook.Plan) { plan.ReplayEachStep = true }
	// AllowErrors lets handlers fail. By default, that ends the test, unless they use queen.RetryIn or queen.Postpone.
	AllowErrors Option = func(plan *testhook.Plan) { plan.StopAtError = false }
)

// CancelAt cancels each job that comes to this step or wait. The second wait for a name is "approval#2".
func CancelAt(name string) Option { return func(plan *testhook.Plan) { plan.CancelAt = name } }

// TimeOut times out this wait, or fails this step as its time limit would, without running its work. For
// queen.AwaitFirst, use [TimeOutWaits].
func TimeOut(name string) Option { return func(plan *testhook.Plan) { plan.TimeOut = name } }

// Result is one run of a handler.
type Result struct {
	Queue, ID string
	// Only a job has a Type, and only an event a Group.
	Type, Group string
	// Outcome is "completed", "waiting", "cancelled", "postponed", "failed" (it will be retried) or "dead".
	Outcome string
	Err     error
}

// Run runs the worker's handlers and middleware on the jobs and events that are ready, and on those that the handlers
// send in tx. Each job runs once, and again after each wait that ends.
func Run(t testing.TB, tx queen.DB, w *queen.Worker, options ...Option) []Result {
	t.Helper()
	return run(t, tx, w, testhook.Plan{}, options)
}

// TimeOutWaits ends the delays, retry delays, sleeps and timeouts of signals that have begun, and then is like [Run].
func TimeOutWaits(t testing.TB, tx queen.DB, w *queen.Worker, options ...Option) []Result {
	t.Helper()
	return run(t, tx, w, testhook.Plan{Scheduled: true}, options)
}

// Deliver pushes an event, and runs only this group's consumer, on that event and on any before it.
func Deliver[M any](t testing.TB, tx queen.DB, w *queen.Worker, log queen.Log[M], group string, message M, options ...Option) []Result {
	t.Helper()
	plan := testhook.Plan{Queue: log.Queue, Group: group}
	// A group that starts at the latest event must exist before this one.
	results := run(t, tx, w, plan, options)
	if _, err := log.Push(t.Context(), tx, message); err != nil {
		t.Fatal(err)
	}
	return append(results, run(t, tx, w, plan, options)...)
}

func run(t testing.TB, tx queen.DB, w *queen.Worker, plan testhook.Plan, options []Option) (results []Result) {
	t.Helper()
	plan.StopAtError = true
	for _, option := range options {
		option(&plan)
	}
	all, err := testhook.Run(t.Context(), tx, w, plan)
	for _, ran := range all {
		// If the handler's error has aborted the transaction, that error says more than err.
		if ran.IsMistake && plan.StopAtError {
			t.Fatalf("message %s of queue %q has failed: %v", ran.ID, ran.Queue, ran.Err)
		}
		if ran.Outcome != "replayed" {
			results = append(results, Result{ran.Queue, ran.ID, ran.Type, ran.Group, ran.Outcome, ran.Err})
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return results
}
