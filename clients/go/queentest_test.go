package queen_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"pg-queen.internal/queen"
	"pg-queen.internal/queen/queentest"
)

// doomed is a test that is expected to fail.
type doomed struct {
	testing.TB
	message string
}

func (d *doomed) Fatal(args ...any) { d.Fatalf("%s", fmt.Sprint(args...)) }

func (d *doomed) Fatalf(format string, args ...any) {
	d.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// failureOf returns the message with which test ends.
func failureOf(t testing.TB, test func(testing.TB)) string {
	d, done := &doomed{TB: t}, make(chan struct{})
	go func() {
		defer close(done)
		test(d)
	}()
	<-done
	return d.message
}

func outcomes(results []queentest.Result) string {
	var all []string
	for _, result := range results {
		all = append(all, result.Outcome)
	}
	return strings.Join(all, " ")
}

func TestQueentestEnqueued(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		tx, _, _ := db.begin()
		task, other := queen.Task[int]{Queue: f.name, Type: "a", Codec: flip{name: "flip"}}, queen.Task[string]{Queue: f.name}
		other.Codec = task.Codec
		queentest.RequireNotEnqueued(f, tx, task)
		id := must(task.Enqueue(f.ctx, tx, 1, queen.Options{Delay: time.Hour}))(f)
		must(other.Enqueue(f.ctx, tx, "2"))(f)
		equal(f, queentest.RequireEnqueued(f, tx, task, 1).ID, id)
		queentest.RequireNotEnqueued(f, tx, task, 2, 3)
		contains(f, failureOf(f, func(t testing.TB) { queentest.RequireEnqueued(t, tx, task, 2) }), "with 2, but found [1]")
		contains(f, failureOf(f, func(t testing.TB) { queentest.RequireNotEnqueued(t, tx, task, 2, 1) }), "but found 1")
		contains(f, failureOf(f, func(t testing.TB) { queentest.RequireNotEnqueued(t, tx, other) }), `but found "2"`)
	})
}

func TestQueentestFindsAllJobsInOrder(t *testing.T) {
	f := setup(t)
	tx, task := queentest.Tx(f, f.pool), queen.Task[int]{Queue: f.name}
	var sent, found []int
	for n := range 1200 {
		sent = append(sent, n)
	}
	must(task.EnqueueMany(f.ctx, tx, sent))(f)
	for _, job := range queentest.Enqueued(f, tx, task) {
		found = append(found, job.Args)
	}
	equal(f, found, sent)
}

func TestQueentestComparesValues(t *testing.T) {
	f := setup(t)
	tx, task := queentest.Tx(f, f.pool), queen.Task[any]{Queue: f.name}
	unsorted := struct{ B, A int }{1, 2}
	must(task.Enqueue(f.ctx, tx, unsorted))(f)
	queentest.RequireEnqueued(f, tx, task, any(unsorted))
	contains(f, failureOf(f, func(t testing.TB) { queentest.RequireNotEnqueued(t, tx, task, any(unsorted)) }), "but found")
}

func TestQueentestRun(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		task, log, insert := newTask[int](f), newLog[int](f), f.newTable()
		f.text(`SELECT queen.configure('@', '{"rate_limit": 1, "rate_interval": "1 hour"}')`)
		tx, _, rollback := db.begin()
		var calls notes
		w := queen.NewWorker(nil, queen.Config{Middleware: []queen.Middleware{
			func(ctx context.Context, _ queen.Delivery, next func(context.Context) error) error {
				calls.add("call")
				return next(ctx)
			},
		}})
		task.Work(w, func(ctx context.Context, job queen.Job[int]) error {
			if job.Args > 0 {
				return errorOf(task.Enqueue(ctx, tx, job.Args-1))
			}
			return errors.Join(errorOf(log.Push(ctx, tx, 7)), job.Complete(ctx, tx))
		})
		log.Consume(w, "g", func(ctx context.Context, event queen.Event[int]) error {
			return errors.Join(tx.QueryRow(ctx, insert, event.Message).Scan(new(int)), event.Ack(ctx, tx))
		})
		id := must(task.Enqueue(f.ctx, tx, 2))(f)
		results := queentest.Run(f, tx, w)
		equal(f, []string{outcomes(results), calls.String()}, []string{"completed completed completed completed", "call; call; call; call"})
		equal(f, results[0], queentest.Result{Queue: f.name, ID: id, Outcome: "completed"})
		equal(f, results[len(results)-1].Group, "g")
		equal(f, outcomes(queentest.Run(f, tx, w)), "")
		equal(f, rollback(), nil)
		equal(f, f.numbers()+f.events("message")+f.text("SELECT * FROM queen.list_jobs('@')"), "")
	})
}

func TestQueentestErrors(t *testing.T) {
	f := setup(t)
	tx, task, w := queentest.Tx(f, f.pool), queen.Task[string]{Queue: f.name}, queen.NewWorker(nil, queen.Config{})
	errs := map[string]error{
		"error": errBroken, "fail": queen.Fail(errBroken), "retry": queen.RetryIn(time.Hour, errBroken), "postpone": queen.Postpone(time.Hour, nil),
	}
	task.Work(w, func(_ context.Context, job queen.Job[string]) error { return errs[job.Args] })
	must(task.EnqueueMany(f.ctx, tx, []string{"retry", "postpone"}))(f)
	equal(f, outcomes(queentest.Run(f, tx, w)), "failed postponed")
	must(task.Enqueue(f.ctx, tx, "fail"))(f)
	contains(f, failureOf(f, func(t testing.TB) { queentest.Run(t, tx, w) }), "has failed: broken")

	must(task.EnqueueMany(f.ctx, tx, []string{"error", "fail", "fine"}))(f)
	results := queentest.Run(f, tx, w, queentest.AllowErrors)
	equal(f, []any{outcomes(results), errors.Is(results[0].Err, errBroken)}, []any{"failed dead completed", true})
	clear(errs)
	equal(f, outcomes(queentest.TimeOutWaits(f, tx, w)), "completed completed completed")
}

// order returns a worker whose job reserves, waits for an approval, and ships or releases.
func order(f fixture, tx queen.DB, task queen.Task[int], seen *notes) *queen.Worker {
	w, insert := queen.NewWorker(nil, queen.Config{}), f.newTable()
	write := func(ctx context.Context, name string, n int) (err error) {
		if _, isPgx := tx.(pgx.Tx); isPgx {
			return errorOf(queen.StepTx(ctx, name, func(ctx context.Context, tx pgx.Tx) (int, error) {
				seen.add("%s", name)
				return n, errorOf(tx.Exec(ctx, insert, n))
			}))
		}
		return errorOf(queen.StepSQL(ctx, nil, name, func(ctx context.Context, tx *sql.Tx) (int, error) {
			seen.add("%s", name)
			return n, errorOf(tx.ExecContext(ctx, insert, n))
		}))
	}
	task.Work(w, func(ctx context.Context, _ queen.Job[int]) error {
		seen.add("start")
		if err := write(ctx, "reserve", 1); err != nil {
			return err
		}
		_, isApproved, err := queen.Await[bool](queen.Cancellable(ctx), "approval", time.Hour)
		if isApproved {
			return write(ctx, "ship", 2)
		} else if err == nil || errors.Is(err, queen.ErrCancelled) {
			return errors.Join(err, write(ctx, "release", 3))
		}
		return err
	})
	return w
}

func TestQueentestSteps(t *testing.T) {
	t.Parallel()
	type helper func(testing.TB, queen.DB, *queen.Worker, ...queentest.Option) []queentest.Result
	twice := func(t testing.TB, tx queen.DB, w *queen.Worker, _ ...queentest.Option) []queentest.Result {
		return append(queentest.Run(t, tx, w), queentest.TimeOutWaits(t, tx, w)...)
	}
	for name, c := range map[string]struct {
		run            helper
		options        []queentest.Option
		isApproved     bool
		outcomes, seen string
	}{
		"Run":            {queentest.Run, nil, true, "completed", "start; reserve; ship"},
		"ReplayEachStep": {queentest.Run, []queentest.Option{queentest.ReplayEachStep}, true, "completed", "start; reserve; start; ship; start"},
		"TimeOutWaits":   {twice, nil, false, "waiting completed", "start; reserve; start; release"},
		"TimeOut":        {queentest.Run, []queentest.Option{queentest.TimeOut("approval")}, false, "waiting completed", "start; reserve; start; release"},
		"TimeOut step":   {queentest.Run, []queentest.Option{queentest.TimeOut("reserve"), queentest.AllowErrors}, false, "failed", "start"},
		"CancelAt":       {queentest.Run, []queentest.Option{queentest.CancelAt("approval")}, false, "cancelled", "start; reserve; start; release"},
		"CancelAt step":  {queentest.Run, []queentest.Option{queentest.CancelAt("reserve")}, false, "cancelled", "start"},
	} {
		t.Run(name, func(t *testing.T) {
			eachDriver(t, func(f fixture, db driver) {
				tx, _, _ := db.begin()
				task, seen := queen.Task[int]{Queue: f.name}, new(notes)
				w := order(f, tx, task, seen)
				id := must(task.Enqueue(f.ctx, tx, 1))(f)
				if c.isApproved {
					must(task.SignalJob(f.ctx, tx, id, "approval", nil))(f)
				}
				equal(f, []string{outcomes(c.run(f, tx, w, c.options...)), seen.String()}, []string{c.outcomes, c.seen})
				contains(f, failureOf(f, func(t testing.TB) { queentest.Run(t, tx, w, queentest.CancelAt("typo")) }), "typo")
			})
		})
	}
}

func TestQueentestRollsBackAFailedHandler(t *testing.T) {
	f := setup(t)
	insert, w := f.newTable(), queen.NewWorker(nil, queen.Config{})
	tx, task := queentest.Tx(f, f.pool), queen.Task[int]{Queue: f.name}
	task.WorkTx(w, func(ctx context.Context, tx pgx.Tx, job queen.Job[int]) error {
		return errors.Join(errorOf(tx.Exec(ctx, insert, job.Args)), errorOf(tx.Exec(ctx, "SELECT 1 / $1", job.Args)))
	})
	must(task.EnqueueMany(f.ctx, tx, []int{0, 1}))(f)
	equal(f, outcomes(queentest.Run(f, tx, w, queentest.AllowErrors)), "failed completed")
	rows := must(tx.Query(f.ctx, "SELECT n FROM "+f.name))(f)
	equal(f, must(pgx.CollectRows(rows, pgx.RowTo[int]))(f), []int{1})

	sqlTx := queen.SQL(must(f.sqlDB().BeginTx(f.ctx, nil))(f))
	task.Queue += "_sql"
	w = queen.NewWorker(nil, queen.Config{})
	task.WorkTx(w, func(context.Context, pgx.Tx, queen.Job[int]) error { return nil })
	must(task.Enqueue(f.ctx, sqlTx, 1))(f)
	contains(f, failureOf(f, func(t testing.TB) { queentest.Run(t, sqlTx, w) }), "needs a pgx.Tx")
}

func TestQueentestParallelAndChildren(t *testing.T) {
	f := setup(t)
	tx, task, w := queentest.Tx(f, f.pool), queen.Task[int]{Queue: f.name}, queen.NewWorker(nil, queen.Config{})
	var seen notes
	task.Work(w, func(ctx context.Context, job queen.Job[int]) error {
		if job.Args == 0 {
			return nil
		}
		branch := func(name string) func(context.Context) error {
			return func(ctx context.Context) error {
				return errorOf(queen.StepTx(ctx, name, func(ctx context.Context, tx pgx.Tx) (int, error) {
					seen.add("step")
					return 0, errorOf(tx.Exec(ctx, "SELECT 1"))
				}))
			}
		}
		return queen.Parallel(ctx, branch("a"), branch("b"), func(ctx context.Context) error {
			return errorOf(queen.Children(ctx, "children", []queen.NewJob{task.With(0)}))
		})
	})
	must(task.Enqueue(f.ctx, tx, 1))(f)
	contains(f, outcomes(queentest.Run(f, tx, w, queentest.ReplayEachStep)), "completed completed")
	equal(f, seen.String(), "step; step")
	queentest.RequireNotEnqueued(f, tx, task)
}

func TestQueentestDeliver(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		tx, _, _ := db.begin()
		log, w := queen.Log[int]{Queue: f.name}, queen.NewWorker(nil, queen.Config{})
		var seen notes
		consume := func(_ context.Context, event queen.Event[int]) error {
			if seen.add("%s %d", event.Group, event.Message); event.Message < 0 {
				return errBroken
			}
			return nil
		}
		log.Consume(w, "early", consume)
		log.Consume(w, "late", consume, queen.ConsumeOptions{Start: "latest"})
		equal(f, outcomes(queentest.Deliver(f, tx, w, log, "early", 1)), "completed")
		equal(f, outcomes(queentest.Deliver(f, tx, w, log, "late", 2)), "completed")
		equal(f, seen.String(), "early 1; late 2")
		contains(f, failureOf(f, func(t testing.TB) { queentest.Deliver(t, tx, w, log, "typo", 3) }), "no consumer")
		contains(f, failureOf(f, func(t testing.TB) { queentest.Deliver(t, tx, w, log, "late", -1) }), "has failed: broken")
	})
}
