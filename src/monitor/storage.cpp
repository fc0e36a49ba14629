/*
 * storage.cpp: the size of a table of the extension, from its files and the catalog, for pg_stat_queen_storage.
 *
 * Raises. Locks: AccessShareLock on the table, its indexes and its TOAST table while each is measured, and only if that
 * needs no wait: monitoring must not queue up behind a VACUUM FULL. Runs in backends, also on a standby.
 */
#include "server/calls/result_rows.h"
#include "upkeep/space_usage.h"

namespace queen
{

namespace
{

int64
fork_bytes(Relation relation, ForkNumber fork)
{
	if (!smgrexists(RelationGetSmgr(relation), fork))
		return 0;
	return (int64) smgrnblocks(RelationGetSmgr(relation), fork) * BLCKSZ;
}

int64
all_bytes(Relation relation)
{
	int64 bytes = 0;

	for (int fork = MAIN_FORKNUM; fork <= MAX_FORKNUM; fork++)
		bytes += fork_bytes(relation, (ForkNumber) fork);
	return bytes;
}

/* Add the size of a table's indexes. Returns false if one of them is locked. */
bool
add_indexes(Relation table, int64 *bytes)
{
	ListCell *cell;

	foreach (cell, RelationGetIndexList(table))
	{
		Relation index = try_open_to_measure(lfirst_oid(cell));

		if (index == nullptr)
			return false;
		*bytes += all_bytes(index);
		relation_close(index, AccessShareLock);
	}
	return true;
}

/* Add the size of the TOAST table and its index. Returns false if one of them is locked. */
bool
add_toast(Relation table, int64 *bytes)
{
	Relation toast;
	bool known;

	if (!OidIsValid(table->rd_rel->reltoastrelid))
		return true;
	toast = try_open_to_measure(table->rd_rel->reltoastrelid);
	if (toast == nullptr)
		return false;
	*bytes += all_bytes(toast);
	known = add_indexes(toast, bytes);
	relation_close(toast, AccessShareLock);
	return known;
}

/* The size of a row in its page. ANALYZE measures no content, so sample some pages; if they are empty, guess as the planner does. */
int64
row_bytes(Relation table)
{
	constexpr uint64 max_pages = 32;
	const uint64 blocks = RelationGetNumberOfBlocks(table);
	const uint64 pages = Min(blocks, max_pages);
	int64 bytes = 0;
	int64 rows = 0;

	for (uint64 i = 0; i < pages; i++)
	{
		const Buffer buffer = ReadBuffer(table, (BlockNumber) (i * blocks / pages));
		Page page = BufferGetPage(buffer);

		LockBuffer(buffer, BUFFER_LOCK_SHARE);
		for (OffsetNumber at = PageGetMaxOffsetNumber(page); at >= FirstOffsetNumber; at--)
			if (ItemIdIsNormal(PageGetItemId(page, at)))
			{
				bytes += (int64) MAXALIGN(ItemIdGetLength(PageGetItemId(page, at)));
				rows++;
			}
		UnlockReleaseBuffer(buffer);
	}
	return (int64) sizeof(ItemIdData) +
		   (rows > 0 ? bytes / rows
					 : (int64) (MAXALIGN(get_rel_data_width(table, nullptr)) + MAXALIGN(SizeofHeapTupleHeader)));
}

} // namespace

/* queen_internal.stat_storage(relation) returns (heap_bytes, toast_bytes, index_bytes, row_bytes) */
SQL_FUNCTION(queen_stat_storage)
{
	Relation table = nullptr;
	Datum row;
	Oid id;

	require_argument(fcinfo, 0, "relation");
	id = PG_GETARG_OID(0);
	/* do not reveal the column widths of other tables */
	if (getExtensionOfObject(RelationRelationId, id) == get_extension_oid("queen", false))
		table = try_open_to_measure(id);
	if (table != nullptr && table->rd_rel->relkind == RELKIND_RELATION)
	{
		const int64 heap = fork_bytes(table, MAIN_FORKNUM);
		int64 toast = all_bytes(table) - heap;
		int64 indexes = 0;
		const bool toast_known = add_toast(table, &toast);
		const bool indexes_known = add_indexes(table, &indexes);

		row =
			make_row(fcinfo, {heap, null_if(!toast_known, toast), null_if(!indexes_known, indexes), row_bytes(table)});
	}
	else
		row = make_row(fcinfo, {});
	if (table != nullptr)
		relation_close(table, AccessShareLock);
	return row;
}

} // namespace queen
