package queen

import (
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"time"
)

// These are the causes with which a handler's context ends; see [context.Cause]. What the handler returns from then on
// does not count.
var (
	// ErrTimeLimit means that the handler, or a step, has run for too long. The attempt fails.
	ErrTimeLimit = errors.New("the time limit was exceeded")
	// ErrStopped means that the worker's stop timeout has expired. The message is given back, and uses no attempt.
	ErrStopped = errors.New("the worker has stopped")
	// ErrLeaseLost means that the message may have gone to another worker.
	ErrLeaseLost = errors.New("the lease was lost, or not extended in time")
	// ErrCancelled means that the job was cancelled. Steps and waits return it if they are [Cancellable].
	ErrCancelled = errors.New("the job was cancelled")
)

// ErrWaiting is the error of a wait that has not ended. Return it: the handler runs again from its start when the wait
// is over. It is no failure. If the handler swallows it, the job still waits, and no further step runs.
var ErrWaiting = errors.New("the job goes on in its next run")

// chosen is an error that decides what becomes of its message.
type chosen struct {
	outcome string
	delay   *time.Duration
	err     error
}

func (c *chosen) Error() string { return c.err.Error() }
func (c *chosen) Unwrap() error { return c.err }

func choose(outcome string, delay *time.Duration, err error) error {
	if err == nil {
		err = errors.New("the handler asked for it")
	}
	return &chosen{outcome, delay, err}
}

// Fail returns an error that makes the message a dead letter, however many attempts it has left.
func Fail(err error) error { return choose("fail", nil, err) }

// RetryIn returns an error that fails this attempt, after which the next one follows in delay.
func RetryIn(delay time.Duration, err error) error { return choose("retry", &delay, err) }

// Postpone returns an error that delivers the message again in delay, without using an attempt. The reason may be nil.
func Postpone(delay time.Duration, reason error) error { return choose("postpone", &delay, reason) }

// failf describes a mistake in the handler's code that each retry would repeat.
func failf(format string, args ...any) error { return Fail(fmt.Errorf(format, args...)) }

// choiceIn returns what an error makes of its message. Of joined errors the gravest counts, so that a postponement
// hides no failure.
func choiceIn(err error) *chosen {
	switch err := err.(type) {
	case *chosen:
		return err
	case interface{ As(any) bool }:
		if c, ok := errors.AsType[*chosen](err.(error)); ok {
			return c
		}
	case interface{ Unwrap() error }:
		return choiceIn(err.Unwrap())
	case interface{ Unwrap() []error }:
		var gravest *chosen
		for _, inner := range err.Unwrap() {
			c := choiceIn(inner)
			if gravest == nil || gravest.outcome == "postpone" || c.outcome == "fail" ||
				c.outcome == gravest.outcome && gravest.delay == nil {
				gravest = c
			}
		}
		if gravest != nil {
			return gravest
		}
	}
	return &chosen{outcome: "retry"}
}

func outcomeOf(err error) string { return choiceIn(err).outcome }

// PanicError is what middleware gets from a handler that has panicked. That fails one attempt.
type PanicError struct {
	Value any
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprintf("panic: %v\n%s", e.Value, e.Stack) }

// safely turns a panic of work into its error. So it does with that of the error's methods, as for a nil pointer.
func safely(work func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &PanicError{value, debug.Stack()}
		}
	}()
	err = work()
	walk(err, func(err error) bool {
		_ = err.Error()
		return true
	})
	return err
}

var errGoexit = errors.New("the handler has called runtime.Goexit")

// describe returns an error's text as the server can store it.
func describe(err error) string {
	const maxLength = 16_000
	return strings.ReplaceAll(fmt.Sprintf("%.*v", maxLength, err), "\x00", "\uFFFD")
}

// IsFailure reports whether a handler's error is one for an error tracker: not nil, a wait, a postponement or a
// cancellation.
func IsFailure(err error) bool {
	return err != nil && outcomeOf(err) != "postpone" && !errors.Is(err, ErrWaiting) && !isCancellation(err)
}
