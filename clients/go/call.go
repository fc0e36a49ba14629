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
	names       []string // Those of steps.users that are its own.
	refusals    int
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
		b.refusals++
	} else if b.transaction == "" && busyWith == "" {
		b.busyWith = what
	}
	refusals := b.refusals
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
	for _, name := range inner.names {
		b.use(name)
	}
	for i, debt := range b.steps.owed {
		if debt.owner == inner {
			b.steps.owed[i].owner = b
		}
	}
	for _, failure := range b.steps.unsaved {
		if failure.owner == inner {
			failure.owner = b
		}
	}
}

func (b *branch) use(name string) { b.steps.users[name], b.names = b, append(b.names, name) }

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
//
// The step that returns ErrCancelled may have had an effect in an earlier attempt, so the cleanup must cope with both.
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
	c.use(c.Step)
	if c.branch.isCancelled && !c.isCancellable {
		s.skipped = ""
	}
	// Trying the failed step again is not going on.
	isSeen := func(f *StepError) bool { return c.isWithin(f.owner) }
	goesOn := slices.ContainsFunc(s.unsaved, func(f *StepError) bool { return isSeen(f) && f.Step != c.Step })
	s.mu.Unlock()

	switch {
	case c.Step == "" || c.Step == "needs" || len(c.Step) > 255:
		return fmt.Errorf("a step cannot be named %q; a name has 1 to 255 bytes, and is not \"needs\"", c.Step)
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

// approach comes before a step or wait that is not written. Nothing new may begin while the run owes a call.
func (c *call) approach(isOnWay bool) error {
	s, test := c.steps, c.steps.lease.host.test
	err := context.Cause(s.ctx)
	// A step around this one has begun already.
	if err == nil && isOnWay && c.step == "" {
		err = c.checkWay()
	}
	if err != nil || test == nil {
		return err
	}
	return test.approach(c)
}

// checkWay gives the other branches a second to make the call that followed a failure before their Parallel. Then this
// one ends its run, since it may hold a semaphore that they wait for. Parallel sees whether the call is still owed.
func (c *call) checkWay() (err error) {
	s, instead := c.steps, fmt.Sprintf("%q", c.position.String())
	isInherited := func(d debt) bool { return d.isNext && c.parent.isWithin(d.owner) }
	for range 200 {
		var isHeldBack bool
		s.locked(func() {
			isHeldBack = s.refusal == nil && slices.ContainsFunc(s.owed, isInherited)
			if err = cmp.Or(s.refusal, s.divergence(c.branch, instead)); isHeldBack {
				s.heldBack = instead
			}
		})
		if !isHeldBack {
			return err
		}
		time.Sleep(5 * time.Millisecond)
	}
	return c.suspend()
}
