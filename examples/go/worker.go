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
	"regexp"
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

// ---- the server ----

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
	TimeLimit        millis `json:"time_limit_ms"`
}

type result struct {
	Answers []struct {
		Status, Error string
		LeaseTime     millis `json:"lease_ms"`
	}
	Deliveries            []job
	Problems              []struct{ Queue, Error string }
	Again                 millis `json:"again_ms"`
	Done, Declare, Pooled bool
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

// connection is opened when it is needed, and replaced after any failure.
type connection struct {
	config *pgx.ConnConfig
	worker string
	conn   *pgx.Conn
}

// call passes the worker's id as $1, and the options as $2. The statement may sleep for timeout.
func (c *connection) call(sql string, timeout time.Duration, options object, args ...any) (r result, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout+30*time.Second)
	defer cancel()
	if c.conn == nil {
		if c.conn, err = pgx.ConnectConfig(ctx, c.config); err != nil {
			return r, err
		}
	}
	options["backend_pid"] = int32(c.conn.PgConn().PID())
	if err = c.conn.QueryRow(ctx, sql, append([]any{c.worker, encode(options)}, args...)...).Scan(&r); err != nil {
		c.conn.Close(ctx)
		c.conn = nil
	}
	return r, err
}

// isRefusal recognizes a bad name or password, a missing database or extension, and a missing right.
func isRefusal(err error) bool {
	var refusal *pgconn.PgError
	return errors.As(err, &refusal) && regexp.MustCompile("^(22023|28|3D|3F|42)").MatchString(refusal.Code)
}

// ---- a job's run ----

// interrupted is a reason to stop a handler that is not the job's fault.
type interrupted struct{ error }

var running sync.Map // the ids of jobs whose handlers have not returned

// work runs the handler, and leaves it behind if it goes on for two seconds after its context has ended.
func work(ctx context.Context, j job) object {
	if _, runs := running.LoadOrStore(j.ID, true); runs {
		return object{"outcome": "requeue", "delay": 5, "error": "an earlier attempt is still running"}
	}
	if j.Key == "" {
		j.Key = j.ID
	}
	limit := defaultTimeLimit
	if j.TimeLimit > 0 {
		limit = j.TimeLimit.duration()
	}
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("the time limit of %v was exceeded", limit))
	defer cancel()
	done := make(chan error, 2)
	defer context.AfterFunc(ctx, func() { time.Sleep(2 * time.Second); done <- context.Cause(ctx) })()
	go func() {
		err := attempt(ctx, j)
		running.Delete(j.ID)
		done <- err
	}()
	return outcome(<-done)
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

// ---- the loop ----

var (
	queues      = os.Args[1:]
	started     = time.Now()
	stopping, _ = signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	trouble     atomic.Value // why the last call failed, or ""
	turned      atomic.Int64 // the uptime at the loop's last round
)

// lease is a job that the worker holds until the server has recorded its outcome.
type lease struct {
	job
	stop   context.CancelCauseFunc // ends the handler's context
	expiry *time.Timer
	report atomic.Pointer[object] // "extend" while the handler runs, then its outcome
}

func (held *lease) set(report object) {
	report["id"], report["lease"] = held.ID, held.Lease
	held.report.Store(&report)
}

type loop struct {
	db                          connection
	overdue                     context.Context // ends STOP_TIMEOUT after SIGTERM
	held                        []*lease
	busy                        atomic.Bool   // the only slot is taken
	due                         chan struct{} // signals that the next call is due
	wake                        chan struct{} // asks the waker to end the present call
	ticks                       <-chan time.Time
	take, seen                  int64
	mustDeclare, repeat, pooled bool
	logged                      map[any]bool // the problems of queues, which every result repeats
}

// notify leaves a signal in a channel, unless one is there.
func notify(signals chan struct{}) {
	select {
	case signals <- struct{}{}:
	default:
	}
}

func (l *loop) hurry() { notify(l.due) }

// waker ends sleeping calls from a second connection. It ignores errors, because the loop asks again.
func waker(db connection, wake chan struct{}) {
	for range wake {
		_, _ = db.call("SELECT queen.worker_report($1, NULL, $2)", 0, object{"wake": true})
	}
}

func (l *loop) run() {
	for {
		turned.Store(int64(time.Since(started)))
		select {
		case <-l.due: // this call meets the demand
		default:
		}
		state := l.state()
		rest, err := l.round(state)
		if err != nil {
			l.failed(err)
			rest = 500 * time.Millisecond
		}
		if state == "stopped" {
			return
		}
		select {
		case <-l.due:
		case <-time.After(rest):
		}
	}
}

func (l *loop) state() string {
	if stopping.Err() == nil {
		return "working"
	} else if len(l.held) > 0 || l.busy.Load() {
		return "stopping"
	}
	return "stopped"
}

func (l *loop) failed(err error) {
	if isRefusal(err) && !l.repeat { // a worker that has once worked keeps trying
		log.Fatal("cannot start: ", err)
	}
	if trouble.Swap(err.Error()) != err.Error() {
		go log.Print(err) // a blocked log must not hold up the loop
	}
}

func (l *loop) declare() error {
	var sources []object
	for _, queue := range queues {
		sources = append(sources, object{"queue": queue})
	}
	host, _ := os.Hostname()
	r, err := l.db.call("SELECT queen.worker_declare($1, $3, $2)", 0,
		object{"repeat": l.repeat, "uptime": time.Since(started).Seconds()},
		encode(object{"name": "worker", "host": host, "pid": os.Getpid(), "library": "go", "version": "1", "slots": 1,
			"sources": sources}))
	if err == nil {
		l.mustDeclare, l.repeat = false, l.repeat || r.Done
		l.absorb(r, time.Now())
	}
	return err
}

// round makes one call, which states all that the worker holds. It returns how long the loop may rest.
func (l *loop) round(state string) (rest time.Duration, err error) {
	if l.mustDeclare {
		if err = l.declare(); err != nil {
			return 0, err
		}
	}
	slots, timeout, reports := 1, 30*time.Second, []object{}
	if l.busy.Load() {
		slots = 0
	}
	for _, held := range l.held {
		timeout, reports = 5*time.Second, append(reports, *held.report.Load())
	}
	l.take++
	var r result
	sentAt, answered := time.Now(), make(chan struct{})
	go func() {
		r, err = l.db.call("CALL queen.worker_wait($1, $3, slots => $4, reports => $5, timeout => $6, options => $2)",
			timeout, object{"take": l.take, "seen": l.seen, "state": state}, queues, slots, encode(reports), timeout.String())
		close(answered)
	}()
	if l.await(answered); err != nil {
		return 0, err
	}
	l.seen, l.mustDeclare = l.take, r.Declare
	l.absorb(r, sentAt)
	return r.Again.duration(), nil
}

// await wakes the call once the next one is due, and again every 5 s. Behind a pooler, those wakes show that it lives.
func (l *loop) await(answered chan struct{}) {
	for isDue := false; ; {
		select {
		case <-l.due:
			isDue = true
		case <-l.ticks:
		case <-answered:
			if isDue {
				l.hurry() // the loop must not rest
			}
			return
		}
		if isDue || l.pooled {
			notify(l.wake)
		}
	}
}

func (l *loop) absorb(r result, sentAt time.Time) {
	trouble.Store("")
	l.pooled = r.Pooled
	for _, problem := range r.Problems {
		if !l.logged[problem] {
			l.logged[problem] = true
			go log.Printf("queue %q: %q", problem.Queue, problem.Error)
		}
	}
	for i := len(r.Answers) - 1; i >= 0; i-- {
		answer, held := r.Answers[i], l.held[i]
		if answer.LeaseTime > 0 {
			held.expiry.Reset(answer.LeaseTime.duration() - time.Since(sentAt))
		}
		if answer.Status == "held" || answer.Status == "locked" {
			continue
		}
		if reason, _ := (*held.report.Load())["error"].(string); answer.Status != "done" || reason+answer.Error != "" {
			go log.Printf("%s, attempt %d: %s %q", held.ID, held.Attempt, answer.Status, strings.TrimSpace(reason+" "+answer.Error))
		}
		held.expiry.Stop()
		held.stop(interrupted{errors.New("the job is no longer this worker's")})
		l.held = slices.Delete(l.held, i, i+1)
	}
	for _, j := range r.Deliveries {
		l.start(j, j.LeaseTime.duration()-time.Since(sentAt))
	}
}

func (l *loop) start(j job, leaseTime time.Duration) {
	ctx, stop := context.WithCancelCause(l.overdue)
	held := &lease{job: j, stop: stop}
	held.expiry = time.AfterFunc(leaseTime, func() { stop(interrupted{errors.New("the lease has expired")}) })
	held.set(object{"outcome": "extend"})
	l.held = append(l.held, held)
	if stopping.Err() != nil || leaseTime <= 0 {
		l.finish(held, object{"outcome": "requeue"})
		return
	}
	l.busy.Store(true)
	go func() { l.finish(held, work(ctx, j)) }()
}

func (l *loop) finish(held *lease, outcome object) {
	held.set(outcome)
	l.busy.Store(false)
	l.hurry()
}

// health answers /live and /ready for an orchestrator.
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
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		log.Fatal(err)
	}
	overdue, giveUp := context.WithCancelCause(context.Background())
	l := loop{db: connection{config: config, worker: fmt.Sprintf("%x", id)}, overdue: overdue, mustDeclare: true,
		due: make(chan struct{}, 1), wake: make(chan struct{}, 1), ticks: time.Tick(5 * time.Second), logged: map[any]bool{}}
	context.AfterFunc(stopping, func() {
		l.hurry()
		time.Sleep(stopTimeout)
		giveUp(interrupted{errors.New("the worker had to stop")})
		time.Sleep(5 * time.Second) // the server does not answer; the job comes back when its lease ends
		os.Exit(0)
	})
	go waker(l.db, l.wake)
	l.run()
}
