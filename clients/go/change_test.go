package queen_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"pg-queen.internal/queen"
)

type Model struct{ ID int64 }

// row is like what sqlc and GORM have: it has no tags but one.
type row struct {
	*Model
	CustomerID   int
	Renamed      string `json:"note"`
	FullName     string `json:"for_the_api"`
	Document     sql.NullString
	Day, Naive   time.Time
	Zoned        *time.Time
	Raw, Details []byte
	Name, Absent sql.NullString
	Count        sql.NullInt64
	Due          sql.NullTime
	Title        pgtype.Text
	Lines        []int
}

func TestAChangeFitsAModel(t *testing.T) {
	f := setup(t)
	f.text(`CREATE TABLE @ (id bigint PRIMARY KEY, customer_id int, note text, day date, naive timestamp, zoned timestamptz,
		raw bytea, details jsonb, name text, absent text, count bigint, due date, title text, model int, full_name text, document jsonb)`)
	f.text("SELECT queen.declare_capture('@', '@_log')")
	f.text(`INSERT INTO @ VALUES (1, 2, 'n', '2030-01-02', '2030-01-02 00:00:01.5', '2030-01-02 01:00+01', '\x00ff', '[1]', 'ann', NULL,
		9007199254740993, '2030-01-02', 't', 0, 'Ann', '{"a": 1}')`)
	var got row
	w := f.worker(queen.Config{})
	queen.Log[queen.Change[row]]{Queue: f.name + "_log"}.Consume(w, "right", func(_ context.Context, event queen.Event[queen.Change[row]]) error {
		got = *event.Message.After
		return nil
	})
	failures := &notes{}
	wrong := f.worker(queen.Config{Middleware: []queen.Middleware{func(ctx context.Context, _ queen.Delivery, next func(context.Context) error) error {
		failures.add("%v", next(ctx))
		return nil
	}}})
	queen.Log[row]{Queue: f.name + "_log"}.Consume(wrong, "wrong", func(context.Context, queen.Event[row]) error { return nil })
	f.drain(w)
	f.drain(wrong)

	day := time.Date(2030, 1, 2, 0, 0, 0, 0, time.UTC)
	equal(f, got.Zoned.Equal(day), true)
	equal(f, got, row{
		&Model{1}, 2, "n", "Ann", sql.NullString{String: `{"a": 1}`, Valid: true}, day, day.Add(1500 * time.Millisecond), got.Zoned, []byte{0, 255}, []byte("[1]"),
		sql.NullString{String: "ann", Valid: true}, sql.NullString{}, sql.NullInt64{Int64: 9007199254740993, Valid: true},
		sql.NullTime{Time: day, Valid: true}, pgtype.Text{String: "t", Valid: true}, nil,
	})
	contains(f, failures, "must be queen.Change[queen_test.row]")
}

func TestEventsThatOnlyResembleCapturedOnes(t *testing.T) {
	f, seen := setup(t), &notes{}
	type payment struct{ Refund bool }
	changes, w := queen.Log[queen.Change[*row]]{Queue: f.name}, f.worker(queen.Config{})
	changes.Consume(w, "g", func(_ context.Context, event queen.Event[queen.Change[*row]]) error {
		seen.add("%s", (*event.Message.After).Raw)
		return errorOf(newLog[any](f).Push(f.ctx, f.pool, map[string]any{"txId": "t1", "refund": false}))
	})
	must(changes.Push(f.ctx, f.pool, queen.Change[*row]{Op: "c", After: new(&row{Raw: []byte("abc")})}))(f)
	f.drain(w)
	w = f.worker(queen.Config{})
	queen.Log[payment]{Queue: f.name + "_log"}.Consume(w, "g", func(_ context.Context, event queen.Event[payment]) error {
		seen.add("%v", event.Message)
		return nil
	})
	f.drain(w)
	equal(f, seen.String(), "abc; {false}")
}
