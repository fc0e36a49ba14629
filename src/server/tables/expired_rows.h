/*
 * expired_rows.h: deleting expired rows of a table that has no index on their time. Raises; skips locked rows.
 */
#ifndef QUEEN_SERVER_TABLES_EXPIRED_ROWS_H
#define QUEEN_SERVER_TABLES_EXPIRED_ROWS_H

#include "server/tables/table_access.h"

namespace queen
{

/* The rows that this process's sweeps have read, and those among them that they have left. */
struct SweptRows
{
	int64 read;
	int64 left;
};

inline constinit SweptRows swept_rows = {};

inline constexpr BlockNumber sweep_blocks = 256;

/* Delete the rows for which is_expired(slot) is true in the blocks from *next on. Returns false at the table's end. */
template <typename IsExpired>
bool
sweep_step(Table which, BlockNumber *next, IsExpired is_expired, BlockNumber blocks = sweep_blocks)
{
	Relation table = open_table(which, RowExclusiveLock);
	const BlockNumber end = RelationGetNumberOfBlocks(table);
	const bool more = *next < end;

	if (more)
	{
		Snapshot snapshot = register_latest_snapshot();
		const BlockNumber first = std::exchange(*next, Min(end, *next + blocks));

		blocks_each(table, snapshot, first, *next - 1, [&](TupleTableSlot *slot) {
			ItemPointerData tid = slot->tts_tid;

			swept_rows.read++;
			if (!is_expired(slot) || !delete_row_unless_locked(table, &tid, snapshot))
				swept_rows.left++;
			return true;
		});
		UnregisterSnapshot(snapshot);
		CommandCounterIncrement();
	}
	table_close(table, NoLock);
	return more;
}

} // namespace queen

#endif
