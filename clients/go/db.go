package queen

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// DB is what a message is sent on: a [pgx.Tx], a [pgx.Conn], a [pgxpool.Pool], or the result of [SQL].
type DB interface {
	QueryRow(ctx context.Context, query string, args ...any) pgx.Row
}

// SQLQuerier is a [sql.Tx], a [sql.DB] or a [sql.Conn].
type SQLQuerier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// SQL makes a [DB] of a transaction or pool of database/sql, with any driver. With GORM, pass tx.Statement.ConnPool,
// and with Bun, tx.Tx.
func SQL(db SQLQuerier) DB { return sqlDB{db} }

type sqlDB struct{ SQLQuerier }

func (db sqlDB) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	for i, arg := range args {
		if array, ok := arg.(texts); ok {
			// This cannot fail for an array of texts.
			literal, _ := pgtype.NewMap().Encode(pgtype.TextArrayOID, pgtype.TextFormatCode, array, nil)
			args[i] = string(literal)
		}
	}
	return db.QueryRowContext(ctx, query, args...)
}

// isPool reports whether each statement on db commits by itself.
func isPool(db DB) bool {
	switch db := db.(type) {
	case sqlDB:
		_, ok := db.SQLQuerier.(*sql.DB)
		return ok
	case *pgxpool.Conn:
		return isPool(db.Conn())
	case *pgx.Conn:
		return db.PgConn().TxStatus() == 'I'
	}
	_, ok := db.(*pgxpool.Pool)
	return ok
}

// texts is a parameter of type text[].
type texts = []pgtype.Text

// text makes an element of such an array, in which the empty string is null.
func text(s string) pgtype.Text { return pgtype.Text{String: s, Valid: s != ""} }

// orNull makes a parameter, which is null for the empty string.
func orNull(s string) any {
	if s == "" {
		return nil
	}
	return s
}

// interval spells a duration for the server. Zero is the empty string.
func interval(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return strconv.FormatFloat(d.Seconds(), 'f', 6, 64) + " s"
}

func timestamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339Nano)
}

// namedArgs builds the arguments of a call. It leaves out the empty ones, so that the server's defaults apply.
type namedArgs struct {
	sql    strings.Builder
	values []any
}

// add appends "name => expression", in which ? stands for the value.
func (n *namedArgs) add(name, expression string, value any) {
	if s, ok := value.(string); ok && s == "" {
		return
	}
	if len(n.values) > 0 {
		n.sql.WriteString(", ")
	}
	n.values = append(n.values, value)
	n.sql.WriteString(name + " => " + strings.Replace(expression, "?", "$"+strconv.Itoa(len(n.values)), 1))
}

// addTexts appends an array unless all of its elements are null.
func (n *namedArgs) addTexts(name, expression string, array texts) {
	for _, element := range array {
		if element.Valid {
			n.add(name, expression, array)
			return
		}
	}
}

// queryText runs a statement that returns one text. Parameters and results are texts, which all drivers treat alike.
func queryText(ctx context.Context, db DB, query string, args ...any) (string, error) {
	var value sql.NullString
	err := db.QueryRow(ctx, query, args...).Scan(&value)
	return value.String, explain(err)
}

// queryJSON runs a statement that returns one text, and parses that into result unless it is null.
func queryJSON(ctx context.Context, db DB, result any, query string, args ...any) error {
	var value []byte
	if err := db.QueryRow(ctx, query, args...).Scan(&value); err != nil || len(value) == 0 {
		return explain(err)
	}
	return json.Unmarshal(value, result)
}

// mustJSON encodes the library's own values, which cannot fail.
func mustJSON(value any) string {
	encoded, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(encoded)
}

func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}

// explain adds the server's hint to an error, since pgx prints none.
func explain(err error) error {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(err, pgx.ErrTxClosed):
		return fmt.Errorf("%w: it was committed or rolled back before this call", err)
	case !ok:
		return err
	case pgErr.Code == "3F000":
		return fmt.Errorf("%w; run CREATE EXTENSION queen in this database", err)
	case pgErr.Code == "42883" && strings.Contains(pgErr.Message, "queen."):
		return fmt.Errorf("%w; %s", err, needsUpdate)
	case pgErr.Code == "42501" && pgErr.Hint == "":
		return fmt.Errorf("%w; the role lacks what queen.grant_producer, queen.grant_consumer, queen.grant_reader or queen.grant_admin gives", err)
	case pgErr.Hint != "":
		return fmt.Errorf("%w: %s", err, pgErr.Hint)
	}
	return err
}

const needsUpdate = "this library needs 2.0; run ALTER EXTENSION queen UPDATE"

// isOutage reports whether a statement has failed for want of a usable connection. A new one may find the primary.
func isOutage(err error) bool {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.SeverityUnlocalized == "FATAL" || pgErr.Code == "25006" ||
			strings.HasPrefix(pgErr.Code, "08") || strings.HasPrefix(pgErr.Code, "57P")
	}
	return err != nil && sqlState(err) == ""
}
