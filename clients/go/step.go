package queen

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// StepOptions are the limits of one step.
type StepOptions struct {
	// MaxAttempts replaces the job's limit. Until the last attempt, an error fails the attempt, and the handler only
	// gets [ErrWaiting]. The last error is returned as usual, and makes a dead letter if the handler returns it.
	MaxAttempts int
	// TimeLimit ends the work's context. Once the work has returned, the step fails with [ErrTimeLimit]. If the work
	// goes on for another second, the attempt fails.
	TimeLimit time.Duration
}

// Step runs work and saves its result as JSON, or returns the saved result. After a wait or a retry, a handler runs
// again from its start, so put each side effect into a step with a name of its own. A crash before the save repeats the
// work, so pass [Job.StepKey] to other services.
//
// An error of work is returned as a [*StepError]. After any other error but [ErrCancelled], no further step runs.
func Step[T any](ctx context.Context, name string, work func(ctx context.Context) (T, error), options ...StepOptions) (T, error) {
	return step(ctx, name, last(options), nil, func(ctx context.Context, _ *transaction) (T, error) { return work(ctx) })
}

// StepTx is like [Step], but the writes on tx commit with the step, so they take effect exactly once. The work cannot
// have steps or waits.
func StepTx[T any](ctx context.Context, name string, work func(ctx context.Context, tx pgx.Tx) (T, error), options ...StepOptions) (T, error) {
	return step(ctx, name, last(options), (*stepRun).beginTx,
		func(ctx context.Context, tx *transaction) (T, error) { return work(ctx, tx.DB.(pgx.Tx)) })
}

// StepSQL is like [StepTx], with a transaction of db, which must lead to the worker's database.
func StepSQL[T any](ctx context.Context, db *sql.DB, name string, work func(ctx context.Context, tx *sql.Tx) (T, error), options ...StepOptions) (T, error) {
	return step(ctx, name, last(options), func(r *stepRun) (*transaction, error) { return r.steps.lease.host.beginSQL(r.steps.ctx, db) },
		func(ctx context.Context, tx *transaction) (T, error) {
			return work(ctx, tx.DB.(sqlDB).SQLQuerier.(*sql.Tx))
		})
}

type opener func(*stepRun) (*transaction, error)

func step[T any](ctx context.Context, name string, options StepOptions, open opener, work func(context.Context, *transaction) (T, error)) (result T, err error) {
	err = perform(ctx, "step", name, func(c call) error {
		run := stepRun{c, options, open, func(ctx context.Context, tx *transaction) (any, error) { return work(ctx, tx) }}
		stored, err := run.once(ctx)
		if err != nil {
			run.withdraw()
			return err
		}
		// The first run gets the same copy as a replay, so that a value that JSON cannot keep shows at once.
		if err := decodeJSON(c.steps.codec, stored, &result); err != nil {
			return fmt.Errorf("could not read the result of step %q: %w", name, err)
		}
		return nil
	})
	return result, err
}

type stepRun struct {
	call
	StepOptions
	open opener
	work func(context.Context, *transaction) (any, error)
}

// once replays the step or performs it, and returns its result as it is stored.
func (r *stepRun) once(ctx context.Context) (json.RawMessage, error) {
	s := r.steps
	if err := r.arrive(false); err != nil {
		return nil, err
	}
	if r.MaxAttempts < 0 || r.TimeLimit < 0 {
		return nil, fmt.Errorf("the limits of step %q cannot be negative", r.Step)
	}
	failure := &StepError{Step: r.Step, origin: r.branch, owner: r.branch}
	var isCancelled bool
	s.locked(func() {
		failure.number, isCancelled = s.failures[r.Step]+1, s.isCancelled
		failure.isCleanup = r.branch.isCancelled
	})
	if err := r.replayFailure(failure); err != nil {
		return nil, err
	}
	if saved, err := s.recall(r.Step, stepQuery{}, "saved"); err != nil || saved.isWritten() {
		return saved.Result, err
	}

	if err := r.approach(!r.isCancellable || !isCancelled); err != nil {
		return nil, err
	}
	// Ending the run would undo a step around this one.
	if r.step == "" && s.lease.host.stopping.Load() {
		return nil, r.suspend()
	}
	if r.isCancellable && r.branch.isCancelled {
		// Nothing is saved under its name, so that it can run once it has another context.
		s.locked(func() {
			if s.skipped == "" {
				s.skipped = r.Step
			}
		})
		return nil, ErrCancelled
	}
	if r.isCancellable || r.MaxAttempts > 0 {
		if err := r.begin(failure); err != nil {
			return nil, err
		}
	}
	stored, err := r.workAndSave(ctx, failure)
	if err != nil || failure.Err == nil {
		return stored, err
	}
	return nil, r.noteFailure(failure)
}

// replayFailure returns what this call of the step has returned in an earlier run, if that was saved.
func (r *stepRun) replayFailure(failure *StepError) error {
	s := r.steps
	saved, err := s.recall(r.Step, stepQuery{Failure: failure.number}, "failed", "cancelled")
	if err != nil || !saved.isWritten() {
		return err
	}
	s.locked(func() {
		s.failures[r.Step] = failure.number
		for i, next := range saved.Then {
			owed := debt{failed: r.Step, next: next}
			// The first is this branch's next call. The others are children of any branch, or steps of the handler itself.
			if i == 0 && saved.Outcome == "failed" {
				owed.owner, owed.isNext = r.branch, true
			} else if s.loaded.byKey[savedKey{position: next}].Kind == "saved" {
				owed.owner = &s.root
			}
			if !s.called[next] {
				s.owed = append(s.owed, owed)
			}
		}
	})
	if saved.Outcome == "cancelled" {
		return ErrCancelled
	}
	if err := decodeJSON(s.codec, saved.Result, &failure.copy); err != nil {
		return fmt.Errorf("could not read the failure of step %q: %w", r.Step, err)
	}
	failure.Err, failure.isSaved = failure.copy.restore(), true
	return failure
}

// begin asks the server before the work.
func (r *stepRun) begin(failure *StepError) error {
	s := r.steps
	answer, _, err := s.query("SELECT queen.begin_step($1::uuid, "+receiptSQL+", $4, $5::jsonb)", r.Step, mustJSON(struct {
		Cancellable bool `json:"cancellable,omitempty"`
		MaxAttempts int  `json:"max_attempts,omitempty"`
		Failure     int  `json:"failure"`
	}{r.isCancellable, r.MaxAttempts, failure.number}))
	switch answer {
	case "lost":
		return s.lose()
	case "cancelled":
		// The server has saved that as a failure. A replay needs the earlier tries in order to meet it at this one.
		s.locked(func() { s.failures[r.Step] = failure.number })
		s.noteSaved(stepName{r.Step, failure.number}, nil)
		if err := s.saveFailures(func(f *StepError) bool { return r.isWithin(f.owner) }, r.branch, r.position); err != nil {
			return err
		}
		return ErrCancelled
	}
	failure.hasOwnAttempts = r.MaxAttempts > 0
	failure.isLastAttempt = failure.hasOwnAttempts && answer == "last_attempt"
	return err
}

// workAndSave puts an error of the work into failure, and returns any other.
func (r *stepRun) workAndSave(ctx context.Context, failure *StepError) (json.RawMessage, error) {
	s, d := r.steps, r.steps.lease
	var tx *transaction
	if r.open != nil {
		var err error
		if tx, err = r.open(r); err != nil {
			return nil, err
		}
		defer tx.end()
	}

	value, err := r.limited(ctx, tx)
	switch _, isPanic := err.(*PanicError); {
	case s.ctx.Err() != nil:
		// Work that returns after its context has ended may be incomplete.
		return nil, context.Cause(s.ctx)
	case tx != nil && tx.isTampered():
		return nil, failf("step %q: %w", r.Step, errTampered)
	case isPanic || err != nil && s.exitError() != nil && (r.isRefused || !failure.isLastAttempt):
		// The attempt has failed already. Only the step's own last failure must outlast it.
		return nil, err
	case err != nil:
		failure.Err = err
		return nil, nil
	}
	stored, err := encodeJSON(s.codec, value)
	if _, isCodecs := err.(*codecError); isCodecs {
		return nil, err
	} else if err != nil {
		return nil, failf("the result of step %q cannot be stored: %w", r.Step, err)
	}

	args := []any{r.Step, stored, mustJSON(saveOptions{Aside: r.isAside(), ResetAttempts: failure.hasOwnAttempts})}
	receipt, checked := d.receipt()
	var isSaved string
	if tx == nil {
		isSaved, checked, err = s.query(saveSQL, args...)
	} else if isSaved, err = queryText(s.ctx, tx, saveSQL, append(receipt, args...)...); isSaved == "true" {
		// The server refuses a commit for the work's own writes, as with a deferred constraint.
		if err = tx.commit(); err != nil && !isOutage(err) {
			failure.Err = err
			return nil, nil
		}
	}
	switch code := sqlState(err); {
	case err == nil && isSaved == "true":
		s.noteSaved(stepName{Step: r.Step}, checked)
		return []byte(stored), nil
	case strings.HasPrefix(code, "22") || errors.Is(err, sql.ErrTxDone) && s.ctx.Err() == nil:
		return nil, failf("step %q cannot be saved: %w", r.Step, err)
	case err != nil && isSaved == "":
		return nil, fmt.Errorf("could not save step %q: %w", r.Step, err)
	}

	// The answer to an earlier save, or to the commit, may have got lost.
	if tx != nil {
		tx.end()
	}
	found, lookErr := s.look(r.Step, stepQuery{}, "saved")
	switch {
	case lookErr != nil:
		return nil, lookErr
	case found.isWritten():
		s.noteSaved(stepName{Step: r.Step}, nil)
		return found.Result, nil
	case err == nil:
		return nil, fmt.Errorf("could not save step %q: its transaction is not in the worker's database", r.Step)
	}
	return nil, fmt.Errorf("could not commit step %q: %w", r.Step, err)
}

// limited runs the work in a branch of its own. The step fails only once the work has ended, so that it cannot take
// effect after its compensation.
func (r *stepRun) limited(ctx context.Context, tx *transaction) (value any, err error) {
	s := r.steps
	inner := &branch{steps: s, parent: r.branch, step: r.Step}
	if tx != nil {
		inner.transaction = fmt.Sprintf("step %q; move it out", r.Step)
	}
	if s.lease.host.test.timesOut(s.lease.ID, r.Step) {
		// Without a limit of its own, only the job's could stop it.
		if r.TimeLimit == 0 {
			s.lease.interrupt(ErrTimeLimit)
		}
		return nil, ErrTimeLimit
	}
	var limit error
	if r.TimeLimit > 0 {
		limit = fmt.Errorf("%w (%v)", ErrTimeLimit, r.TimeLimit)
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, r.TimeLimit, limit)
		defer cancel()
		defer time.AfterFunc(max(r.TimeLimit, r.TimeLimit+grace), func() { s.lease.interrupt(fmt.Errorf("step %q: %w", r.Step, limit)) }).Stop()
	}
	err = safely(func() (err error) {
		value, err = r.work(inner.into(ctx), tx)
		return err
	})
	var refusal error
	s.locked(func() {
		r.adopt(inner)
		// The work may have ignored the refusal of a call inside it. That of another branch lets this step finish.
		if inner.isRefused {
			refusal = s.refusal
		}
	})
	if _, isPanic := err.(*PanicError); !isPanic && limit != nil && context.Cause(ctx) == limit {
		return nil, limit
	} else if err == nil {
		err = refusal
	}
	return value, err
}

// noteFailure keeps the error of the work, which is saved if the code goes on after it.
func (r *stepRun) noteFailure(failure *StepError) error {
	s, outcome := r.steps, outcomeOf(failure.Err)
	if failure.hasOwnAttempts && outcome != "fail" && (!failure.isLastAttempt || outcome == "postpone") {
		return s.refuseAs(failure, ErrWaiting)
	}
	// The handler may change the error before it is saved.
	failure.copy = copyError(failure.Err)
	s.locked(func() {
		s.failures[r.Step] = failure.number
		s.unsaved = append(s.unsaved, failure)
	})
	return failure
}

// HadPassed reports whether the job had passed this line under older code, which lacked the call. Guard a new step
// with it, so that the jobs that are already further on skip that step. A job always gets the same answer. Call it
// outside [Parallel].
func HadPassed(ctx context.Context, name string) (hadPassed bool, err error) {
	err = perform(ctx, "HadPassed", name, func(c call) error {
		s := c.steps
		if _, err := s.recall("", stepQuery{}); err != nil {
			return err
		}
		var isKnown, isReplaying bool
		if hadPassed, isKnown = s.loaded.Passed[name]; isKnown {
			return nil
		}
		s.locked(func() { isReplaying = s.loaded.Last != nil && !s.called[*s.loaded.Last] })
		answer, _, err := s.query("SELECT queen.had_passed($1::uuid, "+receiptSQL+", $4, $5::jsonb)::text",
			name, mustJSON(map[string]bool{"replaying": isReplaying}))
		hadPassed = answer == "true"
		return err
	})
	return hadPassed, err
}
