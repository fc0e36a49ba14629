/*
 * row_walk.h: sending the rows that a table has, a batch in each transaction, in order with its changes. Raises.
 */
#ifndef QUEEN_CAPTURE_ROW_WALK_H
#define QUEEN_CAPTURE_ROW_WALK_H

#include "capture/capture.h"

namespace queen
{

/* All zero is the beginning. */
struct RowWalk
{
	int64 leaf;	 /* partitions are read in the order of their OIDs */
	int64 index; /* by which the last row was found; 0 if none was yet */
	Names last_key;
	int64 rows;
	TransactionId blocker; /* holds the next row */

	/*
	 * Returns false at the end. The caller has locked the captured table. Without a group, all get the events. A partition
	 * that is attached meanwhile sends its own rows.
	 */
	bool send_next(const Capture &capture, const char *group);
};

} // namespace queen

#endif
