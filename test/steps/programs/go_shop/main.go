// The shop, with pgx.
package main

import (
	"context"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"pg-queen.internal/queen"
)

var pool *pgxpool.Pool

func serveHealth(w *queen.Worker, address string) {
	for path, probe := range map[string]func() error{"/live": w.Live, "/ready": w.Ready} {
		http.HandleFunc(path, func(response http.ResponseWriter, _ *http.Request) {
			if err := probe(); err != nil {
				http.Error(response, err.Error(), http.StatusServiceUnavailable)
			}
		})
	}
	log.Fatal(http.ListenAndServe(address, nil))
}

// answer makes a handler whose result the scenario reads.
func answer[A, R any](w *queen.Worker, queue string, work func(context.Context, A) (R, error)) {
	queen.Task[A]{Queue: queue}.Work(w, func(ctx context.Context, job queen.Job[A]) error {
		result, err := work(ctx, job.Args)
		if err != nil {
			return err
		}
		return job.SetResult(result)
	})
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var err error
	if pool, err = pgxpool.New(ctx, "pool_max_conns=10"); err != nil {
		log.Fatal(err)
	}
	w := queen.NewWorker(pool, queen.Config{Slots: 4, StopTimeout: time.Hour})
	addTransactions(w)
	for queue, handle := range handlers {
		task(queue).Work(w, handle)
	}
	answer(w, "webhook", webhook)
	answer(w, "place_order", func(ctx context.Context, order string) (string, error) {
		return task("approval").Enqueue(ctx, pool, order, queen.Options{DedupKey: order})
	})
	answer(w, "place_flow", func(ctx context.Context, order string) ([]string, error) {
		return queen.EnqueueAll(ctx, pool, task("part").With(order).Named("part"),
			task("checkout").With(order, queen.Options{DedupKey: order}).After("part"))
	})
	// The library leaves these two to SQL.
	answer(w, "forget", func(ctx context.Context, args [3]*string) (int, error) {
		return value[int](ctx, "SELECT queen.forget_failure($1, $2, $3)", args[0], args[1], args[2])
	})
	answer(w, "count_steps", func(ctx context.Context, args [2]string) (int, error) {
		return value[int](ctx, "SELECT count(*) FROM queen.list_steps($1, $2)", args[0], args[1])
	})
	if address := os.Getenv("QUEEN_HEALTH"); address != "" {
		go serveHealth(w, address)
	}
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
