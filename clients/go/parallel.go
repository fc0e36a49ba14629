package queen

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// Parallel runs the functions side by side, each of which may have steps and waits with the context that it gets. It
// returns when all have, with their errors joined. A function goes on as soon as its own wait has ended.
//
// Use it instead of goroutines, whose order a replay could not repeat. Within the work of a step, those are fine.
func Parallel(ctx context.Context, functions ...func(ctx context.Context) error) error {
	b, err := enter(ctx, "Parallel")
	if err != nil {
		return err
	}
	defer b.leave()
	s := b.steps
	// No failure may pass to b while a branch runs, whose next step would count as going on after it.
	branches, errs := make([]*branch, len(functions)), make([]error, len(functions))
	var running sync.WaitGroup
	for i, function := range functions {
		branches[i] = &branch{steps: s, parent: b, step: b.step, isCancelled: b.isCancelled}
		running.Go(func() { errs[i] = <-start(func() error { return function(branches[i].into(ctx)) }) })
		// All branches would share the test's connection.
		if s.lease.host.test != nil {
			running.Wait()
		}
	}
	running.Wait()
	var failures []error // Of the branches that have failed for the first time, and that another attempt may repair.
	for i, err := range errs {
		if _, isPanic := err.(*PanicError); isPanic || err == errGoexit && !branches[i].isWaiting {
			_ = s.refuse(err)
		}
		s.locked(func() {
			if !branches[i].isWaiting && err != nil && !isCancellation(err) && !isSettled(err) {
				failures = append(failures, err)
			}
			b.adopt(branches[i])
		})
	}
	var diverged error
	s.locked(func() {
		// A branch that has failed may not have come as far.
		if s.heldBack != "" && s.exit == nil && failures == nil && slices.ContainsFunc(s.owed, func(d debt) bool { return d.isNext && d.owner == b }) {
			diverged = s.divergence(b, s.heldBack)
		}
	})
	if diverged != nil {
		return s.refuse(diverged)
	}

	// The handler cannot deal with an error while a branch waits, since that branch would go on in a replay.
	switch {
	case b.isWaiting && failures != nil:
		return s.refuseAs(errors.Join(failures...), ErrWaiting)
	case b.isWaiting:
		return ErrWaiting
	}
	return errors.Join(errs...)
}
