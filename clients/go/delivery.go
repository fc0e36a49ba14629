package queen

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Delivery is what a [Job] and an [Event] have in common, and what [Middleware] sees of them.
type Delivery struct {
	ID    string
	Queue string
	// Attempt counts from 1. IsLast means that none follows, unless the job saves a step.
	Attempt int
	IsLast  bool
	// IdempotencyKey is the same in each attempt, also after a dead letter's retry. Pass it to other services.
	IdempotencyKey string
	// Headers have their numbers as [encoding/json.Number].
	Headers map[string]any

	// Only a job has these.
	Type       string
	Key        string
	Priority   Priority
	EnqueuedAt time.Time

	// Only an event has these.
	Group     string
	Partition string
	Offset    int64

	// These are nil if a test has made the value by hand.
	lease *lease
	steps *steps
}

// Job is what the handler of a [Task] gets.
type Job[A any] struct {
	Delivery
	Args A
}

// Event is what the handler of a [Log] gets.
type Event[M any] struct {
	Delivery
	Message M
}

// Progress tells the web UI and [Task.Get] how far the job is; total may be 0. It only takes a note, which a heartbeat
// sends a second later, so it fits in a tight loop.
func (j Job[A]) Progress(done, total int64, text string) {
	if j.lease == nil {
		return
	}
	if len(text) > 200 || strings.Contains(text, "\x00") {
		text = strings.ReplaceAll(fmt.Sprintf("%.200s", text), "\x00", "\uFFFD")
	}
	j.lease.noteProgress(Progress{float64(done), float64(total), text})
}

// SetResult stores value as JSON when the job completes. The jobs that wait for this one get it, and so does
// [Task.Get] if the queue has the option keep_finished.
func (j Job[A]) SetResult(value any) error {
	if j.lease == nil {
		return nil
	}
	result, err := encodeJSON(j.steps.codec, value)
	// A larger one could fail the statement, and with it the reports on other jobs.
	if err == nil && len(result) > 128<<20 {
		err = errors.New("it is larger than 128 MB")
	}
	if err != nil {
		return fmt.Errorf("queen: could not store the result: %w", err)
	}
	j.lease.mu.Lock()
	defer j.lease.mu.Unlock()
	j.lease.result = result
	return nil
}

// StepKey is like IdempotencyKey, but differs for each step. It equals queen.step_key.
func (j Job[A]) StepKey(step string) string {
	key, _ := hex.DecodeString(strings.ReplaceAll(j.IdempotencyKey, "-", ""))
	sum := sha256.Sum256(append(key, step...))
	sum[6], sum[8] = sum[6]&0x0f|0x80, sum[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", sum[:4], sum[4:6], sum[6:8], sum[8:10], sum[10:16])
}

// Complete completes the job in a transaction of your own, as [Task.WorkTx] does in one of pgx. From then on, only
// that commit completes it. After an error, the transaction must roll back.
func (j Job[A]) Complete(ctx context.Context, tx DB) error {
	if j.lease == nil {
		return nil
	}
	if isPool(tx) {
		return j.steps.refuse(failf("Complete needs the transaction that has the job's writes, not a pool"))
	}
	if err := j.steps.checkCompletion(ctx); err != nil {
		return err
	}
	if b := branchOf(ctx); b != nil && b.transaction != "" {
		if _, isOwn := tx.(*guardedTx); isOwn {
			return nil // WorkTx will do it.
		}
		return j.steps.refuse(failf("WorkTx completes the job in its own transaction; to use another, call Work instead"))
	}
	return j.lease.complete(ctx, tx)
}

// Ack acknowledges the event in a transaction of your own, as [Log.ConsumeTx] does in one of pgx. From then on, only
// that commit completes it. After an error, the transaction must roll back.
func (e Event[M]) Ack(ctx context.Context, tx DB) error {
	if e.lease == nil {
		return nil
	}
	if isPool(tx) {
		return errors.New("queen: Ack needs the transaction that has the event's writes, not a pool")
	}
	e.lease.mu.Lock()
	e.lease.commits.doubtful = &e.Offset
	e.lease.mu.Unlock()
	return e.lease.ack(ctx, tx, e.Offset)
}
