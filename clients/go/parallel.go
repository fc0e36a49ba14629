package queen

import (
	"context"
	"errors"
)

// Parallel runs the functions side by side, each of which may have steps and waits with the context that it gets. It
// returns when all have, with their errors joined. A function goes on as soon as its own wait has ended.
//
// Use it instead of goroutines, whose order a replay could not repeat. Within the work of a step, those are fine.
func Parallel(ctx context.Context, functions ...func(ctx context.Context) error) error {
	b, err := enter(ctx, "Parallel")
	if err != nil || len(functions) == 0 {
		if err == nil {
			b.leave()
		}
		return err
	}
	defer b.leave()
	s, test := b.steps, b.steps.lease.host.test
	branches, ends := make([]*branch, len(functions)), make([]<-chan error, len(functions))
	left := len(functions)
	s.locked(func() { s.active += left - 1 })
	test.yield()
	for i, function := range functions {
		branches[i] = &branch{steps: s, parent: b, step: b.step, isCancelled: b.isCancelled}
		ends[i] = start(func() error {
			test.resume()
			defer test.yield()
			// The last one to end hands its count back to b.
			defer s.locked(func() {
				if left--; left > 0 {
					s.active--
				}
			})
			return function(branches[i].into(ctx))
		})
	}

	var errs []error
	var failure error // Of a branch that has failed for the first time, and that another attempt may repair.
	for i, ended := range ends {
		err := <-ended
		if _, isPanic := err.(*PanicError); isPanic || err == errGoexit && !branches[i].isWaiting {
			_ = s.refuse(err)
		}
		s.locked(func() {
			if !branches[i].isWaiting && err != nil && !isCancellation(err) && !isSettled(err) {
				failure = errors.Join(failure, err)
			}
			b.adopt(branches[i])
		})
		errs = append(errs, err)
	}
	test.resume()

	// The handler cannot deal with an error while a branch waits, since that branch would go on in a replay.
	switch {
	case b.isWaiting && failure != nil:
		return s.refuseAs(failure, ErrWaiting)
	case b.isWaiting:
		return ErrWaiting
	}
	return errors.Join(errs...)
}
