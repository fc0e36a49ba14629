// Books payments until it gets SIGTERM. The environment names the server: PGHOST, PGDATABASE and so on.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

const pop = `SELECT message, headers ->> 'traceparent'
	FROM queen.pop('payments', 'billing', max_messages => 100, auto_ack => true)`

type payment struct {
	ID          int      `json:"id"`
	Amount      *float64 `json:"amount"`
	traceparent *string
}

// handle is your work. What it writes is committed with the message, or not at all.
func handle(ctx context.Context, tx pgx.Tx, p payment) error {
	_, err := tx.Exec(ctx, "INSERT INTO bookings VALUES ($1, $2, $3)", p.ID, p.Amount, p.traceparent)
	return err
}

// work takes messages and handles them in one transaction, or waits for some.
func work(ctx context.Context, conn *pgx.Conn) error {
	var payments []payment
	err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		rows, _ := tx.Query(ctx, pop) // rows.Err reports a failure
		for rows.Next() {
			var p payment
			if err := rows.Scan(&p, &p.traceparent); err != nil {
				return err
			}
			payments = append(payments, p)
		}
		if rows.Err() != nil {
			return rows.Err()
		}
		for _, p := range payments {
			if err := handle(ctx, tx, p); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil && len(payments) == 0 {
		_, err = conn.Exec(ctx, "CALL queen.wait('payments', 'billing')")
	}
	return err
}

func main() {
	config, err := pgx.ParseConfig("")
	if err != nil {
		log.Fatal(err)
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // no named prepared statements, for poolers
	ctx := context.Background()
	stopping, _ := signal.NotifyContext(ctx, syscall.SIGTERM)
	go func() { // whatever is unfinished half a second after SIGTERM is redelivered
		<-stopping.Done()
		time.Sleep(500 * time.Millisecond)
		os.Exit(0)
	}()
	for stopping.Err() == nil {
		conn, err := pgx.ConnectConfig(ctx, config)
		if err == nil {
			for err == nil && stopping.Err() == nil {
				err = work(ctx, conn)
			}
			conn.Close(ctx)
		}
		if err != nil { // a message failed, or the server restarts
			log.Print("will be retried: ", err)
			time.Sleep(200 * time.Millisecond)
		}
	}
}
