/*
 * timer_rows.h: rows of queen.log_timers, the messages that are not in a queue yet. src/timers fires them.
 */
#ifndef QUEEN_TIMER_STORE_TIMER_ROWS_H
#define QUEEN_TIMER_STORE_TIMER_ROWS_H

#include "core/types.h"
#include "server/pg.h"
#include "timer_store/keyed_rows.h"

namespace queen
{

/* Columns of queen.log_timers, from 0. */
enum TimerColumn : int
{
	timer_col_tenant,
	timer_col_queue,
	timer_col_key,
	timer_col_partition,
	timer_col_deliver_at,
	timer_col_retry_at,
	timer_col_visible_at,
	timer_col_message_id,
	timer_col_message,
	timer_col_payload,
	timer_col_headers,
	timer_col_attempts,
	timer_col_last_error,
	timer_col_created_at,
	timer_col_updated_at,
	timer_col_priority,
	timer_col_ttl,
	timer_col_dedup_hash,
	timer_col_message_text,
	timer_cols,
};

static_assert(timer_cols <= max_named_columns);

struct TimerTable : KeyedTable
{
	Relation by_time;
	Relation by_queue; /* and time */
};

using TimerRow = KeyedRow;

/* The key of a rule's occurrence begins with this byte, which users cannot supply. All other keys sort after it. */
inline constexpr char occurrence_mark = '\x01';
inline constexpr Name first_timer_key = {"\x02", 1};

inline bool
is_occurrence(Name key)
{
	return key.data[0] == occurrence_mark;
}

/* Used when no partition is specified. */
inline constexpr Name default_partition = {"Default", 7};

inline bool
is_default_partition(Name partition)
{
	return partition.size == default_partition.size &&
		   memcmp(partition.data, default_partition.data, (Size) partition.size) == 0;
}

/* What a timer will push, and when. */
struct TimerMessage
{
	core::Uuid id;
	Name partition;
	TimestampTz deliver_at;
	bool raw;
	Datum content;		   /* bytea if raw, checked JSON text if is_text, otherwise jsonb */
	Jsonb *headers;		   /* may be null */
	int16 priority;		   /* for a work queue; 0: the existing queue of either kind, or a new log queue */
	int64 ttl;			   /* in a work queue; 0: the queue's default */
	core::Uuid dedup_hash; /* of a job; nil: none */
	bool is_text;		   /* only a job's */
};

inline TimerColumn
timer_content_column(bool raw, bool is_text)
{
	return raw ? timer_col_payload : is_text ? timer_col_message_text : timer_col_message;
}

/* A row's JSON as jsonb, however it is stored; 0 if it has none. It may be toasted. */
Datum timer_jsonb(const Datum *values, const bool *nulls);

/* A new row: no attempts, created now. */
void timer_row_fill(const TimerName *name, const TimerMessage *message, TimerRow *row);

/* The reverse, except for the partition. Not for an occurrence. XX001 if there is no content. */
void timer_message_read(const Datum *values, const bool *nulls, TimerMessage *message);

inline void
timer_message_read(TupleTableSlot *slot, TimerMessage *message)
{
	TimerRow row;

	read_columns(slot, timer_cols, row.values, row.nulls);
	timer_message_read(row.values, row.nulls, message);
}

void timer_table_open(TimerTable *timers, LOCKMODE mode);
void timer_table_close(TimerTable *timers);

/* Find a queue's timer by its message id. */
bool timer_find_message(const TimerTable *timers, const pg_uuid_t *tenant, Name queue, const core::Uuid &id,
						TimerRow *row);

/* Like keyed_row_lock, and notes a wakeup for the end of the transaction. */
TimerLock timer_lock(TimerTable *timers, const TimerName *name, TimerRow *row, RowWait wait = RowWait::users);

/* Before a write: compute the generated column visible_at, which only SQL does by itself, and note the wakeup. */
void timer_prepare_write(TimerRow *row);

/* Like keyed_row_insert; computes visible_at. */
bool timer_insert(TimerTable *timers, TimerRow *row);

/* Update a locked row; computes visible_at. */
void timer_update(TimerTable *timers, TimerRow *row);

/* Delete a locked row. */
void timer_delete(TimerTable *timers, TimerRow *row);

/* Is told of each one that has headers, which are a jsonb. */
using TimerDeleted = void (*)(const pg_uuid_t *tenant, const core::Uuid &message_id, Datum headers);

/*
 * Delete a queue's timers except occurrences, or only the delayed messages, whose key is their id. Waits for locks and
 * follows updates. Returns their number.
 */
int64 timers_delete_of_queue(const pg_uuid_t *tenant, Name queue, bool only_delayed, TimerDeleted deleted);

} // namespace queen

#endif
