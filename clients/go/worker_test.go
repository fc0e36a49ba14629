package queen_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"pg-queen.internal/queen"
)

var errBroken = errors.New("broken")

// runOne runs a job until it is no longer ready.
func runOne(f fixture, config queen.Config, handle func(context.Context, queen.Job[int]) error) queen.JobInfo[int] {
	f.Helper()
	task, w := newTask[int](f), f.worker(config)
	task.Work(w, handle)
	id := must(task.Enqueue(f.ctx, f.pool, 1, queen.Options{MaxAttempts: 3}))(f)
	f.drain(w)
	return must(task.Get(f.ctx, f.pool, id))(f)
}

type nilError struct{ text string }

func (e *nilError) Error() string { return e.text }

func TestOutcomes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first    func() error
		state    string
		attempts int
		text     string
	}{
		"nil":         {func() error { return nil }, "completed", 1, ""},
		"error":       {func() error { return errors.New("a\x00b\xff") }, "completed", 2, "a\uFFFDb"},
		"nil pointer": {func() error { return (*nilError)(nil) }, "completed", 2, "nil pointer dereference"},
		"panic":       {func() error { panic("boom") }, "completed", 2, "worker_test.go"},
		"Goexit":      {func() error { runtime.Goexit(); return nil }, "completed", 2, "Goexit"},
		"Fail":        {func() error { return fmt.Errorf("outer: %w", queen.Fail(errBroken)) }, "dead", 1, "outer: broken"},
		"RetryIn":     {func() error { return queen.RetryIn(time.Hour, errBroken) }, "retrying", 1, "broken"},
		"Postpone":    {func() error { return queen.Postpone(time.Hour, nil) }, "scheduled", 0, ""},
	} {
		t.Run(name, func(t *testing.T) {
			f := setup(t)
			job := runOne(f, queen.Config{}, func(_ context.Context, job queen.Job[int]) error {
				if job.Attempt == 1 {
					return c.first()
				}
				return nil
			})
			equal(f, []any{job.State, job.Attempts}, []any{c.state, c.attempts})
			contains(f, f.text("SELECT last_error, attempt_history FROM queen.get_job('@', $1)", job.ID), c.text)
		})
	}
}

func TestWhatAHandlerKnows(t *testing.T) {
	f := setup(t)
	task, log, w := newTask[int](f), newLog[int](f), f.worker(queen.Config{})
	task.Type = "mail"
	id := must(task.Enqueue(f.ctx, f.pool, 7, queen.Options{Key: "k", Priority: queen.Low, MaxAttempts: 2, Headers: map[string]any{"h": "v"}}))(f)
	var jobs, events notes
	task.Work(w, func(_ context.Context, job queen.Job[int]) error {
		jobs.add("%d %v", job.Attempt, job.IsLast)
		equal(f, []any{job.ID, job.Queue, job.Type, job.Key, job.Priority, job.Headers["h"], job.Args, job.IdempotencyKey, job.EnqueuedAt.Unix() > 0},
			[]any{id, f.name, "mail", "k", queen.Low, "v", 7, id, true})
		equal(f, job.StepKey("é"), f.text("SELECT queen.step_key($1, 'é')", id))
		return errBroken
	})
	ids := must(log.PushMany(f.ctx, f.pool, []int{1, 2}, func(n int) queen.PushOptions {
		return queen.PushOptions{Partition: "p", Headers: map[string]any{"n": n}}
	}))(f)
	log.Consume(w, "g", func(_ context.Context, event queen.Event[int]) error {
		events.add("%d %v %d", event.Message, event.Headers["n"], event.Attempt)
		equal(f, []string{event.ID, event.Queue, event.Group, event.Partition}, []string{ids[event.Message-1], log.Queue, "g", "p"})
		if event.Message == 1 && event.Attempt == 1 {
			panic("boom")
		}
		return nil
	})
	log.Consume(w, "late", func(context.Context, queen.Event[int]) error { events.add("late"); return nil }, queen.ConsumeOptions{Start: "latest"})
	f.drain(w)
	equal(f, jobs.String(), "1 false; 2 true")
	equal(f, events.String(), "1 1 1; 1 1 2; 2 2 1")
}

func TestJobsThatNoHandlerFits(t *testing.T) {
	f := setup(t)
	task, w := newTask[any](f), f.worker(queen.Config{})
	queen.Task[int]{Queue: f.name}.Work(w, func(context.Context, queen.Job[int]) error { return nil })
	unfit := must(task.Enqueue(f.ctx, f.pool, "text"))(f)
	task.Type = "newer"
	unknown := must(task.Enqueue(f.ctx, f.pool, 1))(f)
	f.drain(w)
	job := must(task.Get(f.ctx, f.pool, unfit))(f)
	equal(f, []any{job.State, job.Attempts}, []any{"dead", 1})
	job = must(task.Get(f.ctx, f.pool, unknown))(f)
	equal(f, []any{job.Attempts, job.RunAt.After(job.CreatedAt), job.FinishedAt.IsZero()}, []any{0, true, true})
}

func TestMistakesInTheSetup(t *testing.T) {
	f := setup(t)
	task, log := newTask[int](f), newLog[int](f)
	work := func(context.Context, queen.Job[int]) error { return nil }
	consume := func(context.Context, queen.Event[int]) error { return nil }
	for want, add := range map[string]func(w *queen.Worker){
		"no handler":     func(*queen.Worker) {},
		"two handlers":   func(w *queen.Worker) { task.Work(w, work); task.Work(w, work) },
		"two cron rules": func(w *queen.Worker) { task.Cron(w, "a", "@daily", 1); task.Cron(w, "a", "@daily", 1) },
		"of a group":     func(w *queen.Worker) { log.Consume(w, "", consume) },
		"a work queue":   func(w *queen.Worker) { queen.Task[int]{Queue: log.Queue}.Work(w, work) },
	} {
		w := f.worker(queen.Config{})
		add(w)
		contains(f, w.Run(f.ctx), want)
	}
	for want, config := range map[string]queen.Config{
		"-1 slots":      {Slots: -1},
		"Config.Queues": {Queues: map[string]queen.Queue{"typo": {}}},
		"typo":          {Queues: map[string]queen.Queue{f.name: {Options: map[string]any{"typo": 1}}}},
	} {
		w := f.worker(config)
		task.Work(w, work)
		contains(f, w.Run(f.ctx), want)
	}
}

func TestSlots(t *testing.T) {
	f := setup(t)
	narrow, wide := newTask[int](f), queen.Task[int]{Queue: f.name + "_wide"}
	w := f.worker(queen.Config{Slots: 5, Queues: map[string]queen.Queue{f.name: {Slots: 2}}})
	var running, inNarrow, started atomic.Int64
	handle := func(_ context.Context, job queen.Job[int]) error {
		defer running.Add(-1)
		if n := running.Add(1); n > 5 {
			f.Errorf("%d handlers run", n)
		}
		if job.Queue == f.name {
			defer inNarrow.Add(-1)
			if n := inNarrow.Add(1); n > 2 {
				f.Errorf("%d handlers run in a queue with two slots", n)
			}
			// The other queue's jobs come last, so by their end this queue has had its chance to take more.
			if job.Args == 1 {
				must(wide.EnqueueMany(f.ctx, f.pool, make([]int, 10)))(f)
			}
			f.until("the other queue is done", func() bool { return started.Load() == 10 })
			return nil
		}
		started.Add(1)
		f.until("all slots are in use", func() bool { return started.Load() >= 3 })
		return nil
	}
	narrow.Work(w, handle)
	wide.Work(w, handle)
	must(narrow.EnqueueMany(f.ctx, f.pool, []int{1, 2, 3, 4, 5, 6}))(f)
	f.drain(w)
	equal(f, f.text("SELECT count(*) FROM queen.list_jobs('@', 'completed')"), "6")
}

func TestTimeLimits(t *testing.T) {
	t.Parallel()
	for name, limits := range map[string][2]time.Duration{"task": {20 * time.Millisecond, time.Hour}, "queue": {0, 20 * time.Millisecond}} {
		t.Run(name, func(t *testing.T) {
			f := setup(t)
			task := newTask[int](f)
			task.TimeLimit = limits[0]
			w := f.worker(queen.Config{Queues: map[string]queen.Queue{f.name: {Options: map[string]any{"time_limit": limits[1]}}}})
			var causes notes
			task.Work(w, func(ctx context.Context, _ queen.Job[int]) error {
				<-ctx.Done()
				causes.add("%v", errors.Is(context.Cause(ctx), queen.ErrTimeLimit))
				return nil // This no longer counts.
			})
			id := must(task.Enqueue(f.ctx, f.pool, 1, queen.Options{MaxAttempts: 1}))(f)
			f.drain(w)
			f.until("the handler has ended", func() bool { return causes.String() != "" })
			job := must(task.Get(f.ctx, f.pool, id))(f)
			equal(f, []string{causes.String(), job.State}, []string{"true", "dead"})
			contains(f, job.LastError, "time limit")
		})
	}
}

func TestProgress(t *testing.T) {
	f := setup(t)
	runOne(f, queen.Config{}, func(ctx context.Context, job queen.Job[int]) error {
		for done := range int64(1000) {
			job.Progress(done+1, 2000, strings.Repeat("é", 300))
		}
		want := queen.Progress{Done: 1000, Total: 2000, Text: strings.Repeat("é", 200)}
		f.until("the progress is stored", func() bool {
			return must(queen.Task[int]{Queue: f.name}.Get(ctx, f.pool, job.ID))(f).Progress == want
		})
		return nil
	})
}

func TestMiddleware(t *testing.T) {
	f := setup(t)
	type key struct{}
	var calls notes
	named := func(name string) queen.Middleware {
		return func(ctx context.Context, delivery queen.Delivery, next func(context.Context) error) error {
			calls.add("%s %d", name, delivery.Attempt)
			if delivery.Attempt == 1 {
				panic("in middleware")
			}
			err := next(context.WithValue(ctx, key{}, name))
			_, isPanic := errors.AsType[*queen.PanicError](err)
			calls.add("%s: panic %v, failure %v", name, isPanic, queen.IsFailure(err))
			return err
		}
	}
	job := runOne(f, queen.Config{Middleware: []queen.Middleware{named("a"), named("b")}}, func(ctx context.Context, job queen.Job[int]) error {
		if calls.add("within %s", ctx.Value(key{})); job.Attempt == 2 {
			panic("in the handler")
		}
		return queen.Sleep(ctx, "sleep", time.Hour)
	})
	equal(f, job.State, "waiting")
	equal(f, calls.String(), "a 1; a 2; b 2; within b; b: panic true, failure true; a: panic true, failure true; "+
		"a 3; b 3; within b; b: panic false, failure false; a: panic false, failure false")
}

func TestLogger(t *testing.T) {
	f := setup(t)
	var logged notes
	job := runOne(f, queen.Config{Logger: slog.New(slog.NewTextHandler(&logged, nil))}, func(ctx context.Context, _ queen.Job[int]) error {
		queen.Logger(ctx).Info("hello")
		return errBroken
	})
	contains(f, &logged, fmt.Sprintf("msg=hello queue=%s id=%s attempt=2", f.name, job.ID))
	contains(f, &logged, fmt.Sprintf("id=%s attempt=1 error=broken", job.ID))
	contains(f, &logged, "dead letter")
	equal(f, queen.Logger(f.ctx) == slog.Default(), true)
}

func TestStopping(t *testing.T) {
	t.Parallel()
	for timeout, want := range map[time.Duration]string{time.Hour: "completed <nil>", time.Millisecond: "ready " + queen.ErrStopped.Error()} {
		t.Run(timeout.String(), func(t *testing.T) {
			f := setup(t)
			task, w := newTask[int](f), queen.NewWorker(f.pool, queen.Config{StopTimeout: timeout})
			ctx, stop := context.WithCancel(f.ctx)
			defer stop()
			causes := make(chan error, 1)
			task.Work(w, func(ctx context.Context, _ queen.Job[int]) error {
				equal(f, []error{w.Ready(), w.Live()}, []error{nil, nil})
				stop()
				f.until("the worker stops", func() bool { return w.Ready() != nil && (timeout == time.Hour || ctx.Err() != nil) })
				causes <- context.Cause(ctx)
				return nil
			})
			id := must(task.Enqueue(f.ctx, f.pool, 1))(f)
			contains(f, w.Ready(), "not running")
			equal(f, w.Run(ctx), nil)
			equal(f, fmt.Sprint(must(task.Get(f.ctx, f.pool, id))(f).State, " ", <-causes), want)
		})
	}
}

func TestReadyAfterALostSession(t *testing.T) {
	f := setup(t)
	config := f.pool.Config()
	config.ConnConfig.RuntimeParams["application_name"] = f.name
	own := must(pgxpool.NewWithConfig(f.ctx, config))(f)
	defer own.Close()
	var logged notes
	w := queen.NewWorker(own, queen.Config{Logger: slog.New(slog.NewTextHandler(&logged, nil))})
	newTask[int](f).Work(w, func(context.Context, queen.Job[int]) error { return nil })
	ctx, stop := context.WithCancel(f.ctx)
	ended := make(chan error)
	go func() { ended <- w.Run(ctx) }()

	f.until("it is ready", func() bool { return w.Ready() == nil })
	f.text("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '@'")
	f.until("it is ready again", func() bool { return strings.Contains(logged.String(), "answers again") && w.Ready() == nil })
	stop()
	equal(f, <-ended, nil)
}

func TestChange(t *testing.T) {
	f := setup(t)
	type row struct {
		ID   int64  `json:"id"`
		Name string `json:"name"`
	}
	log, w := newLog[queen.Change[row]](f), f.worker(queen.Config{})
	var changes notes
	log.Consume(w, "g", func(_ context.Context, event queen.Event[queen.Change[row]]) error {
		change := event.Message
		changes.add("%s %v %v", change.Op, change.Before, change.After)
		equal(f, []any{change.Source.Schema, change.Source.Table, change.Source.TxID > 0}, []any{"public", f.name, true})
		return nil
	})
	f.text("CREATE TABLE @ (id bigint PRIMARY KEY, name text)")
	f.text("SELECT queen.declare_capture('@', '@_log')")
	f.text("INSERT INTO @ VALUES (9007199254740993, 'a')")
	f.text("UPDATE @ SET name = 'b'")
	f.text("DELETE FROM @")
	f.drain(w)
	equal(f, changes.String(), "c <nil> &{9007199254740993 a}; u &{9007199254740993 } &{9007199254740993 b}; d &{9007199254740993 } <nil>")
}

type declined struct {
	Code   int
	Secret string `json:"-"`
}

func (e *declined) Error() string { return fmt.Sprint("declined with ", e.Code) }

func TestSavedErrors(t *testing.T) {
	f := setup(t)
	var seen notes
	job := runOne(f, queen.Config{}, func(ctx context.Context, job queen.Job[int]) error {
		_, err := queen.Step(ctx, "charge", func(context.Context) (int, error) {
			seen.add("work")
			return 0, fmt.Errorf("bank: %w", errors.Join(errBroken, &declined{402, "secret"}, context.DeadlineExceeded))
		})
		var card *declined
		var step *queen.StepError
		if !errors.As(err, &card) || !errors.As(err, &step) {
			return queen.Fail(err)
		}
		seen.add("%s %d %q", step.Step, card.Code, card.Secret)
		equal(f, []bool{errors.Is(err, errBroken), errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled)}, []bool{true, true, false})
		contains(f, err, "bank: broken\ndeclined with 402")
		if _, err := queen.Step(ctx, "release", func(context.Context) (int, error) { return 0, nil }); err != nil || card.Secret == "" {
			return err
		}
		return errors.New("once more")
	})
	equal(f, []string{job.State, seen.String()}, []string{"completed", `work; charge 402 "secret"; charge 402 ""`})
}
