// A worker in plain SQL: posts each job of the queues in its arguments to WORK_URL. Put your own work into handle.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Retries for about eight days. Options that an operator has set with queen.configure win.
const retries = `{"retry_delay_max": "1 day", "retry_jitter": 20, "max_delivery_attempts": 25}`

// What the application has declared stays. A retry_delay_base of ours could exceed its retry_delay_max.
const declare = `SELECT queen.declare_queue(q, 'work', $2::jsonb || coalesce((SELECT declared FROM queen.describe_queues(q)), '{}'))
	FROM unnest($1::text[]) q`

const take = `
	SELECT queue, message_id, receipt, attempt, queen.idempotency_key(message_id, headers), visible_until - clock_timestamp(),
		coalesce(payload, convert_to(message::text, 'UTF8')),
		CASE WHEN payload IS NULL THEN 'application/json' ELSE 'application/octet-stream' END,
		coalesce(substring(headers ->> 'traceparent' FROM '^[ -~]+$'), ''),
		coalesce(substring(headers ->> 'tracestate' FROM '^[ -~]+$'), '')
	FROM queen.dequeue_any($1::text[])`

// A null delay means the queue's. If nobody has set or declared that, this spreads the five attempts over two days.
const reject = `
	queen.retry($1, $2, (SELECT least($3::int, 4) ^ 5 * interval '2 min' FROM queen.describe_queues($4)
		WHERE options @> '{"retry_delay": "exponential", "max_delivery_attempts": 5}'
		AND (options ->> 'retry_delay_max')::interval = '1 min'), $5)`

type job struct {
	queue, id, receipt      string
	attempt                 int
	key                     string // the same in every attempt
	lease                   time.Duration
	body                    []byte
	contentType             string
	traceparent, tracestate string
}

// permanent is an error that no retry can mend: the job becomes a dead letter at once.
type permanent struct{ error }

// retryAfter is a failure that says when to make the next attempt.
type retryAfter struct {
	error
	delay time.Duration
}

// postponed asks for the job to run again later, without using up an attempt.
type postponed struct{ delay time.Duration }

func (p postponed) Error() string { return "postponed by " + p.delay.String() }

var client = &http.Client{
	Timeout:       2 * time.Minute, // heartbeats would keep a call that hangs alive forever
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// handle is your work. It must return when ctx ends: the job was cancelled or lost, or the worker has to stop.
func handle(ctx context.Context, j job) error {
	request, err := http.NewRequestWithContext(ctx, "POST", os.Getenv("WORK_URL"), bytes.NewReader(j.body))
	if err != nil {
		return err
	}
	for name, value := range map[string]string{"Content-Type": j.contentType, "Idempotency-Key": j.key,
		"Queen-Attempt": strconv.Itoa(j.attempt), "traceparent": j.traceparent, "tracestate": j.tracestate} {
		if value != "" {
			request.Header.Set(name, value)
		}
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(response.Body, 500))
	err = fmt.Errorf("HTTP status %d: %s", response.StatusCode, body)
	seconds, _ := strconv.Atoi(response.Header.Get("Retry-After"))
	delay := time.Duration(min(max(seconds, 1), 86400)) * time.Second
	switch {
	case response.StatusCode < 300:
		return nil
	case response.StatusCode == http.StatusUnprocessableEntity:
		return permanent{err}
	case response.StatusCode == http.StatusTooManyRequests:
		return postponed{delay}
	case seconds > 0:
		return retryAfter{err, delay}
	}
	return err
}

type worker struct {
	config   *pgx.ConnConfig
	conn     *pgx.Conn
	stopping context.Context // ends at SIGTERM
	overdue  context.Context // ends STOP_TIMEOUT later
}

// persist runs a statement, and reconnects until that succeeds, fails for good, or ctx ends.
// It does not interrupt a statement that has begun, whose result would then be unknown.
func (w *worker) persist(ctx context.Context, statement func(context.Context) error) error {
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, 5*time.Second) {
		err := w.try(statement)
		var refusal *pgconn.PgError // bad data or password, no such database or function, a missing right
		if err == nil || errors.Is(err, pgx.ErrNoRows) ||
			errors.As(err, &refusal) && slices.Contains([]string{"22", "28", "3D", "3F", "42"}, refusal.Code[:2]) {
			return err
		}
		if w.conn != nil {
			w.conn.Close(ctx)
		}
		if ctx.Err() == nil {
			log.Print("will be retried: ", err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
	}
}

func (w *worker) try(statement func(context.Context) error) (err error) {
	if w.conn == nil || w.conn.IsClosed() {
		if w.conn, err = pgx.ConnectConfig(context.Background(), w.config); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) // the network may have gone silent
	defer cancel()
	return statement(ctx)
}

// update calls a function on a delivery, and says whether the job was still this worker's.
func (w *worker) update(j job, call string, arguments ...any) (held bool, err error) {
	err = w.persist(w.overdue, func(ctx context.Context) error {
		return w.conn.QueryRow(ctx, "SELECT "+call, append([]any{j.id, j.receipt}, arguments...)...).Scan(&held)
	})
	if err == nil && !held {
		log.Print(j.id, " was cancelled, or its lease has ended")
	}
	return held, err
}

// work handles a job, keeps it hidden from other workers meanwhile, and records the outcome.
func (w *worker) work(j job) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		defer func() {
			if cause := recover(); cause != nil {
				done <- fmt.Errorf("panic: %v", cause)
			}
		}()
		done <- handle(ctx, j)
	}()
	for {
		select {
		case outcome := <-done:
			return w.record(j, outcome)
		case <-time.After(min(j.lease/3, 5*time.Second)):
			if held, err := w.update(j, "queen.change_visibility($1, $2, $3) IS NOT NULL", j.lease); !held {
				return err
			}
		case <-w.overdue.Done():
			cancel()
			_, err := w.update(j, "queen.requeue($1, $2)") // uses up no attempt
			return err
		}
	}
}

func (w *worker) record(j job, outcome error) (err error) {
	var later postponed
	var retry retryAfter
	if outcome == nil {
		_, err = w.update(j, "queen.complete($1, $2)")
		return err
	}
	if errors.As(outcome, &later) {
		_, err = w.update(j, "queen.postpone($1, $2, $3)", later.delay)
		return err
	}
	// PostgreSQL refuses a text with NUL or invalid UTF-8.
	text := strings.ToValidUTF8(strings.ReplaceAll(outcome.Error(), "\x00", "\uFFFD"), "\uFFFD")
	log.Printf("%s failed in attempt %d: %q", j.id, j.attempt, text)
	switch {
	case errors.As(outcome, new(permanent)):
		_, err = w.update(j, "queen.fail($1, $2, $3)", text)
	case errors.As(outcome, &retry):
		_, err = w.update(j, "queen.retry($1, $2, $3, $4)", retry.delay, text)
	default:
		_, err = w.update(j, reject, j.attempt, j.queue, text)
	}
	return err
}

func (w *worker) run(queues []string) error {
	err := w.persist(w.stopping, func(ctx context.Context) error {
		_, err := w.conn.Exec(ctx, declare, queues, retries)
		return err
	})
	if err != nil { // only a role that is also a producer may declare
		log.Print("cannot declare the queues' retries: ", err)
	}
	for err = nil; err == nil && w.stopping.Err() == nil; {
		var j job
		err = w.persist(w.stopping, func(ctx context.Context) error {
			return w.conn.QueryRow(ctx, take, queues).Scan(
				&j.queue, &j.id, &j.receipt, &j.attempt, &j.key, &j.lease, &j.body, &j.contentType, &j.traceparent, &j.tracestate)
		})
		if err == nil {
			err = w.work(j)
		} else if errors.Is(err, pgx.ErrNoRows) {
			err = w.persist(w.stopping, func(ctx context.Context) error {
				// A wait holds nothing, so SIGTERM may end the process. Ending ctx instead would make pgx send a
				// cancel request, and an exit in the middle of that crashes pgbouncer 1.18.
				stop := context.AfterFunc(w.stopping, func() { os.Exit(0) })
				defer stop()
				_, err := w.conn.Exec(ctx, "CALL queen.wait_any($1::text[])", queues)
				return err
			})
		}
	}
	return err
}

func main() {
	if len(os.Args) < 2 || os.Getenv("WORK_URL") == "" {
		log.Fatal("usage: WORK_URL=http://... [STOP_TIMEOUT=25] worker QUEUE...")
	}
	stopTimeout, err := time.ParseDuration(os.Getenv("STOP_TIMEOUT") + "s")
	if err != nil {
		stopTimeout = 25 * time.Second
	}
	config, err := pgx.ParseConfig("connect_timeout=10") // the rest comes from PGHOST and so on
	if err != nil {
		log.Fatal(err)
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // no named prepared statements, for poolers

	stopping, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	overdue, giveUp := context.WithCancel(context.Background())
	context.AfterFunc(stopping, func() {
		time.Sleep(stopTimeout)
		giveUp()
		time.Sleep(5 * time.Second) // the server does not answer; the job comes back when its lease ends
		os.Exit(0)
	})
	w := worker{config: config, stopping: stopping, overdue: overdue}
	if err := w.run(os.Args[1:]); err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}
