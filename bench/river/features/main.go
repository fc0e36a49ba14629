// Features runs one feature through the library, or by hand with pgx. bench/lives/interfaces/features.py says what
// each must do.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"pg-queen.internal/queen"
)

type item struct {
	SKU   string  `json:"sku"`
	Name  string  `json:"name"`
	Count int     `json:"count"`
	Price float64 `json:"price"`
	Gift  bool    `json:"gift"`
}

type order struct {
	Order int    `json:"order"`
	Items []item `json:"items"`
}

type result struct {
	Done bool `json:"done"`
}

type executor interface {
	Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
}

var (
	feature, byHand = os.Getenv("FEATURE"), os.Getenv("BY_HAND") != ""

	ctx          = context.Background()
	pool         = must(pgxpool.New(ctx, ""))
	task         = queen.Task[order]{Queue: "q", Type: "order"}
	events       = queen.Log[order]{Queue: "events"}
	steps, names = numbered("step ", 5), numbered("job ", 19)

	mutex   sync.Mutex
	handled []int
	wanted  int
	enough  = make(chan struct{}, 1)
)

func numbered(prefix string, count int) (all []string) {
	for n := range count {
		all = append(all, fmt.Sprint(prefix, n))
	}
	return all
}

func customer(n int) string { return fmt.Sprint("customer-", n) }

// send makes one call through the library.
func send(orders []order) error {
	first := orders[0]
	switch feature {
	case "send":
		return errorOf(task.Enqueue(ctx, pool, first))
	case "send_keyed":
		return errorOf(task.Enqueue(ctx, pool, first, queen.Options{DedupKey: fmt.Sprint("order-", first.Order), Delay: time.Hour}))
	case "send_flow", "flows":
		var jobs []queen.NewJob
		for n, name := range names {
			jobs = append(jobs, task.With(orders[n]).Named(name))
		}
		return errorOf(queen.EnqueueAll(ctx, pool, append(jobs, task.With(orders[19]).After(names...))...))
	case "push":
		return errorOf(events.Push(ctx, pool, first, queen.PushOptions{Partition: customer(first.Order % 100)}))
	case "push_many":
		options := queen.PushOptions{Partition: customer(first.Order / 1000 % 100)}
		return errorOf(events.PushMany(ctx, pool, orders, func(order) queen.PushOptions { return options }))
	case "events":
		return errorOf(events.PushMany(ctx, pool, orders, func(o order) queen.PushOptions {
			return queen.PushOptions{Partition: customer(o.Order % 10_000)}
		}))
	}
	return errorOf(task.EnqueueMany(ctx, pool, orders))
}

func sendByHand(orders []order) error {
	first := orders[0]
	switch feature {
	case "send":
		return errorOf(pool.Exec(ctx, "SELECT queen.enqueue('q', $1)", first))
	case "send_keyed":
		return errorOf(pool.Exec(ctx, "SELECT queen.enqueue('q', $1, dedup_key => $2, delay => '1 hour')", first, fmt.Sprint("order-", first.Order)))
	case "send_flow":
		type job struct {
			Queue   string   `json:"queue"`
			Message order    `json:"message"`
			Name    string   `json:"name,omitempty"`
			Needs   []string `json:"needs,omitempty"`
		}
		var jobs []job
		for n, name := range names {
			jobs = append(jobs, job{"q", orders[n], name, nil})
		}
		return errorOf(pool.Exec(ctx, "SELECT message_id FROM queen.enqueue_flow($1)", append(jobs, job{"q", orders[19], "", names})))
	case "push":
		return errorOf(pool.Exec(ctx, "SELECT queen.push('events', $1, $2)", first, customer(first.Order%100)))
	}
	texts := make([]string, len(orders))
	for n, o := range orders {
		texts[n] = string(must(json.Marshal(o)))
	}
	if feature == "push_many" {
		return errorOf(pool.Exec(ctx, "SELECT queen.push_many('events', $1, partition => $2)", texts, customer(first.Order/1000%100)))
	}
	return errorOf(pool.Exec(ctx, "SELECT queen.enqueue_array('q', $1)", texts))
}

func insert(ctx context.Context, db executor, o order) (result, error) {
	return result{true}, errorOf(db.Exec(ctx, "INSERT INTO effects VALUES ($1)", o.Order))
}

func end(o order, err error) error {
	check(err)
	mutex.Lock()
	defer mutex.Unlock()
	if handled = append(handled, o.Order); len(handled) == wanted {
		enough <- struct{}{}
	}
	return nil
}

func wait(count int) (orders []int) {
	mutex.Lock()
	defer mutex.Unlock()
	if len(handled) < count {
		wanted = count
		mutex.Unlock()
		<-enough
		mutex.Lock()
	}
	orders, handled, wanted = handled, nil, 0
	return orders
}

func handle(ctx context.Context, job queen.Job[order]) (err error) {
	switch feature {
	case "insert":
		_, err = insert(ctx, pool, job.Args)
	case "steps":
		for _, name := range steps {
			must(queen.Step(ctx, name, func(context.Context) (result, error) { return result{true}, nil }))
		}
	case "transactions":
		for _, name := range steps {
			must(queen.StepTx(ctx, name, func(ctx context.Context, tx pgx.Tx) (result, error) { return insert(ctx, tx, job.Args) }))
		}
	}
	return end(job.Args, err)
}

func work() error {
	w := queen.NewWorker(pool, queen.Config{Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))})
	switch feature {
	case "events":
		events.Consume(w, "g", func(_ context.Context, event queen.Event[order]) error { return end(event.Message, nil) })
	case "once":
		task.WorkTx(w, func(ctx context.Context, tx pgx.Tx, job queen.Job[order]) error {
			return end(job.Args, errorOf(insert(ctx, tx, job.Args)))
		})
	default:
		task.Work(w, handle)
	}
	return w.Run(ctx)
}

type delivery struct {
	ID, Receipt [16]byte
	Message     order
}

func handleByHand(conn *pgx.Conn, job delivery) error {
	const save = "SELECT queen.save_step($1, $2, $3, $4)"
	inTransaction := func(finish string, more ...any) error {
		return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			must(insert(ctx, tx, job.Message))
			return errorOf(tx.Exec(ctx, finish, append([]any{job.ID, job.Receipt}, more...)...))
		})
	}
	switch feature {
	case "insert":
		return errorOf(insert(ctx, conn, job.Message))
	case "once":
		return inTransaction("SELECT queen.complete($1, $2)")
	case "steps", "transactions":
		var saved map[string]any
		check(conn.QueryRow(ctx, "SELECT queen.load_steps($1, $2)", job.ID, job.Receipt).Scan(&saved))
		for _, name := range steps {
			if _, isSaved := saved[name]; isSaved {
				continue
			} else if feature == "steps" {
				must(conn.Exec(ctx, save, job.ID, job.Receipt, name, result{true}))
			} else {
				check(inTransaction(save, name, result{true}))
			}
		}
	}
	return nil
}

func workByHand(conn *pgx.Conn) {
	for ids, receipts := [][16]byte{}, [][16]byte{}; ; {
		rows := must(conn.Query(ctx, "SELECT message_id, receipt, message FROM queen.dequeue_many('q', 10, NULL, '1 s', $1, $2)", ids, receipts))
		ids, receipts = nil, nil
		for _, job := range must(pgx.CollectRows(rows, pgx.RowToStructByPos[delivery])) {
			check(end(job.Message, handleByHand(conn, job)))
			if feature != "once" {
				ids, receipts = append(ids, job.ID), append(receipts, job.Receipt)
			}
		}
	}
}

func consumeByHand(conn *pgx.Conn) {
	for leases := [][16]byte{}; ; {
		rows := must(conn.Query(ctx, "SELECT lease, messages FROM queen.pop_many('events', 'g', max_partitions => 10, wait => '1 s', ack => $1)", leases))
		leases = nil
		var lease [16]byte
		var messages []order
		must(pgx.ForEachRow(rows, []any{&lease, &messages}, func() error {
			for _, message := range messages {
				check(end(message, nil))
			}
			leases = append(leases, lease)
			return nil
		}))
	}
}

func fill(items []item, first, count int) {
	orders := make([]order, count)
	for n := range orders {
		orders[n] = order{first + n, items}
	}
	size := 1000
	switch feature {
	case "send", "send_keyed", "push":
		size = 1
	case "send_flow", "flows":
		size = 20
	}
	call := send
	if byHand && (strings.HasPrefix(feature, "send") || strings.HasPrefix(feature, "push")) {
		call = sendByHand
	}
	for some := range slices.Chunk(orders, size) {
		check(call(some))
	}
}

func start() {
	switch {
	case !byHand:
		check(work())
	case feature == "events":
		consumeByHand(must(pgx.Connect(ctx, "")))
	default:
		workByHand(must(pgx.Connect(ctx, "")))
	}
}

func main() {
	var items []item
	check(json.Unmarshal(must(os.ReadFile(os.Getenv("BYTES")+".json")), &items))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var command string
		var first, count int
		_, _ = fmt.Sscan(lines.Text(), &command, &first, &count) // Most commands have fewer words.
		var answer any
		switch command {
		case "start":
			go start()
			answer = os.Getpid()
		case "fill":
			fill(items, first, count)
		case "wait":
			answer = wait(first)
		default:
			log.Fatalf("no such command: %s", lines.Text())
		}
		check(json.NewEncoder(os.Stdout).Encode(answer))
	}
}

func errorOf[T any](_ T, err error) error { return err }

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
