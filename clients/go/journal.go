package queen

// This file reads and writes the steps that the server has of a job.

import (
	"encoding/json"
	"fmt"
	"slices"
)

// savedStep is a step, failure or wait as the server has it.
type savedStep struct {
	position
	Kind    string          `json:"kind"`
	Outcome string          `json:"outcome"`
	Result  json.RawMessage `json:"result"`
	Large   bool            `json:"large"`
	// Then lists what earlier runs went on to after this failure.
	Then []position `json:"then"`

	rank int // Its place in the order in which the job's steps have ended.
}

func (s savedStep) isWritten() bool { return s.Outcome != "absent" && s.Outcome != "pending" }

type savedKey struct {
	position
	isFailure bool
}

type loadedSteps struct {
	Lost    bool            `json:"lost"`
	Steps   []savedStep     `json:"steps"`
	WokenBy *position       `json:"woken_by"`
	Passed  map[string]bool `json:"passed"`
	Last    *position       `json:"last"`

	byKey map[savedKey]savedStep
	err   error
}

type waitTerms struct {
	Round       int  `json:"round,omitempty"`
	Sleep       bool `json:"sleep,omitempty"`
	Cancellable bool `json:"cancellable,omitempty"`
}

// wait is one that has not ended.
type wait struct {
	Step    string `json:"step"`
	Timeout string `json:"timeout,omitempty"`
	waitTerms
}

// stepQuery has the options of queen.await_step.
type stepQuery struct {
	waitTerms
	Wait    bool   `json:"wait"`
	Failure int    `json:"failure,omitempty"`
	After   string `json:"after,omitempty"`
	Also    []wait `json:"also,omitempty"`
}

// query runs a statement whose first three parameters are the receipt, and returns the steps that it has checked.
func (s *steps) query(statement string, args ...any) (value string, checked []stepName, err error) {
	s.querying.Lock()
	defer s.querying.Unlock()
	err = s.lease.outlasting(s.ctx, func() (err error) {
		var receipt []any
		receipt, checked = s.lease.receipt()
		value, err = queryText(s.ctx, s.lease.host.db, statement, append(receipt, args...)...)
		return err
	})
	if sqlState(err) == "QN001" {
		err = s.lose()
	}
	return value, checked, err
}

// loadSteps reads the steps once, as they were when the handler first asked for any.
func (s *steps) loadSteps() error {
	s.load.Do(func() {
		if !s.lease.HasSteps {
			return
		}
		var value string
		value, _, s.loaded.err = s.query("SELECT queen.load_steps($1::uuid, " + receiptSQL + ")::text")
		if s.loaded.err == nil {
			s.loaded.err = json.Unmarshal([]byte(value), &s.loaded)
		}
		s.loaded.byKey = make(map[savedKey]savedStep, len(s.loaded.Steps))
		for i, step := range s.loaded.Steps {
			step.rank, step.Round = i, max(step.Round, 1)
			s.loaded.byKey[savedKey{step.position, step.Kind == "failure"}] = step
		}
	})
	if s.loaded.Lost {
		return ErrLeaseLost
	}
	return s.loaded.err
}

// recall finds a step among those that were loaded. It must have one of the expected outcomes.
func (s *steps) recall(name string, q stepQuery, expected ...string) (savedStep, error) {
	if err := s.loadSteps(); s.loaded.Lost {
		return savedStep{}, s.lose()
	} else if err != nil {
		return savedStep{}, err
	}
	step, ok := s.loaded.byKey[savedKey{position{name, max(q.Round, q.Failure, 1)}, q.Failure > 0}]
	if !ok {
		return savedStep{Outcome: "absent"}, nil
	}
	if !step.Large {
		return step, checkKind(name, step, expected)
	}
	// Only a call that may wait asks for cleanup. This one returns at once, since the signal is there.
	q.Cancellable = q.Cancellable && step.Outcome == "signalled"
	q.Wait = q.Cancellable
	whole, err := s.look(name, q, expected...)
	whole.Then, whole.rank = step.Then, step.rank
	return whole, err
}

func checkKind(name string, step savedStep, expected []string) error {
	if step.Outcome == "absent" || slices.Contains(expected, step.Outcome) {
		return nil
	}
	return fmt.Errorf("the job has a step %q of another kind", name)
}

// look asks the server for a step as it is now.
func (s *steps) look(name string, q stepQuery, expected ...string) (savedStep, error) {
	step, err := s.ask(name, "", q)
	switch {
	case err != nil:
		return step, err
	case step.Outcome == "lost":
		return step, s.lose()
	}
	return step, checkKind(name, step, expected)
}

func (s *steps) ask(name, timeout string, q stepQuery) (step savedStep, err error) {
	value, _, err := s.query(`SELECT json_build_object('outcome', outcome, 'result', result)::text
		FROM queen.await_step($1::uuid, `+receiptSQL+`, $4, $5::interval, $6::jsonb)`, name, orNull(timeout), mustJSON(q))
	if err == nil {
		err = json.Unmarshal([]byte(value), &step)
	}
	return step, err
}

// saveOptions has the options of queen.save_step.
type saveOptions struct {
	Aside         bool      `json:"aside,omitempty"`
	ResetAttempts bool      `json:"reset_attempts,omitempty"`
	Failure       int       `json:"failure,omitempty"`
	Next          *position `json:"next,omitempty"`
}

const saveSQL = "SELECT queen.save_step($1::uuid, " + receiptSQL + ", $4, $5::jsonb, $6::jsonb)::text"

func (s *steps) noteSaved(step stepName, checked []stepName) {
	s.lease.noteSaved(step, checked)
	s.locked(func() { s.hasSaved = true })
}

// saveFailures saves the chosen failures, so that each replay takes the same path. If a branch goes on to the step or
// wait next, a replay must do so, too.
func (s *steps) saveFailures(isChosen func(*StepError) bool, from *branch, next position) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	var failures []*StepError
	s.locked(func() {
		var rest []*StepError
		for _, f := range s.unsaved {
			if isChosen(f) {
				f.isSaved, failures = true, append(failures, f)
			} else {
				rest = append(rest, f)
			}
		}
		s.unsaved = rest
	})
	for _, f := range failures {
		options := saveOptions{Failure: f.number, ResetAttempts: f.hasOwnAttempts, Aside: f.origin.isAside()}
		// A replay skips the work of a saved step, and with it all that is inside.
		if from != nil && from.step == "" && f.origin.step == "" {
			options.Aside, options.Next = false, &next
		}
		// No other branch may go on either, though it finds nothing left to save.
		if err := safely(func() error { return s.saveFailure(f, options) }); err != nil {
			return s.refuse(err)
		}
	}
	return nil
}

func (s *steps) saveFailure(f *StepError, options saveOptions) error {
	stored, err := encodeJSON(s.codec, f.copy)
	if err != nil {
		return err
	}
	isSaved, checked, err := s.query(saveSQL, f.Step, stored, mustJSON(options))
	if err == nil && isSaved != "true" {
		// A repeated call has saved it, or else the job is lost. A plain step would learn that only after its work.
		checked = nil
		_, err = s.look(f.Step, stepQuery{Failure: f.number}, "failed", "cancelled")
	}
	if err == nil {
		s.noteSaved(stepName{f.Step, f.number}, checked)
	}
	return err
}
