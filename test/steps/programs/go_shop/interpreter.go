package main

// This file runs a generated handler.

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"pg-queen.internal/queen"
)

type statement struct {
	Op, Name                string
	Names                   []string
	Atomic, Hidden          bool
	Attempts, Tries, Count  int
	CatchesCancelled        bool   `json:"catches_cancelled"`
	OnFailure               string `json:"on_failure"`
	Branches                map[string][]statement
	Old, New, Body, Cleanup []statement
}

type workAnswer struct {
	Value, Error any
	Cancels      bool
}

type world struct {
	Turn, Stop int
	Deployed   bool
	Handler    []statement
	Answers    map[string][]workAnswer
}

// declinedError is like an HTTP client's error. The library cannot save an unexported field.
type declinedError struct {
	Response     *response
	hiddenStatus int
}

type response struct{ Status int }

func (*declinedError) Error() string { return "declined" }

var errReturn = errors.New("the handler returns")

type interpreter struct {
	world
	job  job
	seen [][]any
	mu   sync.Mutex
	ran  []string
}

func interpret(ctx context.Context, j job) error {
	in := interpreter{job: j, seen: [][]any{}, ran: []string{}}
	text, err := value[string](ctx, "SELECT world_of($1)", j.Args)
	if err == nil {
		err = json.Unmarshal([]byte(text), &in.world)
	}
	if err != nil {
		return err
	}
	if err = in.run(ctx, in.Handler); err == errReturn {
		err = nil
	}
	run, _ := json.Marshal(map[string]any{"turn": in.Turn, "seen": in.seen, "ran": in.ran})
	if _, err := pool.Exec(context.WithoutCancel(ctx), "SELECT report_run($1, $2)", j.Args, string(run)); err != nil {
		return err
	}
	return err
}

// see notes what a call has returned, unless that has failed.
func (in *interpreter) see(err error, what ...any) error {
	if err != nil {
		return err
	}
	if in.seen = append(in.seen, what); len(in.seen) == in.Stop {
		return queen.Postpone(time.Hour, nil)
	}
	return nil
}

func (in *interpreter) work(ctx context.Context, name string, db queen.DB) (any, error) {
	in.mu.Lock()
	answer := workAnswer{Value: "unexpected"}
	if left := in.Answers[name]; len(left) > 0 {
		answer, in.Answers[name] = left[0], left[1:]
	}
	in.ran = append(in.ran, name)
	in.mu.Unlock()
	if answer.Cancels {
		if _, err := task("generated").Cancel(ctx, pool, in.job.ID); err != nil {
			return nil, err
		}
	}
	if _, isAtomic := db.(pgx.Tx); isAtomic || answer.Error == nil {
		if err := book(ctx, db, in.job.Args, name); err != nil {
			return nil, err
		}
	}
	switch answer.Error {
	case nil:
		return answer.Value, nil
	case "outage":
		return nil, errors.New("an outage")
	case "postponement":
		return nil, queen.Postpone(time.Hour, nil)
	}
	status := int(answer.Error.(float64))
	return nil, &declinedError{&response{status}, status}
}

func (in *interpreter) step(ctx context.Context, it statement) (any, error) {
	options := queen.StepOptions{MaxAttempts: it.Attempts}
	if it.Atomic {
		return queen.StepTx(ctx, it.Name, func(ctx context.Context, tx pgx.Tx) (any, error) { return in.work(ctx, it.Name, tx) }, options)
	}
	return queen.Step(ctx, it.Name, func(ctx context.Context) (any, error) { return in.work(ctx, it.Name, pool) }, options)
}

func (in *interpreter) doOrReplace(ctx context.Context, name string) (any, error) {
	result, err := in.step(ctx, statement{Name: name})
	if _, ok := errors.AsType[*declinedError](err); ok {
		name = "instead of " + name
		result, err = in.step(ctx, statement{Name: name})
	}
	return []any{name, result}, err
}

func (in *interpreter) try(ctx context.Context, it statement) error {
	var status int
	for range it.Tries {
		result, err := in.step(ctx, it)
		switch declined, ok := errors.AsType[*declinedError](err); {
		case ok && it.Hidden:
			status = declined.hiddenStatus
		case ok && it.Branches != nil:
			status = declined.Response.Status
		case it.CatchesCancelled && errors.Is(err, queen.ErrCancelled):
			status = 0
		default:
			return in.see(err, it.Name, result)
		}
	}
	way := "other"
	if status == 402 {
		way = "402"
	}
	if err := in.see(nil, it.Name, "failed", way); err != nil {
		return err
	}
	return in.run(ctx, it.Branches[way])
}

func (in *interpreter) run(ctx context.Context, statements []statement) error {
	for _, it := range statements {
		if err := in.perform(ctx, it); err != nil {
			return err
		}
	}
	return nil
}

func (in *interpreter) perform(ctx context.Context, it statement) (err error) {
	values := make([]any, len(it.Names))
	switch it.Op {
	case "step":
		return in.try(ctx, it)
	case "side by side":
		var branches []func(context.Context) error
		for i, name := range it.Names {
			branches = append(branches, func(ctx context.Context) (err error) {
				values[i], err = in.doOrReplace(ctx, name)
				return err
			})
		}
		return in.see(queen.Parallel(ctx, branches...), values...)
	case "nested":
		result, err := queen.Step(ctx, it.Name, func(ctx context.Context) ([]any, error) {
			for i, name := range it.Names {
				if values[i], err = in.doOrReplace(ctx, name); err != nil {
					return nil, err
				}
			}
			own, err := in.work(ctx, it.Name, pool)
			return []any{values, own}, err
		})
		return in.see(err, it.Name, result)
	case "sleep":
		return in.see(queen.Sleep(ctx, it.Name, day), it.Name)
	case "signal":
		signal, _, err := queen.Await[any](ctx, it.Name, day)
		return in.see(err, it.Name, signal)
	case "children":
		ended, err := queen.Children(ctx, it.Name, slices.Repeat([]queen.NewJob{task("pieces").With(in.job.Args)}, it.Count),
			queen.ChildrenOptions{RunOnFailure: it.OnFailure == "run", Timeout: day})
		for _, child := range ended {
			var result any
			if err := child.Result.Decode(&result); err != nil {
				return err
			}
			values = append(values, []any{child.State, result})
		}
		return in.see(err, it.Name, values)
	case "gate":
		hasPassed := true
		if in.Deployed {
			if hasPassed, err = queen.HadPassed(ctx, it.Name); err != nil {
				return err
			}
		}
		if in.seen = append(in.seen, []any{it.Name, hasPassed}); hasPassed {
			return in.run(ctx, it.Old)
		}
		return in.run(ctx, it.New)
	case "cancellable":
		return in.run(queen.Cancellable(ctx), it.Body)
	case "try":
		if err := in.run(ctx, it.Body); !errors.Is(err, queen.ErrCancelled) {
			return err
		}
		if err := in.see(nil, it.Name, "cancelled"); err != nil {
			return err
		}
		return in.run(ctx, it.Cleanup)
	case "return":
		return errReturn
	}
	panic(it.Op)
}
