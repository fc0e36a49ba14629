/*
 * queues.h: rows of queen.queues.
 */
#ifndef QUEEN_QUEUE_QUEUES_H
#define QUEEN_QUEUE_QUEUES_H

#include "queue/queue_options.h"
#include "server/calls/errors.h"
#include "server/function_ref.h"
#include "server/pg.h"
#include "server/tables/table_access.h"

namespace queen
{

/* Columns of queen.queues, from 0. */
enum QueueColumn : int
{
	queue_col_id,
	queue_col_log_id,
	queue_col_tenant,
	queue_col_name,
	queue_col_kind,
	queue_col_created_at,
	queue_col_first_option, /* one for each option that has a column */
	queue_col_paused = queue_col_first_option + 16,
	queue_col_more_options, /* all other options, as jsonb */
	queue_cols,
};

struct QueueRow
{
	int64 queue_id;
	int64 log_id; /* owns its partitions or messages; a purge replaces it */
	QueueKind kind;
	pg_uuid_t tenant;
	char *name; /* palloc'ed */
	TimestampTz created_at;
	QueueOptions options;
	bool paused;
	ItemPointerData tid;
	int64 version;			  /* differs between versions of the row; never 0 */
	bool own;				  /* this transaction wrote it, and may still be rolled back */
	Datum values[queue_cols]; /* copies: they outlive the scan */
	bool nulls[queue_cols];
};

/* Find by name or id with the latest snapshot. False when there is none. */
bool queue_find(const pg_uuid_t *tenant, Name name, QueueRow *row, LOCKMODE mode = AccessShareLock);
bool queue_find_by_id(int64 queue_id, QueueRow *row);
bool queue_find_by_log(int64 log_id, QueueRow *row);

/* Likewise, find the first queue of any tenant whose id is at least queue_id. */
bool queue_find_from(int64 queue_id, QueueRow *row, bool skips_logs = false);

/* Call fn for each queue of any tenant that the snapshot sees, in no order. */
void queues_each(Snapshot snapshot, FunctionRef<void(const QueueRow *row)> fn);

/* For a call that only reads the row: find it, or raise 42704. */
void queue_get(const pg_uuid_t *tenant, Name name, QueueRow *row);

/* The same, and raise 42809 with the hint unless it is a log queue. */
void queue_get_log(const pg_uuid_t *tenant, Name name, const char *hint, QueueRow *row);

/* Raise 42809 unless the queue is of this kind. hint says what to use for the other kind. */
void queue_check_kind(const QueueRow *row, QueueKind kind, const char *hint);

/*
 * A timer does not say which kind of queue it is for, so the log that it creates is a guess, and counts the messages of
 * timers. These return and set that count, which is -1 for any other queue. Setting it needs the row locked.
 */
int64 queue_guessed_messages(const QueueRow *row);
void queue_set_guessed_messages(QueueRow *row, int64 count);

/* Call when a group goes: what it has consumed must not come again as jobs. Waits for the row of a guessed log. */
void queue_confirm_guess(int64 queue_id);

/* queue_check_kind for a call that needs a work queue, and may write. It converts a guessed log, and replaces the row. */
void queue_use_for_work(QueueRow *row, const char *hint);

/* The same or queue_check_kind, for a declaration. */
void queue_declare_kind(QueueRow *row, QueueKind kind);

/* guessed_log_convert of src/admin, which depends on this folder. Set by _PG_init. */
using QueueConvertHook = void (*)(QueueRow *row);
extern QueueConvertHook queue_convert_hook;

/* Hints for functions of log queues that are called on a work queue. */
inline constexpr const char *hint_for_push =
	"Put messages into a work queue with queen.enqueue() or queen.enqueue_batch().";
inline constexpr const char *hint_for_pop =
	"Take messages of a work queue with queen.dequeue(), which can also wait for them.";
inline constexpr const char *hint_for_groups =
	"A work queue has no consumer groups or partitions; queen.count_jobs() says what is in it.";
inline constexpr const char *hint_for_seek = "A work queue has no positions: acknowledged messages are deleted.";

/* Does a queue still have a log? */
enum class LogState
{
	alive,
	changing, /* a running transaction drops or purges the queue */
	gone,
};

/* Check cached ids with a dirty scan. If the log is changing, *changer is the transaction to wait for. */
LogState queue_log_state(int64 queue_id, int64 log_id, TransactionId *changer);

/* Copy a row of queen.queues out of a slot. */
void queue_row_from_slot(TupleTableSlot *slot, QueueRow *row);

/*
 * Find a queue of any kind, or create one of this kind. Waits for a concurrent creation up to queen.flush_timeout
 * (QN002). Raises 42704 if the queue is missing and may_create is false.
 */
void queue_ensure(const pg_uuid_t *tenant, Name name, bool may_create, QueueRow *row, QueueKind kind = QueueKind::log,
				  bool is_guess = false);

/* Find a queue and lock its row, waiting if necessary. Returns false if there is none. */
bool queue_lock(const pg_uuid_t *tenant, Name name, QueueRow *row, LockTupleMode mode = LockTupleExclusive);

/* The same, but wait only up to queen.flush_timeout. The second function raises that QN002. */
bool queue_lock_briefly(const pg_uuid_t *tenant, Name name, QueueRow *row);
[[noreturn]] void raise_queue_locked(Name name);

/* Write the values of a row that is locked. This can be done once: the row's tid is stale afterwards. */
void queue_write_locked(QueueRow *row);

/* An object that is stored among the row's options, and is none of them; null if missing. A null json removes it. */
Jsonb *queue_extra(const QueueRow *row, const char *name);
void queue_set_extra(QueueRow *row, const char *name, const char *json);

/* The extra with the options from queen.declare_queue, and their values. */
inline constexpr const char *declared_extra = "declared";

/* The extra of a work queue with the defaults of its workers' library. */
inline constexpr const char *library_extra = "library";

/* The extra of a queue that has got an encrypted message. */
inline constexpr const char *encrypted_extra = "has_encrypted";

/* Pause or resume a queue, waiting for its row's lock. Returns whether that changed anything; 42704 if it is missing. */
bool queue_set_paused(const pg_uuid_t *tenant, Name name, bool paused);

/* Lock a queue's row FOR KEY SHARE, which blocks drop, purge and configure. Returns false if it is missing. */
bool queue_hold(const pg_uuid_t *tenant, Name name, QueueRow *row);

/*
 * Delete a queue's row, or give the queue a new, empty log. Both wait for the row's lock, and leave the old ids in
 * *row. They return false if the queue is missing.
 */
bool queue_delete(const pg_uuid_t *tenant, Name name, QueueRow *row);
bool queue_renew_log(const pg_uuid_t *tenant, Name name, QueueRow *row);

/* At the end of this transaction, tell the queue's waiters that its row or its groups may have changed. */
void queue_tell(int64 queue_id);

/* 42704: the queue does not exist. */
[[noreturn]] void raise_unknown_queue(Name name);

/* The same for a caller who looks at a queue or steers it, and so has probably mistyped its name. */
[[noreturn]] void raise_queue_not_found(Name name);

} // namespace queen

#endif
