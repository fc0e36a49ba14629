package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	grace        = time.Second     // How long an interrupted handler is waited for. Go has no way to kill it.
	straggling   = 5 * time.Minute // How long one that goes on keeps the next attempt from starting beside it.
	turn         = time.Second     // After this time with one partition, others get their turn.
	maxBatchSize = 1000
)

// host is what handlers need of a running worker, or of a test.
type host struct {
	*Worker
	db        DB // For the statements of steps.
	log       *slog.Logger
	stopping  atomic.Bool
	hurrySoon func()
	test      *testRun
}

// lease runs the handler of a job, or of consecutive events of a partition.
type lease struct {
	*taken
	host      *host
	source    *source
	ctx       context.Context
	interrupt context.CancelCauseFunc
	// idle ends when no handler of this lease, or of one before it, is at work.
	idle    context.Context
	setIdle context.CancelFunc
	// onIgnored frees the slot of a handler that keeps its partition.
	onIgnored func()
	// mayBeCompleted means that the handler has ended the lease in a transaction, which may or may not commit.
	mayBeCompleted atomic.Bool
	current        atomic.Pointer[Delivery]

	mu         sync.Mutex
	commits    commits
	result     string
	done       int // How many events are completed.
	recorded   int // How many of them the server knows of.
	recordedAt time.Time
	progress   Progress
	due        string // The progress that heartbeats carry until one is answered.
	hasTimer   bool
}

func newLease(ctx context.Context, h *host, s *source, t *taken) *lease {
	d := &lease{taken: t, host: h, source: s, recordedAt: time.Now()}
	d.ctx, d.interrupt = context.WithCancelCause(ctx)
	d.idle, d.setIdle = context.WithCancel(context.Background())
	return d
}

func (d *lease) attrs(more ...any) []any {
	delivery := cmp.Or(d.current.Load(), &Delivery{Queue: d.Queue, ID: d.ID, Group: d.Group, Partition: d.Partition})
	return append(delivery.attrs(), more...)
}

// runAfter gives the delivery back if the handler of its previous one goes on.
func (d *lease) runAfter(previous *lease) report {
	if previous != nil && !closedWithin(previous.idle.Done(), grace) {
		context.AfterFunc(previous.idle, d.setIdle)
		return report{Outcome: "requeue", Delay: new(5.0), Error: "its previous attempt is still running"}
	}
	if d.Group != "" {
		return d.runEvents()
	}
	return d.runJob()
}

func closedWithin(done <-chan struct{}, patience time.Duration) bool {
	select {
	case <-done:
		return true
	case <-time.After(patience):
		return false
	}
}

// headersOf parses a string of JSON. Headers that are nested too deeply for the parser count as none.
func headersOf(stored string) (headers map[string]any) {
	_ = unmarshal([]byte(stored), &headers)
	return headers
}

func (d *lease) runJob() report {
	delivery := &Delivery{
		ID: d.ID, Queue: d.Queue, Type: d.Type, Attempt: d.Attempt, IsLast: d.IsLast, Priority: d.Priority,
		IdempotencyKey: cmp.Or(d.IdempotencyKey, d.ID), EnqueuedAt: time.UnixMicro(d.EnqueuedAt), lease: d,
	}
	if len(d.Headers) > 0 {
		var stored string
		_ = json.Unmarshal(d.Headers, &stored)
		delivery.Headers = headersOf(stored)
		delivery.Type, _ = delivery.Headers["queen_type"].(string)
		delivery.Key, _ = delivery.Headers["queen_key"].(string)
	} else if d.Type != "" {
		delivery.Headers = map[string]any{"queen_type": d.Type}
	}
	h, ok := d.source.handlers[delivery.Type]
	if !ok {
		d.setIdle()
		// A worker of a newer release may know it.
		return outcomeFor(Postpone(10*time.Second, fmt.Errorf("the worker has no handler for the type %q", delivery.Type)))
	}

	startedAt := time.Now()
	outcome, isIdle := d.attempt(h, delivery, content{d.Message, d.Payload})
	if isIdle {
		d.setIdle()
	}
	outcome.RanUS = time.Since(startedAt).Microseconds()
	if outcome.Outcome == "complete" {
		d.mu.Lock()
		defer d.mu.Unlock()
		outcome.Result = d.result
	}
	return outcome
}

func at[T any](list []T, i int) (value T) {
	if i < len(list) {
		value = list[i]
	}
	return value
}

// runEvents returns the outcome of the first event that it does not complete, or of the last one.
func (d *lease) runEvents() (outcome report) {
	var headers []string
	_ = json.Unmarshal(d.Headers, &headers)
	isIdle := true
	defer func() {
		if isIdle {
			d.setIdle()
		}
	}()

	turnEndsAt := time.Now().Add(turn)
	for i, id := range d.IDs {
		if d.ctx.Err() != nil || d.host.stopping.Load() {
			return report{Outcome: "requeue"}
		}
		if i > 0 && time.Now().After(turnEndsAt) {
			d.source.batchSize.Store(int64(i))
			return report{Outcome: "requeue"}
		}
		delivery := &Delivery{
			ID: id, Queue: d.Queue, Group: d.Group, Partition: d.Partition, Offset: d.Offset + int64(i), Attempt: 1,
			IdempotencyKey: cmp.Or(at(d.IdempotencyKeys, i), id), Headers: headersOf(at(headers, i)), lease: d,
		}
		// The attempts of a delivery are those of its first event.
		if i == 0 {
			delivery.Attempt, delivery.IsLast = d.Attempt, d.IsLast
		}
		outcome, isIdle = d.attempt(d.source.handlers[""], delivery, content{at(d.Messages, i), at(d.Payloads, i)})
		if outcome.Outcome != "complete" {
			return outcome
		}
		d.mu.Lock()
		d.done++
		d.mu.Unlock()
	}
	d.source.batchSize.Store(min(max(d.source.batchSize.Load(), 2*int64(len(d.IDs))), maxBatchSize))
	return outcome
}

// start runs work in a goroutine, and sends its error even if it panics or calls runtime.Goexit.
func start(work func() error) <-chan error {
	ended := make(chan error, 1)
	go func() {
		err := errGoexit
		defer func() { ended <- err }()
		err = safely(work)
	}()
	return ended
}

// attempt calls the handler once, within its time limit. It returns false if it has abandoned that call.
func (d *lease) attempt(h handler, delivery *Delivery, stored content) (outcome report, isIdle bool) {
	// The wait for a connection costs neither time nor an attempt.
	release := func() {}
	if h.hasTransaction {
		var err error
		if release, err = d.admit(d.ctx, d.source.hasPlainHandler); err != nil || d.host.stopping.Load() {
			release()
			return report{Outcome: "requeue"}, true
		}
	}
	ctx := d.ctx
	if limit := cmp.Or(h.timeLimit, d.TimeLimitMS.duration()); limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, ErrTimeLimit)
		defer cancel()
	}
	ctx = context.WithValue(ctx, deliveryKey{}, delivery)
	var s *steps
	if d.Group == "" {
		s = newSteps(ctx, d, h.codec)
		ctx, delivery.steps = s.root.into(ctx), s
	}
	// The loop logs this copy, since the handler may change its headers meanwhile.
	logged := *delivery
	logged.Headers = maps.Clone(logged.Headers)
	d.current.Store(&logged)

	next := func(ctx context.Context) error {
		err := safely(func() error { return h.call(ctx, *delivery, stored) })
		if s != nil {
			// The handler may only have got ErrWaiting for the error that fails its attempt.
			err = cmp.Or(s.exitError(), err)
		}
		return err
	}
	for _, middleware := range slices.Backward(d.host.config.Middleware) {
		inner := next
		next = func(ctx context.Context) error { return middleware(ctx, *delivery, inner) }
	}
	ended := start(func() error {
		defer release()
		return next(ctx)
	})
	var err error
	select {
	case err = <-ended:
	case <-ctx.Done():
		return outcomeOfInterruption(ctx), d.awaitInterrupted(ctx, ended)
	}

	switch {
	case ctx.Err() != nil:
		// A handler that returns after its context has ended may have done only a part of its work.
		return outcomeOfInterruption(ctx), true
	case s != nil:
		// This runs the application's code too: its codec, and the methods of its errors.
		if err = safely(func() error { outcome = s.conclude(err); return nil }); err == nil {
			return outcome, true
		}
	case err == nil:
		err = d.checkAck(ctx, delivery.Offset)
	}
	return outcomeFor(err), true
}

// awaitInterrupted returns false if the handler ignores the end of its context, and is abandoned.
func (d *lease) awaitInterrupted(ctx context.Context, ended <-chan error) bool {
	select {
	case <-ended:
		return true
	case <-time.After(grace):
	}
	d.host.log.Warn("a handler ignores the end of its context; its slot is free", d.attrs("cause", context.Cause(ctx))...)
	if d.Group != "" && d.onIgnored != nil {
		// Another worker would overtake it, so it keeps its partition for as long as the lease lasts.
		d.onIgnored()
		select {
		case <-ended:
			return true
		case <-d.ctx.Done():
		}
	}
	go func() {
		defer d.setIdle()
		select {
		case <-ended:
		case <-time.After(straggling):
		}
	}()
	return false
}

func outcomeOfInterruption(ctx context.Context) report {
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, ErrTimeLimit):
		return report{Outcome: "retry", Error: "Timeout: " + cause.Error(), cause: cause}
	case errors.Is(cause, ErrLeaseLost):
		// It counts as an attempt, like any lease that runs out.
		return report{Outcome: "retry", Error: "Lost: " + cause.Error(), Delay: new(0.0), cause: cause}
	default:
		return report{Outcome: "interrupt", cause: cause}
	}
}

func outcomeFor(err error) report {
	if err == nil {
		return report{Outcome: "complete"}
	}
	choice := choiceIn(err)
	outcome := report{Outcome: choice.outcome, Error: describe(err), cause: err}
	if choice.delay != nil {
		outcome.Delay = new(max(*choice.delay, 0).Seconds())
	}
	return outcome
}

// addressed adds to an outcome what it is about.
func (d *lease) addressed(r report) report {
	d.mu.Lock()
	defer d.mu.Unlock()
	r.ID, r.Lease, r.Committed = d.ID, d.Lease, d.commits.json(d.ServerRun)
	if d.Group != "" {
		r.Offset = new(d.Offset + int64(min(d.done, len(d.IDs)-1)))
	}
	return r
}

// heartbeat has news only until the server has recorded them, since it applies such a heartbeat at once.
func (d *lease) heartbeat(start string) report {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := report{ID: d.ID, Lease: d.Lease, Outcome: "extend", Start: start, Progress: d.due}
	if d.Group != "" {
		r.Committed = d.commits.json(d.ServerRun)
	}
	// This completes the events that are done, so that a crash during a slow one does not repeat them.
	if d.done > d.recorded && d.done < len(d.IDs) && time.Since(d.recordedAt) > time.Second {
		r.Offset = new(d.Offset + int64(d.done))
	}
	return r
}

func (d *lease) noteHeld(sent report) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if sent.Offset != nil {
		d.recorded, d.recordedAt = int(*sent.Offset-d.Offset), time.Now()
	}
	if sent.Progress == d.due {
		d.due = ""
	}
}

// noteProgress waits a second for later values, so that a short job costs no heartbeat.
func (d *lease) noteProgress(progress Progress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if progress == d.progress || d.host.hurrySoon == nil {
		return
	}
	if d.progress = progress; d.hasTimer {
		return
	}
	d.hasTimer = true
	time.AfterFunc(time.Second, func() {
		d.mu.Lock()
		d.due, d.hasTimer = mustJSON(d.progress), false
		d.mu.Unlock()
		if d.ctx.Err() == nil {
			d.host.hurrySoon()
		}
	})
}
