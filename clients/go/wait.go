package queen

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

var (
	signalOutcomes = []string{"pending", "timed_out", "cancelled", "signalled"}
	jobOutcomes    = []string{"pending", "timed_out", "cancelled", "ended"}
)

// timeoutOf spells the timeout of a wait. Zero is forever, and a time in the past ends it at once.
func timeoutOf(timeout time.Duration) string {
	if timeout < 0 {
		return "0 s"
	}
	return interval(timeout)
}

func (c *call) terms() waitTerms { return waitTerms{Round: c.Round, Cancellable: c.isCancellable} }

// arriveAtWait returns the wait as it was loaded, or ErrCancelled if that has ended it.
func (c *call) arriveAtWait(isRepeatable bool, expected []string) (savedStep, error) {
	if err := c.arrive(isRepeatable); err != nil {
		return savedStep{}, err
	}
	saved, err := c.steps.recall(c.Step, stepQuery{waitTerms: c.terms()}, expected...)
	if err == nil && saved.Outcome == "cancelled" && isRepeatable && !c.isCancellable {
		// That round was left open by the loser of an AwaitFirst. A cleanup's wait must not be cut off.
		return c.arriveAtWait(isRepeatable, expected)
	} else if err == nil && saved.Outcome == "cancelled" {
		// A cancelled wait for a signal has ended its round.
		if err = ErrCancelled; !isRepeatable {
			c.withdraw()
		}
	}
	return saved, err
}

// approachWait comes before a wait that has not ended.
func (c *call) approachWait() error {
	if c.step != "" {
		return failf("the wait %q is inside step %q; move it out", c.Step, c.step)
	}
	return c.approach(true)
}

// Sleep returns [ErrWaiting] until this much time has passed since its first call. Meanwhile, the job holds no slot.
func Sleep(ctx context.Context, name string, duration time.Duration) error {
	return perform(ctx, "the sleep", name, func(c call) error {
		if saved, err := c.arriveAtWait(false, signalOutcomes); err != nil || saved.isWritten() {
			return err
		}
		if err := c.approachWait(); err != nil {
			return err
		}
		return c.suspend(c.sleep(duration))
	})
}

func (c *call) sleep(duration time.Duration) wait {
	return wait{c.Step, cmp.Or(timeoutOf(duration), "0 s"), waitTerms{Sleep: true, Cancellable: c.isCancellable}}
}

// Await returns the value of the signal with this name, which [Task.Signal] sends, or false after the timeout. Until
// then, it returns [ErrWaiting]. The timeout counts from the first call, and 0 is forever. Calling it again waits for
// the next signal of that name.
func Await[T any](ctx context.Context, name string, timeout time.Duration) (value T, ok bool, err error) {
	err = perform(ctx, "the wait", name, func(c call) error {
		s := c.steps
		saved, err := c.arriveAtWait(true, signalOutcomes)
		if err == nil && !saved.isWritten() {
			saved, err = c.lookForSignal()
		}
		switch {
		case err != nil:
			return err
		case saved.Outcome == "cancelled" && c.isCancellable:
			return ErrCancelled
		case saved.Outcome == "cancelled":
			return c.suspend()
		case !saved.isWritten() && c.step != "":
			return c.approachWait()
		case !saved.isWritten():
			return c.suspend(wait{name, timeoutOf(timeout), c.terms()})
		}
		ok = saved.Outcome == "signalled"
		return s.decodeSignal(saved, name, &value)
	})
	return value, ok && err == nil, err
}

// lookForSignal finds one that has come since the steps were loaded, or before the job had any.
func (c *call) lookForSignal() (savedStep, error) {
	s := c.steps
	if err := c.approach(true); err != nil {
		return savedStep{}, err
	}
	saved, err := s.look(c.Step, stepQuery{waitTerms: waitTerms{Round: c.Round}}, signalOutcomes...)
	if err == nil && saved.isWritten() && (c.isCancellable || !s.lease.HasSteps) {
		// This asks for cleanup, or has the next run load the steps. It returns at once.
		_, err = s.look(c.Step, stepQuery{waitTerms: c.terms(), Wait: true}, signalOutcomes...)
	}
	return saved, err
}

func (s *steps) decodeSignal(saved savedStep, name string, target any) error {
	if saved.Outcome != "signalled" {
		return nil
	}
	// As in the other libraries, a signal without a value says yes.
	if yes, ok := target.(*bool); ok {
		*yes = true
	}
	if err := decodeJSON(s.codec, saved.Result, target); err != nil {
		return fmt.Errorf("could not read the signal %q: %w", name, err)
	}
	if yes, ok := target.(*any); ok && *yes == nil {
		*yes = true
	}
	return nil
}

// AwaitFirst is like [Await], but returns the name and value of whichever of these signals comes first, or the empty
// name after the timeout. The other signals stay for later waits.
func AwaitFirst[T any](ctx context.Context, timeout time.Duration, names ...string) (name string, value T, err error) {
	all := strings.Join(names, " or ")
	err = perform(ctx, "the wait", all, func(c call) error {
		if len(names) < 2 {
			return fmt.Errorf("AwaitFirst needs two or more names, not %q", names)
		}
		// The timeout is a sleep of its own, since that of a signal would also end a later wait for it.
		s, timer := c.steps, c
		if len(all) > 200 {
			all = fmt.Sprintf("%x", sha256.Sum256([]byte(all)))
		}
		s.locked(func() { timer.Step = fmt.Sprintf("%s (%d)", all, s.uses[all]+1) })
		rivals := make([]call, len(names), len(names)+1)
		for i, name := range names {
			rivals[i], rivals[i].Step = c, name
		}
		if timeout != 0 {
			rivals = append(rivals, timer)
		}

		// Each replay loads the waits in the order in which they have ended, so it has the same winner.
		var first savedStep
		var waits []wait
		winner := -1
		for i := range rivals {
			rival := &rivals[i]
			saved, err := rival.arriveAtWait(true, signalOutcomes)
			if err != nil && saved.Outcome != "cancelled" {
				return err
			}
			if saved.isWritten() && (winner < 0 || saved.rank < first.rank) {
				winner, first = i, saved
			}
			if waits = append(waits, wait{Step: rival.Step, waitTerms: rival.terms()}); i == len(names) {
				waits[i] = timer.sleep(timeout)
			}
		}
		s.locked(func() { s.uses[all]++ })
		if winner < 0 {
			if err := rivals[0].approachWait(); err != nil {
				return err
			}
			return c.suspend(waits...)
		}
		for i := range names {
			if i != winner {
				rivals[i].withdraw()
			}
		}
		if first.Outcome == "cancelled" {
			return ErrCancelled
		} else if first.Outcome == "signalled" {
			name = at(names, winner)
		}
		return s.decodeSignal(first, name, &value)
	})
	return name, value, err
}

// Ended is a child or a needed job, as it was when the wait for it ended.
type Ended struct {
	ID    string `json:"message_id"`
	Name  string `json:"name"`
	Queue string `json:"queue"`
	// State is "completed", unless the waiting job runs on a failure or has a timeout.
	State  string `json:"state"`
	Result Result `json:"-"`
}

// ChildrenOptions say how long a job waits for its children.
type ChildrenOptions struct {
	// RunOnFailure ends the wait once all have ended in any way. By default, it lasts until a dead one is retried.
	RunOnFailure bool
	Timeout      time.Duration
}

// Children enqueues the jobs once, and returns [ErrWaiting] until they have ended. Then it returns them in order.
func Children(ctx context.Context, name string, jobs []NewJob, options ...ChildrenOptions) (ended []Ended, err error) {
	o := last(options)
	err = perform(ctx, "the children", name, func(c call) error {
		s := c.steps
		saved, err := c.arriveAtWait(false, jobOutcomes)
		if err != nil {
			return err
		}
		if saved.isWritten() {
			ended, err = s.endsOf(name, saved, jobs)
			return err
		}
		if err := c.approachWait(); err != nil {
			return err
		}
		list, err := jobsJSON(ctx, jobs)
		if err != nil {
			return err
		}
		_, checked, err := s.query("SELECT count(*)::text FROM queen.enqueue_children($1::uuid, "+receiptSQL+", $4, $5::jsonb, $6::jsonb)",
			name, list, mustJSON(map[string]any{"on_failure": cmp.Or(onFailure(o.RunOnFailure), "wait"), "cancellable": c.isCancellable}))
		if err != nil {
			return err
		}
		s.lease.noteSaved(stepName{Step: name}, checked)
		// Only the server knows whether a cancellable call has met a cancellation.
		if len(jobs) == 0 && saved.Outcome == "absent" && !c.isCancellable {
			return nil
		}
		return c.suspend(wait{name, timeoutOf(o.Timeout), waitTerms{Cancellable: c.isCancellable}})
	})
	return ended, err
}

// Needs returns the jobs that this one has waited for in its flow, by their names.
func Needs(ctx context.Context) (map[string]Ended, error) {
	needs := map[string]Ended{}
	err := perform(ctx, "the step", "needs", func(c call) error {
		s := c.steps
		s.locked(func() { s.noteCalled(c.position) })
		saved, err := s.recall("needs", stepQuery{}, jobOutcomes...)
		if err != nil || saved.Outcome == "absent" {
			return err
		}
		if !saved.isWritten() {
			if err := c.approachWait(); err != nil {
				return err
			}
			return c.suspend(wait{Step: "needs"})
		}
		ended, err := s.endsOf("needs", saved, nil)
		for _, job := range ended {
			needs[cmp.Or(job.Name, job.ID)] = job
		}
		return err
	})
	return needs, err
}

// endsOf reads all pages of a wait for jobs. A result has its own task's codec, if that is known.
func (s *steps) endsOf(name string, saved savedStep, jobs []NewJob) (ended []Ended, err error) {
	for {
		var page struct {
			Jobs []struct {
				Ended
				Stored json.RawMessage `json:"result"`
			} `json:"jobs"`
			ResumeAfter string `json:"resume_after"`
		}
		if err := unmarshal(saved.Result, &page); err != nil {
			return nil, err
		}
		for _, job := range page.Jobs {
			if job.Result = (Result{job.Stored, at(jobs, len(ended)).codec}); job.Result.codec == nil {
				job.Result.codec = s.codec
			}
			ended = append(ended, job.Ended)
		}
		if page.ResumeAfter == "" {
			return ended, nil
		}
		if saved, err = s.look(name, stepQuery{After: page.ResumeAfter}, saved.Outcome); err != nil {
			return nil, err
		}
	}
}
