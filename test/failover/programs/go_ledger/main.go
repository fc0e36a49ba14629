// The ledger's handlers, with pgx.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"pg-queen.internal/queen"
)

// reach returns when the test lets the handler go on.
func reach(order, point string, delivery queen.Delivery) error {
	request, err := http.NewRequest("POST", os.Getenv("WORK_URL"), strings.NewReader(fmt.Sprintf(`{"name": "%s %s"}`, order, point)))
	if err != nil {
		return err
	}
	request.Close = true
	request.Header.Set("Queen-Attempt", strconv.Itoa(delivery.Attempt))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

func book(ctx context.Context, tx pgx.Tx, order, what string) error {
	_, err := tx.Exec(ctx, `INSERT INTO bookings ("order", what) VALUES ($1, $2)`, order, what)
	return err
}

type orderKey struct{}

// afterCommit holds up the handlers whose transaction the library commits.
func afterCommit(ctx context.Context, delivery queen.Delivery, next func(context.Context) error) error {
	var order string
	if err := next(context.WithValue(ctx, orderKey{}, &order)); err != nil || order == "" {
		return err
	}
	return reach(order, "after", delivery)
}

func bookWhole(ctx context.Context, tx pgx.Tx, order, what string, delivery queen.Delivery) error {
	*ctx.Value(orderKey{}).(*string) = order
	if what == "charge" {
		if err := reach(order, "before", delivery); err != nil {
			return err
		}
	}
	return book(ctx, tx, order, what)
}

func stepped(ctx context.Context, pool *pgxpool.Pool, job queen.Job[string]) error {
	order := job.Args
	step := func(what string) error {
		_, err := queen.StepTx(ctx, what, func(ctx context.Context, tx pgx.Tx) (any, error) { return nil, book(ctx, tx, order, what) })
		return err
	}
	if err := reach(order, "before", job.Delivery); err != nil {
		return err
	}
	if err := step("charge"); err != nil {
		return err
	}
	switch err := reach(order, "after", job.Delivery); {
	case err != nil:
		return err
	case strings.Contains(order, "next_step"):
		return step("ship")
	case strings.Contains(order, "completion"):
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if err := book(ctx, tx, order, "ship"); err != nil {
				return err
			}
			return job.Complete(ctx, tx)
		})
	}
	return nil
}

type booking struct{ Order, What string }

func main() {
	ctx := context.Background()
	config, err := pgxpool.ParseConfig("default_query_exec_mode=exec pool_max_conns=16")
	if err != nil {
		log.Fatal(err)
	}
	// No connection is kept, so none is broken after the failover.
	config.AfterRelease = func(*pgx.Conn) bool { return false }
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		log.Fatal(err)
	}

	w := queen.NewWorker(pool, queen.Config{Middleware: []queen.Middleware{afterCommit}})
	queen.Task[string]{Queue: "whole"}.WorkTx(w, func(ctx context.Context, tx pgx.Tx, job queen.Job[string]) error {
		return bookWhole(ctx, tx, job.Args, "charge", job.Delivery)
	})
	queen.Task[string]{Queue: "jobs"}.Work(w, func(ctx context.Context, job queen.Job[string]) error {
		return stepped(ctx, pool, job)
	})
	queen.Log[booking]{Queue: "events"}.ConsumeTx(w, "billing", func(ctx context.Context, tx pgx.Tx, event queen.Event[booking]) error {
		return bookWhole(ctx, tx, event.Message.Order, event.Message.What, event.Delivery)
	})
	log.Fatal(w.Run(ctx))
}
