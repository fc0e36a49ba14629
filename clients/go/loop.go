package queen

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	answerDeadline = 30 * time.Second // How long a statement may be silent, beyond its timeout.
	wakeInterval   = 5 * time.Second  // A wake may not reach its call, so it is repeated.
	stopAllowance  = 3 * time.Second  // The time for recording the last outcomes.
	maxSlots       = 10_000           // The most that one call may offer.
	maxEvents      = 10_000           // More in one call gain nothing, and delay heartbeats.
	maxReportBytes = 8 << 20          // Further outcomes go with the next call.
	never          = 24 * time.Hour
)

// loop makes one call after another. Each states all that the worker holds, and returns its next deliveries; see
// docs/reference/writing-a-worker.md. One goroutine owns its fields, and the others reach them with post.
type loop struct {
	*host
	sources        map[sourceName]*source
	queues, groups texts
	id             string
	declaration    string
	options        waitOptions
	main, second   *link
	status         atomic.Pointer[status]
	logged         map[problem]bool

	// ctx ends when the loop gives up, or has returned.
	ctx    context.Context
	giveUp context.CancelFunc
	// handlers is the parent of their contexts.
	handlers     context.Context
	interruptAll context.CancelCauseFunc

	events chan func()
	wakes  chan struct{}
	timer  *time.Timer
	dueAt  time.Time // When the next call is due.

	held     []*holding
	running  map[string]*lease // By job or partition, for as long as a handler may be at work.
	occupied int
	load     map[*source]int
	// more means that messages may be waiting for a slot, and hasFreedSlot that the last call has not offered one.
	more, hasFreedSlot bool

	isStarted, isGreeted, isDeclared, mustDeclare, isLeaving bool
	startedAt, declaredAt, vouchAt, refusedAt                time.Time
	trouble                                                  string
}

// status is what health checks see.
type status struct {
	obstacle     error
	lateAt       time.Time
	needsRestart bool
}

func (w *Worker) newLoop(ctx context.Context) (*loop, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.pool == nil:
		return nil, errors.New("the worker has no pool")
	case w.loop.Load() != nil:
		return nil, errors.New("the worker is running already")
	}
	config := w.pool.Config()
	declaration, err := w.declaration(config.ConnConfig.RuntimeParams["application_name"])
	pace, paceErr := w.pace()
	if err := errors.Join(w.check(), err, paceErr); err != nil {
		return nil, err
	}

	id := make([]byte, 16)
	rand.Read(id)
	l := &loop{
		host: &host{Worker: w}, sources: map[sourceName]*source{}, id: hex.EncodeToString(id), declaration: declaration,
		queues: texts{}, groups: texts{}, options: waitOptions{BareType: true, PaceMS: pace.Milliseconds(), Burst: w.config.Burst},
		logged: map[problem]bool{}, running: map[string]*lease{}, load: map[*source]int{},
		events: make(chan func(), 1024), wakes: make(chan struct{}, 1), timer: time.NewTimer(never),
		mustDeclare: true, startedAt: time.Now(),
	}
	for _, s := range w.sources {
		l.sources[s.sourceName] = s
		l.queues, l.groups = append(l.queues, text(s.Queue)), append(l.groups, text(s.Group))
		if s.Group != "" {
			l.options.MaxMessages = maxEvents
		}
	}
	model := link{config: config, onNotice: func(_ *pgconn.PgConn, notice *pgconn.Notice) {
		if strings.HasPrefix(notice.Code, "01") {
			l.log.Warn(notice.Message)
		}
	}}
	l.main, l.second, l.db = new(model), new(model), newLinkPool(model)
	l.hurrySoon = func() { l.post(func() { l.hurry(0) }) }
	l.ctx, l.giveUp = context.WithCancel(context.WithoutCancel(ctx))
	l.handlers, l.interruptAll = context.WithCancelCause(l.ctx)
	l.status.Store(&status{obstacle: errors.New("the worker is starting")})
	w.loop.Store(l)
	return l, nil
}

func (l *loop) run(ctx context.Context) error {
	background := newBackgroundLog(l.config.Logger.Handler())
	defer background.close()
	l.log = slog.New(background)
	var waker sync.WaitGroup
	waker.Go(l.sendWakes)
	defer func() {
		l.interruptAll(ErrStopped)
		l.giveUp()
		waker.Wait()
		l.main.close()
		l.db.(*linkPool).close()
	}()
	defer context.AfterFunc(ctx, func() { l.post(l.stop) })()
	if ctx.Err() != nil {
		return nil
	}

	for l.ctx.Err() == nil {
		err := l.round()
		_, isOutdated := errors.AsType[outdatedError](err)
		if err != nil && !l.isStarted && !l.isLeaving && (!isOutdated || l.config.Burst) {
			return err
		}
		l.isStarted = true
		if l.options.State == "stopped" || err != nil && l.state() == "stopped" {
			break
		}
		if err != nil {
			l.noteFailure(err, isOutdated)
			l.hurry(0)
			l.serve(l.ctx.Done(), time.Now().Add(500*time.Millisecond))
		}
	}
	if l.dropForgotten(); len(l.held) > 0 {
		return fmt.Errorf("the database has not confirmed the outcomes of %d deliveries, which may run again", len(l.held))
	}
	return nil
}

func (l *loop) state() string {
	if !l.stopping.Load() {
		return "working"
	}
	if l.isLeaving && l.occupied == 0 && !slices.ContainsFunc(l.held, func(h *holding) bool { return !h.isForgotten }) {
		return "stopped"
	}
	return "stopping"
}

// round makes one call, and rests after it.
func (l *loop) round() error {
	if !l.isGreeted {
		if err := l.call(0, l.greet); err != nil {
			return err
		}
		l.isGreeted = true
	}
	if l.mustDeclare && !l.stopping.Load() && time.Since(l.declaredAt) >= time.Second {
		if err := l.declare(); isOutage(err) || err != nil && !l.isStarted {
			return err
		} else if err != nil {
			l.logProblem("the queues could not be declared", problem{SQLState: sqlState(err), Message: err.Error()})
		}
	}
	if !l.isStarted {
		l.isStarted = true
		l.log.Info("the worker has started", "queues", len(l.queues), "slots", l.config.Slots)
	}
	l.setStatus(status{obstacle: l.lastingObstacle()})

	sentAt, wasIdle := time.Now(), l.occupied == 0
	l.dueAt = sentAt.Add(never)
	listed, reports := l.reports()
	slots := l.offer()
	l.options.Take++
	l.options.State = l.state()
	timeout := 30 * time.Second
	if l.trouble != "" {
		timeout = 0 // The worker is ready again only once it has an answer.
	} else if len(listed) > 0 {
		timeout = 5 * time.Second
	}
	l.limitFarewell()
	if l.mustDeclare && !l.stopping.Load() {
		l.hurry(time.Second)
	}
	// The server takes a long silence behind a pooler for a death, and a second session shows that the pooler lives.
	// A wake gets one only while the call sleeps, which in a stream of jobs is never for much longer than the pace.
	var vouch *time.Timer
	if l.main.isPooled {
		vouch = time.AfterFunc(max(time.Until(l.vouchAt), 10*time.Millisecond), l.wake)
	}

	var result waitResult
	options := l.options
	err := l.call(timeout, func(ctx context.Context) error {
		if err := l.main.open(ctx); err != nil {
			return err
		}
		options.BackendPID = l.main.conn.PgConn().PID()
		return queryJSON(ctx, l.main, &result, waitSQL,
			l.id, l.queues, l.groups, slots, reportsJSON(reports), cmp.Or(interval(timeout), "0"), mustJSON(options))
	})
	if vouch != nil && !vouch.Stop() {
		// The wake may have just missed its call, so a new worker soon tries again.
		l.vouchAt = time.Now().Add(min(time.Since(l.startedAt), wakeInterval))
	}
	if err == nil && len(result.Answers) != len(listed) {
		err = fmt.Errorf("the server has answered %d of %d reports", len(result.Answers), len(listed))
	}
	if err != nil {
		return err
	}
	l.absorb(result, listed, reports, sentAt)
	if result.Drained && wasIdle {
		l.stop()
	} else if result.Drained {
		// Such a call does not sleep, although the handler of a cancelled job may still run.
		result.AgainMS = 1000
	}
	if options.State != "stopped" {
		l.rest(result.AgainMS.duration())
	}
	return nil
}

// offer returns the free slots, and puts those of single queues into the options.
func (l *loop) offer() int {
	l.options.Limits = nil
	free := min(l.config.Slots-l.occupied, maxSlots)
	l.more, l.hasFreedSlot = free <= 0, false
	if l.stopping.Load() || len(l.sources) == 0 {
		return 0
	}
	for _, s := range l.Worker.sources {
		own := limit{sourceName: s.sourceName}
		most := l.config.Queues[s.Queue].Slots
		// More would only wait for a connection, and keep other queues from their slots and other workers from the jobs.
		if at := s.crowded.Load(); !s.hasPlainHandler || at != nil && time.Since(*at) < time.Minute {
			most = min(cmp.Or(most, l.config.Slots), 2*cap(l.transactions))
		}
		if most > 0 {
			own.Slots = new(min(max(most-l.load[s], 0), maxSlots))
			l.more = l.more || *own.Slots == 0
		}
		if s.Group != "" {
			own.BatchSize = s.batchSize.Load()
		}
		if own.Slots != nil || own.BatchSize > 1 {
			l.options.Limits = append(l.options.Limits, own)
		}
	}
	return free
}

// absorb acts on the result of a call.
func (l *loop) absorb(result waitResult, listed []*holding, reports []report, sentAt time.Time) {
	if l.trouble != "" {
		l.log.Info("the database answers again")
	}
	l.trouble, l.refusedAt = "", time.Time{}
	l.setStatus(status{})
	l.options.Seen = l.options.Take
	l.mustDeclare = l.mustDeclare || result.Declare
	l.main.isPooled = l.main.isPooled || result.Pooled
	l.more = result.More

	for i, h := range listed {
		l.noteAnswer(h, reports[i], result.Answers[i], sentAt)
	}
	for i := range result.Deliveries {
		l.accept(&result.Deliveries[i], sentAt)
	}
	for _, p := range result.Problems {
		// A declaration creates a missing group, or logs why it cannot.
		if p.SQLState != "42704" {
			l.logProblem("a queue is skipped", p)
		}
	}
	if l.hasFreedSlot {
		l.noteRoom()
	}
}

// call runs statements on the main connection, and serves the handlers meanwhile. If they may sleep for timeout, it
// wakes them once the next call is due.
func (l *loop) call(timeout time.Duration, statements func(context.Context) error) (err error) {
	current := *l.status.Load()
	current.lateAt = time.Now().Add(timeout + 10*time.Second)
	l.setStatus(current)
	ctx, cancel := context.WithTimeout(l.ctx, timeout+answerDeadline)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		// The pool's hooks are the application's code.
		err = safely(func() error { return statements(ctx) })
	}()

	// A call that is likely to find messages gets a moment to end without a wake.
	wakeAt := time.Now().Add(never)
	if timeout > 0 && l.options.State != "stopped" {
		wakeAt = time.Now().Add(time.Millisecond)
	}
	for l.serve(done, wakeAt) {
		l.wake()
		wakeAt = time.Now().Add(wakeInterval)
	}
	return err
}

func (l *loop) wake() {
	select {
	case l.wakes <- struct{}{}:
	default:
	}
}

// sendWakes ends calls that sleep, by way of the second connection.
func (l *loop) sendWakes() {
	defer l.second.close()
	for {
		select {
		case <-l.ctx.Done():
			return
		case <-l.wakes:
		}
		// An idle connection may have broken unnoticed.
		for range 2 {
			ctx, cancel := context.WithTimeout(l.ctx, answerDeadline)
			_, err := queryText(ctx, l.second, `SELECT queen.worker_report($1::uuid, NULL, '{"wake": true}')::text`, l.id)
			cancel()
			if !isOutage(err) {
				break
			}
		}
	}
}

func (l *loop) rest(longest time.Duration) {
	if l.state() == "stopped" {
		longest = 0
	}
	l.hurry(longest)
	l.serve(l.ctx.Done(), time.Time{})
}

// serve runs what other goroutines post. It returns false when done is closed, and true when the next call is due, but
// not before notBefore.
func (l *loop) serve(done <-chan struct{}, notBefore time.Time) bool {
	for {
		l.timer.Reset(max(time.Until(l.dueAt), time.Until(notBefore)))
		select {
		case <-done:
			return false
		case event := <-l.events:
			event()
		case <-l.timer.C:
			for range len(l.events) {
				(<-l.events)()
			}
			return true
		}
	}
}

// post makes the loop's goroutine run event, unless the loop has ended.
func (l *loop) post(event func()) {
	select {
	case l.events <- event:
	case <-l.ctx.Done():
	}
}

// hurry makes the next call due in this time at the latest.
func (l *loop) hurry(delay time.Duration) {
	if at := time.Now().Add(delay); at.Before(l.dueAt) {
		l.dueAt = at
	}
}

func (l *loop) quiet() {
	l.stopping.Store(true)
	for _, h := range l.held {
		if h.mustAsk != "" {
			l.finish(h, report{Outcome: "requeue"})
		}
	}
	l.hurry(0)
}

func (l *loop) stop() {
	if l.isLeaving {
		return
	}
	l.isLeaving = true
	l.quiet()
	timeout := max(l.config.StopTimeout, 0)
	if l.occupied > 0 {
		l.log.Info("the worker stops when its handlers have ended", "handlers", l.occupied, "timeout", timeout)
	}
	l.after(timeout, func() {
		l.interruptAll(ErrStopped)
		l.after(grace+stopAllowance, l.giveUp)
	})
	l.limitFarewell()
	if !l.isGreeted {
		l.giveUp()
	}
}

// limitFarewell keeps a call that hangs from using up the stop timeout when nothing depends on it.
func (l *loop) limitFarewell() {
	if l.state() == "stopped" {
		l.after(stopAllowance, l.giveUp)
	}
}

func (l *loop) after(delay time.Duration, event func()) {
	timer := time.AfterFunc(delay, func() { l.post(event) })
	context.AfterFunc(l.ctx, func() { timer.Stop() })
}

func (l *loop) noteFailure(err error, isOutdated bool) {
	if message := err.Error(); message != l.trouble && l.ctx.Err() == nil {
		l.trouble = message
		l.log.Warn("the database cannot be used; trying again", "error", err)
	}
	// A pooler has one SQLSTATE for everything.
	if !strings.HasPrefix(sqlState(err), "28") && !strings.Contains(l.trouble, "authentication failed") {
		l.refusedAt = time.Time{}
	} else {
		l.refusedAt = cmp.Or(l.refusedAt, time.Now())
	}
	obstacle := l.lastingObstacle()
	if isOutdated {
		obstacle = err
	}
	l.setStatus(status{obstacle: obstacle})
}

// lastingObstacle quotes no error, which may name hosts or roles.
func (l *loop) lastingObstacle() error {
	if l.trouble == "" {
		return nil
	}
	return errors.New("the database cannot be used; see the worker's log")
}

func (l *loop) setStatus(s status) {
	// Only a restart brings a new password. That would lose outcomes, so leases get as long as they last by default.
	patience := time.Minute
	if len(l.held) > 0 {
		patience = 5 * time.Minute
	}
	s.needsRestart = !l.refusedAt.IsZero() && time.Since(l.refusedAt) > patience
	l.status.Store(&s)
}
