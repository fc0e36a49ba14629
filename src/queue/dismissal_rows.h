/*
 * dismissal_rows.h: rows of queen.dismissals. Besides dismissed problems, the table holds what captures, retention and
 * flows must remember about a queue. The code tells them apart.
 *
 * Raises. Locks: the rows that it changes. Runs in backends and workers; reads also on a standby.
 */
#ifndef QUEEN_QUEUE_DISMISSAL_ROWS_H
#define QUEEN_QUEUE_DISMISSAL_ROWS_H

#include "server/memory/containers.h"
#include "server/tables/index_scan.h"

namespace queen
{

struct DismissalRow
{
	int64 queue_id;
	int64 key; /* the column problem */
	TimestampTz at;
	int64 weight;
	const char *code;
	const char *text;	 /* the column role_name */
	ItemPointerData tid; /* invalid if the row is not stored yet */
	bool is_own;
};

/* The rows with these values of queue_id and key, as far as they are given, in that order. */
LocalArray<DismissalRow> dismissal_rows_read(IndexKeys keys);

/* Lock a row, waiting if necessary. If it is missing, the result has only its key, and a null code. */
DismissalRow dismissal_row_lock(int64 queue_id, int64 key);

/* Replace a locked row, or insert a new one. Returns false if another transaction has inserted it first. */
bool dismissal_row_store(const DismissalRow &row);

/* Unless it is locked. */
void dismissal_row_delete(int64 queue_id, int64 key);

} // namespace queen

#endif
