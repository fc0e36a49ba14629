// Package shop has what the guide's page on steps leaves to the application.
package shop

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Connect returns a pool without prepared statements, for the pooler.
func Connect(ctx context.Context) (*pgxpool.Pool, error) {
	return pgxpool.New(ctx, "default_query_exec_mode=exec pool_max_conns=10")
}

var ErrOutOfStock = errors.New("no blue ones")

type PaymentError struct{ Status int }

func (e *PaymentError) Error() string { return fmt.Sprint("the payment service answers ", e.Status) }

type Order struct {
	ID         int
	PaymentKey string
}

func (o Order) act(ctx context.Context, tx pgx.Tx, step string) (outcome string, err error) {
	err = tx.QueryRow(ctx, "SELECT act($1, $2)", o.ID, step).Scan(&outcome)
	switch outcome {
	case "out of stock":
		err = fmt.Errorf("order %d: %w", o.ID, ErrOutOfStock)
	case "error":
		err = errors.New("a passing error")
	}
	return outcome, err
}

func (o Order) pay(ctx context.Context, tx pgx.Tx, step string) (outcome string, err error) {
	status := http.StatusOK
	if address := os.Getenv("PAYMENTS"); address != "" {
		response, err := http.Post(fmt.Sprintf("%s/%s/%d/%s", address, step, o.ID, o.PaymentKey), "", nil)
		if err != nil {
			return "", err
		}
		response.Body.Close()
		status = response.StatusCode
	}
	err = tx.QueryRow(ctx, "SELECT act($1, $2, $3, $4)", o.ID, step, o.PaymentKey, status).Scan(&outcome)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("order %d: %w", o.ID, &PaymentError{status})
	}
	return outcome, err
}

func (o Order) Charge(ctx context.Context, tx pgx.Tx) (string, error) {
	return o.pay(ctx, tx, "charge")
}

func (o Order) Invoice(ctx context.Context, tx pgx.Tx) (string, error) {
	return o.act(ctx, tx, "invoice")
}

func (o Order) CheckFraud(ctx context.Context, tx pgx.Tx) (string, error) {
	return o.act(ctx, tx, "fraud")
}

func (o Order) Remind(ctx context.Context, tx pgx.Tx) (string, error) {
	return o.act(ctx, tx, "remind")
}

func (o Order) Ship(ctx context.Context, tx pgx.Tx) (string, error) {
	return o.act(ctx, tx, "ship")
}

func (o Order) Refund(ctx context.Context, tx pgx.Tx) (string, error) {
	return o.pay(ctx, tx, "refund")
}
