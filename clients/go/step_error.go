package queen

import (
	"context"
	"database/sql"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"reflect"
	"regexp"
	"strings"
)

// StepError is the failure of a step's work. If the handler returns it, the job is retried as usual. If the handler
// goes on to another step or wait, the failure is saved, and each replay gets a copy instead of running the step.
//
// With a copy, [errors.Is] finds errors of the same type and text, and [errors.As] those of the same concrete type,
// with their exported fields of plain data. So branch on nothing else, such as an unexported field or an interface.
type StepError struct {
	Step string
	Err  error

	number int // Which failure of the step it is, from 1.
	copy   errorCopy
	// It has happened in origin, and has come as far as owner.
	origin, owner                                     *branch
	hasOwnAttempts, isLastAttempt, isCleanup, isSaved bool
}

func (e *StepError) Error() string { return fmt.Sprintf("step %q: %v", e.Step, e.Err) }
func (e *StepError) Unwrap() error { return e.Err }

// walk calls visit for each error in a tree, but not for those within one for which it returns false.
func walk(err error, visit func(error) bool) {
	if err == nil || !visit(err) {
		return
	}
	switch err := err.(type) {
	case interface{ Unwrap() error }:
		walk(err.Unwrap(), visit)
	case interface{ Unwrap() []error }:
		for _, inner := range err.Unwrap() {
			walk(inner, visit)
		}
	}
}

// isCancellation reports whether err is ErrCancelled, and nothing else: not the error of a cleanup that is joined to it.
func isCancellation(err error) bool {
	isOnly := errors.Is(err, ErrCancelled)
	walk(err, func(err error) bool {
		isOnly = isOnly && errors.Is(err, ErrCancelled)
		return isOnly
	})
	return isOnly
}

// findFailure returns the first failure of a step within err that passes the test.
func findFailure(err error, test func(*StepError) bool) (found *StepError) {
	walk(err, func(err error) bool {
		if failure, ok := err.(*StepError); ok && found == nil && test(failure) {
			found = failure
		}
		return found == nil
	})
	return found
}

// isSettled reports whether err comes from a step that will not run again.
func isSettled(err error) bool {
	return findFailure(err, func(f *StepError) bool { return f.isSaved || f.isLastAttempt }) != nil
}

// errorCopy is a failure as it is saved.
type errorCopy struct {
	// Line is for people. The other libraries have it, too.
	Line  string      `json:"error"`
	Chain []errorPart `json:"go,omitempty"`
}

// errorPart is one error of the tree.
type errorPart struct {
	Type string `json:"type"`
	Text string `json:"text"`
	// Fields are named by their paths, such as ".Response.StatusCode". An error that is no struct has the empty path.
	Fields map[string]json.RawMessage `json:"fields,omitempty"`
}

// aliases are what errors of the standard library match by a method Is, which a copy lacks.
var aliases = []error{
	context.Canceled, context.DeadlineExceeded, os.ErrDeadlineExceeded, sql.ErrNoRows, errors.ErrUnsupported,
	fs.ErrNotExist, fs.ErrExist, fs.ErrPermission,
}

// secretName matches the names of credentials, which anyone who lists steps could read. All libraries use these rules.
const secretName = `(?:(?:passw|passphrase|secret|credential|cookie)[\w-]{0,30}|auth(?:orization)?(?:[_-]?header)?|token|jwt|pwd|dsn` +
	`|conn(?:ection)?_?string|(?:api|access|private|signing|encryption)[_-]?key)`

// secretField also matches URLs, and all of an authorization but its id.
var secretField = regexp.MustCompile(`(?i)(` + secretName + `|url|authorization\w*(?:[^d]|[^i]d))$`)

var secretsInText = []*regexp.Regexp{
	regexp.MustCompile(`(://[^\s/:@]*:)[^\s/"']+(@)`),
	regexp.MustCompile(`(?i)(https?://)[^\s/"'?#]+(@)`),
	regexp.MustCompile(`(?i)(` + secretName + `["']?\s?(?:=>|[:=])\s?b?")(?:[^"\\]|\\.)+`),
	regexp.MustCompile(`(?i)(` + secretName + `["']?\s?(?:=>|[:=])\s?b?')(?:[^'\\]|\\.)+`),
	regexp.MustCompile(`(?i)(authorization["']?[:=]\W{0,3}(?:bearer|basic) )[\w.~+/=-]+`),
	regexp.MustCompile(`(?i)((?:` + secretName + `|[?&](?:key|sig)|signature)=)[^\s&"'\\>]+`),
}

func masked(text string) string {
	for _, pattern := range secretsInText {
		text = pattern.ReplaceAllString(text, "$1[withheld]$2")
	}
	return text
}

// hasSecret looks at the texts in a value, at its bytes, which are base64 by now, and at its JSON, which may be raw.
func hasSecret(encoded []byte) bool {
	var value any
	var body []byte
	_, _ = json.Unmarshal(encoded, &value), json.Unmarshal(encoded, &body)
	text := fmt.Sprintf("%v\n\n%s\n\n%s", value, body, encoded)
	return masked(text) != text
}

func typeName(t reflect.Type) string {
	if t.Kind() == reflect.Pointer {
		return "*" + typeName(t.Elem())
	}
	return t.PkgPath() + "." + t.Name()
}

func partOf(err error) errorPart {
	return errorPart{Type: typeName(reflect.TypeOf(err)), Text: strings.ToValidUTF8(masked(describe(err)), "\uFFFD")}
}

func copyError(err error) errorCopy {
	line, _, _ := strings.Cut(describe(err), "\n")
	saved := errorCopy{Line: masked(line)}
	// The methods of an error are the application's code. After a panic, the copy has what came before.
	_ = safely(func() error {
		walk(err, func(err error) bool {
			if _, isOwn := err.(*chosen); !isOwn {
				part := partOf(err)
				part.Fields = map[string]json.RawMessage{}
				copyFields(reflect.ValueOf(err), "", part.Fields)
				saved.Chain = append(saved.Chain, part)
			}
			return len(saved.Chain) < 100
		})
		for _, alias := range aliases {
			if errors.Is(err, alias) {
				saved.Chain = append(saved.Chain, partOf(alias))
			}
		}
		return nil
	})
	return saved
}

// isLeaf reports whether a value of this type is plain data: a number, text or time, or a list of such.
func isLeaf(t reflect.Type) bool {
	for range 3 {
		if kind := t.Kind(); kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Array {
			t = t.Elem()
		}
	}
	return t.Kind() <= reflect.Float64 || t.Kind() == reflect.String ||
		reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// copyFields follows no pointer but those to a response and to embedded structs. Others lead to clients and requests, which hold credentials,
// and which other goroutines change.
func copyFields(value reflect.Value, path string, fields map[string]json.RawMessage) {
	if value.Kind() == reflect.Interface && value.NumMethod() == 0 ||
		value.Kind() == reflect.Pointer && (path == "" || strings.HasSuffix(path, ".Response")) {
		value = value.Elem()
	}
	switch {
	case !value.IsValid() || value.IsZero() || len(fields) >= 100 || value.Type() == reflect.TypeFor[url.URL]():
	case isLeaf(value.Type()) && value.CanInterface():
		encoded, err := json.Marshal(value.Interface())
		if err == nil && len(encoded) <= 16_000 && !strings.Contains(string(encoded), `\u0000`) && !hasSecret(encoded) {
			fields[path] = encoded
		}
	case value.Kind() == reflect.Struct && strings.Count(path, ".") < 3:
		for field, inner := range value.Fields() {
			if field.Anonymous {
				inner = reflect.Indirect(inner)
			}
			if (field.IsExported() || field.Anonymous) && field.Tag.Get("json") != "-" && !secretField.MatchString(field.Name) {
				copyFields(inner, path+"."+field.Name, fields)
			}
		}
	}
}

func (c errorCopy) restore() error {
	if len(c.Chain) == 0 {
		return errors.New(c.Line)
	}
	return &replayedError{c.Chain}
}

// replayedError stands for a tree of errors whose types this process knows only when somebody asks for one.
type replayedError struct{ chain []errorPart }

func (e *replayedError) Error() string { return e.chain[0].Text }

// Timeout is what the errors of net and net/url ask of those that they wrap.
func (e *replayedError) Timeout() bool {
	return e.Is(context.DeadlineExceeded) || e.Is(os.ErrDeadlineExceeded)
}

func (e *replayedError) Is(target error) bool {
	wanted := partOf(target)
	for _, part := range e.chain {
		if part.Type == wanted.Type && part.Text == wanted.Text {
			return true
		}
	}
	return false
}

func (e *replayedError) As(target any) bool {
	value := reflect.ValueOf(target).Elem()
	for i, part := range e.chain {
		if part.Type != typeName(value.Type()) {
			continue
		}
		value.SetZero()
		for path, encoded := range part.Fields {
			if field := fieldAt(value, path); field.CanSet() {
				_ = unmarshal(encoded, field.Addr().Interface())
			}
		}
		// Its methods may rely on the error that it wraps.
		if restored := fieldAt(value, ""); restored.Kind() == reflect.Struct && i+1 < len(e.chain) {
			for field, inner := range restored.Fields() {
				if field.Type == reflect.TypeFor[error]() && inner.CanSet() {
					inner.Set(reflect.ValueOf(&replayedError{e.chain[i+1:]}))
				}
			}
		}
		return true
	}
	return false
}

// fieldAt follows a path, and allocates the pointers on it. It returns the zero Value if the type has no such field.
func fieldAt(value reflect.Value, path string) reflect.Value {
	value = deref(value)
	if path == "" {
		return value
	}
	name, _, _ := strings.Cut(path[1:], ".")
	if value.Kind() == reflect.Struct {
		if field, ok := value.Type().FieldByName(name); ok && len(field.Index) == 1 {
			return fieldAt(value.Field(field.Index[0]), path[1+len(name):])
		}
	}
	return reflect.Value{}
}
