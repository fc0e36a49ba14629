package queen

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// ErrNoJob is the error of [Task.Get] and [Task.Signal] for a job that is unknown. A finished job is, unless its queue
// has the option keep_finished.
var ErrNoJob = errors.New("no such job")

// jobID turns what is no UUID of version 7 into one that no job has, since an id often comes from a URL.
func jobID(id string) string {
	var parsed pgtype.UUID
	if parsed.Scan(id) != nil || parsed.Bytes[6]>>4 != 7 || parsed.Bytes[8]>>6 != 2 {
		return "00000000-0000-7000-8000-000000000000"
	}
	return parsed.String()
}

// JobInfo is a job as it is stored.
type JobInfo[A any] struct {
	ID   string `json:"message_id"`
	Args A      `json:"-"`
	// State is scheduled, ready, running, retrying, waiting, completed, cancelled or dead.
	State     string         `json:"state"`
	Key       string         `json:"key"`
	Priority  Priority       `json:"priority"`
	Headers   map[string]any `json:"headers"`
	Attempts  int            `json:"attempts"`
	LastError string         `json:"last_error"`
	// WaitReason says why the job does not run yet.
	WaitReason string    `json:"wait_reason"`
	CreatedAt  time.Time `json:"created_at"`
	RunAt      time.Time `json:"run_at"`
	FinishedAt time.Time `json:"finished_at"`
	Progress   Progress  `json:"-"`
	Result     Result    `json:"-"`
}

// Progress is how far a running job has come.
type Progress struct {
	Done  float64 `json:"done"`
	Total float64 `json:"total,omitempty"`
	Text  string  `json:"text,omitempty"`
}

// Result is what a handler has passed to [Job.SetResult].
type Result struct {
	stored json.RawMessage
	codec  Codec
}

// Decode is like [json.Unmarshal]. Without a result, it leaves target as it is.
func (r Result) Decode(target any) error {
	if string(r.stored) == "null" {
		return nil
	}
	return decodeJSON(r.codec, r.stored, target)
}

// jobRow selects a row of the type queen.job, named job, as JSON.
const jobRow = `to_jsonb(job) || jsonb_build_object('payload', encode(job.payload, 'base64'))`

// Get returns a job of the task's queue in any state. If its arguments do not fit A, it returns the rest with the error.
func (t Task[A]) Get(ctx context.Context, db DB, id string) (JobInfo[A], error) {
	jobs, err := t.jobs(ctx, db, "queen.get_job($1, $2::uuid) job", jobID(id))
	if err == nil && len(jobs) == 0 {
		err = ErrNoJob
	}
	return last(jobs), wrap(err, "get a job of", t.Queue)
}

// Pending returns the jobs of this task that are scheduled, ready, retrying or waiting. It reads the whole queue, so
// it is meant for tests and tools, and needs the reader privilege.
func (t Task[A]) Pending(ctx context.Context, db DB) ([]JobInfo[A], error) {
	if exists, err := queueExists(ctx, db, t.Queue); !exists {
		return nil, wrap(err, "list the jobs of", t.Queue)
	}
	jobs, err := t.jobs(ctx, db, `queen.list_jobs($1, 'scheduled, ready, retrying, waiting') job
		WHERE coalesce(headers ->> 'queen_type', '') = $2`, t.Type)
	return jobs, wrap(err, "list the jobs of", t.Queue)
}

// queueExists lets a caller avoid the error for a missing queue, which would abort its transaction.
func queueExists(ctx context.Context, db DB, queue string) (bool, error) {
	exists, err := queryText(ctx, db, `SELECT (EXISTS (SELECT FROM queen.describe_queues($1))
		OR EXISTS (SELECT FROM queen.list_timers($1, max_rows => 1)))::text`, queue)
	return exists == "true", err
}

func (t Task[A]) jobs(ctx context.Context, db DB, from, argument string) ([]JobInfo[A], error) {
	list, err := queryText(ctx, db, "SELECT json_agg("+jobRow+")::text FROM "+from, t.Queue, argument)
	if err != nil {
		return nil, err
	}
	var rows []struct {
		JobInfo[A]
		Message json.RawMessage `json:"message"`
		Payload *string         `json:"payload"`
		Stored  json.RawMessage `json:"result"`
	}
	if err := unmarshal([]byte(list), &rows); err != nil {
		return nil, err
	}
	jobs := make([]JobInfo[A], len(rows))
	for i, row := range rows {
		jobs[i] = row.JobInfo
		jobs[i].Result = Result{row.Stored, t.Codec}
		// A sender may have set this header to anything.
		_ = json.Unmarshal([]byte(mustJSON(row.Headers["queen_progress"])), &jobs[i].Progress)
		if jobs[i].Args, err = decodeMessage[A](t.Codec, content{string(row.Message), row.Payload}); err != nil {
			return jobs[:i+1], err
		}
	}
	return jobs, nil
}
