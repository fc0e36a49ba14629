// What the guide's consumer for Go leaves to the application: it pushes a sale, and runs a worker.
// The name of its folder keeps the go command from building it without that code.
package main

import (
	"context"
	"log"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"
	"pg-queen.internal/queen"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	pool, err := pgxpool.New(ctx, "")
	if err == nil {
		_, err = sell(ctx, pool)
	}
	if err == nil {
		w := queen.NewWorker(pool, queen.Config{})
		addBilling(w)
		err = w.Run(ctx)
	}
	if err != nil {
		log.Fatal(err)
	}
}
