package queen

// This file runs a worker's handlers in a test's transaction, for the package queentest.

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"

	"pg-queen.internal/queen/internal/testhook"
)

func init() {
	testhook.Run = func(ctx context.Context, db, worker any, plan testhook.Plan) ([]testhook.Ran, error) {
		w := worker.(*Worker)
		t := &testRun{plan: plan, replays: plan.ReplayEachStep, cancelled: map[string]bool{}, timeouts: map[string]int{}}
		t.host = &host{Worker: w, db: db.(DB), log: w.config.Logger, test: t}
		err := t.run(ctx)
		return t.ran, err
	}
}

type testRun struct {
	*host
	plan      testhook.Plan
	replays   bool
	cancelled map[string]bool
	timeouts  map[string]int
	ran       []testhook.Ran
	// What will run again stays delivered until the end, or without a delay it would run forever.
	unfinished []testOutcome
	hasFailed  bool
}

type testOutcome struct {
	report
	source *source
	index  int // In ran.
}

func (t *testRun) run(ctx context.Context) error {
	t.mu.Lock()
	sources, err := slices.Clone(t.sources), t.check()
	t.mu.Unlock()
	if t.plan.Group != "" {
		sources = slices.DeleteFunc(sources, func(s *source) bool { return s.sourceName != sourceName{t.plan.Queue, t.plan.Group} })
		if len(sources) == 0 {
			err = fmt.Errorf("the worker has no consumer of queue %q for the group %q", t.plan.Queue, t.plan.Group)
		}
	}
	if isPool(t.db) {
		err = errors.New("the helpers need a transaction, such as that of queentest.Tx")
	}
	if err != nil {
		return err
	}
	err = t.declare(ctx, slices.DeleteFunc(slices.Clone(sources), func(s *source) bool { return s.Group == "" }))
	for _, s := range sources {
		if err == nil && t.plan.Scheduled && s.Group == "" {
			err = t.forJobs(ctx, s.Queue, `SELECT count(queen.run_job($1, message_id))::text
				FROM queen.list_jobs($1, 'scheduled, retrying, waiting') WHERE message_id IS NOT NULL
				AND (state <> 'waiting' OR wait_reason IN ('sleep', 'signal', 'cancelling') AND wait_until IS NOT NULL)`, new(int))
		}
	}
	for before := -1; before < len(t.ran) && err == nil && !t.hasFailed; {
		before = len(t.ran)
		for _, s := range sources {
			if err == nil && !t.hasFailed {
				err = t.runNext(ctx, s)
			}
		}
	}
	if err != nil {
		return err
	}

	// A declaration may lock its queue until the test ends, so it is made only where it decides on a retry.
	err = t.declare(ctx, slices.DeleteFunc(sources, func(s *source) bool {
		return !slices.ContainsFunc(t.unfinished, func(o testOutcome) bool { return o.source == s && o.Outcome == "retry" })
	}))
	for _, outcome := range t.unfinished {
		err = cmp.Or(err, t.record(ctx, outcome))
	}
	if err == nil && t.plan.CancelAt != "" && len(t.cancelled) == 0 {
		err = fmt.Errorf("no job came to a new step or open wait %q", t.plan.CancelAt)
	} else if err == nil && t.plan.TimeOut != "" && len(t.timeouts) == 0 {
		err = fmt.Errorf("no job came to a new step or open wait %q", t.plan.TimeOut)
	}
	return err
}

func (t *testRun) declare(ctx context.Context, sources []*source) error {
	if len(sources) == 0 {
		return nil
	}
	declaration, err := encodeJSON(nil, map[string]any{"sources": t.declaredSources(sources)})
	if err == nil {
		_, err = queryText(ctx, t.db, "SELECT queen.worker_declare(NULL, $1::jsonb)::text", declaration)
	}
	return err
}

// forJobs runs a statement about a queue's jobs, unless there are none.
func (t *testRun) forJobs(ctx context.Context, queue, query string, result any) error {
	if exists, err := queueExists(ctx, t.db, queue); !exists {
		return err
	}
	return queryJSON(ctx, t.db, result, query, queue)
}

// runNext runs one job or event of the source, if one is ready.
func (t *testRun) runNext(ctx context.Context, s *source) error {
	if len(t.ran) >= 100_000 {
		return errors.New("the handlers keep sending messages")
	}
	if err := t.reachWaits(ctx, s); err != nil {
		return err
	}
	var result waitResult
	err := queryJSON(ctx, t.db, &result, `SELECT queen.worker_take(NULL, ARRAY[$1::text], ARRAY[$2::text], 1, NULL,
		'{"test": true}')::text`, s.Queue, orNull(s.Group))
	if err == nil && len(result.Problems) > 0 {
		err = result.Problems[0].err()
	}
	if err != nil || len(result.Deliveries) == 0 {
		return err
	}

	d := newLease(ctx, t.host, s, &result.Deliveries[0])
	defer d.interrupt(context.Canceled)
	outcome := d.runAfter(nil)
	if outcome.Outcome == "complete" && d.ID != "" && d.mayBeCompleted.Load() {
		if a, _ := t.send(ctx, d.heartbeat("")); a.Status == "held" {
			outcome = outcomeFor(errors.New("its handler has completed it in a transaction that did not commit"))
		}
	}
	delivery := cmp.Or(d.current.Load(), &Delivery{ID: d.ID})
	ran := testhook.Ran{Queue: d.Queue, ID: delivery.ID, Type: delivery.Type, Group: d.Group, Err: outcome.cause, Outcome: map[string]string{
		"complete": "completed", "retry": "failed", "interrupt": "failed", "fail": "dead",
		"postpone": "postponed", "waiting": "waiting", "requeue": "replayed",
	}[outcome.Outcome]}
	switch isRemoved := t.cancelled[d.ID] && errors.Is(outcome.cause, ErrLeaseLost); {
	case isRemoved, outcome.Outcome == "complete" && delivery.steps != nil && delivery.steps.isCancelled:
		ran.Outcome, ran.Err = "cancelled", nil
	case delivery.lease == nil, errors.Is(outcome.cause, ErrLeaseLost), outcome.Outcome != "postpone" && outcome.Delay == nil:
		ran.IsMistake = ran.Err != nil
	}
	t.ran, t.hasFailed = append(t.ran, ran), ran.IsMistake && t.plan.StopAtError

	addressed := testOutcome{d.addressed(outcome), s, len(t.ran) - 1}
	dies := outcome.Outcome == "retry" && d.IsLast
	switch {
	case outcome.Outcome == "waiting":
	case outcome.Outcome == "complete", outcome.Outcome == "requeue", outcome.Outcome == "fail", dies:
		return t.record(ctx, addressed)
	default:
		t.unfinished = append(t.unfinished, addressed)
	}
	return nil
}

func (t *testRun) send(ctx context.Context, r report) (answer, error) {
	var result waitResult
	err := queryJSON(ctx, t.db, &result, "SELECT queen.worker_report(NULL, $1::json)::text", reportsJSON([]report{r}))
	return last(result.Answers), err
}

// record reports an outcome, and notes where the server decides otherwise than the handler.
func (t *testRun) record(ctx context.Context, outcome testOutcome) error {
	a, err := t.send(ctx, outcome.report)
	ran := &t.ran[outcome.index]
	ran.Outcome = cmp.Or(map[string]string{"dead": "dead", "cancelled": "cancelled", "retrying": "failed"}[a.Status], ran.Outcome)
	if a.Error != "" {
		ran.Err, ran.IsMistake = errors.New(a.Error), true
	}
	return err
}

// reachWaits cancels or times out the jobs that are in the planned wait. run_job ends the wait that is due first.
func (t *testRun) reachWaits(ctx context.Context, s *source) error {
	if s.Group != "" || t.plan.CancelAt == "" && t.plan.TimeOut == "" {
		return nil
	}
	var waits []struct{ ID, Label string }
	err := t.forJobs(ctx, s.Queue, `SELECT json_agg(json_build_object('id', job.message_id, 'label', step.step))::text
		FROM queen.list_jobs($1, 'waiting') job, queen.list_steps($1, job.message_id, '{"only": "steps"}') step
		WHERE job.message_id IS NOT NULL AND step.state = 'waiting'`, &waits)
	for _, wait := range waits {
		var isCancelled bool
		if err == nil {
			isCancelled, err = t.cancels(ctx, s.Queue, wait.ID, wait.Label)
		}
		if err == nil && !isCancelled && t.timesOut(wait.ID, wait.Label) {
			_, err = queryText(ctx, t.db, "SELECT queen.run_job($1, $2::uuid)", s.Queue, wait.ID)
		}
	}
	return err
}

func (t *testRun) cancels(ctx context.Context, queue, id, label string) (bool, error) {
	if label != t.plan.CancelAt || t.cancelled[id] {
		return false, nil
	}
	t.cancelled[id] = true
	_, err := Task[any]{Queue: queue}.Cancel(ctx, t.db, id)
	return true, err
}

// timesOut gives up at some point, since a loop of shorter waits beside the planned one would never let that come due.
func (t *testRun) timesOut(id, label string) bool {
	if t == nil || label != t.plan.TimeOut || t.timeouts[id] >= 100 {
		return false
	}
	t.timeouts[id]++
	return true
}

// approach comes before a step or wait that is not written.
func (t *testRun) approach(c *call) error {
	s := c.steps
	var hasSaved bool
	s.locked(func() { hasSaved = s.hasSaved })
	if t.replays && hasSaved && c.step == "" {
		return c.suspend()
	}
	isCancelled, err := t.cancels(s.ctx, s.lease.Queue, s.lease.ID, c.position.String())
	if !isCancelled || err != nil || c.isCancellable {
		return err
	}
	// A test has no heartbeat, from which a job without cleanup would learn that it has ended.
	answer, _, err := s.query("SELECT queen.begin_step($1::uuid, "+receiptSQL+", $4)", c.Step)
	if answer == "lost" {
		return s.lose()
	}
	return err
}

// savepoint stands for a transaction of database/sql.
func (t *testRun) savepoint(ctx context.Context) (*transaction, error) {
	outer, _ := t.db.(sqlDB)
	tx, ok := outer.SQLQuerier.(*sql.Tx)
	if !ok {
		return nil, failf("this handler needs a *sql.Tx, so the test's transaction must be queen.SQL of one")
	}
	isOpen := true
	end := func(statement string) (err error) {
		if isOpen {
			isOpen = false
			_, err = tx.ExecContext(ctx, statement)
		}
		return err
	}
	_, err := tx.ExecContext(ctx, "SAVEPOINT queen_step")
	return &transaction{
		DB: outer, isTampered: func() bool { return false },
		commit: func() error { return end("RELEASE queen_step") }, end: func() { _ = end("ROLLBACK TO queen_step") },
	}, err
}
