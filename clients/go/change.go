package queen

import (
	"cmp"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"time"
)

// Change is the message of a captured table, whose rows have the type Row. If that is a struct, each field gets the
// column that its JSON tag or name gives, whatever the case and underscores, so the models of sqlc and GORM fit.
type Change[Row any] struct {
	// Op is "c" (inserted), "u" (updated), "r" (sent as it is), "d" (deleted), "t" (truncated), or "e", which asks
	// you to empty your copy.
	Op string `json:"op"`
	// Before has the key of a row that is updated or deleted.
	Before *Row `json:"before"`
	// After is the row, unless Op is "d", "t" or "e".
	After  *Row         `json:"after"`
	Source ChangeSource `json:"source"`
}

// ChangeSource says where a [Change] comes from.
type ChangeSource struct {
	Schema string `json:"schema"`
	Table  string `json:"table"`
	TxID   int64  `json:"txId"`
	// Actor is set if the capture has that option.
	Actor string `json:"actor,omitempty"`
}

// UnmarshalJSON reads the rows as PostgreSQL writes them.
func (c *Change[Row]) UnmarshalJSON(data []byte) error {
	var event struct {
		Op            string
		Before, After json.RawMessage
		Source        ChangeSource
	}
	if err := json.Unmarshal(data, &event); err != nil {
		return err
	}
	*c = Change[Row]{Op: event.Op, Source: event.Source}
	decode := decodeRow
	// A change without a source comes from encoding/json, as in a test.
	if event.Source == (ChangeSource{}) {
		decode = unmarshal
	}
	return cmp.Or(decode(event.Before, &c.Before), decode(event.After, &c.After))
}

// deref allocates the pointers that lead to a value.
func deref(value reflect.Value) reflect.Value {
	for value.Kind() == reflect.Pointer && (!value.IsNil() || value.CanSet()) {
		if value.IsNil() {
			value.Set(reflect.New(value.Type().Elem()))
		}
		value = value.Elem()
	}
	return value
}

func decodeRow(data []byte, target any) error {
	var columns map[string]json.RawMessage
	if json.Unmarshal(data, &columns) != nil || columns == nil {
		return unmarshal(data, target)
	}
	row := deref(reflect.ValueOf(target))
	if _, isCustom := row.Addr().Interface().(json.Unmarshaler); isCustom || row.Kind() != reflect.Struct {
		return unmarshal(data, target)
	}
	fold := func(name string) string { return strings.ToLower(strings.ReplaceAll(name, "_", "")) }
	folded := map[string]string{}
	for name := range columns {
		folded[fold(name)] = max(folded[fold(name)], name)
	}

	for _, field := range reflect.VisibleFields(row.Type()) {
		tag, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		name := cmp.Or(tag, field.Name)
		if columns[name] == nil {
			name = cmp.Or(folded[fold(name)], folded[fold(field.Name)])
		}
		target, err := row.FieldByIndexErr(field.Index)
		if err == nil && field.Anonymous && tag == "" && deref(target).Kind() == reflect.Struct {
			continue // Its fields follow.
		} else if columns[name] == nil || !field.IsExported() {
			continue
		} else if err == nil {
			err = decodeColumn(columns[name], target)
		}
		if err != nil {
			return fmt.Errorf("column %q: %w", name, err)
		}
	}
	return nil
}

// decodeColumn adds what encoding/json cannot read: dates, times without a zone, bytea, JSON as bytes, and sql.Null.
func decodeColumn(data json.RawMessage, field reflect.Value) (err error) {
	if string(data) == "null" {
		return nil
	}
	field = deref(field)
	text, target := string(data), field.Addr().Interface()
	_ = json.Unmarshal(data, &text)
	if bytes, ok := target.(*[]byte); ok {
		if *bytes = data; strings.HasPrefix(text, `\x`) {
			*bytes, err = hex.DecodeString(text[2:])
		}
		return err
	}
	scanner, isScanner := target.(sql.Scanner)
	_, isCustom := target.(json.Unmarshaler)
	// encoding/json would take an object for the fields of such a struct, and ignore it.
	if isScanner && !isCustom && field.Kind() == reflect.Struct {
		err = fmt.Errorf("a %s cannot scan it", field.Type())
	} else if err = unmarshal(data, target); err == nil {
		return nil
	}
	field.SetZero()
	if isScanner && (scanner.Scan(text) == nil || scanner.Scan([]byte(text)) == nil) {
		return nil
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", time.DateOnly} {
		if parsed, parseErr := time.Parse(layout, text); parseErr == nil && isScanner {
			return scanner.Scan(parsed)
		} else if parseErr == nil && field.Type() == reflect.TypeOf(parsed) {
			field.Set(reflect.ValueOf(parsed))
			return nil
		}
	}
	return err
}

// isMisreadChange reports whether a captured event has left a struct empty.
func isMisreadChange(stored string, message any) bool {
	v := reflect.ValueOf(message)
	var change Change[struct{}]
	return v.Kind() == reflect.Struct && v.NumField() > 0 && v.IsZero() &&
		json.Unmarshal([]byte(stored), &change) == nil && change.Op != "" && change.Source.TxID != 0
}
