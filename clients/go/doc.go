// Package queen sends and works the jobs and events of queen, the extension for queues inside PostgreSQL.
//
// A [Task] names a kind of job, and a [Log] a stream of ordered events. Both are plain values that need no client, and
// both send on the connection or transaction that you pass, so a message commits with your data. A [Worker] runs their
// handlers. A handler can save its progress with [Step], and wait for days with [Await] or [Sleep].
//
// Errors of the database wrap those of your driver, so [errors.As] finds a *pgconn.PgError with its SQLSTATE.
package queen

// Version is the release of this library. It needs the same major version of the extension.
const Version = "2.0.0"
