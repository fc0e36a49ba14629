package queen

// This file has what all steps and waits have in common: who may call one, and what the call means for a replay.

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"time"
)

// branch makes one call at a time: the handler, a function of Parallel, or the work of a step. Its context leads to it.
type branch struct {
	steps       *steps
	parent      *branch
	step        string // The step whose work this is, or is a part of.
	transaction string // Whose transaction it is in.

	// steps.mu guards these.
	busyWith    string
	isWaiting   bool
	isCancelled bool // It has got ErrCancelled.
	isRefused   bool // A call of it has ended the attempt, or has not run for that reason.
}

type branchKey struct{}

func branchOf(ctx context.Context) *branch {
	b, _ := ctx.Value(branchKey{}).(*branch)
	return b
}

func (b *branch) into(ctx context.Context) context.Context {
	return context.WithValue(ctx, branchKey{}, b)
}

// isAside means that a replay need not come to the branch's steps, or not in the same order.
func (b *branch) isAside() bool { return b.parent != nil }

func (b *branch) isWithin(other *branch) bool {
	return b != nil && (b == other || b.parent.isWithin(other))
}

// suspend ends the branch's run. Without waits, the job runs again at once.
func (b *branch) suspend(waits ...wait) error {
	s := b.steps
	s.locked(func() {
		b.isWaiting, s.waits, s.mustRequeue = true, append(s.waits, waits...), s.mustRequeue || len(waits) == 0
	})
	if len(waits) == 0 {
		return ErrWaiting
	}
	return fmt.Errorf("waiting for %q: %w", waits[0].Step, ErrWaiting)
}

// enter reserves the branch for one call, which must end with leave.
func enter(ctx context.Context, what string) (*branch, error) {
	b := branchOf(ctx)
	if b == nil {
		return nil, fmt.Errorf("queen: %s needs the context of a job's handler", what)
	}
	s := b.steps
	s.mu.Lock()
	refusal, busyWith := cmp.Or(context.Cause(s.ctx), s.refusal), b.busyWith
	if refusal == nil && b.isWaiting {
		refusal = ErrWaiting
	}
	if refusal != nil {
		s.refusals++
	} else if b.transaction == "" && busyWith == "" {
		b.busyWith = what
	}
	refusals := s.refusals
	s.mu.Unlock()

	switch {
	case refusal != nil && refusals > 1000:
		// The handler is a loop that ignores all errors.
		runtime.Goexit()
	case refusal == ErrWaiting && refusals == 1 && s.exitError() == nil:
		s.lease.host.log.Warn("a handler goes on after ErrWaiting; return that error, and use Parallel instead of goroutines",
			s.lease.attrs("refused", what)...)
	case refusal == nil && b.transaction != "":
		refusal = s.refuse(failf("%s is inside the transaction of %s", what, b.transaction))
	case refusal == nil && busyWith != "":
		refusal = s.refuse(failf("%s began during %s, with the same context\n"+
			"Use Parallel instead of goroutines, and in each function the context that it gets. Then retry the job.", what, busyWith))
	}
	if refusal != nil {
		s.locked(func() { b.isRefused = true })
	}
	return b, refusal
}

func (b *branch) leave() { b.steps.locked(func() { b.busyWith = "" }) }

// adopt takes over what a branch within b knows, once that has ended.
func (b *branch) adopt(inner *branch) {
	b.isWaiting, b.isCancelled = b.isWaiting || inner.isWaiting, b.isCancelled || inner.isCancelled
	b.isRefused = b.isRefused || inner.isRefused
	for name, user := range b.steps.users {
		if user == inner && b.isAside() {
			b.steps.users[name] = b
		} else if user == inner {
			delete(b.steps.users, name)
		}
	}
	for _, failure := range b.steps.unsaved {
		if failure.owner == inner {
			failure.owner = b
		}
	}
}

// call is a step or wait under way.
type call struct {
	*branch
	position
	isCancellable bool
}

type cancellableKey struct{}

// Cancellable returns a context with which a new step, or a wait that has not ended, returns [ErrCancelled] once the job
// is cancelled. From the first such call on, [Task.Cancel] lets the job clean up instead of ending it. Clean up with
// the handler's own context, and then return nil or that error: the job ends as cancelled.
func Cancellable(ctx context.Context) context.Context {
	return context.WithValue(ctx, cancellableKey{}, true)
}

// perform runs a step or wait. It refuses any error of work but those that a replay repeats.
func perform(ctx context.Context, kind, name string, work func(c call) error) error {
	b, err := enter(ctx, fmt.Sprintf("%s %q", kind, name))
	if err != nil {
		return err
	}
	defer b.leave()
	s := b.steps
	err = work(call{b, position{name, 1}, b.step == "" && ctx.Value(cancellableKey{}) != nil})

	_, isFailure := err.(*StepError)
	s.mu.Lock()
	isCancellation := err == ErrCancelled && s.ctx.Err() == nil
	if isCancellation {
		b.isCancelled, s.isCancelled = true, true
	}
	isKnown := err == nil || isFailure || isCancellation || b.isWaiting || err == s.refusal
	b.isRefused = b.isRefused || !isKnown || err != nil && err == s.refusal
	s.mu.Unlock()
	if isKnown {
		return err
	} else if sqlState(err) == "54000" {
		// Each retry would exceed the server's limit again.
		err = Fail(err)
	}
	return s.refuse(err)
}

// arrive notes that the code has come to this call, and so has gone on after the failures that it has seen.
func (c *call) arrive(isRepeatable bool) error {
	s := c.steps
	s.mu.Lock()
	c.Round = s.uses[c.Step] + 1
	s.noteCalled(c.position)
	isShared := s.users[c.Step] != nil && !c.isWithin(s.users[c.Step])
	// The handler's own calls overlap with no other, and leaving them out keeps adopt quick.
	if c.isAside() {
		s.users[c.Step] = c.branch
	}
	if c.branch.isCancelled && !c.isCancellable {
		s.skipped = ""
	}
	// Trying the failed step again is not going on.
	isSeen := func(f *StepError) bool { return c.isWithin(f.owner) }
	goesOn := slices.ContainsFunc(s.unsaved, func(f *StepError) bool { return isSeen(f) && f.Step != c.Step })
	s.mu.Unlock()

	switch {
	case c.Step == "" || c.Step == "needs":
		return fmt.Errorf("a step cannot be named %q", c.Step)
	case isShared:
		return failf("two functions of Parallel use the name %q, so a replay could swap them; give each its own", c.Step)
	case c.Round > 1 && !isRepeatable:
		return fmt.Errorf("step %q is repeated; in a loop, add the index to its name", c.Step)
	}
	return s.saveFailures(func(f *StepError) bool { return goesOn && isSeen(f) }, c.branch, c.position)
}

// noteCalled needs s.mu to be held.
func (s *steps) noteCalled(p position) {
	if s.uses == nil {
		s.uses, s.users = map[string]int{}, map[string]*branch{}
		s.called, s.failures = map[position]bool{}, map[string]int{}
	}
	s.uses[p.Step], s.called[p] = p.Round, true
	s.owed = slices.DeleteFunc(s.owed, func(d debt) bool { return d.next == p })
}

// withdraw lets the code make this call again.
func (c *call) withdraw() { c.steps.locked(func() { c.steps.uses[c.Step] = c.Round - 1 }) }

// approach comes before a step or wait that is not written. Nothing new may begin while the run owes a call, to which
// another branch may still be on its way.
func (c *call) approach(isOnWay bool) error {
	s, test := c.steps, c.steps.lease.host.test
	var err error
	isPaused := false
	// A step around this one has begun already.
	for deadline := time.Now().Add(10 * time.Minute); isOnWay && c.step == ""; {
		var isLast bool
		s.locked(func() {
			if err = s.refusal; err == nil {
				err = s.divergence(fmt.Sprintf("%q", c.position.String()))
			}
			if err != nil && !isPaused {
				isPaused, s.active = true, s.active-1
			}
			isLast = s.active == 0 || s.refusal != nil
		})
		if err == nil || isLast || time.Now().After(deadline) || s.ctx.Err() != nil {
			break
		}
		test.yield()
		time.Sleep(5 * time.Millisecond)
		test.resume()
	}
	if isPaused {
		s.locked(func() { s.active++ })
	}
	if err != nil || test == nil {
		return err
	}
	return test.approach(c)
}
