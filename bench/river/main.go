// River sends and works empty jobs through queen or River, for bench/lives/river.py. It reads commands, one a line, and
// answers each with a line of JSON:
//
//	start, stop               its worker; stop answers when all outcomes are stored
//	send FIRST COUNT GAP      numbered jobs, one by one, at random times that are GAP seconds apart on average
//	fill FIRST COUNT          the same, in batches
//	wait COUNT                until so many handlers have started in all
//	runs                      answers with the number of each job that has run, as often as it has
//	latencies FIRST COUNT     answers with the milliseconds from each send's return to its handler
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
	"pg-queen.internal/queen"
)

const batchSize = 5000 // That of River's own benchmark.

var (
	isRiver       = flag.Bool("river", false, "use River, not queen")
	slots         = flag.Int("slots", 100, "how many handlers run at once")
	pace          = flag.Duration("pace", 0, "queen's Pace, or River's FetchCooldown")
	poll          = flag.Duration("poll", 0, "River's FetchPollInterval")
	keep          = flag.Bool("keep", false, "make queen keep finished jobs for a day, as River does")
	inTransaction = flag.Bool("transaction", false, "send each single job in a transaction of the caller's")

	ctx    = context.Background()
	logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
)

type args struct {
	Number int `json:"number"`
}

func (args) Kind() string { return "empty" }

type library struct {
	send        func(args) error
	sendIn      func(pgx.Tx, args) error
	fill        func([]args) error
	start, stop func() error
}

func newQueen(pool *pgxpool.Pool, handle func(args)) library {
	task := queen.Task[args]{Queue: "default", Type: args{}.Kind()}
	config := queen.Config{Slots: *slots, Pace: *pace, Logger: logger}
	if *keep {
		config.Queues = map[string]queen.Queue{task.Queue: {Options: map[string]any{"keep_finished": 24 * time.Hour}}}
	}
	worker := queen.NewWorker(pool, config)
	task.Work(worker, func(_ context.Context, job queen.Job[args]) error {
		handle(job.Args)
		return nil
	})
	var cancel context.CancelFunc
	var running sync.WaitGroup
	return library{
		send:   func(a args) error { return errorOf(task.Enqueue(ctx, pool, a)) },
		sendIn: func(tx pgx.Tx, a args) error { return errorOf(task.Enqueue(ctx, tx, a)) },
		fill:   func(batch []args) error { return errorOf(task.EnqueueMany(ctx, pool, batch)) },
		start: func() error {
			var working context.Context
			working, cancel = context.WithCancel(ctx)
			running.Go(func() { check(worker.Run(working)) })
			return nil
		},
		stop: func() error {
			cancel()
			running.Wait()
			return nil
		},
	}
}

func newRiver(pool *pgxpool.Pool, handle func(args)) library {
	driver := riverpgxv5.New(pool)
	migrator, err := rivermigrate.New(driver, &rivermigrate.Config{Logger: logger})
	check(err)
	check(errorOf(migrator.Migrate(ctx, rivermigrate.DirectionUp, nil)))
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(_ context.Context, job *river.Job[args]) error {
		handle(job.Args)
		return nil
	}))
	client, err := river.NewClient(driver, &river.Config{
		Queues:  map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: *slots}},
		Workers: workers, FetchCooldown: *pace, FetchPollInterval: *poll, Logger: logger,
	})
	check(err)
	return library{
		send:   func(a args) error { return errorOf(client.Insert(ctx, a, nil)) },
		sendIn: func(tx pgx.Tx, a args) error { return errorOf(client.InsertTx(ctx, tx, a, nil)) },
		fill: func(batch []args) error {
			params := make([]river.InsertManyParams, len(batch))
			for i, a := range batch {
				params[i].Args = a
			}
			return errorOf(client.InsertManyFast(ctx, params))
		},
		start: func() error { return client.Start(ctx) },
		stop:  func() error { return client.Stop(ctx) },
	}
}

// record has the handlers that have started, in that order.
type record struct {
	sync.Mutex
	numbers []int
	times   []time.Time
}

func (r *record) add(a args) {
	r.Lock()
	defer r.Unlock()
	r.numbers, r.times = append(r.numbers, a.Number), append(r.times, time.Now())
}

func (r *record) read() ([]int, []time.Time) {
	r.Lock()
	defer r.Unlock()
	return r.numbers, r.times
}

func numbered(first, count int) []args {
	jobs := make([]args, count)
	for i := range jobs {
		jobs[i].Number = first + i
	}
	return jobs
}

// trickle gives all sides the same arrivals, those of a Poisson process. It notes when each send has returned.
func trickle(send func(args) error, jobs []args, meanGap float64, sentAt map[int]time.Time) {
	gaps, due := rand.New(rand.NewPCG(1, 1)), time.Now()
	for _, job := range jobs {
		due = due.Add(time.Duration(gaps.ExpFloat64() * meanGap * float64(time.Second)))
		time.Sleep(time.Until(due))
		check(send(job))
		sentAt[job.Number] = time.Now()
	}
}

func main() {
	flag.Parse()
	pool, err := pgxpool.New(ctx, "")
	check(err)
	var started record
	newLibrary := newQueen
	if *isRiver {
		newLibrary = newRiver
	}
	lib := newLibrary(pool, started.add)
	if *inTransaction {
		lib.send = func(a args) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return lib.sendIn(tx, a) })
		}
	}

	sentAt := map[int]time.Time{}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var command string
		var first, count int
		var gap float64
		_, _ = fmt.Sscan(lines.Text(), &command, &first, &count, &gap) // Most commands have fewer words.
		var answer any
		switch command {
		case "start":
			check(lib.start())
		case "stop":
			check(lib.stop())
		case "send":
			trickle(lib.send, numbered(first, count), gap, sentAt)
		case "fill":
			for batch := range slices.Chunk(numbered(first, count), batchSize) {
				check(lib.fill(batch))
			}
		case "wait":
			for numbers, _ := started.read(); len(numbers) < first; numbers, _ = started.read() {
				time.Sleep(5 * time.Millisecond)
			}
		case "runs":
			answer, _ = started.read()
		case "latencies":
			var latencies []float64
			numbers, times := started.read()
			for i, number := range numbers {
				if number >= first && number < first+count {
					latencies = append(latencies, max(times[i].Sub(sentAt[number]), 0).Seconds()*1000)
				}
			}
			answer = latencies
		default:
			log.Fatalf("no such command: %s", lines.Text())
		}
		check(json.NewEncoder(os.Stdout).Encode(answer))
	}
}

func errorOf[T any](_ T, err error) error { return err }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
