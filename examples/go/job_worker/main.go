// Posts mails to MAIL_URL, in any order, until it gets SIGTERM: jobs of a work queue.
//
// If a worker dies before it acknowledges, the request is repeated with the same idempotency key.
package main

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

const take = `SELECT message_id, receipt, message::text, coalesce(headers ->> 'traceparent', ''), coalesce(headers ->> 'tracestate', ''),
	queen.idempotency_key(message_id, headers), visible_until - clock_timestamp() FROM queen.dequeue('mails')`

var url = os.Getenv("MAIL_URL")

// handle is your work: here an HTTP request.
func handle(ctx context.Context, key, message, traceparent, tracestate string) error {
	request, err := http.NewRequestWithContext(ctx, "POST", url, strings.NewReader(message))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Idempotency-Key", key)
	if traceparent != "" {
		request.Header.Set("traceparent", traceparent)
	}
	if tracestate != "" {
		request.Header.Set("tracestate", tracestate)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= 300 {
		body, _ := io.ReadAll(response.Body)
		return errors.New("HTTP status " + response.Status + ": " + string(body))
	}
	return nil
}

// storable is the error's text without what PostgreSQL refuses in a text: NUL, and bytes that are not UTF-8.
func storable(err error) string {
	return strings.ToValidUTF8(strings.ReplaceAll(err.Error(), "\x00", "\uFFFD"), "\uFFFD")
}

// work handles a job and keeps it hidden from other workers meanwhile, or waits for one.
func work(ctx, stopping context.Context, conn *pgx.Conn) error {
	var id, receipt, message, traceparent, tracestate, key string
	var duration time.Duration
	if err := conn.QueryRow(ctx, take).Scan(&id, &receipt, &message, &traceparent, &tracestate, &key, &duration); err != nil {
		if errors.Is(err, pgx.ErrNoRows) {
			_, err = conn.Exec(ctx, "CALL queen.wait('mails')")
		}
		return err
	}
	run := func(sql string, values ...any) error {
		result, err := conn.Exec(ctx, sql, append([]any{id, receipt}, values...)...)
		if err == nil && result.RowsAffected() == 0 {
			return errors.New("the visibility timeout has expired")
		}
		return err
	}
	call, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- handle(call, key, message, traceparent, tracestate) }()
	for extended := time.Now(); ; {
		select {
		case err := <-done:
			if err != nil {
				log.Print(id, " failed: ", err)
				return run("SELECT queen.reject($1, $2, $3)", storable(err))
			}
			return run("SELECT 1 WHERE queen.acknowledge($1, $2)")
		case <-time.After(200 * time.Millisecond):
		}
		if stopping.Err() != nil { // another worker takes over at once
			_, err := conn.Exec(ctx, "SELECT queen.requeue($1, $2)", id, receipt)
			return err
		}
		if time.Since(extended) > duration/3 {
			extended = time.Now()
			if err := run("SELECT 1 WHERE queen.change_visibility($1, $2, $3) IS NOT NULL", duration); err != nil {
				return err
			}
		}
	}
}

func main() {
	if url == "" {
		log.Fatal("MAIL_URL is not set")
	}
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
				err = work(ctx, stopping, conn)
			}
			conn.Close(ctx)
		}
		if err != nil { // the server restarts, or the job went to another worker
			log.Print("will be retried: ", err)
			time.Sleep(200 * time.Millisecond)
		}
	}
}
