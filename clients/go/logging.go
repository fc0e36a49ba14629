package queen

import (
	"context"
	"log/slog"
	"strings"
	"time"
)

type deliveryKey struct{}

// Logger returns the worker's logger with the queue, id, attempt and trace of the handler that has got ctx. Outside a
// handler, it returns slog.Default().
func Logger(ctx context.Context) *slog.Logger {
	delivery, ok := ctx.Value(deliveryKey{}).(*Delivery)
	if !ok {
		return slog.Default()
	}
	return delivery.lease.host.config.Logger.With(delivery.attrs()...)
}

func (d *Delivery) attrs() []any {
	attrs := []any{"queue", d.Queue, "id", d.ID, "attempt", d.Attempt}
	if d.Type != "" {
		attrs = append(attrs, "type", d.Type)
	}
	if d.Group != "" {
		attrs = append(attrs, "group", d.Group, "partition", d.Partition, "offset", d.Offset)
	}
	parent, _ := d.Headers["traceparent"].(string)
	if parts := strings.Split(parent, "-"); len(parts) == 4 {
		attrs = append(attrs, "trace_id", parts[1])
	}
	return attrs
}

// backgroundLog writes the worker's own records in a goroutine, so that a log that blocks holds up no heartbeat or
// outcome. It drops those for which it has no room. Nothing calls With on it.
type backgroundLog struct {
	slog.Handler
	records chan slog.Record
	closing chan struct{}
	closed  chan struct{}
}

func newBackgroundLog(handler slog.Handler) *backgroundLog {
	b := &backgroundLog{handler, make(chan slog.Record, 4096), make(chan struct{}), make(chan struct{})}
	go func() {
		defer close(b.closed)
		for {
			select {
			case record := <-b.records:
				_ = handler.Handle(context.Background(), record)
			case <-b.closing:
				if len(b.records) == 0 {
					return
				}
			}
		}
	}()
	return b
}

func (b *backgroundLog) Handle(_ context.Context, record slog.Record) error {
	select {
	case b.records <- record.Clone():
	default:
	}
	return nil
}

func (b *backgroundLog) close() {
	close(b.closing)
	select {
	case <-b.closed:
	case <-time.After(time.Second):
	}
}

// logProblem logs why a queue is skipped or not declared, unless the log has that already.
func (l *loop) logProblem(message string, p problem) {
	if l.logged[p] {
		return
	}
	if len(l.logged) > 1000 {
		clear(l.logged)
	}
	l.logged[p] = true
	attrs := []any{"queue", p.Queue, "error", p.err()}
	if p.Rule != "" {
		attrs = append(attrs, "rule", p.Rule)
	}
	l.log.Warn(message, attrs...)
}

// logOutcome logs what the handler has done.
func (l *loop) logOutcome(d *lease, outcome report) {
	switch outcome.Outcome {
	case "retry":
		l.log.Warn("an attempt has failed", d.attrs("error", outcome.Error)...)
	case "postpone":
		// Only a job of an unknown type is postponed without having come to a handler.
		if d.current.Load() == nil {
			l.logProblem("jobs are postponed", problem{sourceName: d.sourceName, SQLState: "42883", Message: outcome.Error})
		}
	case "fail":
		l.log.Error("a message has failed for good", d.attrs("error", outcome.Error)...)
	}
}

// logAnswer logs where the server has decided otherwise.
func (l *loop) logAnswer(h *holding, a answer) {
	switch outcome := h.outcome.Outcome; {
	case a.Error != "":
		l.log.Warn("the server has not accepted an outcome as it was", h.attrs("status", a.Status, "error", a.Error)...)
	case a.Status == "dead" && outcome != "fail":
		l.log.Error("a message has no attempt left, and is a dead letter", h.attrs()...)
	// A repeated report has the same answer.
	case a.Status == "lost" && outcome != "requeue" && !h.mayBeCompleted.Load() && h.reported == 1:
		l.log.Warn("a message was no longer this worker's when its outcome was recorded, and may run again", h.attrs()...)
	}
}
