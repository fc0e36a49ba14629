// producer N: N payments, each with a message for the booking workers and a job for the mail workers.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"

	"github.com/jackc/pgx/v5"
)

type payment struct {
	ID     int      `json:"id"`
	Amount *float64 `json:"amount"`
}

// pay commits the payment and its messages together, or not at all.
func pay(ctx context.Context, conn *pgx.Conn, p payment, customer, traceparent, tracestate string) error {
	message, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		const trace = "SELECT set_config('queen.traceparent', $1, true), set_config('queen.tracestate', $2, true)"
		if _, err := tx.Exec(ctx, trace, traceparent, tracestate); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, "INSERT INTO payments VALUES ($1, $2, $3)", p.ID, customer, p.Amount); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, "SELECT queen.push('payments', $1, partition => $2)", string(message), customer); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "SELECT queen.enqueue('mails', $1)", string(message))
		return err
	})
}

func main() {
	ctx := context.Background()
	config, err := pgx.ParseConfig("")
	if err != nil {
		log.Fatal(err)
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // no named prepared statements, for poolers
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		log.Fatal(err)
	}
	traceparent, tracestate := os.Getenv("TRACEPARENT"), os.Getenv("TRACESTATE") // in a web application, the current request's headers
	count, _ := strconv.Atoi(os.Args[1])
	for n := 0; n < count; n++ {
		p := payment{ID: n}
		if n != 7 {
			amount := float64(n) + 0.5
			p.Amount = &amount
		}
		if err := pay(ctx, conn, p, fmt.Sprintf("customer-%d", n%10), traceparent, tracestate); err != nil {
			log.Fatal(err)
		}
	}
}
