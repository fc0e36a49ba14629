package queen_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"pg-queen.internal/queen"
)

// awkward has what the literal of an array or of a string must escape.
const awkward = `a "b" \c, {d} 'e' $1 ? NULL <😀>`

var future = time.Date(2200, 1, 2, 3, 4, 5, 678000, time.FixedZone("east", 2*3600))

type sender func(args string, options ...queen.Options) (string, error)

// eachSender tests the three ways to enqueue, which build their statements differently.
func eachSender(t *testing.T, defaults queen.Options, test func(f fixture, task queen.Task[string], send sender)) {
	eachDriver(t, func(f fixture, db driver) {
		name := f.name
		for _, way := range []string{"one", "many", "all"} {
			f.Run(way, func(t *testing.T) {
				f.T, f.name = t, name+way
				task := newTask[string](f)
				task.Type, task.Defaults = "mail", defaults
				test(f, task, func(args string, options ...queen.Options) (string, error) {
					var ids []string
					var err error
					switch way {
					case "one":
						return task.Enqueue(f.ctx, db, args, options...)
					case "many":
						ids, err = task.EnqueueMany(f.ctx, db, []string{args}, options...)
					default:
						ids, err = queen.EnqueueAll(f.ctx, db, task.With(args, options...))
					}
					return strings.Join(ids, ","), err
				})
			})
		}
	})
}

func TestEnqueueOptions(t *testing.T) {
	eachSender(t, queen.Options{}, func(f fixture, task queen.Task[string], send sender) {
		id := must(send(awkward, queen.Options{
			Key: awkward, Priority: queen.High, TTL: 2 * time.Hour, MaxAttempts: 3, Headers: map[string]any{"h": awkward},
		}))(f)
		job := must(task.Get(f.ctx, f.pool, id))(f)
		equal(f, []any{job.ID, job.Args, job.State, job.Key, job.Priority, job.Headers["h"], job.Headers["queen_type"]},
			[]any{id, awkward, "ready", awkward, queen.High, awkward, "mail"})
		equal(f, f.text(`SELECT max_attempts, round(extract(epoch FROM expires_at - created_at) / 3600)
			FROM queen.get_job('@', $1)`, id), "3|2")

		job = must(task.Get(f.ctx, f.pool, must(send("", queen.Options{Delay: 5 * time.Hour}))(f)))(f)
		equal(f, []any{job.State, job.Priority, job.RunAt.Sub(job.CreatedAt).Round(time.Hour)}, []any{"scheduled", queen.Medium, 5 * time.Hour})
		job = must(task.Get(f.ctx, f.pool, must(send("", queen.Options{DeliverAt: future}))(f)))(f)
		equal(f, job.RunAt.UTC(), future.UTC())
		job = must(task.Get(f.ctx, f.pool, must(send("", queen.Options{Delay: -time.Hour}))(f)))(f)
		equal(f, job.State, "ready")
	})
}

func TestDuplicates(t *testing.T) {
	eachSender(t, queen.Options{DedupKey: awkward}, func(f fixture, task queen.Task[string], send sender) {
		first := must(send("first"))(f)
		equal(f, must(send("second"))(f), first)
		hasState(f, errorOf(send("third", queen.Options{OnDuplicate: "error"})), "23505")
		must(send("fourth", queen.Options{OnDuplicate: "replace"}))(f)
		equal(f, f.text("SELECT message FROM queen.list_jobs('@', 'ready')"), `"fourth"`)

		// Only a window outlasts the job.
		for key, window := range map[string]time.Duration{"with": time.Hour, "without": 0} {
			f.text("SELECT queen.complete(message_id, receipt) FROM queen.dequeue('@', 10)")
			id := must(send("", queen.Options{DedupKey: key, DedupWindow: window}))(f)
			f.text("SELECT queen.complete(message_id, receipt) FROM queen.dequeue('@', 10)")
			equal(f, must(send("", queen.Options{DedupKey: key}))(f) == id, window > 0)
		}
	})
}

func TestDefaults(t *testing.T) {
	defaults := queen.Options{Key: "k", Priority: queen.Low, Delay: time.Hour, Headers: map[string]any{"a": "1", "b": "1"}}
	eachSender(t, defaults, func(f fixture, task queen.Task[string], send sender) {
		id := must(send("", queen.Options{Priority: queen.High, DeliverAt: future}, queen.Options{Headers: map[string]any{"b": "2"}}))(f)
		job := must(task.Get(f.ctx, f.pool, id))(f)
		equal(f, []any{job.Key, job.Priority, job.RunAt.UTC(), job.Headers["a"], job.Headers["b"]}, []any{"k", queen.High, future.UTC(), "1", "2"})
		equal(f, defaults.Headers, map[string]any{"a": "1", "b": "1"})
	})
}

func TestBadOptions(t *testing.T) {
	eachSender(t, queen.Options{}, func(f fixture, task queen.Task[string], send sender) {
		for _, options := range []queen.Options{
			{Priority: "urgent"}, {OnDuplicate: "ignore", DedupKey: "k"}, {MaxAttempts: -1}, {TTL: -time.Hour},
			{Delay: time.Hour, DeliverAt: future}, {Key: "\x00"}, {Headers: map[string]any{"h": math.NaN()}},
		} {
			if _, err := send("", options); err == nil {
				f.Errorf("accepted %+v", options)
			}
		}
		equal(f, len(must(task.Pending(f.ctx, f.pool))(f)), 0)
	})
}

func TestBatches(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		task, other := newTask[*string](f), queen.Task[int]{Queue: f.name + "_other"}
		list := []*string{new(awkward), nil, new("")}
		ids := must(task.EnqueueMany(f.ctx, db, list, queen.Options{Key: "k", Headers: map[string]any{"h": true}}))(f)
		equal(f, len(ids), 3)
		for i, id := range ids {
			job := must(task.Get(f.ctx, db, id))(f)
			equal(f, []any{job.Args, job.Key, job.Headers["h"]}, []any{list[i], "k", true})
		}

		ids = must(queen.EnqueueAll(f.ctx, db, other.With(1, queen.Options{DedupKey: "a"}), task.With(nil), other.With(3, queen.Options{DedupKey: "a"})))(f)
		equal(f, must(other.Get(f.ctx, db, ids[0]))(f).Args, 1)
		equal(f, must(task.Get(f.ctx, db, ids[1]))(f).Args, nil)
		equal(f, ids[2], ids[0])

		equal(f, len(must(task.EnqueueMany(f.ctx, db, nil))(f)), 0)
		equal(f, len(must(queen.EnqueueAll(f.ctx, db))(f)), 0)
		equal(f, len(must(newLog[int](f).PushMany(f.ctx, db, nil, nil))(f)), 0)
		contains(f, errorOf(task.EnqueueMany(f.ctx, db, list, queen.Options{DedupKey: "k"})), "EnqueueAll")
	})
}

func TestFlow(t *testing.T) {
	f := setup(t)
	task, w := newTask[string](f), f.worker(queen.Config{})
	task.Work(w, func(ctx context.Context, job queen.Job[string]) error {
		if job.Args == "bad" {
			return queen.Fail(nil)
		}
		needs, err := queen.Needs(ctx)
		for name, need := range needs {
			job.Args += " " + name + " " + need.State + " " + resultOf[string](f, need.Result)
		}
		return errors.Join(err, job.SetResult(job.Args))
	})
	cleanup := task.With("cleanup").After("b")
	cleanup.RunOnFailure = true
	flow := []queen.NewJob{
		task.With("good").Named("a"), task.With("bad").Named("b"), task.With("next").After("a"), cleanup,
		task.With("stuck", queen.Options{DedupKey: "k"}).After("b"),
	}
	ids := must(queen.EnqueueAll(f.ctx, f.pool, flow...))(f)
	f.drain(w)
	equal(f, resultOf[string](f, must(task.Get(f.ctx, f.pool, ids[2]))(f).Result), "next a completed good")
	equal(f, resultOf[string](f, must(task.Get(f.ctx, f.pool, ids[3]))(f).Result), "cleanup b dead ")
	equal(f, must(task.Get(f.ctx, f.pool, ids[4]))(f).State, "waiting")
	equal(f, must(queen.EnqueueAll(f.ctx, f.pool, flow[1], flow[4]))(f), []string{"", ids[4]})
}

func TestSendingCommitsWithTheTransaction(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		task, log := newTask[int](f), newLog[int](f)
		for n := range 2 {
			tx, commit, rollback := db.begin()
			must(task.Enqueue(f.ctx, tx, n))(f)
			must(task.EnqueueMany(f.ctx, tx, []int{n}))(f)
			must(queen.EnqueueAll(f.ctx, tx, task.With(n)))(f)
			must(log.Push(f.ctx, tx, n))(f)
			equal(f, f.text("SELECT message FROM queen.list_jobs('@')")+f.events("message"), "")
			equal(f, []func() error{rollback, commit}[n](), nil)
		}
		equal(f, f.text("SELECT message FROM queen.list_jobs('@')")+" and "+f.events("message"), "1; 1; 1 and 1")
	})
}

func TestBadValues(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		task, log := newTask[any](f), newLog[any](f)
		tx, commit, _ := db.begin()
		// What JSON cannot hold fails before any statement, so the transaction goes on.
		for _, value := range []any{math.Inf(1), make(chan int), json.RawMessage("{")} {
			contains(f, errorOf(task.Enqueue(f.ctx, tx, value)), "json")
			contains(f, errorOf(task.EnqueueMany(f.ctx, tx, []any{1, value})), "json")
			contains(f, errorOf(queen.EnqueueAll(f.ctx, tx, task.With(1), task.With(value))), "job 1: json")
			contains(f, errorOf(log.Push(f.ctx, tx, value)), "json")
			contains(f, errorOf(log.Push(f.ctx, tx, value, queen.PushOptions{Delay: time.Hour})), "json")
			contains(f, errorOf(task.Signal(f.ctx, tx, "k", "s", value)), "json")
		}
		equal(f, commit(), nil)
		equal(f, f.text("SELECT message FROM queen.list_jobs('@')")+f.events("message"), "")

		contains(f, errorOf(task.Enqueue(f.ctx, db, "\\\x00")), "has a NUL")
		contains(f, errorOf(task.Enqueue(f.ctx, db, struct{ hidden int }{1})), "no exported fields")
		must(task.Enqueue(f.ctx, db, `\u0000`))(f)
		hasState(f, errorOf(queen.Task[int]{Queue: log.Queue}.Enqueue(f.ctx, db, 1)), "42809")
		hasState(f, errorOf(queen.Log[int]{Queue: task.Queue}.Push(f.ctx, db, 1)), "42809")
		contains(f, errorOf(queen.Task[int]{}.Enqueue(f.ctx, db, 1)), "queue")
		contains(f, errorOf(queen.EnqueueAll(f.ctx, db, queen.NewJob{})), "queue")
	})
}

func TestErrorsSayWhatToDo(t *testing.T) {
	f := setup(t)
	task := newTask[int](f)
	f.text("CREATE ROLE @_" + pool.Config().ConnConfig.Database + " LOGIN")
	for settings, want := range map[string]string{
		"dbname=postgres": "CREATE EXTENSION queen", "user=" + f.name + "_" + pool.Config().ConnConfig.Database: "grant_producer",
	} {
		other := must(pgxpool.New(f.ctx, settings))(f)
		contains(f, errorOf(task.Enqueue(f.ctx, other, 1)), want)
		other.Close()
	}
}

func TestPush(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		log := newLog[string](f)
		options := queen.PushOptions{Partition: awkward, DedupKey: awkward, Headers: map[string]any{"h": awkward}}
		id := must(log.Push(f.ctx, db, awkward, options))(f)
		must(log.Push(f.ctx, db, "duplicate", options))(f)
		equal(f, f.events("message_id, partition, message #>> '{}', headers ->> 'h'"), strings.Join([]string{id, awkward, awkward, awkward}, "|"))

		ids := must(log.PushMany(f.ctx, db, []string{"z", "", "z"}, func(m string) queen.PushOptions { return queen.PushOptions{Partition: m} }))(f)
		equal(f, f.events("message_id, partition"), ids[1]+"|Default; "+id+"|"+awkward+"; "+ids[0]+"|z; "+ids[2]+"|z")

		contains(f, errorOf(log.PushMany(f.ctx, db, []string{""}, func(string) queen.PushOptions { return queen.PushOptions{Delay: time.Hour} })), "delayed")
		contains(f, errorOf(log.PushMany(f.ctx, db, []string{"", "a"}, func(m string) queen.PushOptions {
			return queen.PushOptions{DedupWindow: time.Duration(len(m))}
		})), "same DedupWindow")
		hasState(f, errorOf(log.Push(f.ctx, db, "", queen.PushOptions{Delay: time.Hour, DedupKey: "k"})), "22023")
	})
}

func TestPushDedupWindow(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		log := newLog[int](f)
		f.text(`SELECT queen.configure('@_log', '{"dedup_window": 0}')`)
		for n := range 2 {
			must(log.Push(f.ctx, db, n, queen.PushOptions{DedupKey: "k", DedupWindow: time.Hour}))(f)
		}
		equal(f, f.events("message"), "0")
	})
}

func TestPushLater(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		log := newLog[any](f)
		options := queen.PushOptions{Partition: "p", DeliverAt: future, Headers: map[string]any{"h": 1}}
		first := must(log.Push(f.ctx, db, "text", options))(f)
		must(log.Push(f.ctx, db, []byte{0, 255}, queen.PushOptions{Delay: 5 * time.Hour}))(f)
		equal(f, f.events("message"), "")
		equal(f, f.text(`SELECT t.partition, t.message, t.payload, t.headers -> 'h', t.message_id = $1, t.deliver_at = $2,
			CASE WHEN t.payload IS NOT NULL THEN round(extract(epoch FROM t.deliver_at - t.created_at) / 3600) END
			FROM queen.list_timers('@_log') l, queen.peek_timer('@_log', l.timer_key) t ORDER BY t.deliver_at`, first, future),
			`Default||\x00ff||f|f|5; p|"text"||1|t|t|`)
	})
}

func TestSignalCancelAndGet(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		task := newTask[int](f)
		id := must(task.Enqueue(f.ctx, db, 1, queen.Options{DedupKey: awkward}))(f)
		equal(f, must(task.Signal(f.ctx, db, awkward, "a", awkward))(f), "signalled")
		equal(f, must(task.SignalJob(f.ctx, db, id, "a", 2))(f), "too_late")
		must(task.SignalJob(f.ctx, db, id, "a", 3, queen.SignalOptions{Keep: true}))(f)
		must(task.SignalJob(f.ctx, db, id, "b", nil))(f)
		equal(f, must(task.Signal(f.ctx, db, "other", "a", 1, queen.SignalOptions{MissingOK: true}))(f), "absent")

		w := f.worker(queen.Config{})
		task.Work(w, func(ctx context.Context, job queen.Job[int]) error {
			first, _, err1 := queen.Await[string](ctx, "a", 0)
			second, _, err2 := queen.Await[int](ctx, "a", 0)
			yes, _, err3 := queen.Await[bool](ctx, "b", 0)
			return errors.Join(err1, err2, err3, job.SetResult([]any{first, second, yes}))
		})
		f.drain(w)
		job := must(task.Get(f.ctx, db, id))(f)
		equal(f, []any{job.State, job.Attempts, job.FinishedAt.IsZero()}, []any{"completed", 1, false})
		equal(f, resultOf[[]any](f, job.Result), []any{awkward, json.Number("3"), true})
		equal(f, must(task.Cancel(f.ctx, db, id))(f), "finished")

		id = must(task.Enqueue(f.ctx, db, 2))(f)
		equal(f, must(task.Cancel(f.ctx, db, id))(f), "cancelled")
		job = must(task.Get(f.ctx, db, id))(f)
		untouched := map[string]int{"a": 1}
		equal(f, []any{job.State, job.Result.Decode(&untouched), untouched}, []any{"cancelled", nil, map[string]int{"a": 1}})

		// A missing job does not abort the transaction.
		tx, commit, _ := db.begin()
		equal(f, errors.Is(errorOf(task.Signal(f.ctx, tx, "other", "a", 1)), queen.ErrNoJob), true)
		equal(f, commit(), nil)
		for _, unknown := range []string{"01234567-0123-7123-8123-0123456789ab", "01234567-0123-4123-8123-0123456789ab", "no id", ""} {
			equal(f, must(task.Cancel(f.ctx, db, unknown))(f), "absent")
			equal(f, must(task.SignalJob(f.ctx, db, unknown, "a", 1, queen.SignalOptions{MissingOK: true}))(f), "absent")
			equal(f, errors.Is(errorOf(task.SignalJob(f.ctx, db, unknown, "a", 1)), queen.ErrNoJob), true)
			equal(f, errors.Is(errorOf(task.Get(f.ctx, db, unknown)), queen.ErrNoJob), true)
		}
	})
}

func TestCron(t *testing.T) {
	eachDriver(t, func(f fixture, _ driver) {
		task, blob := newTask[string](f), queen.Task[[]byte]{Queue: f.name, Type: "blob"}
		task.Type, task.Defaults = "report", queen.Options{
			Key: "k", Priority: queen.Low, TTL: time.Hour, MaxAttempts: 3, Headers: map[string]any{"h": 1},
		}
		newWorker := func(application string) *queen.Worker {
			w := f.worker(queen.Config{Application: application})
			task.Work(w, func(context.Context, queen.Job[string]) error { return nil })
			return w
		}
		w := newWorker("shop")
		task.Cron(w, "a", "30 2 29 2 *", "text", queen.CronOptions{Timezone: "Europe/Berlin", Misfire: "skip", SkipWhile: "unfinished"})
		blob.Cron(w, "b", "0 0 29 2 *", []byte{0, 255})
		f.drain(w)
		const rules = `SELECT timer_key, cron, timezone, misfire, message, payload, headers -> 'h' FROM queen.list_cron_rules('@')`
		equal(f, f.text(rules), `a|30 2 29 2 *|Europe/Berlin|skip|"text"||1; b|0 0 29 2 *|UTC|once||\x00ff|`)
		stored := f.text("SELECT to_jsonb(rule) FROM queen.list_cron_rules('@') rule WHERE timer_key = 'a'")
		for _, option := range []string{`"report"`, `"k"`, `"low"`, `"ttl": 3600`, `max_attempts": 3`, `"unfinished"`} {
			contains(f, stored, option)
		}

		f.drain(newWorker("other"))
		contains(f, f.text(rules), "a|")
		f.drain(newWorker("shop"))
		equal(f, f.text(rules), "")

		w = newWorker("shop")
		task.Cron(w, "a", "every day", "")
		contains(f, w.Run(f.ctx), "cron")
	})
}

func TestBytes(t *testing.T) {
	eachDriver(t, func(f fixture, db driver) {
		task, log, w := newTask[[]byte](f), newLog[[]byte](f), f.worker(queen.Config{Slots: 1})
		var jobs, events, want notes
		task.Work(w, func(_ context.Context, job queen.Job[[]byte]) error { jobs.add("%x", job.Args); return nil })
		log.Consume(w, "g", func(_ context.Context, event queen.Event[[]byte]) error { events.add("%x", event.Message); return nil })
		values := [][]byte{bytes.Repeat([]byte{0, 255, '\\'}, 50), {}, []byte("null")}
		for _, value := range values {
			want.add("%x", value)
			id := must(task.Enqueue(f.ctx, db, value, queen.Options{Headers: map[string]any{"h": 1}}))(f)
			equal(f, must(task.Get(f.ctx, db, id))(f).Args, value)
			equal(f, must(queen.Task[any]{Queue: f.name}.Get(f.ctx, db, id))(f).Args, any(value))
			contains(f, errorOf(queen.Task[string]{Queue: f.name}.Get(f.ctx, db, id)), "[]byte")
			id = must(queen.EnqueueAll(f.ctx, db, task.With(value, queen.Options{Delay: time.Hour})))(f)[0]
			equal(f, must(task.Get(f.ctx, db, id))(f).Args, value)
		}
		must(log.PushMany(f.ctx, db, values, nil))(f)
		f.drain(w)
		equal(f, []string{jobs.String(), events.String()}, []string{want.String(), want.String()})

		mixed := queen.Task[any]{Queue: f.name}
		ids := must(mixed.EnqueueMany(f.ctx, db, []any{"text", []byte{1}}))(f)
		contains(f, errorOf(task.Get(f.ctx, db, ids[0])), "json.RawMessage")
		equal(f, must(task.Get(f.ctx, db, ids[1]))(f).Args, []byte{1})
	})
}

func TestNumbersOf64Bits(t *testing.T) {
	type numbers struct {
		Signed   int64
		Unsigned uint64
		Any      any
	}
	want := numbers{math.MinInt64 + 1, math.MaxUint64, json.Number("9007199254740993")}
	eachDriver(t, func(f fixture, db driver) {
		task, log, w := newTask[numbers](f), newLog[numbers](f), f.worker(queen.Config{})
		task.Work(w, func(ctx context.Context, job queen.Job[numbers]) error {
			saved, err1 := queen.Step(ctx, "step", func(context.Context) (numbers, error) { return job.Args, nil })
			signal, _, err2 := queen.Await[numbers](ctx, "signal", 0)
			_, err3 := log.Push(ctx, db, job.Args)
			equal(f, job.Headers["h"], want.Any)
			return errors.Join(err1, err2, err3, job.SetResult([]numbers{saved, signal}))
		})
		var got []numbers
		log.Consume(w, "g", func(_ context.Context, event queen.Event[numbers]) error {
			got = append(got, event.Message)
			return nil
		})
		id := must(task.Enqueue(f.ctx, db, want, queen.Options{Headers: map[string]any{"h": 9007199254740993}}))(f)
		must(task.SignalJob(f.ctx, db, id, "signal", want))(f)
		f.drain(w)
		job := must(task.Get(f.ctx, db, id))(f)
		equal(f, append(append(got, job.Args), resultOf[[]numbers](f, job.Result)...), []numbers{want, want, want, want})
		equal(f, job.Headers["h"], want.Any)
		equal(f, f.events("message ->> 'Unsigned'"), "18446744073709551615")
	})
}

func TestADedupKeyCountsForItsTask(t *testing.T) {
	f := setup(t)
	invoice, mail := newTask[int](f), queen.Task[int]{Queue: f.name, Type: "mail"}
	invoice.Type = "invoice"
	shared := queen.Task[int]{Queue: f.name, Type: "other", SharedDedupKeys: true}
	order := queen.Options{DedupKey: "17"}
	must(invoice.Enqueue(f.ctx, f.pool, 1, order))(f)
	ids := must(queen.EnqueueAll(f.ctx, f.pool, mail.With(2, order), invoice.With(3, order), shared.With(4, queen.Options{DedupKey: "mail:17"})))(f)
	equal(f, f.text("SELECT message FROM queen.list_jobs('@') ORDER BY 1"), "1; 2")
	must(mail.Signal(f.ctx, f.pool, "17", "s", 1))(f)
	equal(f, f.text("SELECT step FROM queen.list_steps('@', $1)", ids[0]), "s")
}
