package main

import (
	"context"
	"log"
	"os/signal"
	"syscall"

	"pg-queen.internal/queen"
	"shop"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	pool, err := shop.Connect(ctx)
	if err != nil {
		log.Fatal(err)
	}
	w := queen.NewWorker(pool, queen.Config{})
	shop.Orders.Work(w, shop.Fulfil)
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
