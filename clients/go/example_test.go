package queen_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/jackc/pgx/v5"

	"pg-queen.internal/queen"
)

// In these examples, pool is a *pgxpool.Pool, and each worker has Burst, so that it returns when nothing is ready.
func Example() {
	type Welcome struct {
		Email string `json:"email"`
	}
	ctx, welcome := context.Background(), queen.Task[Welcome]{Queue: "mail", Type: "welcome"}

	// The job exists only if the transaction commits.
	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := welcome.Enqueue(ctx, tx, Welcome{"ada@example.com"}, queen.Options{Priority: queen.High})
		return err
	})
	if err != nil {
		log.Fatal(err)
	}

	w := queen.NewWorker(pool, queen.Config{Burst: true})
	welcome.Work(w, func(ctx context.Context, job queen.Job[Welcome]) error {
		fmt.Println("Welcome,", job.Args.Email)
		return nil
	})
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: Welcome, ada@example.com
}

func ExampleTask_WorkTx() {
	ctx, credit := context.Background(), queen.Task[int]{Queue: "credits"}
	if _, err := pool.Exec(ctx, "CREATE TABLE ledger (cents int)"); err != nil {
		log.Fatal(err)
	}
	if _, err := credit.EnqueueMany(ctx, pool, []int{100, 250}); err != nil {
		log.Fatal(err)
	}

	w := queen.NewWorker(pool, queen.Config{Burst: true})
	credit.WorkTx(w, func(ctx context.Context, tx pgx.Tx, job queen.Job[int]) error {
		if _, err := tx.Exec(ctx, "INSERT INTO ledger VALUES ($1)", job.Args); err != nil {
			return err
		}
		if job.Attempt == 1 {
			return queen.RetryIn(0, errors.New("this rolls the row back"))
		}
		return nil
	})
	var sum int
	if err := errors.Join(w.Run(ctx), pool.QueryRow(ctx, "SELECT sum(cents) FROM ledger").Scan(&sum)); err != nil {
		log.Fatal(err)
	}
	fmt.Println(sum)
	// Output: 350
}

func ExampleLog_Consume() {
	ctx, orders := context.Background(), queen.Log[string]{Queue: "order_events"}
	for _, message := range []string{"placed", "paid", "shipped"} {
		if _, err := orders.Push(ctx, pool, message, queen.PushOptions{Partition: "order 42"}); err != nil {
			log.Fatal(err)
		}
	}

	w := queen.NewWorker(pool, queen.Config{Burst: true})
	orders.Consume(w, "audit", func(ctx context.Context, event queen.Event[string]) error {
		fmt.Println(event.Partition, event.Message)
		return nil
	})
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// order 42 placed
	// order 42 paid
	// order 42 shipped
}

func ExampleAwait() {
	ctx, order := context.Background(), queen.Task[int]{Queue: "orders"}
	w := queen.NewWorker(pool, queen.Config{Burst: true})
	order.Work(w, func(ctx context.Context, job queen.Job[int]) error {
		// The handler runs twice, but this step only once.
		shelf, err := queen.Step(ctx, "reserve", func(context.Context) (string, error) {
			fmt.Println("reserving")
			return "shelf 7", nil
		})
		if err != nil {
			return err
		}
		approver, ok, err := queen.Await[string](ctx, "approval", 72*time.Hour)
		if ok {
			fmt.Println("shipping from", shelf, "for", approver)
		}
		return err
	})

	if _, err := order.Enqueue(ctx, pool, 42, queen.Options{DedupKey: "order 42"}); err != nil {
		log.Fatal(err)
	}
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println("approving")
	if _, err := order.Signal(ctx, pool, "order 42", "approval", "Ada"); err != nil {
		log.Fatal(err)
	}
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// reserving
	// approving
	// shipping from shelf 7 for Ada
}

func ExampleEnqueueAll() {
	ctx := context.Background()
	square, report := queen.Task[int]{Queue: "sums", Type: "square"}, queen.Task[string]{Queue: "sums", Type: "report"}
	if _, err := queen.EnqueueAll(ctx, pool, square.With(7).Named("a"), report.With("7 × 7 =").After("a")); err != nil {
		log.Fatal(err)
	}

	w := queen.NewWorker(pool, queen.Config{Burst: true})
	square.Work(w, func(ctx context.Context, job queen.Job[int]) error { return job.SetResult(job.Args * job.Args) })
	report.Work(w, func(ctx context.Context, job queen.Job[string]) error {
		needs, err := queen.Needs(ctx)
		if err != nil {
			return err
		}
		var result int
		if err := needs["a"].Result.Decode(&result); err != nil {
			return err
		}
		fmt.Println(job.Args, result)
		return nil
	})
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: 7 × 7 = 49
}

func ExampleMiddleware() {
	report := func(ctx context.Context, delivery queen.Delivery, next func(context.Context) error) error {
		err := next(ctx)
		if queen.IsFailure(err) {
			fmt.Printf("attempt %d in %s: %v\n", delivery.Attempt, delivery.Queue, err)
		}
		return err
	}
	ctx, charge := context.Background(), queen.Task[int]{Queue: "charges"}
	if _, err := charge.Enqueue(ctx, pool, 100); err != nil {
		log.Fatal(err)
	}

	w := queen.NewWorker(pool, queen.Config{Burst: true, Middleware: []queen.Middleware{report}})
	charge.Work(w, func(context.Context, queen.Job[int]) error { return queen.Fail(errors.New("the card was declined")) })
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: attempt 1 in charges: the card was declined
}
