/*
 * append.h: appending segments. The next offset follows from the newest segment, so there is no counter; README.md
 * lists the five conditions under which that is safe.
 */
#ifndef QUEEN_LOG_PUSH_APPEND_H
#define QUEEN_LOG_PUSH_APPEND_H

#include "log/push/targets.h"
#include "queue/queues.h"
#include "server/pg.h"
#include "server/tables/table_access.h"

namespace queen
{

/* Open tables for one or many appends. */
struct Appender
{
	Relation segments;
	TableWriter writer;
	MemoryContext context; /* where the appender was opened */
	bool plain;			   /* an insertion runs no user code, so the tail lock may cover it */
	bool toast_locked;

	/* to search for an uncached tail; opened on first use, or before any partition is locked if there is no cache */
	bool can_search;
	Relation segments_index;
	Relation starts;
	Relation starts_index;
	IndexScan tail;	 /* dirty */
	IndexScan start; /* of log_starts, with a new snapshot each time */
};

void appender_open(Appender *appender);
void appender_close(Appender *appender);

enum class Append
{
	done,
	gone,	  /* the partition was deleted, or its queue dropped or purged: nothing was inserted */
	changing, /* a running transaction drops or purges the queue: nothing was inserted; wait for it and try again */
};

/*
 * Insert a segment of count messages after the partition's newest, committed or not. Waits up to queen.flush_timeout
 * (QN002) for each of the partition's locks, and releases them before returning.
 *   known: this transaction has already written to the log, so a drop waits for us and we must not wait for it
 *   changer: receives the transaction to wait for
 */
Append append_segment(Appender *appender, const FlushTarget *target, uint32 count, Datum blob, bool known,
					  TransactionId *changer);

} // namespace queen

#endif
