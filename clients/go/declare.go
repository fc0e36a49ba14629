package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"
)

// CronOptions are those of queen.declare_cron.
type CronOptions struct {
	// Timezone is a name such as "Europe/Berlin". The default is UTC.
	Timezone string
	// Misfire says what follows an outage: "once" (the default) or "skip".
	Misfire string
	// SkipWhile skips a run while the previous job is "waiting" or "unfinished".
	SkipWhile string
}

type cronRule struct {
	Queue    string          `json:"queue"`
	Name     string          `json:"name"`
	Cron     string          `json:"cron"`
	Message  json.RawMessage `json:"message,omitempty"`
	Payload  *string         `json:"payload,omitempty"`
	Timezone string          `json:"timezone,omitempty"`
	Misfire  string          `json:"misfire,omitempty"`
	Key      string          `json:"key,omitempty"`
	Headers  map[string]any  `json:"headers,omitempty"`
	Options  cronJobOptions  `json:"options"`
}

type cronJobOptions struct {
	Type        string   `json:"type,omitempty"`
	Priority    Priority `json:"priority"`
	TTL         string   `json:"ttl,omitempty"`
	MaxAttempts int      `json:"max_attempts,omitempty"`
	SkipWhile   string   `json:"skip_while,omitempty"`
	DedupKey    string   `json:"dedup_key,omitempty"`
}

// Cron makes the worker declare a rule that enqueues a job of this task on a schedule such as "30 2 * * *". Of the task's
// Defaults, the delays, DedupWindow and OnDuplicate do not apply.
//
// The server fires the rule, once however many workers there are, and also while none runs. It is deleted
// when a worker of the same Application starts without it.
func (t Task[A]) Cron(w *Worker, name, schedule string, args A, options ...CronOptions) {
	o, job := last(options), t.options(nil)
	stored, err := encodeMessage(t.Codec, args)
	w.change(func() error {
		if err != nil {
			return fmt.Errorf("cron rule %q: %w", name, err)
		}
		if slices.ContainsFunc(w.rules, func(r cronRule) bool { return r.Queue == t.Queue && r.Name == name }) {
			return fmt.Errorf("queue %q has two cron rules named %q", t.Queue, name)
		}
		w.rules = append(w.rules, cronRule{
			Queue: t.Queue, Name: name, Cron: schedule, Message: []byte(stored.json), Payload: stored.payload,
			Timezone: o.Timezone, Misfire: o.Misfire, Key: job.Key, Headers: job.Headers,
			// The priority makes a missing queue a work queue.
			Options: cronJobOptions{t.Type, cmp.Or(job.Priority, Medium), interval(job.TTL), job.MaxAttempts, o.SkipWhile, job.DedupKey},
		})
		return nil
	})
}

type declaredSource struct {
	sourceName
	Start   string         `json:"start,omitempty"`
	Options map[string]any `json:"options,omitempty"`
}

func (w *Worker) declaredSources(sources []*source) []declaredSource {
	list := make([]declaredSource, len(sources))
	for i, s := range sources {
		list[i] = declaredSource{s.sourceName, s.start, map[string]any{}}
		for name, value := range w.config.Queues[s.Queue].Options {
			if duration, ok := value.(time.Duration); ok {
				value = duration.Seconds()
			}
			list[i].Options[name] = value
		}
	}
	return list
}

// declaration returns the argument of queen.worker_declare.
func (w *Worker) declaration(applicationName string) (string, error) {
	program := strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")
	application := program
	// "go run main.go" builds a package without a path.
	if info, ok := debug.ReadBuildInfo(); ok && info.Path != "command-line-arguments" {
		application = cmp.Or(info.Path, program)
	}
	owner := map[string]any{"declared_by": "pg-queen:" + cmp.Or(w.config.Application, application)}
	rules := append([]cronRule{}, w.rules...)
	for i, rule := range rules {
		// A rule on another program's queue gets no mark, or that program's workers would delete it.
		if slices.ContainsFunc(w.sources, func(s *source) bool { return s.sourceName == sourceName{Queue: rule.Queue} }) {
			rules[i].Headers = merged(rule.Headers, owner)
		}
	}
	host, _ := os.Hostname()
	return encodeJSON(nil, map[string]any{
		"name": cmp.Or(w.config.Name, applicationName, program), "host": host, "pid": os.Getpid(),
		"library": "go", "version": Version, "slots": min(w.config.Slots, 1<<31-1),
		"sources": w.declaredSources(w.sources), "cron": map[string]any{"headers": owner, "rules": rules},
	})
}

// outdatedError says that the extension awaits its update.
type outdatedError string

func (version outdatedError) Error() string {
	return fmt.Sprintf(`extension "queen" has version %s, but %s`, string(version), needsUpdate)
}

// greet fails if the worker could not work here: without the extension or a privilege, or with a queue of the wrong kind.
func (l *loop) greet(ctx context.Context) error {
	var database, version string
	err := l.main.QueryRow(ctx, `SELECT current_database()::text,
		coalesce((SELECT extversion FROM pg_extension WHERE extname = 'queen'), '')`).Scan(&database, &version)
	major, _, _ := strings.Cut(version, ".")
	switch number, _ := strconv.Atoi(major); {
	case err != nil:
		return err
	case version == "":
		return fmt.Errorf("database %q lacks the extension; run CREATE EXTENSION queen in it", database)
	case number < 2:
		return outdatedError(version)
	case l.isStarted || len(l.sources) == 0:
		return nil
	}
	var result waitResult
	if err := queryJSON(ctx, l.main, &result, waitSQL, l.id, l.queues, l.groups, 0, nil, "0", "{}"); err != nil {
		return err
	}
	for _, p := range result.Problems {
		if p.SQLState == "42809" {
			return fmt.Errorf("%w; a Task needs a work queue, and a Log a log queue", p.err())
		} else if p.SQLState == "42501" {
			return p.err()
		}
	}
	return nil
}

// declare tells the server who the worker is and what it serves.
func (l *loop) declare() error {
	options := map[string]any{}
	if l.isDeclared {
		options = map[string]any{"repeat": true, "uptime": time.Since(l.startedAt).Seconds()}
	}
	var result declared
	err := l.call(0, func(ctx context.Context) error {
		return queryJSON(ctx, l.main, &result, "SELECT queen.worker_declare($1::uuid, $2::jsonb, $3::jsonb)::text",
			l.id, l.declaration, mustJSON(options))
	})
	l.declaredAt = time.Now()
	if err != nil {
		return err
	}
	l.mustDeclare, l.isDeclared = !result.Done, l.isDeclared || result.Done
	for _, p := range result.Problems {
		// A worker needs no privilege to declare, and its queues need not exist yet.
		if !l.isStarted && result.Done && p.SQLState != "42501" && p.SQLState != "42704" {
			return p.err()
		}
		l.logProblem("a queue or cron rule could not be declared", p)
	}
	for _, rule := range result.Removed {
		l.log.Info("a cron rule is no longer in the code, and was deleted", "queue", rule.Queue, "rule", rule.Rule)
	}
	return nil
}
