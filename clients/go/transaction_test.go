package queen_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"pg-queen.internal/queen"
)

// newTable returns the statement that adds a number to the fixture's table.
func (f fixture) newTable() string {
	f.text("CREATE TABLE @ (n int)")
	return "INSERT INTO " + f.name + " VALUES ($1) RETURNING n"
}

func (f fixture) numbers() string { return f.text("SELECT n FROM @ ORDER BY n") }

// failsAfterCommit is like a crash between the handler's commit and the worker's report.
func failsAfterCommit(ctx context.Context, delivery queen.Delivery, next func(context.Context) error) error {
	if err := next(ctx); err != nil || delivery.Attempt > 3 {
		return err
	}
	return errBroken
}

// stumble fails the first attempt by an error, and the second by a panic.
func stumble(attempt int, err error) error {
	switch attempt {
	case 1:
		return errBroken
	case 2:
		panic("boom")
	}
	return err
}

func TestWorkTxAndConsumeTx(t *testing.T) {
	f := setup(t)
	task, log, insert := newTask[int](f), newLog[int](f), f.newTable()
	w := f.worker(queen.Config{Middleware: []queen.Middleware{failsAfterCommit}})
	task.WorkTx(w, func(ctx context.Context, tx pgx.Tx, job queen.Job[int]) error {
		return stumble(job.Attempt, errors.Join(errorOf(tx.Exec(ctx, insert, job.Attempt)), job.SetResult("done")))
	})
	log.ConsumeTx(w, "g", func(ctx context.Context, tx pgx.Tx, event queen.Event[int]) error {
		return stumble(event.Attempt, errorOf(tx.Exec(ctx, insert, event.Message)))
	})
	id := must(task.Enqueue(f.ctx, f.pool, 1))(f)
	must(log.PushMany(f.ctx, f.pool, []int{10, 20}, nil))(f)
	f.drain(w)
	equal(f, f.numbers(), "3; 10; 20")
	equal(f, resultOf[string](f, must(task.Get(f.ctx, f.pool, id))(f).Result), "done")
}

func TestWorkTxWithALostLease(t *testing.T) {
	f := setup(t)
	task, insert, w := newTask[int](f), f.newTable(), f.worker(queen.Config{})
	task.WorkTx(w, func(ctx context.Context, tx pgx.Tx, job queen.Job[int]) error {
		return errors.Join(errorOf(tx.Exec(ctx, insert, 1)), errorOf(f.pool.Exec(ctx, "SELECT queen.cancel_job($1, $2, force => true)", job.Queue, job.ID)))
	})
	id := must(task.Enqueue(f.ctx, f.pool, 1))(f)
	f.drain(w)
	equal(f, []string{f.numbers(), must(task.Get(f.ctx, f.pool, id))(f).State}, []string{"", "cancelled"})
}

func TestWorkTxCannotEndItsTransaction(t *testing.T) {
	f := setup(t)
	task, insert, w := newTask[string](f), f.newTable(), f.worker(queen.Config{})
	task.WorkTx(w, func(ctx context.Context, tx pgx.Tx, job queen.Job[string]) error {
		must(tx.Exec(ctx, insert, 1))(f)
		switch job.Args {
		case "commit":
			_ = tx.Commit(ctx)
		case "rollback":
			_ = tx.Rollback(ctx)
		case "abort":
			_, _ = tx.Exec(ctx, "SELECT 1 / 0")
		case "step":
			_, _ = queen.Step(ctx, "step", func(context.Context) (int, error) { return 0, nil })
		}
		return nil
	})
	must(task.EnqueueMany(f.ctx, f.pool, []string{"commit", "rollback", "abort", "step"}, queen.Options{MaxAttempts: 2}))(f)
	f.drain(w)
	equal(f, f.numbers(), "")
	equal(f, f.text("SELECT message, attempts FROM queen.list_jobs('@', 'dead') ORDER BY 1"), `"abort"|2; "commit"|1; "rollback"|2; "step"|1`)
}

func TestWorkTxLeavesAConnectionOfThePool(t *testing.T) {
	f := setup(t, "pool_max_conns=3")
	task, insert, w := newTask[int](f), f.newTable(), f.worker(queen.Config{StopTimeout: -1})
	task.WorkTx(w, func(ctx context.Context, tx pgx.Tx, _ queen.Job[int]) error {
		// The others begin their transactions meanwhile, if they may.
		return errors.Join(errorOf(tx.Exec(ctx, "SELECT pg_sleep(0.02)")), errorOf(f.pool.Exec(ctx, insert, 1)))
	})
	must(task.EnqueueMany(f.ctx, f.pool, make([]int, 20)))(f)
	f.drain(w)
	equal(f, f.text("SELECT count(*) FROM @"), "20")
}

func TestJobsThatGetNoConnectionGoToAnotherWorker(t *testing.T) {
	f := setup(t, "pool_max_conns=2")
	task, busy := newTask[int](f), queen.NewWorker(f.pool, queen.Config{StopTimeout: -1})
	pool := must(pgxpool.NewWithConfig(f.ctx, f.pool.Config()))(f)
	defer pool.Close()
	other := queen.NewWorker(pool, queen.Config{})
	var begun, done atomic.Int64
	task.Work(busy, func(ctx context.Context, _ queen.Job[int]) error {
		if begun.Add(1) > 10 {
			<-ctx.Done() // This is work before the step, which must count too.
		}
		return errorOf(queen.StepTx(ctx, "a", func(ctx context.Context, _ pgx.Tx) (int, error) {
			<-ctx.Done()
			return 0, nil
		}))
	})
	task.Work(other, func(_ context.Context, job queen.Job[int]) error {
		equal(f, job.Attempt, 1)
		done.Add(1)
		return nil
	})
	must(task.EnqueueMany(f.ctx, f.pool, make([]int, 10)))(f)
	ctx, stop := context.WithCancel(f.ctx)
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop()
	workers.Go(func() { _ = busy.Run(ctx) })
	f.until("the first worker has taken a job again", func() bool { return begun.Load() > 10 })
	workers.Go(func() { _ = other.Run(ctx) })
	// One has the connection, and the first worker may hold one more.
	f.until("the other worker has run the rest", func() bool { return done.Load() >= 8 })
}

func TestCompleteAndAck(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		task, log, insert, w := newTask[int](f), newLog[int](f), f.newTable(), f.worker(queen.Config{})
		// The first attempt rolls back and returns nil, and the second commits and returns an error.
		handle := func(ctx context.Context, n, attempt int, finish func(context.Context, queen.DB) error) error {
			tx, commit, rollback := db.begin()
			equal(f, errors.Join(tx.QueryRow(ctx, insert, n+attempt).Scan(new(int)), finish(ctx, tx)), nil)
			if attempt == 1 {
				return rollback()
			}
			equal(f, commit(), nil)
			return errBroken
		}
		task.Work(w, func(ctx context.Context, job queen.Job[int]) error {
			return handle(ctx, job.Args, job.Attempt, job.Complete)
		})
		log.Consume(w, "g", func(ctx context.Context, event queen.Event[int]) error {
			return handle(ctx, event.Message, event.Attempt, event.Ack)
		})
		id := must(task.Enqueue(f.ctx, db, 10))(f)
		must(log.Push(f.ctx, db, 20))(f)
		f.drain(w)
		equal(f, []string{f.numbers(), must(task.Get(f.ctx, db, id))(f).State}, []string{"12; 22", "completed"})
	})
}

func TestCompleteNeedsATransaction(t *testing.T) {
	f := setup(t)
	task, w, conn := newTask[int](f), f.worker(queen.Config{Slots: 1}), must(f.pool.Acquire(f.ctx))(f)
	defer conn.Release()
	pools := []queen.DB{f.pool, queen.SQL(f.sqlDB()), conn, conn.Conn()}
	task.Work(w, func(ctx context.Context, job queen.Job[int]) error {
		contains(f, job.Complete(ctx, pools[job.Args]), "needs the transaction")
		return nil
	})
	must(task.EnqueueMany(f.ctx, f.pool, []int{0, 1, 2, 3}))(f)
	f.drain(w)
	equal(f, f.text("SELECT count(*) FROM queen.list_jobs('@', 'dead')"), "4")
}

func TestStepTxAndStepSQL(t *testing.T) {
	f := setup(t)
	db, insert, runs := f.sqlDB(), f.newTable(), 0
	job := runOne(f, queen.Config{}, func(ctx context.Context, job queen.Job[int]) error {
		runs++
		failsIn := func(run int, err error) (int, error) {
			if runs == run {
				return 0, errBroken
			}
			return runs, err
		}
		first, err := queen.StepTx(ctx, "pgx", func(ctx context.Context, tx pgx.Tx) (int, error) {
			return failsIn(1, errorOf(tx.Exec(ctx, insert, runs)))
		})
		if err != nil {
			return err
		}
		second, err := queen.StepSQL(ctx, db, "sql", func(ctx context.Context, tx *sql.Tx) (int, error) {
			return failsIn(2, errorOf(tx.ExecContext(ctx, insert, 10*runs)))
		})
		if err != nil {
			return err
		}
		return errorOf(failsIn(3, job.SetResult([]int{first, second})))
	})
	equal(f, []any{runs, f.numbers(), resultOf[[]int](f, job.Result)}, []any{4, "2; 30", []int{2, 3}})
}

func TestCompleteInsideWorkTx(t *testing.T) {
	f := setup(t)
	task, insert, w := newTask[int](f), f.newTable(), f.worker(queen.Config{})
	task.WorkTx(w, func(ctx context.Context, tx pgx.Tx, job queen.Job[int]) error {
		return errors.Join(errorOf(tx.Exec(ctx, insert, job.Attempt)), job.Complete(ctx, tx))
	})
	must(task.Enqueue(f.ctx, f.pool, 1))(f)
	f.drain(w)
	equal(f, f.numbers(), "1")
}

// Two workers share a pool that allows one transaction. The first keeps that until the second has had its job for a while.
func TestAJobStartsOnlyWithItsTransaction(t *testing.T) {
	f, seen := setup(t, "pool_max_conns=2"), &notes{}
	first, second := newTask[int](f), queen.Task[int]{Queue: f.name + "_second"}
	other := f.worker(queen.Config{Middleware: []queen.Middleware{func(ctx context.Context, _ queen.Delivery, next func(context.Context) error) error {
		seen.add("the second's time runs")
		return next(ctx)
	}}})
	second.WorkTx(other, func(context.Context, pgx.Tx, queen.Job[int]) error { return nil })
	must(second.EnqueueMany(f.ctx, f.pool, []int{1, 2, 3}))(f)

	w, ended := f.worker(queen.Config{}), make(chan error, 1)
	first.WorkTx(w, func(context.Context, pgx.Tx, queen.Job[int]) error {
		go func() { ended <- other.Run(f.ctx) }()
		running := func() string { return f.text("SELECT count(*) FROM queen.list_jobs('@_second', 'running')") }
		f.until("the second has jobs", func() bool { return running() != "0" })
		seen.add("the second holds %s", running())
		return nil
	})
	must(first.Enqueue(f.ctx, f.pool, 1))(f)
	f.drain(w)
	equal(f, <-ended, nil)
	equal(f, seen.String(), "the second holds 2"+strings.Repeat("; the second's time runs", 3))
}

func TestAClosedDatabasePostponesItsStep(t *testing.T) {
	f := setup(t)
	db := f.sqlDB()
	_ = db.Close()
	task, w := newTask[int](f), f.worker(queen.Config{})
	task.Work(w, func(ctx context.Context, _ queen.Job[int]) error {
		return errorOf(queen.StepSQL(ctx, db, "a", func(context.Context, *sql.Tx) (int, error) { return 1, nil }))
	})
	id := must(task.Enqueue(f.ctx, f.pool, 1))(f)
	f.drain(w)
	contains(f, must(task.Get(f.ctx, f.pool, id))(f).LastError, "could not begin a transaction: sql: database is closed")
}

func TestAPoolWithAnotherEncoding(t *testing.T) {
	f := setup(t, "client_encoding=LATIN1")
	w := f.worker(queen.Config{})
	queen.Task[int]{Queue: f.name}.Work(w, func(context.Context, queen.Job[int]) error { return nil })
	contains(f, w.Run(f.ctx), "add client_encoding=UTF8")
}
