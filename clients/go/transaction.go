package queen

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

// transaction is one that the library opens for a handler or step, and ends itself.
type transaction struct {
	DB
	commit func() error
	// end rolls back unless it has committed.
	end func()
	// isTampered reports whether the application's code has committed it, or tried to.
	isTampered func() bool
}

var errTampered = errors.New("the code has committed a transaction that the library must commit; return nil instead")

// guardedTx refuses a commit, which would part the writes from the record that they are done.
type guardedTx struct {
	pgx.Tx
	hasCommitted, hasRolledBack atomic.Bool
}

func (tx *guardedTx) Commit(context.Context) error {
	tx.hasCommitted.Store(true)
	return errTampered
}

// Rollback may return the connection to its pool. The attempt then fails, even if the code returns nil.
func (tx *guardedTx) Rollback(ctx context.Context) error {
	tx.hasRolledBack.Store(true)
	return tx.Tx.Rollback(ctx)
}

var errPoolBusy = errors.New("other handlers have all connections of the pool; raise pool_max_conns, or start more workers")

// admit waits until a handler may have a transaction from the pool. If the job may leave, it waits only briefly, since
// another worker may be idle.
func (d *lease) admit(ctx context.Context, mayLeave bool) (release func(), err error) {
	if d.host.test != nil {
		return func() {}, nil
	}
	var patience <-chan time.Time
	if mayLeave {
		patience = time.After(3 * time.Second)
	}
	select {
	case d.host.transactions <- struct{}{}:
		return func() { <-d.host.transactions }, nil
	case <-ctx.Done():
		return func() {}, context.Cause(ctx)
	case now := <-patience:
		d.source.crowded.Store(&now)
		return func() {}, d.host.unbegun(errPoolBusy)
	}
}

// unbegun is the error for a transaction that cannot begin. No work is done yet, so that costs no attempt.
func (h *host) unbegun(err error) error {
	if h.test != nil {
		return err
	}
	// The worker's own connections may be fine, so nothing else need show a pool that cannot connect.
	h.log.Warn("a handler's transaction could not begin", "error", err)
	return Postpone(time.Second, fmt.Errorf("could not begin a transaction: %w", err))
}

func (r *stepRun) beginTx() (*transaction, error) {
	s := r.steps
	// Ending the run would undo a step around this one.
	release, err := s.lease.admit(s.ctx, r.step == "")
	if err != nil {
		return nil, err
	}
	return s.lease.host.begin(s.ctx, release)
}

// begin calls release when the transaction has ended.
func (h *host) begin(ctx context.Context, release func()) (*transaction, error) {
	begin := h.pool.Begin
	if outer, ok := h.db.(pgx.Tx); ok {
		begin = outer.Begin
	} else if h.test != nil {
		return nil, failf("this handler needs a pgx.Tx, so the test's transaction must be one")
	}
	tx, err := begin(ctx)
	if err != nil {
		release()
		return nil, h.unbegun(err)
	}
	guarded := &guardedTx{Tx: tx}
	return &transaction{
		DB:     guarded,
		commit: func() error { return tx.Commit(ctx) },
		isTampered: func() bool {
			return guarded.hasCommitted.Load() || !guarded.hasRolledBack.Load() && tx.Conn().PgConn().TxStatus() == 'I'
		},
		end: sync.OnceFunc(func() {
			defer release()
			// pgx would close the connection if the context had ended.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
			defer cancel()
			_ = tx.Rollback(ctx)
		}),
	}, nil
}

func (h *host) beginSQL(ctx context.Context, db *sql.DB) (*transaction, error) {
	if h.test != nil {
		return h.test.savepoint(ctx)
	}
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return nil, h.unbegun(err)
	}
	// A sql.Tx cannot be wrapped, and does not say how it has ended. The server does.
	id, err := queryText(ctx, SQL(tx), "SELECT pg_current_xact_id()::text")
	if err != nil {
		_ = tx.Rollback()
		return nil, h.unbegun(err)
	}
	return &transaction{DB: SQL(tx), commit: tx.Commit, end: func() { _ = tx.Rollback() }, isTampered: func() bool {
		status, _ := queryText(ctx, h.db, "SELECT pg_xact_status($1::text::xid8)", id)
		return status == "committed"
	}}, nil
}

// inTransaction commits the writes of a handler together with what finish does.
func (d *lease) inTransaction(ctx context.Context, work func(context.Context, pgx.Tx) error, finish func(DB) error) error {
	tx, err := d.host.begin(ctx, func() {})
	if err != nil {
		return err
	}
	defer tx.end()

	inner := ctx
	if b := branchOf(ctx); b != nil {
		inner = (&branch{steps: b.steps, parent: b, transaction: "its handler; use Work instead of WorkTx, and StepTx"}).into(ctx)
	}
	err = work(inner, tx.DB.(pgx.Tx))
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case tx.isTampered() && d.Group == "":
		return Fail(errTampered)
	case tx.isTampered():
		// An event waits for a repaired worker.
		return errTampered
	case err != nil:
		return err
	}
	if err := finish(tx); err != nil {
		return err
	}
	return tx.commit()
}

// outlasting repeats a call through an outage, for as long as the lease lasts. Otherwise work would be done again.
func (d *lease) outlasting(ctx context.Context, call func() error) error {
	for delay := 50 * time.Millisecond; ; delay = min(2*delay, time.Second) {
		err := call()
		// A test's connection does not come back.
		if !isOutage(err) || d.host.test != nil {
			return err
		}
		if closedWithin(ctx.Done(), delay) {
			return context.Cause(ctx)
		}
	}
}

// commits is what a handler has committed by itself, or tried to. A crash or failover can lose that and keep the
// lease, so the server checks.
type commits struct {
	ServerRun string     `json:"server_run"`
	Completed bool       `json:"completed,omitempty"`
	Acked     *int64     `json:"acked,omitempty"`
	Steps     []stepName `json:"steps,omitempty"`

	ackedBefore *int64 // What the last acknowledgement has built on.
	doubtful    *int64 // The last one in a transaction whose end the library does not see.
}

type stepName struct {
	Step    string `json:"step"`
	Failure int    `json:"failure,omitempty"`
}

// json returns the empty string if there is nothing to check. A test's delivery has no server run.
func (c commits) json(serverRun string) string {
	if serverRun == "" || !c.Completed && c.Acked == nil && len(c.Steps) == 0 {
		return ""
	}
	c.ServerRun = serverRun
	return mustJSON(c)
}

// receiptSQL stands for the lease in a call that builds on earlier commits. If one is lost, so is the lease.
const receiptSQL = `CASE WHEN $3::jsonb IS NULL THEN $2::uuid ELSE queen.check_lease($1::uuid, $2::uuid, $3::jsonb) END`

// receipt returns the first three arguments of such a call, and the steps that it checks.
func (d *lease) receipt() (args []any, checked []stepName) {
	d.mu.Lock()
	defer d.mu.Unlock()
	earlier := commits{Acked: d.commits.ackedBefore, Steps: slices.Clone(d.commits.Steps)}
	return []any{orNull(d.ID), d.Lease, orNull(earlier.json(d.ServerRun))}, earlier.Steps
}

// noteSaved records a step. It vouches for those that its call has checked, which keeps the list short.
func (d *lease) noteSaved(step stepName, checked []stepName) {
	d.mu.Lock()
	defer d.mu.Unlock()
	unchecked := slices.DeleteFunc(d.commits.Steps, func(other stepName) bool { return slices.Contains(checked, other) })
	d.commits.Steps = append(unchecked, step)
}

func (d *lease) complete(ctx context.Context, tx DB) error {
	d.mu.Lock()
	d.commits.Completed = true
	result := d.result
	d.mu.Unlock()
	d.mayBeCompleted.Store(true)
	args, _ := d.receipt()
	isCompleted, err := queryText(ctx, tx, "SELECT queen.complete($1::uuid, "+receiptSQL+", $4::jsonb)::text",
		append(args, orNull(result))...)
	if isCompleted == "false" || sqlState(err) == "QN001" {
		return fmt.Errorf("queen: job %s was cancelled, is completed already or is in another database, or %w", d.ID, ErrLeaseLost)
	}
	return wrap(err, "complete a job of", d.Queue)
}

func (d *lease) ack(ctx context.Context, tx DB, offset int64) error {
	d.mu.Lock()
	// An acknowledgement that is tried again does not build on its first try.
	if c := &d.commits; c.Acked == nil || *c.Acked < offset {
		c.ackedBefore, c.Acked = c.Acked, &offset
	}
	d.mu.Unlock()
	if offset == d.Offset+int64(len(d.IDs))-1 {
		d.mayBeCompleted.Store(true)
	}
	args, _ := d.receipt()
	_, err := queryText(ctx, tx, "SELECT queen.ack("+receiptSQL+", $4::bigint)::text", append(args, strconv.FormatInt(offset, 10))...)
	return wrap(err, "acknowledge an event of", d.Queue)
}

// checkAck fails if the handler has acknowledged this event in a transaction of its own that has not committed.
func (d *lease) checkAck(ctx context.Context, offset int64) error {
	d.mu.Lock()
	doubtful := d.commits.doubtful
	d.mu.Unlock()
	if doubtful == nil || *doubtful != offset {
		return nil
	}
	// check_lease looks only if it is told of another run of the server. What a failover has lost does not count here.
	acked := commits{Acked: &offset}
	query, args := "SELECT (queen.check_lease(NULL, $1::uuid, $2::jsonb) <> queen.check_lease(NULL, $1::uuid, $3::jsonb))::text",
		[]any{d.Lease, acked.json("?"), acked.json(cmp.Or(d.ServerRun, "?"))}
	if d.host.test != nil {
		query, args = "SELECT (queen.check_lease(NULL, $1::uuid, $2::jsonb) <> $1::uuid)::text", args[:2]
	}
	var isRolledBack string
	err := d.outlasting(ctx, func() (err error) {
		isRolledBack, err = queryText(ctx, d.host.db, query, args...)
		return err
	})
	if err != nil {
		return Postpone(0, fmt.Errorf("the database has not said whether its acknowledgement has committed: %w", err))
	} else if isRolledBack == "true" {
		return errors.New("its handler has acknowledged it in a transaction that did not commit")
	}
	return nil
}
