package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"sync/atomic"
	"time"
)

// Task names a kind of job, whose arguments have the type A. They travel as JSON, or as bytes if A is []byte.
// Senders and workers share this value.
type Task[A any] struct {
	Queue string
	// Type tells the task's jobs from others in the same queue. Without one, the task has the jobs without a type.
	Type string
	// Defaults apply to each job, unless its own options differ.
	Defaults Options
	// TimeLimit ends the context of a handler that runs for longer. By default, the queue's time_limit does.
	TimeLimit time.Duration
	// Codec encrypts the arguments, results, steps and signals.
	Codec Codec
	// SharedDedupKeys stores dedup keys as they are, so that they hold for all jobs of the queue. By default, a task
	// with a Type stores "TYPE:KEY", which SQL and other languages must then name.
	SharedDedupKeys bool
}

// dedupKey keeps two tasks that use the same key, such as an order's id, from dropping each other's jobs.
func (t Task[A]) dedupKey(key string) string {
	if key == "" || t.Type == "" || t.SharedDedupKeys {
		return key
	}
	return t.Type + ":" + key
}

func (t Task[A]) options(own []Options) Options {
	o := t.Defaults.with(own)
	o.DedupKey = t.dedupKey(o.DedupKey)
	return o
}

// Priority says which jobs of a queue run first.
type Priority string

// The priorities. The default is Medium.
const (
	High   Priority = "high"
	Medium Priority = "medium"
	Low    Priority = "low"
)

// Options are those of a job. Each works as the argument of queen.enqueue with that name.
type Options struct {
	// Key says whose job it is, for fairness and for limits by key.
	Key string
	// DedupKey makes the job unique among those of its task until it has ended, or for at least DedupWindow.
	DedupKey    string
	DedupWindow time.Duration
	// OnDuplicate is "drop" (the default), "replace" or "error".
	OnDuplicate string
	Priority    Priority
	// Delay or DeliverAt makes the job wait.
	Delay     time.Duration
	DeliverAt time.Time
	// TTL is how long the job may wait before it expires.
	TTL time.Duration
	// MaxAttempts replaces the queue's limit, which is 25 by default.
	MaxAttempts int
	Headers     map[string]any
}

// with returns the options that result if each of others overrules those before it.
func (o Options) with(others []Options) Options {
	for _, other := range others {
		if other.Delay != 0 || !other.DeliverAt.IsZero() {
			o.Delay, o.DeliverAt = other.Delay, other.DeliverAt
		}
		o.Key = cmp.Or(other.Key, o.Key)
		o.DedupKey = cmp.Or(other.DedupKey, o.DedupKey)
		o.DedupWindow = cmp.Or(other.DedupWindow, o.DedupWindow)
		o.OnDuplicate = cmp.Or(other.OnDuplicate, o.OnDuplicate)
		o.Priority = cmp.Or(other.Priority, o.Priority)
		o.TTL = cmp.Or(other.TTL, o.TTL)
		o.MaxAttempts = cmp.Or(other.MaxAttempts, o.MaxAttempts)
		o.Headers = merged(o.Headers, other.Headers)
	}
	return o
}

// merged changes neither map. The second one prevails.
func merged(first, second map[string]any) map[string]any {
	if len(first) == 0 {
		return second
	}
	all := maps.Clone(first)
	maps.Copy(all, second)
	return all
}

var contextHeaders atomic.Pointer[func(context.Context) map[string]any]

// SetContextHeaders makes each message of this process carry the headers that from finds in its sender's context.
// Importing the package otelqueen does that for traces.
func SetContextHeaders(from func(context.Context) map[string]any) { contextHeaders.Store(&from) }

// headersJSON returns the empty string if there are none.
func headersJSON(ctx context.Context, headers map[string]any) (string, error) {
	if from := contextHeaders.Load(); from != nil && *from != nil {
		headers = merged((*from)(ctx), headers)
	}
	if len(headers) == 0 {
		return "", nil
	}
	return encodeJSON(nil, headers)
}

// addContents appends the arguments messages and payloads.
func addContents[M any](call *namedArgs, codec Codec, values []M) error {
	messages, payloads := make(texts, len(values)), make(texts, len(values))
	for i, value := range values {
		stored, err := encodeMessage(codec, value)
		if err != nil {
			return err
		}
		messages[i] = text(stored.json)
		if stored.payload != nil {
			payloads[i].String, payloads[i].Valid = *stored.payload, true
		}
	}
	call.addTexts("messages", "?::text[]", messages)
	call.addTexts("payloads", "ARRAY(SELECT decode(p, 'base64') FROM unnest(?::text[]) p)", payloads)
	return nil
}

// Enqueue adds a job and returns its id. For a duplicate that is dropped, that is the id of the earlier job.
func (t Task[A]) Enqueue(ctx context.Context, db DB, args A, options ...Options) (string, error) {
	id, err := t.enqueue(ctx, db, "SELECT (queen.enqueue_array(%s))[1]::text", []A{args}, t.options(options))
	return id, wrap(err, "enqueue in", t.Queue)
}

// EnqueueMany adds jobs with the same options in one statement, and returns their ids. It is the fastest way to
// enqueue. For jobs with options of their own, such as a DedupKey, use [EnqueueAll].
func (t Task[A]) EnqueueMany(ctx context.Context, db DB, args []A, options ...Options) (ids []string, err error) {
	if len(args) == 0 {
		return nil, nil
	}
	list, err := t.enqueue(ctx, db, "SELECT array_to_string(queen.enqueue_array(%s), ',')", args, t.options(options))
	return splitIDs(list), wrap(err, "enqueue in", t.Queue)
}

func (t Task[A]) enqueue(ctx context.Context, db DB, query string, args []A, o Options) (string, error) {
	if o.DedupKey != "" && len(args) > 1 {
		return "", errors.New("all but one of these jobs would be duplicates; give each its DedupKey with EnqueueAll")
	}
	var call namedArgs
	call.add("queue", "?::text", text(t.Queue))
	if err := addContents(&call, t.Codec, args); err != nil {
		return "", err
	}
	headers, err := headersJSON(ctx, o.Headers)
	if err != nil {
		return "", err
	}
	call.add("headers", "array_fill(?::text, ARRAY[cardinality($2::text[])])", headers)
	call.add("type", "?::text", t.Type)
	call.add("key", "?::text", o.Key)
	call.add("dedup_keys", "ARRAY[?::text]", o.DedupKey)
	call.add("dedup_window", "?::interval", interval(o.DedupWindow))
	call.add("on_duplicate", "?", o.OnDuplicate)
	call.add("priority", "?", string(o.Priority))
	call.add("delay", "?::interval", interval(max(o.Delay, 0)))
	call.add("deliver_at", "?::timestamptz", timestamp(o.DeliverAt))
	call.add("ttl", "?::interval", interval(o.TTL))
	if o.MaxAttempts != 0 {
		call.add("max_attempts", "?::integer", strconv.Itoa(o.MaxAttempts))
	}
	return queryText(ctx, db, fmt.Sprintf(query, call.sql.String()), call.values...)
}

// NewJob is a job for [EnqueueAll] or [Children]. [Task.With] makes one.
type NewJob struct {
	// Name is how other jobs of the same call refer to this one.
	Name string
	// Needs names the jobs that must complete before this one starts. [Needs] returns their results.
	Needs []string
	// RunOnFailure starts the job once those have ended in any way. By default, it waits until a dead one is retried.
	RunOnFailure bool

	queue, kind string
	args        any
	codec       Codec
	options     Options
}

// With describes a job of this task, without sending it.
func (t Task[A]) With(args A, options ...Options) NewJob {
	return NewJob{queue: t.Queue, kind: t.Type, args: args, codec: t.Codec, options: t.options(options)}
}

// Named returns the job with that Name.
func (j NewJob) Named(name string) NewJob {
	j.Name = name
	return j
}

// After returns the job with those Needs.
func (j NewJob) After(names ...string) NewJob {
	j.Needs = names
	return j
}

// EnqueueAll adds jobs of any tasks in one statement, and returns their ids. Jobs that need each other form a flow.
// If one of a flow is a duplicate, the others are dropped with it, and have an empty id.
func EnqueueAll(ctx context.Context, db DB, jobs ...NewJob) (ids []string, err error) {
	list, err := jobsJSON(ctx, jobs)
	if err == nil {
		err = queryJSON(ctx, db, &ids, `SELECT json_agg(message_id ORDER BY ordinality)::text
			FROM queen.enqueue_flow($1::jsonb) WITH ORDINALITY`, list)
	}
	if err != nil {
		return nil, fmt.Errorf("queen: enqueue: %w", err)
	}
	return ids, nil
}

// jobFields is an element of the argument of queen.enqueue_flow.
type jobFields struct {
	Queue       string          `json:"queue"`
	Message     json.RawMessage `json:"message,omitempty"`
	Payload     *string         `json:"payload,omitempty"`
	Headers     json.RawMessage `json:"headers,omitempty"`
	Type        string          `json:"type,omitempty"`
	Key         string          `json:"key,omitempty"`
	DedupKey    string          `json:"dedup_key,omitempty"`
	DedupWindow string          `json:"dedup_window,omitempty"`
	OnDuplicate string          `json:"on_duplicate,omitempty"`
	Priority    Priority        `json:"priority,omitempty"`
	Delay       string          `json:"delay,omitempty"`
	DeliverAt   string          `json:"deliver_at,omitempty"`
	TTL         string          `json:"ttl,omitempty"`
	MaxAttempts int             `json:"max_attempts,omitempty"`
	Name        string          `json:"name,omitempty"`
	Needs       []string        `json:"needs,omitempty"`
	OnFailure   string          `json:"on_failure,omitempty"`
}

func onFailure(run bool) string {
	if run {
		return "run"
	}
	return ""
}

func jobsJSON(ctx context.Context, jobs []NewJob) (string, error) {
	list := make([]jobFields, len(jobs))
	for i, job := range jobs {
		o := job.options
		stored, err := encodeMessage(job.codec, job.args)
		headers, headersErr := headersJSON(ctx, o.Headers)
		if err := cmp.Or(err, headersErr); err != nil {
			return "", fmt.Errorf("job %d: %w", i, err)
		}
		list[i] = jobFields{
			Queue: job.queue, Type: job.kind, Message: []byte(stored.json), Payload: stored.payload,
			Headers: []byte(headers), Key: o.Key, Priority: o.Priority, TTL: interval(o.TTL), MaxAttempts: o.MaxAttempts,
			DedupKey: o.DedupKey, DedupWindow: interval(o.DedupWindow), OnDuplicate: o.OnDuplicate,
			Delay: interval(max(o.Delay, 0)), DeliverAt: timestamp(o.DeliverAt),
			Name: job.Name, Needs: job.Needs, OnFailure: onFailure(job.RunOnFailure),
		}
	}
	return encodeJSON(nil, list)
}

// SignalOptions are those of queen.signal_job.
type SignalOptions struct {
	// Keep stores a signal that comes too late for its wait, in case the job waits for that name again.
	Keep bool `json:"keep,omitempty"`
	// MissingOK answers "absent" if there is no such job, which otherwise is [ErrNoJob].
	MissingOK bool `json:"missing_ok,omitempty"`
}

// Signal ends the [Await] of the job with this dedup key, or is kept until the job comes to it. It returns the answer
// of queen.signal_by_key, such as "signalled" or "too_late".
func (t Task[A]) Signal(ctx context.Context, db DB, dedupKey, name string, value any, options ...SignalOptions) (string, error) {
	return t.signal(ctx, db, "SELECT queen.signal_by_key($1, $2, $3, $4::jsonb, $5::jsonb)", t.dedupKey(dedupKey), name, value, options)
}

// SignalJob is like [Task.Signal], for the job with this id.
func (t Task[A]) SignalJob(ctx context.Context, db DB, id, name string, value any, options ...SignalOptions) (string, error) {
	return t.signal(ctx, db, "SELECT queen.signal_job($1, $2::uuid, $3, $4::jsonb, $5::jsonb)", jobID(id), name, value, options)
}

func (t Task[A]) signal(ctx context.Context, db DB, query, job, name string, value any, options []SignalOptions) (string, error) {
	var stored, answer string
	var err error
	// Other libraries take a signal without a value for yes, but an encrypted null for a value.
	if value != nil {
		stored, err = encodeJSON(t.Codec, value)
	}
	// The server's error for a missing job would abort the caller's transaction.
	if err == nil {
		answer, err = queryText(ctx, db, query, t.Queue, job, name, orNull(stored), mustJSON(SignalOptions{last(options).Keep, true}))
	}
	if answer == "absent" && !last(options).MissingOK {
		err = ErrNoJob
	}
	return answer, wrap(err, "signal a job of", t.Queue)
}

// Cancel cancels a job in any state. It returns the answer of queen.cancel_job: "cancelled", "cancelling" (it runs, or
// will clean up), "finished" or "absent".
func (t Task[A]) Cancel(ctx context.Context, db DB, id string) (string, error) {
	answer, err := queryText(ctx, db, "SELECT queen.cancel_job($1, $2::uuid)", t.Queue, jobID(id))
	return answer, wrap(err, "cancel a job of", t.Queue)
}

// last returns the optional argument of a call.
func last[T any](options []T) (value T) {
	if len(options) > 0 {
		value = options[len(options)-1]
	}
	return value
}

func wrap(err error, action, queue string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("queen: %s queue %q: %w", action, queue, err)
}
