package queen

import (
	"context"
	"errors"
	"strings"
	"time"
)

// Log names a log queue, whose events have messages of the type M. They travel as JSON, or as bytes if M is []byte.
// Each group of consumers gets all events, and those of one partition in order.
type Log[M any] struct {
	Queue string
	// TimeLimit ends the context of a handler that runs for longer. By default, the queue's time_limit does.
	TimeLimit time.Duration
	// Codec encrypts the messages.
	Codec Codec
}

// PushOptions are those of an event. Each works as the argument of queen.push with that name.
type PushOptions struct {
	// Partition names the events that stay in order, such as those of one customer.
	Partition string
	// DedupKey drops the event if its partition has got that key within DedupWindow, or else the queue's window.
	DedupKey    string
	DedupWindow time.Duration
	// Delay or DeliverAt makes the event wait. Such an event has no DedupKey, and cannot be part of a batch.
	Delay     time.Duration
	DeliverAt time.Time
	Headers   map[string]any
}

func (o PushOptions) isDelayed() bool { return o.Delay > 0 || !o.DeliverAt.IsZero() }

// Push appends an event when the transaction commits, and returns its id.
func (l Log[M]) Push(ctx context.Context, db DB, message M, options ...PushOptions) (string, error) {
	o := last(options)
	if o.isDelayed() {
		id, err := l.pushLater(ctx, db, message, o)
		return id, wrap(err, "push to", l.Queue)
	}
	ids, err := l.PushMany(ctx, db, []M{message}, func(M) PushOptions { return o })
	return last(ids), err
}

// PushMany appends events in one statement, and returns their ids. The function options may be nil.
func (l Log[M]) PushMany(ctx context.Context, db DB, messages []M, options func(M) PushOptions) ([]string, error) {
	if len(messages) == 0 {
		return nil, nil
	}
	list, err := l.pushMany(ctx, db, messages, options)
	return splitIDs(list), wrap(err, "push to", l.Queue)
}

func (l Log[M]) pushMany(ctx context.Context, db DB, messages []M, options func(M) PushOptions) (string, error) {
	var call namedArgs
	call.add("queue", "?::text", text(l.Queue))
	if err := addContents(&call, l.Codec, messages); err != nil {
		return "", err
	}
	partitions, keys, headers := make(texts, len(messages)), make(texts, len(messages)), make(texts, len(messages))
	var window time.Duration
	for i, message := range messages {
		var o PushOptions
		if options != nil {
			o = options(message)
		}
		own, err := headersJSON(ctx, o.Headers)
		switch {
		case err != nil:
			return "", err
		case o.isDelayed():
			return "", errors.New("an event of a batch cannot be delayed; use Push")
		case i > 0 && o.DedupWindow != window:
			return "", errors.New("all events of a batch must have the same DedupWindow")
		}
		partitions[i], keys[i], headers[i], window = text(o.Partition), text(o.DedupKey), text(own), o.DedupWindow
	}
	call.addTexts("partitions", "?::text[]", partitions)
	call.addTexts("dedup_keys", "?::text[]", keys)
	call.addTexts("headers", "?::text[]", headers)
	call.add("dedup_window", "?::interval", interval(window))
	return queryText(ctx, db, "SELECT array_to_string(queen.push_many("+call.sql.String()+"), ',')", call.values...)
}

func (l Log[M]) pushLater(ctx context.Context, db DB, message M, o PushOptions) (string, error) {
	stored, err := encodeMessage(l.Codec, message)
	if err != nil {
		return "", err
	}
	headers, err := headersJSON(ctx, o.Headers)
	if err != nil {
		return "", err
	}
	var call namedArgs
	function := "queen.push"
	call.add("queue", "?::text", text(l.Queue))
	call.add("message", "?::jsonb", stored.json)
	if stored.payload != nil {
		function = "queen.push_bytes"
		call.add("payload", "decode(?::text, 'base64')", stored.payload)
	}
	call.add("partition", "?::text", o.Partition)
	call.add("headers", "?::jsonb", headers)
	call.add("dedup_key", "?::text", o.DedupKey)
	call.add("delay", "?::interval", interval(max(o.Delay, 0)))
	call.add("deliver_at", "?::timestamptz", timestamp(o.DeliverAt))
	return queryText(ctx, db, "SELECT "+function+"("+call.sql.String()+")::text", call.values...)
}

func splitIDs(list string) []string {
	if list == "" {
		return nil
	}
	return strings.Split(list, ",")
}
