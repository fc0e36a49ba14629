package queen_test

// These tests run inside tools/with_server.sh; see test/clients/go.sh. They share a database, and each has its own queues.

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"pg-queen.internal/queen"
)

// pool is that of the examples.
var pool *pgxpool.Pool

func TestMain(m *testing.M) {
	if os.Getenv("QUEEN_SERVER_PID") == "" {
		log.Fatal("these tests need a server of their own; run tools/with_server.sh test/clients/go.sh")
	}
	ctx, database := context.Background(), fmt.Sprint("go_", os.Getpid())
	for _, statement := range []string{"CREATE DATABASE " + database, "CREATE EXTENSION queen"} {
		var err error
		if pool, err = pgxpool.New(ctx, ""); err == nil {
			_, err = pool.Exec(ctx, statement)
		}
		if err = errors.Join(err, os.Setenv("PGDATABASE", database)); err != nil {
			log.Fatal(err)
		}
	}
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

// fixture is a parallel test with a pool, and with a name for its queue and tables.
type fixture struct {
	*testing.T
	ctx  context.Context
	pool *pgxpool.Pool
	name string
}

var fixtures atomic.Int64

// setup takes settings for the pool, such as "pool_max_conns=2".
func setup(t *testing.T, settings ...string) fixture {
	t.Parallel()
	patience := must(time.ParseDuration(cmp.Or(os.Getenv("PG_TEST_TIMEOUT_DEFAULT"), "180") + "s"))(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	pool := must(pgxpool.New(ctx, strings.Join(settings, " ")))(t)
	t.Cleanup(pool.Close)
	return fixture{t, ctx, pool, fmt.Sprint("q", fixtures.Add(1))}
}

// must(call())(t) returns the call's value, or ends the test.
func must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func errorOf[T any](_ T, err error) error { return err }

func equal[T any](t testing.TB, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %#v\nwant %#v", got, want)
	}
}

func contains(t testing.TB, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("got %v\nwant something with %q", got, want)
	}
}

func hasState(t testing.TB, err error, want string) {
	t.Helper()
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); !ok || pgErr.Code != want {
		t.Errorf("got %v\nwant SQLSTATE %s", err, want)
	}
}

// text runs a statement in which @ stands for the fixture's name, and returns its rows in one line.
func (f fixture) text(query string, args ...any) string {
	f.Helper()
	query = strings.ReplaceAll(query, "@", f.name)
	rows := must(f.pool.Query(f.ctx, query, append([]any{pgx.QueryExecModeSimpleProtocol}, args...)...))(f)
	return strings.Join(must(pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
		var fields []string
		for _, field := range row.RawValues() {
			fields = append(fields, string(field))
		}
		return strings.Join(fields, "|"), nil
	}))(f), "; ")
}

// newTask creates a queue that keeps its jobs, and retries them at once.
func newTask[A any](f fixture) queen.Task[A] {
	f.text(`SELECT queen.create_queue('@', 'work', '{"keep_finished": "1 hour", "retry_delay": 0}')`)
	return queen.Task[A]{Queue: f.name}
}

func newLog[M any](f fixture) queen.Log[M] {
	f.text(`SELECT queen.create_queue('@_log', 'log', '{"retry_delay": 0}')`)
	return queen.Log[M]{Queue: f.name + "_log"}
}

// events returns these columns of the events of newLog.
func (f fixture) events(columns string) string {
	f.Helper()
	return f.text("SELECT " + columns + " FROM queen.list_messages('@_log') WHERE message_id IS NOT NULL ORDER BY partition, msg_offset")
}

func (f fixture) worker(config queen.Config) *queen.Worker {
	config.Burst, config.Pace = true, -1
	return queen.NewWorker(f.pool, config)
}

// drain runs a worker of f.worker until nothing is ready.
func (f fixture) drain(w *queen.Worker) {
	f.Helper()
	if err := errors.Join(w.Run(f.ctx), f.ctx.Err()); err != nil {
		f.Fatal(err)
	}
}

func (f fixture) until(what string, isDone func() bool) {
	f.Helper()
	for !isDone() {
		if f.ctx.Err() != nil {
			f.Error("timed out waiting until", what)
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (f fixture) sqlDB() *sql.DB {
	db := stdlib.OpenDB(*f.pool.Config().ConnConfig)
	f.Cleanup(func() { _ = db.Close() })
	return db
}

// driver is one way to reach the database.
type driver struct {
	queen.DB
	begin func() (tx queen.DB, commit, rollback func() error)
}

func eachDriver(t *testing.T, test func(f fixture, db driver)) {
	t.Parallel()
	for _, mode := range []string{"cache_statement", "simple_protocol", "exec"} {
		t.Run(mode, func(t *testing.T) {
			f := setup(t, "default_query_exec_mode="+mode)
			test(f, driver{f.pool, func() (queen.DB, func() error, func() error) {
				tx := must(f.pool.Begin(f.ctx))(f)
				rollback := func() error { return tx.Rollback(context.Background()) }
				f.Cleanup(func() { _ = rollback() })
				return tx, func() error { return tx.Commit(f.ctx) }, rollback
			}})
		})
	}
	t.Run("database_sql", func(t *testing.T) {
		f := setup(t)
		db := f.sqlDB()
		test(f, driver{queen.SQL(db), func() (queen.DB, func() error, func() error) {
			tx := must(db.BeginTx(f.ctx, nil))(f)
			return queen.SQL(tx), tx.Commit, tx.Rollback
		}})
	})
}

// notes collects what handlers see.
type notes struct {
	mu  sync.Mutex
	all []string
}

func (n *notes) add(format string, args ...any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.all = append(n.all, fmt.Sprintf(format, args...))
}

func (n *notes) Write(line []byte) (int, error) {
	n.add("%s", line)
	return len(line), nil
}

func (n *notes) String() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return strings.Join(n.all, "; ")
}

func resultOf[T any](t testing.TB, result queen.Result) (value T) {
	t.Helper()
	if err := result.Decode(&value); err != nil {
		t.Error(err)
	}
	return value
}
