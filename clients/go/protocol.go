package queen

// This file has the JSON of the server's calls for workers, which docs/reference/writing-a-worker.md specifies.

import (
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"
)

// sourceName names a work queue, or a log with a group.
type sourceName struct {
	Queue string `json:"queue"`
	Group string `json:"group,omitempty"`
}

// taken is a delivery: a job, or consecutive events of a partition. Messages are strings of JSON, so that none can
// break the parsing of the others.
type taken struct {
	sourceName
	Lease       string          `json:"lease"`
	ServerRun   string          `json:"server_run"`
	LeaseMS     millis          `json:"lease_ms"`
	HeartbeatMS millis          `json:"heartbeat_ms"`
	ReportMS    millis          `json:"report_ms"`
	TimeLimitMS millis          `json:"time_limit_ms"`
	AloneMS     *millis         `json:"alone_ms"`
	Attempt     int             `json:"attempt"`
	EnqueuedAt  int64           `json:"enqueued_at"`
	IsLast      bool            `json:"is_last"`
	Headers     json.RawMessage `json:"headers"`

	ID             string   `json:"id"`
	Type           string   `json:"type"`
	Priority       Priority `json:"priority"`
	Message        string   `json:"message"`
	Payload        *string  `json:"payload"`
	IdempotencyKey string   `json:"idempotency_key"`
	HasSteps       bool     `json:"has_steps"`
	IsNeeded       bool     `json:"is_needed"`

	Partition       string    `json:"partition"`
	Offset          int64     `json:"offset"`
	IDs             []string  `json:"ids"`
	Messages        []string  `json:"messages"`
	Payloads        []*string `json:"payloads"`
	IdempotencyKeys []string  `json:"idempotency_keys"`
}

type millis int64

func (m millis) duration() time.Duration { return time.Duration(m) * time.Millisecond }

// report is a delivery's outcome or heartbeat.
type report struct {
	ID        string   `json:"id,omitempty"`
	Lease     string   `json:"lease"`
	Outcome   string   `json:"outcome"`
	Result    string   `json:"result,omitempty"`
	Error     string   `json:"error,omitempty"`
	Delay     *float64 `json:"delay,omitempty"`
	Offset    *int64   `json:"offset,omitempty"`
	Start     string   `json:"start,omitempty"`
	Progress  string   `json:"progress,omitempty"`
	Committed string   `json:"committed,omitempty"`
	RanUS     int64    `json:"ran_us,omitempty"`

	cause error
}

// reportsJSON escapes all that is not ASCII. A character that the database's encoding lacks would fail the statement.
func reportsJSON(reports []report) any {
	if len(reports) == 0 {
		return nil
	}
	encoded := mustJSON(reports)
	ascii := make([]byte, 0, len(encoded))
	for _, r := range encoded {
		if r < utf8.RuneSelf {
			ascii = append(ascii, byte(r))
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			ascii = fmt.Appendf(ascii, `\u%04x`, unit)
		}
	}
	return string(ascii)
}

type answer struct {
	Status  string `json:"status"`
	LeaseMS millis `json:"lease_ms"`
	Start   bool   `json:"start"`
	Error   string `json:"error"`
}

type problem struct {
	sourceName
	Rule     string `json:"rule"`
	SQLState string `json:"sqlstate"`
	Message  string `json:"error"`
	Hint     string `json:"hint"`
}

func (p problem) err() error {
	return explain(&pgconn.PgError{Severity: "ERROR", Code: p.SQLState, Message: p.Message, Hint: p.Hint})
}

type declared struct {
	Problems []problem `json:"problems"`
	Removed  []problem `json:"removed"`
	Done     bool      `json:"done"`
}

type limit struct {
	sourceName
	Slots     *int  `json:"slots,omitempty"`
	BatchSize int64 `json:"batch_size,omitempty"`
}

type waitOptions struct {
	Take        int64   `json:"take"`
	Seen        int64   `json:"seen"`
	State       string  `json:"state"`
	BackendPID  uint32  `json:"backend_pid"`
	BareType    bool    `json:"bare_type"`
	PaceMS      int64   `json:"pace_ms"`
	MaxMessages int     `json:"max_messages,omitempty"`
	Limits      []limit `json:"limits,omitempty"`
	Burst       bool    `json:"burst,omitempty"`
}

type waitResult struct {
	Answers    []answer  `json:"answers"`
	Deliveries []taken   `json:"deliveries"`
	Problems   []problem `json:"problems"`
	AgainMS    millis    `json:"again_ms"`
	More       bool      `json:"more"`
	Declare    bool      `json:"declare"`
	Pooled     bool      `json:"pooled"`
	Drained    bool      `json:"drained"`
}

// The server reads the defaults of missing arguments in each call, even a prepared one, so this passes them all.
const waitSQL = `CALL queen.worker_wait($1::uuid, $2::text[], $3::text[], $4::integer, $5::json, $6::interval,
	$7::jsonb, NULL)`
