/*
 * row_mover.h: replacing many rows by deleting each, and inserting their new versions together.
 *
 * An update that must not wait locks the row, locks it again if its page is full, and writes one new version: three WAL
 * records. A move writes one, and the new versions share one for each page. But nothing leads from the old version to the
 * new one, so a statement that has waited for the row finds it deleted, and triggers and subscribers would see two changes.
 *
 * All of these raise.
 */
#ifndef QUEEN_SERVER_TABLES_ROW_MOVER_H
#define QUEEN_SERVER_TABLES_ROW_MOVER_H

#include "server/tables/table_access.h"

namespace queen
{

struct RowMover
{
	RowBatch batch;
	ItemPointerData from[RowBatch::size];
	void (*placed)(TupleTableSlot *slot); /* called for each new version once it has its place */
};

/* Is there no trigger, foreign key or publication that could tell a move from an update? */
bool table_allows_moves(Relation table);

/* Has nobody locked or changed the row, and has it no TOAST data, which would be deleted with it? */
bool row_allows_move(TupleTableSlot *slot);

/*
 * Like table_writer_update_unless_locked, for a change that keeps the row's primary key. The row is missing from the table
 * until the next flush.
 */
bool row_move_unless_locked(RowMover *mover, TableWriter *writer, ItemPointer tid, const Datum *values,
							const bool *nulls);

void row_mover_flush(RowMover *mover, TableWriter *writer);
void row_mover_close(RowMover *mover, TableWriter *writer);

} // namespace queen

#endif
