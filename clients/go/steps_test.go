package queen_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"pg-queen.internal/queen"
	"pg-queen.internal/queen/queentest"
)

// do runs a step that notes its name, and then returns err.
func do(ctx context.Context, seen *notes, name string, err error) error {
	return errorOf(queen.Step(ctx, name, func(context.Context) (int, error) {
		seen.add("%s", name)
		return 1, err
	}))
}

// runJob works one job until it rests, and returns it.
func runJob(f fixture, task queen.Task[int], handle func(context.Context, queen.Job[int]) error, middleware ...queen.Middleware) queen.JobInfo[int] {
	w := f.worker(queen.Config{Middleware: middleware})
	task.Work(w, handle)
	id := must(task.Enqueue(f.ctx, f.pool, 1))(f)
	f.drain(w)
	return must(task.Get(f.ctx, f.pool, id))(f)
}

func onFirst(job queen.Job[int], err error) error {
	if job.Attempt == 1 {
		return err
	}
	return nil
}

func TestABranchSavesNoFailureOfAnother(t *testing.T) {
	f, seen := setup(t), &notes{}
	job := runJob(f, newTask[int](f), func(ctx context.Context, job queen.Job[int]) error {
		failed := make(chan struct{})
		return queen.Parallel(ctx, func(ctx context.Context) error {
			defer close(failed)
			return do(ctx, seen, "a", onFirst(job, errBroken))
		}, func(ctx context.Context) error {
			<-failed
			return errors.Join(do(ctx, seen, "b", nil), do(ctx, seen, "c", nil))
		})
	})
	equal(f, job.State+": "+seen.String(), "completed: a; b; c; a")
}

// A branch that replays a failure must not hold up the others, which may need what it holds.
func TestBranchesWithASemaphore(t *testing.T) {
	f, seen := setup(t), &notes{}
	job := runJob(f, newTask[int](f), func(ctx context.Context, job queen.Job[int]) error {
		_ = do(ctx, seen, "before", errBroken)
		isFirstDone := make(chan struct{})
		return queen.Parallel(ctx, func(ctx context.Context) error {
			if job.Attempt > 1 {
				<-isFirstDone
			}
			return nil
		}, func(ctx context.Context) error {
			_ = do(ctx, seen, "a", errBroken)
			if job.Attempt > 1 {
				<-isFirstDone
			}
			return errors.Join(do(ctx, seen, "instead", nil), onFirst(job, errBroken))
		}, func(ctx context.Context) error {
			if job.Attempt == 1 {
				return nil
			}
			defer close(isFirstDone)
			return do(ctx, seen, "new", nil)
		})
	})
	equal(f, job.State+": "+seen.String(), "completed: before; a; instead; new")
}

func TestABranchMustKeepItsWay(t *testing.T) {
	f, seen := setup(t), &notes{}
	job := runJob(f, newTask[int](f), func(ctx context.Context, job queen.Job[int]) error {
		return queen.Parallel(ctx, func(ctx context.Context) error {
			_ = do(ctx, seen, "a", errBroken)
			return errors.Join(do(ctx, seen, fmt.Sprint("way ", job.Attempt), nil), errBroken)
		})
	})
	equal(f, job.State+": "+seen.String(), "dead: a; way 1")
	contains(f, job.LastError, `went on to "way 1", but this one to "way 2"`)
}

func TestAnotherParallelAfterAFailure(t *testing.T) {
	f, seen := setup(t), &notes{}
	job := runJob(f, newTask[int](f), func(ctx context.Context, job queen.Job[int]) error {
		_ = do(ctx, seen, "charge", errBroken)
		return queen.Parallel(ctx, func(ctx context.Context) error {
			return errors.Join(do(ctx, seen, fmt.Sprint("way ", job.Attempt), nil), errBroken)
		})
	})
	equal(f, job.State+": "+seen.String(), "dead: charge; way 1")
	contains(f, job.LastError, `went on to "way 1", but this one to "way 2"`)
}

// In the second run, the branch that owes the call comes only after the other one has given up.
func TestABranchThatIsHeldBackRunsLater(t *testing.T) {
	f, seen := setup(t), &notes{}
	var runs atomic.Int64
	job := runJob(f, newTask[int](f), func(ctx context.Context, _ queen.Job[int]) error {
		run, ended := runs.Add(1), make(chan struct{})
		_ = do(ctx, seen, "charge", errBroken)
		return queen.Parallel(ctx, func(ctx context.Context) error {
			if run == 2 {
				<-ended
			}
			return do(ctx, seen, "refund", nil)
		}, func(ctx context.Context) error {
			defer close(ended)
			if run == 1 {
				return errBroken
			}
			return do(ctx, seen, "apologize", nil)
		})
	})
	equal(f, job.State+": "+seen.String(), "completed: charge; refund; apologize")
	equal(f, runs.Load() >= 3, true)
}

// flakyCodec stores all as it is, but fails once for a value with this text.
type flakyCodec struct {
	text      string
	hasFailed atomic.Bool
}

func (*flakyCodec) Name() string                       { return "flaky" }
func (*flakyCodec) Decode(data []byte) ([]byte, error) { return data, nil }

func (c *flakyCodec) Encode(plain []byte) ([]byte, error) {
	if strings.Contains(string(plain), c.text) && !c.hasFailed.Swap(true) {
		return nil, errors.New("the key hunter2 is unavailable")
	}
	return nil, nil
}

func TestNothingFollowsAFailureThatIsNotSaved(t *testing.T) {
	f, seen := setup(t), &notes{}
	task := newTask[int](f)
	task.Codec = &flakyCodec{text: "declined"}
	job := runJob(f, task, func(ctx context.Context, job queen.Job[int]) error {
		if do(ctx, seen, "charge", onFirst(job, errors.New("declined"))) == nil {
			return nil
		}
		return queen.Parallel(ctx, func(ctx context.Context) error { return do(ctx, seen, "refund", nil) },
			func(ctx context.Context) error { return do(ctx, seen, "apologize", nil) })
	})
	equal(f, job.State+": "+seen.String(), "completed: charge; charge")
}

func TestACodecMayFailOnAResult(t *testing.T) {
	f, seen := setup(t), &notes{}
	task := newTask[int](f)
	task.Codec = &flakyCodec{text: "result"}
	job := runJob(f, task, func(ctx context.Context, _ queen.Job[int]) error {
		_, err := queen.Step(ctx, "a", func(context.Context) (string, error) { return "result", nil })
		seen.add("%v", err)
		return err
	})
	equal(f, job.State, "completed")
	equal(f, seen.String(), `could not encode the message with codec "flaky": Encode returned a *errors.errorString; <nil>`)
}

type Refusal struct{ Reason string }

type richError struct {
	*Refusal
	Endpoint url.URL
	Amount   *big.Int
	Detail   any
	Codes    []string
	Password string
	Headers  []http.Header
	Response *http.Response
}

func (*richError) Error() string { return "refused" }

func TestWhatASavedErrorKeeps(t *testing.T) {
	f, seen := setup(t), &notes{}
	secret := http.Header{"Authorization": {"hunter2"}}
	job := runJob(f, newTask[int](f), func(ctx context.Context, job queen.Job[int]) error {
		err := do(ctx, &notes{}, "a", errors.Join(
			&richError{&Refusal{"no"}, url.URL{RawQuery: "hunter2"}, big.NewInt(12), "why", []string{"x"}, "hunter2", []http.Header{secret}, &http.Response{StatusCode: 402, Header: secret}},
			&url.Error{Op: "Get", Err: context.DeadlineExceeded},
			errorOf(pgx.Connect(ctx, "host="+t.TempDir()+" password=hunter2")),
			errorOf(pgx.ParseConfig("port=x password=hunter2"))))
		rich, _ := errors.AsType[*richError](err)
		request, _ := errors.AsType[*url.Error](err)
		seen.add("%v %v %v %v %v %v", rich.Reason, rich.Amount, rich.Detail, rich.Codes, rich.Response.StatusCode, request.Timeout())
		return errors.Join(do(ctx, &notes{}, "b", nil), onFirst(job, errBroken))
	})
	equal(f, seen.String(), "no 12 why [x] 402 true; no 12 why [x] 402 true")
	equal(f, f.text("SELECT result::text LIKE '%hunter2%' FROM queen.list_steps('@', $1) WHERE kind = 'failure'", job.ID), "f")
}

type detailedError struct {
	Text   string
	Detail any
}

func (e detailedError) Error() string { return e.Text }

func TestASavedErrorHasNoCredentials(t *testing.T) {
	f := setup(t)
	var rules struct {
		Withheld, Kept []string
		Texts          map[string]string
	}
	equal(f, json.Unmarshal(must(os.ReadFile("../../test/clients/credentials.json"))(f), &rules), nil)
	body := []byte(`{"access_token":"hunter2"}`)
	all := []error{detailedError{"no", body}, detailedError{"no", json.RawMessage(body)}, detailedError{"no", []byte("fine")}}
	wanted := []string{base64.StdEncoding.EncodeToString([]byte("fine"))}
	rules.Withheld = append(rules.Withheld, "AuthorizationCode", "AuthorizationValue")
	for value, names := range map[string][]string{"hunter2": rules.Withheld, "text": rules.Kept} {
		for _, name := range names {
			detail := reflect.New(reflect.StructOf([]reflect.StructField{{Name: "X" + name, Type: reflect.TypeFor[string]()}})).Elem()
			detail.Field(0).SetString(value)
			all = append(all, detailedError{"no", detail.Interface()})
		}
	}
	for _, name := range rules.Kept {
		wanted = append(wanted, ".X"+name+`": "text"`)
	}
	for text, saved := range rules.Texts {
		all, wanted = append(all, detailedError{Text: text}), append(wanted, f.text("SELECT to_jsonb($1::text)::text", saved))
	}
	job := runJob(f, newTask[int](f), func(ctx context.Context, job queen.Job[int]) error {
		_ = do(ctx, &notes{}, "a", errors.Join(all...))
		return do(ctx, &notes{}, "b", nil)
	})
	saved := f.text("SELECT result::text FROM queen.list_steps('@', $1) WHERE kind = 'failure'", job.ID)
	equal(f, strings.Contains(saved, "hunter2") || strings.Contains(saved, base64.StdEncoding.EncodeToString(body)), false)
	for _, part := range wanted {
		equal(f, strings.Contains(saved, part), true)
	}
}

func TestMiddlewareSeesTheFailureOfAStepWithAttempts(t *testing.T) {
	f, seen := setup(t), &notes{}
	runJob(f, newTask[int](f), func(ctx context.Context, job queen.Job[int]) error {
		return errorOf(queen.Step(ctx, "a", func(context.Context) (int, error) { return 1, onFirst(job, errBroken) },
			queen.StepOptions{MaxAttempts: 3, TimeLimit: math.MaxInt64}))
	}, func(ctx context.Context, _ queen.Delivery, next func(context.Context) error) error {
		err := next(ctx)
		seen.add("%v %v", queen.IsFailure(err), errors.Is(err, errBroken))
		return err
	})
	equal(f, seen.String(), "true true; false false")
}

func TestTheGravestOfJoinedErrorsCounts(t *testing.T) {
	f := setup(t)
	job := runJob(f, newTask[int](f), func(_ context.Context, job queen.Job[int]) error {
		if job.Attempt == 1 {
			return errors.Join(queen.Postpone(time.Hour, nil), errBroken)
		}
		return errors.Join(queen.RetryIn(time.Hour, nil), queen.Fail(errBroken))
	})
	equal(f, fmt.Sprint(job.State, job.Attempts), "dead2")
}

func TestANilPointerAsAnError(t *testing.T) {
	f, seen := setup(t), &notes{}
	job := runJob(f, newTask[int](f), func(ctx context.Context, job queen.Job[int]) error {
		return queen.Parallel(ctx, func(context.Context) error { return onFirst(job, (*url.Error)(nil)) },
			func(ctx context.Context) error { return do(ctx, seen, fmt.Sprint(job.Attempt), nil) })
	})
	equal(f, job.State+": "+seen.String(), "completed: 1; 2")
}

func TestABadNameIsRefusedBeforeTheWork(t *testing.T) {
	f, seen := setup(t), &notes{}
	job := runJob(f, newTask[int](f), func(ctx context.Context, _ queen.Job[int]) error {
		return do(ctx, seen, strings.Repeat("x", 256), nil)
	})
	equal(f, seen.String(), "")
	contains(f, job.LastError, "1 to 255 bytes")
}

func TestACleanupMayWaitForTheLoserOfARace(t *testing.T) {
	f, seen := setup(t), &notes{}
	task, w, tx := newTask[int](f), f.worker(queen.Config{}), queentest.Tx(t, f.pool)
	long := strings.Repeat("b", 250)
	task.Work(w, func(ctx context.Context, _ queen.Job[int]) error {
		if _, _, err := queen.AwaitFirst[bool](queen.Cancellable(ctx), time.Hour, "a", long); !errors.Is(err, queen.ErrCancelled) {
			return err
		}
		if _, _, err := queen.Await[bool](ctx, long, time.Hour); err != nil {
			return err
		}
		return do(ctx, seen, "refund", nil)
	})
	id := must(task.Enqueue(f.ctx, tx, 1))(f)
	queentest.Run(t, tx, w)
	must(task.Cancel(f.ctx, tx, id))(f)
	equal(f, queentest.Run(t, tx, w)[0].Outcome, "waiting")
	equal(f, queentest.TimeOutWaits(t, tx, w)[0].Outcome+": "+seen.String(), "cancelled: refund")
}
