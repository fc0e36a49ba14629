package queen

// This file has the state of a job's steps during one run, and decides how that run ends.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// steps is shared by the branches of one run. While the handler runs, a wait only looks. The server is told once the
// handler has returned: its transactions have ended by then, and no two deliveries overlap.
type steps struct {
	lease *lease
	ctx   context.Context // The attempt's. No context of the application cuts a save short.
	codec Codec
	root  branch

	load   sync.Once
	loaded loadedSteps
	// saving lets no branch go on until the failures so far are saved.
	saving sync.Mutex
	// querying lets each statement vouch for those before it, and leaves the other connections to other jobs.
	querying sync.Mutex

	mu       sync.Mutex
	uses     map[string]int     // How often each name is in use. Only that of a signal may be repeated.
	users    map[string]*branch // Who has used each name last, or has taken over from that branch.
	called   map[position]bool  // The steps and waits that this run has come to.
	owed     []debt
	failures map[string]int // How often each step has failed, replays included.
	unsaved  []*StepError
	waits    []wait
	// exit fails the attempt, whatever the handler returns, and refusal is what each further call gets.
	exit, refusal error
	mustRequeue   bool
	hasSaved      bool
	isCancelled   bool
	// skipped is a cancellable step that came after the cancellation, unless a step or wait outside has followed it.
	skipped string
	// heldBack is the last call that has waited for another branch to make one that is owed.
	heldBack string
}

// position is a step, or the nth wait for a name.
type position struct {
	Step  string `json:"step"`
	Round int    `json:"round"`
}

func (p position) String() string {
	if p.Round > 1 {
		return fmt.Sprintf("%s#%d", p.Step, p.Round)
	}
	return p.Step
}

// debt is a call that earlier runs made after a failure, so that this one must make it, too.
type debt struct {
	failed string
	next   position
	// The branches within owner begin nothing new until the call is made. Without one, any branch may yet make it.
	owner  *branch
	isNext bool // It came right after the failure.
}

func newSteps(ctx context.Context, d *lease, codec Codec) *steps {
	s := &steps{lease: d, ctx: ctx, codec: codec}
	s.root.steps = s
	return s
}

func (s *steps) locked(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// refuse fails the attempt with err. Only the failure of a step's own work is replayed, so a handler must not act on
// any other error: no further step runs.
func (s *steps) refuse(err error) error {
	// Each retry would exceed the server's limit again.
	if sqlState(err) == "54000" {
		err = Fail(err)
	}
	return s.refuseAs(err, err)
}

func (s *steps) refuseAs(err, shown error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.exit == nil || outcomeOf(err) == "fail" && outcomeOf(s.exit) != "fail" {
		s.exit, s.refusal = err, shown
	}
	return shown
}

// lose ends a run whose job was cancelled, or has gone to another worker.
func (s *steps) lose() error {
	s.lease.interrupt(ErrLeaseLost)
	return context.Cause(s.ctx)
}

func (s *steps) exitError() (err error) {
	s.locked(func() { err = s.exit })
	return err
}

// divergence returns the error for a branch that goes on elsewhere while it still owes a call. s.mu must be held.
func (s *steps) divergence(b *branch, instead string) error {
	i := slices.IndexFunc(s.owed, func(d debt) bool { return !b.isAside() || b.isWithin(d.owner) })
	if i < 0 {
		return nil
	}
	return failf("after the failure of step %q, an earlier run went on to %q, but this one to %s\n"+
		"Branch only on what a saved error keeps, put conditions that steps change inside steps, and guard new or "+
		"removed steps with HadPassed. Then retry the job.", s.owed[i].failed, s.owed[i].next.String(), instead)
}

// unfinished returns why the job may not complete yet, if it is in the wrong place. s.mu must be held.
func (s *steps) unfinished() error {
	if s.skipped != "" && len(s.owed) == 0 {
		return failf("step %q has a cancellable context, so the cancellation has skipped it\n"+
			"Clean up with the handler's own context. Then retry the job.", s.skipped)
	}
	return s.divergence(&s.root, "its end")
}

// checkCompletion comes before the handler completes the job in its own transaction.
func (s *steps) checkCompletion(ctx context.Context) (err error) {
	if b := branchOf(ctx); b != nil && b.step != "" && b.transaction != "" {
		return s.refuse(failf("Complete is inside the transaction of %s", b.transaction))
	}
	var misplaced error
	s.locked(func() {
		if err = s.refusal; err == nil && (len(s.waits) > 0 || s.mustRequeue) {
			err = ErrWaiting
		}
		misplaced = s.unfinished()
	})
	if err == nil && misplaced != nil {
		return s.refuse(misplaced)
	}
	return err
}

var errHandlerEnded = errors.New("queen: the job's handler has returned")

// conclude returns the outcome of a run whose handler has returned err. The outcome "waiting" needs no report.
func (s *steps) conclude(err error) report {
	outcome := s.outcomeAfter(err)
	if s.ctx.Err() != nil {
		return outcomeOfInterruption(s.ctx)
	}
	return outcome
}

func (s *steps) outcomeAfter(err error) report {
	var isSuspended, hasSaved bool
	s.locked(func() {
		s.refusal = errHandlerEnded
		isSuspended, hasSaved = s.exit == nil && (len(s.waits) > 0 || s.mustRequeue), s.hasSaved
		err = s.overrule(err)
	})

	switch test := s.lease.host.test; {
	case isSuspended:
		return s.giveBack()
	case err == nil && hasSaved && test != nil && test.replays && !s.lease.mayBeCompleted.Load():
		s.mustRequeue = true
		return s.giveBack()
	case err == nil:
		s.warnOfSkippedWait()
	case outcomeOf(err) != "fail":
		// The job will run again, but a step that has had its last attempt must not.
		exhausted := func(f *StepError) bool {
			return slices.ContainsFunc(s.unsaved, func(g *StepError) bool { return g.isLastAttempt && g.Step == f.Step })
		}
		_ = s.saveFailures(exhausted, nil, position{})
	}
	return outcomeFor(err)
}

// overrule returns the error that counts in place of the handler's. s.mu must be held.
func (s *steps) overrule(err error) error {
	if s.exit != nil {
		return s.exit
	}
	if s.root.busyWith != "" {
		return failf("the handler has returned during %s; use Parallel instead of goroutines", s.root.busyWith)
	}
	if s.isCancelled && isCancellation(err) {
		// The server knows of the cancellation, and ends the job accordingly, unless its cleanup has failed.
		i := slices.IndexFunc(s.unsaved, func(f *StepError) bool { return f.isCleanup })
		if err = nil; i >= 0 {
			err = s.unsaved[i]
		}
	}
	if err == nil {
		return s.unfinished()
	}
	if outcomeOf(err) != "retry" {
		return err
	}
	if saved := findFailure(err, func(f *StepError) bool { return f.isSaved }); saved != nil {
		return failf("step %q has failed, and each retry would replay that: %w; to run it again, use queen dead %s %s "+
			"--retry --forget %s, or queen.forget_failure", saved.Step, saved.Err, s.lease.Queue, s.lease.ID, saved.Step)
	}
	// A retry that the handler asks for is its own choice.
	if _, isChosen := err.(*chosen); !isChosen && isSettled(err) {
		return Fail(err)
	}
	return err
}

// giveBack begins the waits. If one has ended meanwhile, the job runs again at once.
func (s *steps) giveBack() report {
	err := s.saveFailures(func(*StepError) bool { return true }, nil, position{})
	if err == nil && !s.mustRequeue {
		first := s.waits[0]
		s.lease.mayBeCompleted.Store(true)
		var ended savedStep
		if ended, err = s.ask(first.Step, first.Timeout, stepQuery{waitTerms: first.waitTerms, Wait: true, Also: s.waits[1:]}); ended.Outcome == "waiting" {
			return report{Outcome: "waiting"}
		}
	}
	// A call that was repeated finds the lease lost if its first try has begun the waits.
	if err != nil {
		return outcomeFor(err)
	}
	return report{Outcome: "requeue"}
}

func (s *steps) warnOfSkippedWait() {
	if !s.lease.HasSteps || s.lease.mayBeCompleted.Load() && s.uses == nil || s.loadSteps() != nil {
		return
	}
	// No handler must read its needs.
	if waker := s.loaded.WokenBy; waker != nil && waker.Step != "needs" && !s.called[*waker] {
		s.lease.host.log.Warn("a job completed without coming back to its wait; a handler runs again from its start, "+
			"so put the checks before a wait into steps", s.lease.attrs("wait", waker.Step)...)
	}
}
