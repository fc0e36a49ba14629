/*
 * dead_order.h: where the dead letters that are retried stand in their groups' order. All functions raise.
 */
#ifndef QUEEN_ADMIN_DEAD_ORDER_H
#define QUEEN_ADMIN_DEAD_ORDER_H

#include "log/pop/cursor_moves.h"
#include "log/catalog/partitions.h"
#include "log/segments/replay.h"
#include "message/dead_letters.h"
#include "server/memory/containers.h"

namespace queen
{

/* A consumer group with letters in the call. */
struct RetryingGroup
{
	GroupRow row;
	int64 examined_partition; /* the last in which its order was checked */
	int64 examined_from;

	/* the replay that restores its order: of one partition from an offset, or of all from a time */
	const char *partition; /* null: none is needed, or possible */
	bool has_others;
	int64 offset;
	TimestampTz since;
};

struct DeadOrder
{
	CursorMoves log;	  /* only read */
	const DeadScan *scan; /* its snapshot still sees the letters of the call */
	bool may_break;
	PartitionTable partitions;
	LocalArray<RetryingGroup> groups;
	bool is_broken;
};

void dead_order_open(DeadOrder *order, const QueueRow *queue, const DeadScan *scan, bool may_break);

/* Returns false if a replay is about to give the group this message anyway. Pass the letters in the order of their places. */
bool dead_order_needs_copy(DeadOrder *order, const char *group, const char *partition, LogPlace place);

/* Raises 55000 if a copy would come after newer events, unless the order may break. */
void dead_order_close(DeadOrder *order);

} // namespace queen

#endif
