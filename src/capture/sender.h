/*
 * sender.h: pushing the events of a table that holds rows, and reading those rows.
 *
 * All functions raise. Events are buffered until the commit, like any push.
 */
#ifndef QUEEN_CAPTURE_SENDER_H
#define QUEEN_CAPTURE_SENDER_H

#include "capture/condition.h"
#include "capture/row_format.h"
#include "server/memory/row_context.h"
#include "server/tables/index_scan.h"

namespace queen
{

/* Valid for one statement, in the memory context in which it was opened. */
struct Sender
{
	Capture capture;
	RowFormat format;
	RowFilter filter;
	const char *source;		 /* that field of each event */
	const char *lc_monetary; /* in which it writes money */
	MemoryContext scratch;	 /* for one event */
	Jsonb *headers;
	bool is_addressed;
	Size bytes; /* sent so far */

	/* These check the rights of the table's owner. With a group, other groups do not get the events. */
	void open_for_changes(const Capture &declared, Relation table);
	void open_for_rows(const Capture &declared, Relation table, const char *group);

	/* One of the rows may be null. */
	void send(char op, TupleTableSlot *before, TupleTableSlot *after);

	/* An event without a row, to each of the first so many partitions. */
	void announce(char op, int32 partitions) const;
};

/* Create the queue and its partitions, as far as they are missing. */
void capture_create_queue(const Capture &capture);

/* Does this session send changes? One that acts as a replica does not, and this notes the gap. */
bool capture_applies(const Capture &capture);

/* Send 'c' or 'd' for each row of a table and its partitions, or 't' in place of the 'd's. Locks them. */
void send_all_rows(const Capture &capture, Oid table, char op);

/* Call visit(slot) for each row of a table that no other transaction can write. Frees what it allocates. */
template <typename Visit>
void
each_row(Relation table, Visit visit)
{
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen captured row", ALLOCSET_DEFAULT_SIZES);

	relation_each(table, nullptr, [&](TupleTableSlot *slot) { with_row_context(per_row, [&] { visit(slot); }); });
	MemoryContextDelete(per_row);
}

/* A scan of a table by its key. */
struct KeyScan
{
	Relation table;
	Relation index;
	IndexScanDesc scan;
	TupleTableSlot *slot;

	void open(const Capture &capture, Relation leaf);

	/* The rows whose first columns equal these values, but for the last, to which the strategy applies. */
	void start(Snapshot snapshot, std::span<const Datum> values, StrategyNumber last);
	bool next();
	void close();

	/* A row's key, in the order of the index. It points into the row. */
	std::span<Datum> key_of(TupleTableSlot *row) const;
};

} // namespace queen

#endif
