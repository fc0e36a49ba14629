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
func (c *Change[Row]) UnmarshalJSON(data []byte) (err error) {
	var event struct {
		Op            string
		Before, After json.RawMessage
		Source        ChangeSource
	}
	if err = json.Unmarshal(data, &event); err == nil {
		*c = Change[Row]{Op: event.Op, Source: event.Source}
		err = cmp.Or(decodeRow(event.Before, &c.Before), decodeRow(event.After, &c.After))
	}
	return err
}

func decodeRow[Row any](data json.RawMessage, row **Row) error {
	var columns map[string]json.RawMessage
	_, isCustom := any(*row).(json.Unmarshaler)
	if isCustom || reflect.TypeFor[Row]().Kind() != reflect.Struct || json.Unmarshal(data, &columns) != nil || columns == nil {
		return unmarshal(data, row)
	}
	fold := func(name string) string { return strings.ToLower(strings.ReplaceAll(name, "_", "")) }
	folded := map[string]string{}
	for name := range columns {
		folded[fold(name)] = max(folded[fold(name)], name)
	}

	*row = new(Row)
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Row]()) {
		tag, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		name := cmp.Or(tag, field.Name)
		if columns[name] == nil {
			name = folded[fold(name)]
		}
		if columns[name] == nil || !field.IsExported() {
			continue
		}
		target, err := reflect.ValueOf(*row).Elem().FieldByIndexErr(field.Index)
		if err == nil {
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
	} else if field.Kind() == reflect.Pointer {
		field.Set(reflect.New(field.Type().Elem()))
		field = field.Elem()
	}
	text, target := string(data), field.Addr().Interface()
	_ = json.Unmarshal(data, &text)
	if bytes, ok := target.(*[]byte); ok {
		if *bytes = data; strings.HasPrefix(text, `\x`) {
			*bytes, err = hex.DecodeString(text[2:])
		}
		return err
	}
	if err = unmarshal(data, target); err == nil {
		return nil
	}
	field.SetZero()
	scanner, isScanner := target.(sql.Scanner)
	if isScanner && scanner.Scan(text) == nil {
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

// isUnfilled reports whether value is a struct with fields, none of which is set.
func isUnfilled(value any) bool {
	v := reflect.ValueOf(value)
	return v.Kind() == reflect.Struct && v.NumField() > 0 && v.IsZero()
}
