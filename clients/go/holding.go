package queen

import (
	"context"
	"slices"
	"time"
)

// holding is what the loop knows of a delivery, from when it is taken until the server has answered its outcome.
type holding struct {
	*lease
	outcome  *report
	reported int    // How many calls have had the outcome.
	mustAsk  string // The heartbeat's field "start", for as long as the handler may not.
	hasSlot  bool
	// isGone means that the server no longer has the lease, since the handler has completed the message by itself.
	isGone      bool
	isForgotten bool
	usableUntil time.Time
	expiry      *time.Timer
}

func (l *loop) accept(t *taken, sentAt time.Time) {
	h := &holding{lease: newLease(l.handlers, l.host, l.sources[t.sourceName], t), hasSlot: true}
	l.held = append(l.held, h)
	l.occupied++
	l.load[h.source]++
	h.renew(t.LeaseMS, sentAt)
	switch {
	case l.stopping.Load():
		l.finish(h, report{Outcome: "requeue"})
	case t.AloneMS != nil:
		h.mustAsk = "alone"
		l.hurry(0)
	case time.Since(sentAt) > (t.LeaseMS - t.HeartbeatMS).duration():
		// The answer is so late that the lease may have run out.
		h.mustAsk = "now"
		l.hurry(0)
	default:
		l.begin(h)
	}
}

// renew leaves the handler a tenth of the lease to react to its end.
func (h *holding) renew(length millis, sentAt time.Time) {
	usable := time.Until(sentAt.Add(length.duration())) / 10 * 9
	if h.expiry != nil {
		h.expiry.Reset(usable)
	}
	h.usableUntil = time.Now().Add(usable)
}

// begin starts the handler, but not beside an earlier one of the same job or partition.
func (l *loop) begin(h *holding) {
	h.mustAsk = ""
	h.expiry = time.AfterFunc(time.Until(h.usableUntil), func() {
		if !h.mayBeCompleted.Load() {
			h.interrupt(ErrLeaseLost)
		}
	})
	key := h.ID
	if key == "" {
		key = h.Queue + "\x00" + h.Group + "\x00" + h.Partition
	}
	previous := l.running[key]
	l.running[key] = h.lease
	h.onIgnored = func() { l.post(func() { l.vacate(h) }) }

	go func() {
		outcome := h.runAfter(previous)
		release := func() {
			if l.running[key] == h.lease {
				delete(l.running, key)
			}
		}
		if h.idle.Err() == nil {
			context.AfterFunc(h.idle, func() { l.post(release) })
			release = func() {}
		}
		l.post(func() {
			release()
			l.finish(h, outcome)
		})
	}()
}

// finish keeps the outcome of a handler that has ended, is abandoned, or will not start.
func (l *loop) finish(h *holding, outcome report) {
	h.outcome, h.mustAsk = &outcome, ""
	h.interrupt(context.Canceled)
	if h.expiry != nil {
		h.expiry.Stop()
	}
	if outcome.Outcome == "waiting" {
		h.isForgotten = true
	}
	if !h.isForgotten {
		l.logOutcome(h.lease, outcome)
		l.hurry(h.ReportMS.duration())
	}
	l.vacate(h)
}

func (l *loop) vacate(h *holding) {
	if h.hasSlot {
		h.hasSlot, l.hasFreedSlot = false, true
		l.occupied--
		l.load[h.source]--
		l.noteRoom()
	}
	if l.stopping.Load() || l.config.Burst && l.occupied == 0 {
		l.hurry(0)
		l.limitFarewell()
	}
}

// noteRoom lets the handlers that end within a millisecond share the call that fills their slots.
func (l *loop) noteRoom() {
	if l.more {
		l.hurry(time.Duration(min(l.occupied, 1)) * time.Millisecond)
	}
}

func (l *loop) dropForgotten() {
	l.held = slices.DeleteFunc(l.held, func(h *holding) bool { return h.isForgotten })
}

// reports states each delivery by its outcome, or else by a heartbeat.
func (l *loop) reports() (listed []*holding, reports []report) {
	l.dropForgotten()
	listed, reports = make([]*holding, 0, len(l.held)), make([]report, 0, len(l.held))
	size := 0
	for _, h := range l.held {
		switch {
		case h.outcome != nil && size < maxReportBytes:
			size += len(h.outcome.Result) + len(h.outcome.Error)
			h.reported++
			listed, reports = append(listed, h), append(reports, h.addressed(*h.outcome))
			continue
		case h.outcome != nil:
			l.hurry(0)
		}
		if !h.isGone {
			listed, reports = append(listed, h), append(reports, h.heartbeat(h.mustAsk))
		}
	}
	return listed, reports
}

func (l *loop) noteAnswer(h *holding, sent report, a answer, sentAt time.Time) {
	switch {
	case a.Status == "locked":
	case a.Status == "held":
		h.noteHeld(sent)
		if a.LeaseMS > 0 && h.outcome == nil {
			h.renew(a.LeaseMS, sentAt)
		}
		if a.Start && h.mustAsk != "" {
			l.begin(h)
		}
	case sent.Outcome != "extend":
		h.isForgotten = true
		l.logAnswer(h, a)
	case h.outcome != nil || a.Status == "lost" && h.mayBeCompleted.Load():
		// Its outcome is still reported, so that the server can check that the handler's commit has lasted.
		h.isGone = true
	default:
		h.isForgotten = true
		if a.Status == "cancelled" {
			l.log.Info("a running job was cancelled", h.attrs()...)
			h.interrupt(ErrCancelled)
		} else {
			l.log.Warn("a running message is no longer this worker's", h.attrs("error", a.Error)...)
			h.interrupt(ErrLeaseLost)
		}
		if h.mustAsk != "" {
			l.finish(h, report{Outcome: "requeue"})
		}
	}
}
