// Package testhook lets the package queentest run a worker's handlers, without the package queen exporting that.
package testhook

import "context"

// Plan says what a test wants of the handlers.
type Plan struct {
	// Queue and Group select one consumer. By default, all handlers run.
	Queue, Group string
	// Scheduled first ends the delays, sleeps and timeouts of signals.
	Scheduled      bool
	ReplayEachStep bool
	// CancelAt and TimeOut name a step or wait.
	CancelAt, TimeOut string
	// StopAtError runs nothing after a handler has failed.
	StopAtError bool
}

// Ran is one run of a handler.
type Ran struct {
	Queue, ID, Type, Group string
	Outcome                string
	Err                    error
	// IsMistake means that the handler has failed without asking for it.
	IsMistake bool
}

// Run is set by the package queen. Its db is a queen.DB, and its worker a *queen.Worker.
var Run func(ctx context.Context, db, worker any, plan Plan) ([]Ran, error)
