/*
 * cursor_moves.h: moving a group's cursors from outside the group, for seek, skip and rebuild. All functions raise.
 */
#ifndef QUEEN_LOG_POP_CURSOR_MOVES_H
#define QUEEN_LOG_POP_CURSOR_MOVES_H

#include "log/catalog/groups.h"
#include "log/segments/positions.h"
#include "queue/queues.h"

namespace queen
{

struct CursorMoves
{
	QueueRow queue;
	GroupRow group;
	SegmentTable segments;
	EraHandle cursors;
	LogPositions positions;
	bool is_own; /* this transaction had written the cursor that was locked last */
};

/* Read the arguments queue and consumer_group, check the admin's right, and open the tables. 42704, 42809. */
void cursor_moves_open(CursorMoves *moves, FunctionCallInfo fcinfo, const char *hint_for_kind);

/* The same if its queue and group are set. */
void cursor_moves_open(CursorMoves *moves);
void cursor_moves_close(CursorMoves *moves);

/* Lock the group's cursor, waiting if necessary, or begin to create it. Returns true if it is new. */
bool cursor_moves_lock(CursorMoves *moves, int64 partition_id, Cursor *cursor);

/* Write the locked cursor, which has no lease, and end what waited for its old position. */
void cursor_moves_store(CursorMoves *moves, int64 partition_id, const Cursor *cursor, bool is_new);

} // namespace queen

#endif
