//go:build ignore

// See exchange.py, which builds this with the manual's codec.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"
	"pg-queen.internal/queen"
)

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2], os.Args[3:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, action, queue string, ids []string) error {
	pool, err := pgxpool.New(ctx, "")
	if err != nil {
		return err
	}
	task, next := queen.Task[any]{Queue: queue, Codec: codec}, queen.Task[any]{Queue: queue + ".next", Codec: codec}
	if action == "work" {
		w := queen.NewWorker(pool, queen.Config{Burst: true})
		queen.Task[struct{ Arguments []any }]{Queue: queue, Codec: codec}.Work(w, func(ctx context.Context, job queen.Job[struct{ Arguments []any }]) error {
			value, _, valueErr := queen.Await[any](ctx, "value", 0)
			bare, _, err := queen.Await[bool](ctx, "bare", 0)
			if err = errors.Join(valueErr, err); err == nil {
				_, err = next.Enqueue(ctx, pool, []any{job.Args.Arguments, value, bare})
			}
			return err
		})
		return w.Run(ctx)
	}

	for _, id := range ids {
		job, err := task.Get(ctx, pool, id)
		if err != nil {
			return err
		}
		if bytes, ok := job.Args.([]byte); ok {
			slices.Reverse(bytes)
		} else if action == "relay" {
			job.Args = []any{job.Args}
		}
		id, err = next.Enqueue(ctx, pool, job.Args)
		if err == nil && action == "signal" {
			_, valueErr := next.SignalJob(ctx, pool, id, "value", job.Args)
			_, err = next.SignalJob(ctx, pool, id, "bare", nil)
			err = errors.Join(valueErr, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
