/*
 * space_moves.h: moving the rows that keep a sparse table from being truncated. All functions raise.
 */
#ifndef QUEEN_UPKEEP_SPACE_MOVES_H
#define QUEEN_UPKEEP_SPACE_MOVES_H

#include "upkeep/space_usage.h"

namespace queen
{

struct Straggler
{
	ItemPointerData tid;
	TransactionId inserter;
	bool for_heap;	/* it is at the end of the table */
	bool for_toast; /* one of its values is at the end of the TOAST table */
};

struct Stragglers
{
	LocalArray<Straggler> rows; /* from the end of the file to its front */
	bool has_fixed;				/* there are others, which cannot be moved */
	TimestampTz last_push;		/* of the segments among them, or 0 */
};

/* The rows beyond what the table and its TOAST table need. */
Stragglers stragglers_find(Table table, const TableUsage &usage);

/*
 * Move the last of them for a few milliseconds, and remove those from the array. The caller has locked the table
 * exclusively, and commits at once.
 */
void stragglers_move(Table table, Stragglers *stragglers);

} // namespace queen

#endif
