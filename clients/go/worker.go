package queen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Config has the settings of a [Worker]. The zero value is a good start.
type Config struct {
	// Slots is how many handlers run at once, in all queues together. The default is 100.
	Slots int
	// Queues has settings for single queues, each of which must have a handler.
	Queues map[string]Queue
	// StopTimeout is how long a stopping worker waits for its handlers. The default is 25 seconds.
	StopTimeout time.Duration
	// Pace is the least time between two takes while jobs trickle in, at most a second. The default is QUEEN_PACE, in
	// milliseconds, or else 80 ms. A negative value turns it off.
	Pace time.Duration
	// Logger is slog.Default() by default.
	Logger *slog.Logger
	// Middleware wraps each call of a handler. The first is the outermost.
	Middleware []Middleware
	// Name shows in queen.pg_stat_queen_app_workers. The default is the pool's application_name, or the program's name.
	Name string
	// Application owns the worker's cron rules, and its other rules on the worker's queues are deleted. The default is
	// the import path of the main package.
	Application string
	// Burst makes Run return when nothing is ready or running.
	Burst bool
}

// Queue has a worker's settings for one queue.
type Queue struct {
	// Slots is the most of the worker's slots that the queue may fill; in a log, that each group may.
	Slots int
	// Options are declared for the queue, and so hold for all workers. They have SQL's names, such as
	// "max_in_flight_per_key", and a duration may be a [time.Duration].
	Options map[string]any
}

// Middleware wraps the call of a handler. It should return what next does: nil completes the message, and
// [ErrWaiting] is no failure.
type Middleware func(ctx context.Context, delivery Delivery, next func(context.Context) error) error

// Worker runs handlers. Add them with [Task.Work] and [Log.Consume], and then call [Worker.Run].
type Worker struct {
	pool   *pgxpool.Pool
	config Config
	// transactions limits those of handlers, so that the pool has a connection left for their other statements.
	transactions chan struct{}
	loop         atomic.Pointer[loop]

	mu      sync.Mutex
	sources []*source
	rules   []cronRule
	err     error // The mistakes in the setup, which Run returns.
}

// source is a work queue, or a log with a group.
type source struct {
	sourceName
	start           string
	handlers        map[string]handler // By the type of job.
	hasPlainHandler bool               // One of them needs no transaction.
	batchSize       atomic.Int64       // How many events of a partition the next take may get.
	// crowded is when one of its handlers last gave up waiting for a connection.
	crowded atomic.Pointer[time.Time]
}

type handler struct {
	codec          Codec
	timeLimit      time.Duration
	hasTransaction bool
	call           func(ctx context.Context, delivery Delivery, stored content) error
}

// NewWorker returns a worker without handlers. It opens connections of its own with the settings of pool, and takes
// from that only those of handlers' transactions.
func NewWorker(pool *pgxpool.Pool, config Config) *Worker {
	config.Slots = cmp.Or(config.Slots, 100)
	config.StopTimeout = cmp.Or(config.StopTimeout, 25*time.Second)
	config.Logger = cmp.Or(config.Logger, slog.Default())
	config.Queues = maps.Clone(config.Queues)
	w := &Worker{pool: pool, config: config}
	if pool != nil {
		w.transactions = transactionsOf(pool)
	}
	return w
}

var transactionsByPool sync.Map

// transactionsOf returns the same semaphore for all workers of a pool.
func transactionsOf(pool *pgxpool.Pool) chan struct{} {
	key := weak.Make(pool)
	semaphore, isKnown := transactionsByPool.LoadOrStore(key, make(chan struct{}, max(pool.Stat().MaxConns()-1, 1)))
	if !isKnown {
		runtime.AddCleanup(pool, transactionsByPool.Delete, any(key))
	}
	return semaphore.(chan struct{})
}

// Work makes handle run the task's jobs. If it returns an error or panics, the job is retried; see also [Fail],
// [RetryIn] and [Postpone]. A job can run twice, as after a crash, so pass its IdempotencyKey to other services.
func (t Task[A]) Work(w *Worker, handle func(ctx context.Context, job Job[A]) error) {
	t.work(w, false, handle)
}

func (t Task[A]) work(w *Worker, hasTransaction bool, handle func(context.Context, Job[A]) error) {
	w.add(sourceName{Queue: t.Queue}, t.Type, "", handler{t.Codec, t.TimeLimit, hasTransaction,
		func(ctx context.Context, delivery Delivery, stored content) error {
			args, err := decodeMessage[A](t.Codec, stored)
			if _, isChosen := errors.AsType[*chosen](err); err != nil && !isChosen {
				return failf("could not read the job's arguments: %w", err)
			} else if err != nil {
				return err
			}
			return handle(ctx, Job[A]{delivery, args})
		}})
}

// WorkTx is like [Task.Work], but the writes on tx commit with the job's completion, so they take effect exactly once.
// An error rolls them back. A job with steps or waits needs [StepTx] instead.
func (t Task[A]) WorkTx(w *Worker, handle func(ctx context.Context, tx pgx.Tx, job Job[A]) error) {
	t.work(w, true, func(ctx context.Context, job Job[A]) error {
		return job.lease.inTransaction(ctx, func(ctx context.Context, tx pgx.Tx) error { return handle(ctx, tx, job) },
			func(db DB) error { return job.Complete(ctx, db) })
	})
}

// ConsumeOptions are those of a group.
type ConsumeOptions struct {
	// Start is where a new group begins: "earliest" (the default), "latest", or a time in RFC 3339.
	Start string
}

// Consume makes handle get the log's events for this group, those of one partition in order. If it returns an error or
// panics, the event is retried, and its partition waits. So does an event that does not fit M.
func (l Log[M]) Consume(w *Worker, group string, handle func(ctx context.Context, event Event[M]) error, options ...ConsumeOptions) {
	l.consume(w, group, false, handle, options)
}

func (l Log[M]) consume(w *Worker, group string, hasTransaction bool, handle func(context.Context, Event[M]) error, options []ConsumeOptions) {
	if group == "" {
		w.change(func() error { return fmt.Errorf("the consumer of queue %q needs the name of a group", l.Queue) })
		return
	}
	w.add(sourceName{l.Queue, group}, "", cmp.Or(last(options).Start, "earliest"), handler{l.Codec, l.TimeLimit, hasTransaction,
		func(ctx context.Context, delivery Delivery, stored content) error {
			message, err := decodeMessage[M](l.Codec, stored)
			if err == nil && isMisreadChange(stored.json, message) {
				err = fmt.Errorf("it is the change of a captured table, so its type must be queen.Change[%T]", message)
			}
			if err != nil {
				return fmt.Errorf("could not read the event's message: %w", err)
			}
			return handle(ctx, Event[M]{delivery, message})
		}})
}

// ConsumeTx is like [Log.Consume], but the writes on tx commit with the event's acknowledgement, so they take effect
// exactly once. An error rolls them back.
func (l Log[M]) ConsumeTx(w *Worker, group string, handle func(ctx context.Context, tx pgx.Tx, event Event[M]) error, options ...ConsumeOptions) {
	l.consume(w, group, true, func(ctx context.Context, event Event[M]) error {
		return event.lease.inTransaction(ctx, func(ctx context.Context, tx pgx.Tx) error { return handle(ctx, tx, event) },
			func(db DB) error { return event.lease.ack(ctx, db, event.Offset) })
	}, options)
}

func (w *Worker) add(name sourceName, kind, start string, h handler) {
	w.change(func() error {
		if len(kind) > 200 {
			return fmt.Errorf("the type %q is longer than 200 bytes", kind)
		}
		i := slices.IndexFunc(w.sources, func(s *source) bool { return s.sourceName == name })
		if i < 0 {
			i, w.sources = len(w.sources), append(w.sources, &source{sourceName: name, start: start, handlers: map[string]handler{}})
			w.sources[i].batchSize.Store(1)
		}
		if _, exists := w.sources[i].handlers[kind]; exists {
			return fmt.Errorf("queue %q has two handlers for the same type or group, %q", name.Queue, kind+name.Group)
		}
		w.sources[i].handlers[kind] = h
		w.sources[i].hasPlainHandler = w.sources[i].hasPlainHandler || !h.hasTransaction
		return nil
	})
}

// change edits the setup, and keeps its error for Run.
func (w *Worker) change(edit func() error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.loop.Load() != nil {
		panic("queen: handlers and cron rules must be added before Run")
	}
	w.err = errors.Join(w.err, edit())
}

// check returns the mistakes in the setup.
func (w *Worker) check() error {
	err := w.err
	if w.config.Slots < 0 {
		err = errors.Join(err, fmt.Errorf("the worker cannot have %d slots", w.config.Slots))
	}
	for name, queue := range w.config.Queues {
		if !slices.ContainsFunc(w.sources, func(s *source) bool { return s.Queue == name }) {
			err = errors.Join(err, fmt.Errorf("queue %q is in Config.Queues, but has no handler", name))
		} else if queue.Slots < 0 {
			err = errors.Join(err, fmt.Errorf("queue %q cannot have %d slots", name, queue.Slots))
		}
	}
	if len(w.sources) == 0 && len(w.rules) == 0 {
		err = errors.Join(err, errors.New("the worker has no handler; call Work or Consume before Run"))
	}
	return err
}

func (w *Worker) pace() (time.Duration, error) {
	// In a stream of 100 jobs a second, the default leaves the takes a fifth of the server's work.
	setting := cmp.Or(os.Getenv("QUEEN_PACE"), "80")
	ms, err := strconv.ParseUint(setting, 10, 16)
	if err != nil && w.config.Pace == 0 {
		return 0, fmt.Errorf("QUEEN_PACE must be 0 to 1000 milliseconds, not %q", setting)
	}
	pace := max(cmp.Or(w.config.Pace, millis(ms).duration()), 0)
	if pace > time.Second {
		return 0, fmt.Errorf("the pace must be at most a second, not %v", pace)
	}
	return pace, nil
}

// Run works until ctx ends. It then takes no more messages, lets the handlers finish, and returns nil. Their contexts
// have the values of ctx, but end only after the stop timeout, and their messages are then given back.
//
// Run returns an error if the worker cannot start, or if the database has not confirmed its last outcomes. It outlasts
// all other trouble. It handles no signals, opens no port, and never ends the process.
func (w *Worker) Run(ctx context.Context) error {
	l, err := w.newLoop(ctx)
	if err == nil {
		defer w.loop.Store(nil)
		err = l.run(ctx)
	}
	if err != nil {
		return fmt.Errorf("queen: %w", err)
	}
	return nil
}

// Quiet makes a running worker take no more messages. Its handlers finish without a deadline, and Run goes on until its
// context ends.
func (w *Worker) Quiet() {
	if l := w.loop.Load(); l != nil {
		l.post(l.quiet)
	}
}

// Ready is for a readiness probe. It returns why the worker cannot take messages, in words that anyone may see.
func (w *Worker) Ready() error {
	l := w.loop.Load()
	if l == nil {
		return errors.New("the worker is not running")
	}
	if l.stopping.Load() {
		return errors.New("the worker is stopping")
	}
	status := l.status.Load()
	if !status.lateAt.IsZero() && time.Now().After(status.lateAt) {
		return errors.New("the database does not answer")
	}
	return status.obstacle
}

// Live is for a liveness probe. It returns an error only if a restart may help: the database keeps refusing the login.
func (w *Worker) Live() error {
	if l := w.loop.Load(); l != nil && l.status.Load().needsRestart {
		return errors.New("the database refuses the login")
	}
	return nil
}
