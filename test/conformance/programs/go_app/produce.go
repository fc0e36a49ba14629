package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/jackc/pgx/v5"
	"pg-queen.internal/queen"
)

type request struct {
	Commit bool
	Rows   []struct {
		Queue, Partition string
		Message          message
		Options          struct {
			queen.Options
			MaxAttempts int `json:"max_attempts"`
		}
	}
}

func produce(ctx context.Context) error {
	for input := json.NewDecoder(os.Stdin); ; fmt.Println() {
		var r request
		if err := input.Decode(&r); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := r.send(ctx); err != nil {
			return err
		}
	}
}

// send connects anew, since the server may have restarted.
func (r request) send(ctx context.Context) error {
	conn, err := pgx.Connect(ctx, settings)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	tx, err := conn.Begin(ctx)
	if err != nil {
		return err
	}
	for _, row := range r.Rows {
		options := row.Options.Options
		options.MaxAttempts = row.Options.MaxAttempts
		if row.Partition == "" {
			_, err = queen.Task[message]{Queue: row.Queue}.Enqueue(ctx, tx, row.Message, options)
		} else {
			_, err = queen.Log[message]{Queue: row.Queue}.Push(ctx, tx, row.Message,
				queen.PushOptions{Partition: row.Partition, Headers: options.Headers})
		}
		if err != nil {
			return err
		}
	}
	if r.Commit {
		return tx.Commit(ctx)
	}
	return tx.Rollback(ctx)
}
