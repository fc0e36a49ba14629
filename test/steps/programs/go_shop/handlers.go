package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"pg-queen.internal/queen"
)

const day = 24 * time.Hour

type job = queen.Job[string]

var errUnavailable = errors.New("it is down")

func task(queue string) queen.Task[string] { return queen.Task[string]{Queue: queue} }

func value[T any](ctx context.Context, query string, args ...any) (result T, err error) {
	err = pool.QueryRow(ctx, query, args...).Scan(&result)
	return result, err
}

func call(ctx context.Context, order, service string, detail any) error {
	isUp, err := value[bool](ctx, "SELECT call_service($1, $2, $3)", order, service, detail)
	if err == nil && !isUp {
		return fmt.Errorf("%s: %w", service, errUnavailable)
	}
	return err
}

func book(ctx context.Context, db queen.DB, order, what string) error {
	return db.QueryRow(ctx, "SELECT book($1, $2)", order, what).Scan(nil)
}

func transaction(ctx context.Context, name string, work func(context.Context, pgx.Tx) error, options ...queen.StepOptions) error {
	_, err := queen.StepTx(ctx, name, func(ctx context.Context, tx pgx.Tx) (any, error) { return nil, work(ctx, tx) }, options...)
	return err
}

func performAs(ctx context.Context, j job, name, what string, options ...queen.StepOptions) error {
	return transaction(ctx, name, func(ctx context.Context, tx pgx.Tx) error {
		if err := book(ctx, tx, j.Args, what); err != nil {
			return err
		}
		return call(ctx, j.Args, what, j.StepKey(name))
	}, options...)
}

// perform runs a step for each of the names.
func perform(ctx context.Context, j job, names ...string) error {
	for _, name := range names {
		if err := performAs(ctx, j, name, name); err != nil {
			return err
		}
	}
	return nil
}

// pay commits a transaction of its own, as code does that was written for a pool.
func pay(ctx context.Context, tx pgx.Tx, order, what string) error {
	if err := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return book(ctx, tx, order, what) }); err != nil {
		return err
	}
	return call(ctx, order, "receipt", nil)
}

func coolOff(ctx context.Context) error { return queen.Sleep(ctx, "cooling off", day) }

// performAfter waits for a signal first.
func performAfter(ctx context.Context, j job, signal, what string) error {
	if _, _, err := queen.Await[any](ctx, signal, 0); err != nil {
		return err
	}
	return perform(ctx, j, what)
}

func chargeAndShip(ctx context.Context, j job) error {
	if err := perform(ctx, j, "charge"); err != nil {
		return err
	}
	return performAfter(ctx, j, "approval", "ship")
}

func settle(ctx context.Context, j job) error {
	// The handler goes on although the loss of its lease ends its context.
	lasting := context.WithoutCancel(ctx)
	tx, err := pool.Begin(lasting)
	if err != nil {
		return err
	}
	defer tx.Rollback(lasting)
	if err := errors.Join(book(lasting, tx, j.Args, "settle"), call(lasting, j.Args, "work", nil), j.SetResult("settled")); err != nil {
		return err
	}
	outcome := "completed"
	if err := j.Complete(ctx, tx); errors.Is(err, queen.ErrLeaseLost) {
		outcome = "lost"
	} else if err != nil {
		return err
	}
	if refusal, ok := errors.AsType[*pgconn.PgError](tx.Commit(lasting)); ok && refusal.Code != "23514" {
		return refusal
	}
	return call(lasting, j.Args, "outcome", outcome)
}

type signalRequest struct {
	Queue, ID, Key, Name string
	Value                any
	Keep                 bool
	MissingOK            bool `json:"missing_ok"`
}

func webhook(ctx context.Context, r signalRequest) (answer string, err error) {
	options := queen.SignalOptions{Keep: r.Keep, MissingOK: r.MissingOK}
	if r.Key != "" {
		answer, err = task(r.Queue).Signal(ctx, pool, r.Key, r.Name, r.Value, options)
	} else {
		answer, err = task(r.Queue).SignalJob(ctx, pool, r.ID, r.Name, r.Value, options)
	}
	if errors.Is(err, queen.ErrNoJob) {
		return "refused", nil
	}
	return answer, err
}

type quote struct {
	At    time.Time
	Valid time.Duration
	Total *big.Rat
	ID    int64
	Day   string
}

func (q quote) String() string {
	return fmt.Sprintln(q.At.Format(time.RFC3339Nano), q.Valid, q.Total, q.ID, q.Day)
}

func addTransactions(w *queen.Worker) {
	task("credit").WorkTx(w, func(ctx context.Context, tx pgx.Tx, j job) error { return pay(ctx, tx, j.Args, "credit") })
	queen.Log[string]{Queue: "events"}.ConsumeTx(w, "billing", func(ctx context.Context, tx pgx.Tx, event queen.Event[string]) error {
		return pay(ctx, tx, event.Message, "credit")
	})
	task("credit_in_step").WorkTx(w, func(ctx context.Context, tx pgx.Tx, j job) error {
		if err := book(ctx, tx, j.Args, "credit"); err != nil {
			return err
		}
		_, err := queen.Step(ctx, "receipt", func(ctx context.Context) (any, error) { return nil, call(ctx, j.Args, "receipt", nil) })
		return err
	})
	task("part").WorkTx(w, func(ctx context.Context, tx pgx.Tx, j job) error {
		if err := errors.Join(book(ctx, tx, j.Args, "part"), call(ctx, j.Args, "part", nil)); err != nil {
			return queen.Fail(err)
		}
		return nil
	})
}

var handlers = map[string]func(ctx context.Context, j job) error{
	"settle": settle, "settle_late": settle, "generated": interpret,

	"commit_in_step": func(ctx context.Context, j job) error {
		return transaction(ctx, "charge", func(ctx context.Context, tx pgx.Tx) error { return pay(ctx, tx, j.Args, "charge") })
	},
	// The library sees only the transactions that it opens, and no step accepts another.
	"step_in_transaction": func(ctx context.Context, j job) error {
		return transaction(ctx, "sale", func(ctx context.Context, _ pgx.Tx) error { return perform(ctx, j, "charge") })
	},
	"checkout": func(ctx context.Context, j job) error { return perform(ctx, j, "charge", "ship") },
	"wait_in_step": func(ctx context.Context, j job) error {
		return transaction(ctx, "charge", func(ctx context.Context, tx pgx.Tx) error {
			err := book(ctx, tx, j.Args, "charge")
			_ = coolOff(ctx)
			return errors.Join(err, book(ctx, tx, j.Args, "receipt"))
		})
	},
	"caught_wait": func(ctx context.Context, j job) error {
		_ = coolOff(ctx)
		return perform(ctx, j, "ship")
	},
	"polling": func(ctx context.Context, j job) error {
		for n := 0; ; n++ {
			isReady, _ := queen.Step(ctx, fmt.Sprint("ask ", n), func(ctx context.Context) (bool, error) {
				return call(ctx, j.Args, "export", nil) == nil, nil
			})
			if isReady {
				return perform(ctx, j, "download")
			}
			_ = queen.Sleep(ctx, fmt.Sprint("nap ", n), day)
		}
	},
	"guard_clause": func(ctx context.Context, j job) error {
		if isCharged, err := value[bool](ctx, "SELECT is_charged($1)", j.Args); isCharged || err != nil {
			return err
		}
		return chargeAndShip(ctx, j)
	},
	"result_types": func(ctx context.Context, j job) error {
		seen, err := queen.Step(ctx, "quote", func(ctx context.Context) (quote, error) {
			made := quote{time.Date(2001, 2, 3, 4, 5, 6, 7, time.FixedZone("", 3600)), day, big.NewRat(99, 10), 1<<62 + 1, "2001-02-03"}
			return made, call(ctx, j.Args, "made", made.String())
		})
		if err != nil {
			return err
		}
		if err := call(ctx, j.Args, "seen", seen.String()); err != nil {
			return err
		}
		return coolOff(ctx)
	},
	"compensation": func(ctx context.Context, j job) error {
		err := perform(ctx, j, "charge", "ship")
		if errors.Is(err, errUnavailable) {
			err = perform(ctx, j, "refund")
		}
		if err != nil {
			return err
		}
		return coolOff(ctx)
	},
	"plain_refund": func(ctx context.Context, j job) error {
		err := perform(ctx, j, "ship")
		if errors.Is(err, errUnavailable) {
			_, err = queen.Step(ctx, "refund", func(ctx context.Context) (any, error) { return nil, call(ctx, j.Args, "refund", nil) })
		}
		return errors.Join(err, call(context.WithoutCancel(ctx), j.Args, "unwinding", nil))
	},
	"three_tries": func(ctx context.Context, j job) error {
		for range 3 {
			if err := perform(ctx, j, "ship"); !errors.Is(err, errUnavailable) {
				return err
			}
		}
		if err := perform(ctx, j, "refund"); err != nil {
			return err
		}
		return coolOff(ctx)
	},
	"alerting": func(ctx context.Context, j job) error {
		if err := perform(ctx, j, "ship"); err != nil {
			return errors.Join(err, perform(ctx, j, "alert"), coolOff(ctx))
		}
		return nil
	},
	"no_cleanup": func(ctx context.Context, j job) error { return chargeAndShip(queen.Cancellable(ctx), j) },
	"cleanup": func(ctx context.Context, j job) error {
		err := chargeAndShip(queen.Cancellable(ctx), j)
		if errors.Is(err, queen.ErrCancelled) {
			return perform(ctx, j, "refund")
		}
		return err
	},
	"hasty": func(ctx context.Context, j job) error {
		return performAs(ctx, j, "charge", "charge", queen.StepOptions{TimeLimit: 200 * time.Millisecond})
	},
	"single_charge": func(ctx context.Context, j job) error {
		return performAs(ctx, j, "charge", "charge", queen.StepOptions{MaxAttempts: 1})
	},
	"pages": func(ctx context.Context, j job) error {
		return perform(ctx, j, "page 0", "page 1", "page 2", "page 3", "page 4", "page 5")
	},
	"long_replay": func(ctx context.Context, j job) error {
		for chapter := range 30 {
			for page := range 10 {
				_, err := queen.Step(ctx, fmt.Sprintf("page %d.%d", chapter, page), func(context.Context) (int, error) { return page, nil })
				if err != nil {
					return err
				}
			}
			if err := queen.Sleep(ctx, fmt.Sprint("nap ", chapter), day); err != nil {
				return err
			}
		}
		return nil
	},
	"siblings": func(ctx context.Context, j job) error {
		return queen.Parallel(ctx,
			func(ctx context.Context) error { return perform(ctx, j, "charge") },
			func(ctx context.Context) error {
				return errors.Join(perform(ctx, j, "ship"), call(ctx, j.Args, "unwinding", nil))
			})
	},
	"branches": func(ctx context.Context, j job) error {
		return queen.Parallel(ctx,
			func(ctx context.Context) error { return performAfter(ctx, j, "approval", "ship") },
			func(ctx context.Context) error { return performAfter(ctx, j, "payment", "receipt") },
			func(ctx context.Context) error {
				if err := queen.Sleep(ctx, "patience", 200*time.Millisecond); err != nil {
					return err
				}
				return perform(ctx, j, "remind")
			})
	},
	"race": func(ctx context.Context, j job) error {
		for n := 0; ; n++ {
			name, sender, err := queen.AwaitFirst[string](queen.Cancellable(ctx), day, "yes", "no")
			if err == nil {
				err = performAs(ctx, j, fmt.Sprint("vote ", n), name+" "+sender)
			}
			if errors.Is(err, queen.ErrCancelled) {
				return perform(ctx, j, "refund")
			} else if err != nil {
				return err
			}
		}
	},
	"shared_name": func(ctx context.Context, j job) error {
		return queen.Parallel(ctx,
			func(ctx context.Context) error { return performAfter(ctx, j, "approval", "ship") },
			func(ctx context.Context) error { return performAfter(ctx, j, "approval", "receipt") })
	},
	"reminder": func(ctx context.Context, j job) error {
		for n := 1; ; n++ {
			if _, ok, err := queen.Await[any](ctx, "approval", day); err != nil {
				return err
			} else if ok {
				return perform(ctx, j, "ship")
			}
			if err := performAs(ctx, j, fmt.Sprint("remind ", n), "remind"); err != nil {
				return err
			}
		}
	},
	"two_items": func(ctx context.Context, j job) error {
		take := func(name string) error {
			item, _, err := queen.Await[string](ctx, "item", 0)
			if err != nil {
				return err
			}
			return performAs(ctx, j, name, item)
		}
		return errors.Join(take("first"), coolOff(ctx), take("second"))
	},
	"approval": func(ctx context.Context, j job) error {
		name, err := value[string](ctx, "TABLE deployments")
		if err != nil {
			return err
		}
		approval, _, err := queen.Await[any](ctx, name, 0)
		if err != nil {
			return err
		}
		shown, _ := json.Marshal(approval)
		return perform(ctx, j, "approved: "+string(shown))
	},
	"split": func(ctx context.Context, j job) error {
		parts, err := value[[]string](ctx, `SELECT array(SELECT part FROM parts WHERE "order" = $1)`, j.Args)
		if err != nil {
			return err
		}
		var jobs []queen.NewJob
		for _, part := range parts {
			jobs = append(jobs, task("part").With(part))
		}
		ended, err := queen.Children(ctx, "parts", jobs)
		if err != nil {
			return err
		}
		completed := 0
		for _, child := range ended {
			if child.State == "completed" {
				completed++
			}
		}
		return perform(ctx, j, fmt.Sprintf("%d of %d parts", completed, len(ended)))
	},
}
