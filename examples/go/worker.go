// A worker in plain SQL: posts each job of the queues in its arguments to WORK_URL. Put your own work into handle.
// The page "Writing a worker" of queen's manual explains the rest.
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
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
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unicode"
	"unicode/utf16"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// ---- your work ----

const defaultTimeLimit = 2 * time.Minute // for queues without the option time_limit

// permanent is an error that no retry can mend: the job becomes a dead letter at once.
type permanent struct{ error }

// retryAfter is a failure that says when to make the next attempt.
type retryAfter struct {
	error
	delay time.Duration
}

// postponed asks for the job to run again later, without using up an attempt.
type postponed retryAfter

var client = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}

// handle must return when ctx ends: the job is out of time, cancelled or lost, or the worker has to stop.
func handle(ctx context.Context, j job) error {
	body, contentType := []byte(j.Message), "application/json"
	if j.Message == "" {
		body, contentType = j.Payload, "application/octet-stream"
	}
	request, err := http.NewRequestWithContext(ctx, "POST", os.Getenv("WORK_URL"), bytes.NewReader(body))
	if err != nil {
		return err
	}
	var trace struct{ Traceparent, Tracestate string }
	_ = json.Unmarshal([]byte(j.Headers), &trace) // a job needs no trace
	for name, value := range map[string]string{"Content-Type": contentType, "Idempotency-Key": j.Key,
		"Queen-Attempt": strconv.Itoa(j.Attempt), "traceparent": trace.Traceparent, "tracestate": trace.Tracestate} {
		if value != "" && !strings.ContainsFunc(value, unicode.IsControl) {
			request.Header.Set(name, value)
		}
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, _ = io.ReadAll(io.LimitReader(response.Body, 500))
	err = fmt.Errorf("HTTP status %d: %s", response.StatusCode, body)
	seconds, _ := strconv.Atoi(response.Header.Get("Retry-After"))
	delay := time.Duration(min(max(seconds, 1), 86400)) * time.Second
	switch {
	case response.StatusCode < 300:
		return nil
	case response.StatusCode == http.StatusUnprocessableEntity:
		return permanent{err}
	case response.StatusCode == http.StatusTooManyRequests:
		return postponed{err, delay}
	case seconds > 0:
		return retryAfter{err, delay}
	}
	return err
}

// ---- protocol: the calls, each with a deadline ----

type object = map[string]any

type millis int64

func (m millis) duration() time.Duration { return time.Duration(m) * time.Millisecond }

type job struct {
	Queue, ID, Lease string
	Attempt          int
	Message, Headers string // JSON
	Payload          []byte // if there is no Message
	Key              string `json:"idempotency_key"` // the same in every attempt
	LeaseTime        millis `json:"lease_ms"`
	Heartbeat        millis `json:"heartbeat_ms"`
	TimeLimit        millis `json:"time_limit_ms"`
}

type answer struct {
	Status, Error string
	LeaseTime     millis `json:"lease_ms"`
}

type result struct {
	Answers             []answer
	Deliveries          []job
	Ready               []object
	Problems            []struct{ Queue, Error string }
	Done, Declare, More bool
}

var (
	workerID    = randomID()
	queues      = os.Args[1:]
	stopping, _ = signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	declared    atomic.Bool
	trouble     atomic.Value // why the last call failed, or ""
	logged      sync.Map     // the problems of queues, which every result repeats
)

func randomID() string {
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		log.Fatal(err)
	}
	return fmt.Sprintf("%x", id)
}

// encode returns JSON in ASCII, which a database of any encoding accepts.
func encode(value any) string {
	text, _ := json.Marshal(value)
	var ascii []byte
	for _, unit := range utf16.Encode(bytes.Runes(text)) {
		if unit <= unicode.MaxASCII {
			ascii = append(ascii, byte(unit))
		} else {
			ascii = fmt.Appendf(ascii, `\u%04x`, unit)
		}
	}
	return string(ascii)
}

// protocol is a connection that is replaced after any failure.
type protocol struct {
	config     *pgx.ConnConfig
	conn       *pgx.Conn
	takes      int
	unanswered bool  // the last take may have taken a job that never arrived
	refused    error // why the last call failed, if the error is permanent
}

func (p *protocol) declare(declaration, options object) (result, bool) {
	return p.call(30*time.Second, "SELECT queen.worker_declare($1, $3, $2)", options, encode(declaration))
}

func (p *protocol) report(options object, reports ...object) (result, bool) {
	if p.unanswered {
		options["unanswered"] = []int{p.takes}
	}
	if options["state"] == nil && stopping.Err() != nil {
		options["state"] = "stopping"
	}
	r, ok := p.call(30*time.Second, "SELECT queen.worker_report($1, $3, $2)", options, encode(append([]object{}, reports...)))
	p.unanswered = p.unanswered && !ok
	return r, ok
}

func (p *protocol) take() (result, bool) {
	if p.unanswered {
		_, ok := p.report(object{})
		return result{More: true}, ok
	}
	p.takes = p.takes%1e9 + 1
	r, ok := p.call(30*time.Second, "SELECT queen.worker_take($1, $3, options => $2)", object{"take": p.takes}, queues)
	p.unanswered = !ok
	return r, ok
}

func (p *protocol) wait(queues []string) (result, bool) {
	return p.call(time.Minute, "CALL queen.worker_wait($1, $3, timeout => '30 s', options => $2)", object{}, queues)
}

func (p *protocol) call(deadline time.Duration, sql string, options object, argument any) (r result, ok bool) {
	var err error
	if p.conn == nil {
		if p.conn, err = pgx.ConnectConfig(context.Background(), p.config); err != nil {
			p.failed(err)
			return r, false
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	options["backend_pid"] = int32(p.conn.PgConn().PID())
	if err = p.conn.QueryRow(ctx, sql, workerID, encode(options), argument).Scan(&r); err != nil {
		p.conn.Close(ctx)
		p.failed(err)
		return result{}, false
	}
	p.refused = nil
	trouble.Store("")
	if r.Declare {
		declared.Store(false)
	}
	for _, problem := range r.Problems {
		if _, known := logged.LoadOrStore(problem, true); !known {
			go log.Printf("queue %q: %q", problem.Queue, problem.Error)
		}
	}
	return r, true
}

func (p *protocol) failed(err error) {
	p.conn, p.refused = nil, nil
	reason := err.Error()
	var refusal *pgconn.PgError
	if errors.As(err, &refusal) && (refusal.Code == "22023" || slices.Contains([]string{"28", "3D", "3F", "42"}, refusal.Code[:2])) {
		p.refused = err // a bad name or password, no such database or extension, a missing right
	}
	if trouble.Swap(reason) != reason {
		go log.Print(reason) // a blocked log must not hold up heartbeats
	}
}

// ---- health: /live and /ready for an orchestrator ----

var (
	started = time.Now()
	turned  atomic.Int64 // the uptime at the loop's last turn
)

func turn() { turned.Store(int64(time.Since(started))) }

func health(response http.ResponseWriter, request *http.Request) {
	switch path, reason := request.URL.Path, trouble.Load().(string); {
	case path != "/live" && path != "/ready":
		http.NotFound(response, request)
	case time.Since(started)-time.Duration(turned.Load()) > 5*time.Minute:
		http.Error(response, "the loop is stuck", http.StatusServiceUnavailable)
	case path == "/ready" && stopping.Err() != nil:
		http.Error(response, "stopping", http.StatusServiceUnavailable)
	case path == "/ready" && reason != "":
		http.Error(response, reason, http.StatusServiceUnavailable)
	}
}

// ---- leases: heartbeats and outcomes ----

type leases struct{ db *protocol }

// report returns an answer without a status if the call has failed.
func (l leases) report(j job, report object) answer {
	turn()
	report["id"], report["lease"] = j.ID, j.Lease
	if r, ok := l.db.report(object{}, report); ok {
		return r.Answers[0]
	}
	return answer{}
}

func (l leases) extend(j job) answer { return l.report(j, object{"outcome": "extend"}) }

// settle records an outcome, however long that takes.
func (l leases) settle(j job, outcome object) {
	a := l.report(j, outcome)
	for ; a.Status == "" || a.Status == "locked"; a = l.report(j, outcome) {
		time.Sleep(500 * time.Millisecond)
		if a.Status == "locked" {
			l.extend(j)
		}
	}
	if a.Error != "" {
		log.Printf("%s: the server refused a part of the report: %q", j.ID, a.Error)
	}
	if reason := outcome["error"]; reason != nil {
		log.Printf("%s, attempt %d: %q (%s)", j.ID, j.Attempt, reason, a.Status)
	} else if a.Status != "done" {
		log.Printf("%s, attempt %d: %s (%s)", j.ID, j.Attempt, outcome["outcome"], a.Status)
	}
}

// ---- waiter: a second connection that always waits, so that the server notices if the process dies ----

type waiter struct {
	idle, closed atomic.Bool
	ready        chan struct{} // signals that idle has become false
}

func (w *waiter) run(db *protocol) {
	for !w.closed.Load() {
		watched := []string{}
		if w.idle.Load() {
			watched = queues
		}
		r, ok := db.wait(watched)
		if !ok || len(r.Ready) > 0 {
			w.idle.Store(false)
			select {
			case w.ready <- struct{}{}:
			default:
			}
		}
		if !ok {
			time.Sleep(time.Second)
		}
	}
}

// ---- loop: takes one job at a time, and runs it ----

const grace = 2 * time.Second // for a handler whose context has ended

// interrupted is a reason to stop a handler that is not the job's fault.
type interrupted struct{ error }

type loop struct {
	db         *protocol
	leases     leases
	overdue    context.Context // ends STOP_TIMEOUT after SIGTERM
	running    sync.Map        // the ids of jobs whose handlers have not returned
	declaredAt time.Time
	repeat     bool
}

func (l *loop) run() {
	w := waiter{ready: make(chan struct{}, 1)}
	go w.run(&protocol{config: l.db.config})
	for stopping.Err() == nil {
		turn()
		if l.declare() && !w.idle.Load() && l.step(&w) {
			continue
		}
		if l.db.refused != nil && !l.repeat { // a worker that has once worked keeps trying
			log.Fatal("cannot start: ", l.db.refused)
		}
		select {
		case <-w.ready:
		case <-stopping.Done():
		case <-time.After(time.Second):
		}
	}
	w.closed.Store(true)
	time.AfterFunc(5*time.Second, func() { os.Exit(0) }) // no outcome is left to wait for
	l.db.report(object{"state": "stopped"})
}

// declare declares the worker if that is due, and returns false if the call has failed.
func (l *loop) declare() bool {
	if time.Since(l.declaredAt) < time.Second || declared.Swap(true) {
		return true
	}
	var sources []object
	for _, queue := range queues {
		sources = append(sources, object{"queue": queue})
	}
	host, _ := os.Hostname()
	r, ok := l.db.declare(
		object{"name": "worker", "host": host, "pid": os.Getpid(), "library": "go", "version": "1", "slots": 1,
			"sources": sources},
		object{"repeat": l.repeat, "uptime": time.Since(started).Seconds()})
	if !r.Done {
		declared.Store(false)
	}
	if ok {
		l.declaredAt, l.repeat = time.Now(), l.repeat || r.Done
	}
	return ok
}

// step works on a job, or else has the waiter watch the queues. It returns false if a call has failed.
func (l *loop) step(w *waiter) bool {
	r, ok := l.db.take()
	if len(r.Deliveries) > 0 {
		l.leases.settle(r.Deliveries[0], l.work(r.Deliveries[0]))
	} else if ok && !r.More {
		w.idle.Store(true)
		if _, ok = l.db.report(object{"wake": true}); !ok {
			w.idle.Store(false)
		}
	}
	return ok
}

// work runs the handler, extends the lease meanwhile, and returns the outcome.
func (l *loop) work(j job) object {
	if stopping.Err() != nil {
		return object{"outcome": "requeue"}
	}
	if _, runs := l.running.LoadOrStore(j.ID, true); runs {
		return object{"outcome": "requeue", "delay": 5, "error": "an earlier attempt is still running"}
	}
	if j.Key == "" {
		j.Key = j.ID
	}
	limit := defaultTimeLimit
	if j.TimeLimit > 0 {
		limit = j.TimeLimit.duration()
	}
	ctx, cancel := context.WithCancelCause(l.overdue)
	defer cancel(nil)
	defer time.AfterFunc(limit, func() { cancel(fmt.Errorf("the time limit of %v was exceeded", limit)) }).Stop()
	expiry := time.AfterFunc(j.LeaseTime.duration(), func() { cancel(interrupted{errors.New("the lease has expired")}) })
	defer expiry.Stop()

	done := make(chan error, 2)
	defer context.AfterFunc(ctx, func() { time.Sleep(grace); done <- context.Cause(ctx) })()
	go func() {
		err := attempt(ctx, j)
		l.running.Delete(j.ID)
		done <- err
	}()
	for pause := j.Heartbeat; ; {
		select {
		case err := <-done:
			return outcome(err)
		case <-time.After(pause.duration()):
		}
		switch a := l.leases.extend(j); a.Status {
		case "", "locked":
			pause = min(pause, 500)
		case "held":
			pause = j.Heartbeat
			expiry.Reset(a.LeaseTime.duration())
			l.declare()
		default:
			cancel(interrupted{errors.New("the job is no longer this worker's")})
		}
	}
}

func attempt(ctx context.Context, j job) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	if err = handle(ctx, j); err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func outcome(err error) object {
	var later postponed
	var retry retryAfter
	switch {
	case err == nil:
		return object{"outcome": "complete"}
	case errors.As(err, new(interrupted)):
		return object{"outcome": "interrupt", "error": err.Error()}
	case errors.As(err, new(permanent)):
		return object{"outcome": "fail", "error": err.Error()}
	case errors.As(err, &later):
		return object{"outcome": "postpone", "error": err.Error(), "delay": later.delay.Seconds()}
	case errors.As(err, &retry):
		return object{"outcome": "retry", "error": err.Error(), "delay": retry.delay.Seconds()}
	}
	return object{"outcome": "retry", "error": err.Error()}
}

func main() {
	if len(queues) == 0 || os.Getenv("WORK_URL") == "" {
		log.Fatal("usage: WORK_URL=http://... [STOP_TIMEOUT=25] [QUEEN_HEALTH=[HOST:]PORT] worker QUEUE...")
	}
	stopTimeout, err := time.ParseDuration(os.Getenv("STOP_TIMEOUT") + "s")
	if err != nil {
		stopTimeout = 25 * time.Second
	}
	// The rest comes from PGHOST and so on.
	config, err := pgx.ParseConfig("connect_timeout=10 client_encoding=UTF8 target_session_attrs=primary")
	if err != nil {
		log.Fatal(err)
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // no named prepared statements, for poolers

	trouble.Store("starting")
	if address := os.Getenv("QUEEN_HEALTH"); address != "" {
		if !strings.Contains(address, ":") {
			address = ":" + address
		}
		server := http.Server{Addr: address, Handler: http.HandlerFunc(health), ReadTimeout: 10 * time.Second}
		go func() { log.Fatal("QUEEN_HEALTH: ", server.ListenAndServe()) }()
	}
	overdue, giveUp := context.WithCancelCause(context.Background())
	context.AfterFunc(stopping, func() {
		time.Sleep(stopTimeout)
		giveUp(interrupted{errors.New("the worker had to stop")})
		time.Sleep(5 * time.Second) // the server does not answer; the job comes back when its lease ends
		os.Exit(0)
	})
	db := &protocol{config: config}
	(&loop{db: db, leases: leases{db}, overdue: overdue}).run()
}
