/*
 * keyed_rows.h: rows keyed by tenant, queue and key: timers, and the rules of recurring ones. Callers usually do not
 * wait for a row that a firing transaction holds; src/timers/README.md says why.
 */
#ifndef QUEEN_TIMER_STORE_KEYED_ROWS_H
#define QUEEN_TIMER_STORE_KEYED_ROWS_H

#include "server/calls/errors.h"
#include "server/pg.h"
#include "server/tables/table_access.h"

namespace queen
{

inline constexpr int max_named_columns = 20;

/* The first three columns are the key, by_key is the index on them. */
struct KeyedTable
{
	Relation table;
	Relation by_key;
	int columns;
};

struct TimerName
{
	const pg_uuid_t *tenant;
	Name queue;
	Name key;
};

/* A row's columns, copied. */
struct KeyedRow
{
	ItemPointerData tid;
	Datum values[max_named_columns];
	bool nulls[max_named_columns];
};

inline void
keyed_row_put(KeyedRow *row, int column, Datum value)
{
	row->values[column] = value;
	row->nulls[column] = false;
}

/* Initialize a row with its key; the other columns are null. */
void keyed_row_begin(const TimerName *name, KeyedRow *row);

/* Open a scan of a queue's rows in key order, starting at from, or at the first if from.data is null. */
void named_scan_start(IndexScan *scan, const KeyedTable *table, Snapshot snapshot, const pg_uuid_t *tenant, Name queue,
					  Name from);

/* The same for the rows whose key begins with prefix. */
void prefix_scan_start(IndexScan *scan, const KeyedTable *table, Snapshot snapshot, const pg_uuid_t *tenant, Name queue,
					   Name prefix);

/* The key of the row in a scan's slot. */
Name keyed_row_key(TupleTableSlot *slot);

/* The row of a scan's slot, copied to the current memory context. */
void keyed_row_copy(const KeyedTable *table, TupleTableSlot *slot, KeyedRow *row);

/* Find by name with a registered snapshot. */
bool keyed_row_find(const KeyedTable *table, const TimerName *name, Snapshot snapshot, KeyedRow *row);

enum class TimerLock
{
	absent,
	held,	/* by a transaction that the caller does not wait for, and that may yet roll back */
	locked, /* *row holds the locked version */
};

/* Which transactions a lock waits for. */
enum class RowWait
{
	nobody,
	users, /* all but firing transactions */
	everybody,
};

/* Find and lock the latest version of a row, at any isolation level. */
TimerLock keyed_row_lock(const KeyedTable *table, const TimerName *name, RowWait wait, KeyedRow *row);

/* Insert a row. If its name is taken, waits for a running inserter and returns false; the caller then retries. */
bool keyed_row_insert(const KeyedTable *table, const KeyedRow *row);

/* Update a locked row. */
void keyed_row_update(const KeyedTable *table, KeyedRow *row);

/* Mark this transaction as firing timers, until it ends. RowWait::users does not wait for its rows. */
void timer_fire_begin();

} // namespace queen

#endif
