package queen_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"pg-queen.internal/queen"
)

// flip is a codec that inverts each bit, or else fails.
type flip struct {
	name string
	err  error
}

func (c flip) Name() string                          { return c.name }
func (c flip) Decode(encoded []byte) ([]byte, error) { return c.Encode(encoded) }

func (c flip) Encode(plain []byte) ([]byte, error) {
	encoded := make([]byte, len(plain))
	for i, b := range plain {
		encoded[i] = ^b
	}
	return encoded, c.err
}

// dormant reads, but does not yet encode, as in the first deployment of a rollout.
type dormant struct{ flip }

func (dormant) Encode([]byte) ([]byte, error) { return nil, nil }

func hasNoSecret(t testing.TB, stored string) {
	t.Helper()
	// The second is the hex of the first.
	if strings.Contains(stored, "secret") || strings.Contains(stored, "736563726574") {
		t.Errorf("found the plaintext in %s", stored)
	}
}

func TestCodecCoversAllThatAJobStores(t *testing.T) {
	f := setup(t)
	parent, w := newTask[string](f), f.worker(queen.Config{})
	parent.Codec = flip{name: "parent"}
	child := queen.Task[[]byte]{Queue: f.name, Type: "child", Codec: flip{name: "child"}}
	child.Work(w, func(_ context.Context, job queen.Job[[]byte]) error { return job.SetResult(string(job.Args)) })
	parent.Work(w, func(ctx context.Context, job queen.Job[string]) error {
		saved, _ := queen.Step(ctx, "step", func(context.Context) (string, error) { return "secret step", nil })
		_, failure := queen.Step(ctx, "failure", func(context.Context) (int, error) { return 0, errors.New("secret failure") })
		ended, err := queen.Children(ctx, "children", []queen.NewJob{child.With([]byte("secret child"))})
		if err != nil {
			return err
		}
		signal, _, err := queen.Await[string](ctx, "signal", 0)
		if err == nil {
			_, _, err = queen.Await[bool](ctx, "end", 0)
		}
		return errors.Join(err, job.SetResult([]string{job.Args, saved, errors.Unwrap(failure).Error(), resultOf[string](f, ended[0].Result), signal}))
	})
	parent.Cron(w, "rule", "0 0 29 2 *", "secret rule")
	id := must(parent.Enqueue(f.ctx, f.pool, "secret job"))(f)
	must(parent.SignalJob(f.ctx, f.pool, id, "signal", "secret signal"))(f)
	f.drain(w)
	steps := f.text("SELECT * FROM queen.list_steps('@', $1)", id)
	contains(f, steps, "queen_codec")
	hasNoSecret(f, steps)

	must(parent.SignalJob(f.ctx, f.pool, id, "end", nil))(f)
	f.drain(w)
	equal(f, resultOf[[]string](f, must(parent.Get(f.ctx, f.pool, id))(f).Result),
		[]string{"secret job", "secret step", "secret failure", "secret child", "secret signal"})
	for _, from := range []string{"queen.list_jobs('@', 'completed')", "queen.list_cron_rules('@')"} {
		stored := f.text("SELECT * FROM " + from)
		contains(f, stored, "queen_codec")
		hasNoSecret(f, stored)
	}
}

func TestCodecOfALog(t *testing.T) {
	f := setup(t)
	log, w := newLog[any](f), f.worker(queen.Config{})
	log.Codec = flip{name: "flip"}
	var got []any
	log.Consume(w, "g", func(_ context.Context, event queen.Event[any]) error {
		got = append(got, event.Message)
		return nil
	})
	want := []any{"secret", []byte("secret"), []byte{}, nil}
	must(log.PushMany(f.ctx, f.pool, want, nil))(f)
	must(log.Push(f.ctx, f.pool, []byte("secret"), queen.PushOptions{Delay: time.Hour}))(f)
	f.drain(w)
	equal(f, got, want)
	equal(f, f.events("message ->> 'queen_codec', message ? 'bytes'"), "flip|f; flip|t; flip|t; flip|f")
	hasNoSecret(f, f.events("*")+f.text("SELECT t.* FROM queen.list_timers('@_log') l, queen.peek_timer('@_log', l.timer_key) t"))
}

func TestCodecThatDoesNotEncode(t *testing.T) {
	f := setup(t)
	task := newTask[any](f)
	task.Codec = dormant{flip{name: "flip"}}
	for _, value := range []any{"plain", []byte("plain"), map[string]any{"queen_codec": "flip", "json": true}} {
		id := must(task.Enqueue(f.ctx, f.pool, value))(f)
		equal(f, must(queen.Task[any]{Queue: f.name}.Get(f.ctx, f.pool, id))(f).Args, value)
	}
	id := must(queen.Task[int]{Queue: f.name, Codec: flip{name: "flip"}}.Enqueue(f.ctx, f.pool, 0))(f)
	equal(f, errorOf(task.Get(f.ctx, f.pool, id)), nil)
	hasState(f, errorOf(task.Enqueue(f.ctx, f.pool, "plain")), "55000")

	task.Codec = flip{"flip", errBroken}
	equal(f, errors.Is(errorOf(task.Enqueue(f.ctx, f.pool, 1)), errBroken), true)
}

func TestMessagesThatCannotBeDecoded(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		codec       queen.Codec
		state, text string
	}{
		{nil, "dead", "no codec is configured"},
		{flip{name: "other"}, "dead", `the configured codec is "other"`},
		{flip{"flip", errors.New("the key is secret")}, "dead", "Decode returned"},
		{flip{"flip", queen.Postpone(time.Hour, errors.New("the key is secret"))}, "scheduled", ""},
		// The parser of times quotes its input.
		{flip{name: "flip"}, "dead", "do not fit a *time.Time"},
	} {
		t.Run(c.text, func(t *testing.T) {
			f := setup(t)
			sender := newTask[string](f)
			sender.Codec = flip{name: "flip"}
			id := must(sender.Enqueue(f.ctx, f.pool, "secret"))(f)
			var logged notes
			w := f.worker(queen.Config{Logger: slog.New(slog.NewTextHandler(&logged, nil))})
			queen.Task[time.Time]{Queue: f.name, Codec: c.codec}.Work(w, func(context.Context, queen.Job[time.Time]) error { return nil })
			f.drain(w)
			job := must(sender.Get(f.ctx, f.pool, id))(f)
			equal(f, job.State, c.state)
			contains(f, job.LastError, c.text)
			hasNoSecret(f, logged.String()+f.text("SELECT * FROM queen.get_job('@', $1)", id))
		})
	}
}
