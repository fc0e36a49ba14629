/*
 * space_usage.cpp: sampling pages. See space_usage.h. The statistics would not do: they lag, and a crash resets them.
 *
 * Raises. Locks: AccessShareLock on each relation while it is measured. Runs in backends and workers.
 */
#include "upkeep/space_usage.h"

namespace queen
{

namespace
{

constexpr int64 sampled_pages = 64;

/* Smaller files are not read, and count as full. */
constexpr int64 min_file_size = megabyte;

struct Sample
{
	int64 used;
	int64 held;
	int64 rows;
	int64 row_bytes;
};

void
add_rows(Relation heap, Buffer buffer, TransactionId horizon, Sample *sample)
{
	Page page = BufferGetPage(buffer);

	for (OffsetNumber at = PageGetMaxOffsetNumber(page); at >= FirstOffsetNumber; at--)
	{
		ItemId item = PageGetItemId(page, at);

		if (!ItemIdIsNormal(item))
			continue;

		HeapTupleData row = {
			ItemIdGetLength(item), {}, RelationGetRelid(heap), (HeapTupleHeader) PageGetItem(page, item)};
		const auto bytes = (int64) (MAXALIGN(row.t_len) + sizeof(ItemIdData));

		ItemPointerSet(&row.t_self, BufferGetBlockNumber(buffer), at);

		const HTSV_Result state = HeapTupleSatisfiesVacuum(&row, horizon, buffer);

		sample->used += state != HEAPTUPLE_DEAD ? bytes : 0;
		sample->held += state == HEAPTUPLE_RECENTLY_DEAD ? bytes : 0;
		sample->rows++;
		sample->row_bytes += bytes;
	}
}

FileUsage
add_file(Relation relation, TableUsage *usage)
{
	const bool is_heap = relation->rd_index == nullptr;
	const int64 blocks = RelationGetNumberOfBlocks(relation);
	FileUsage file = {RelationGetRelid(relation), relation_name(RelationGetRelid(relation)), blocks * BLCKSZ,
					  blocks * BLCKSZ};

	usage->size += file.size;
	if (file.size < min_file_size)
		return file;

	const TransactionId horizon = is_heap ? GetOldestNonRemovableTransactionId(relation) : InvalidTransactionId;
	const int fillfactor = is_heap ? RelationGetFillFactor(relation, HEAP_DEFAULT_FILLFACTOR) : 100;
	Sample sample = {};

	for (int64 i = 0; i < sampled_pages; i++)
	{
		const Buffer buffer = ReadBuffer(relation, (BlockNumber) ((2 * i + 1) * blocks / (2 * sampled_pages)));

		LockBuffer(buffer, BUFFER_LOCK_SHARE);
		if (is_heap)
			add_rows(relation, buffer, horizon, &sample);
		else if (!PageIsNew(BufferGetPage(buffer)))
			sample.used += BLCKSZ - (int64) PageGetExactFreeSpace(BufferGetPage(buffer));
		UnlockReleaseBuffer(buffer);
	}
	file.used = Min(file.size, sample.used * blocks / sampled_pages * 100 / fillfactor);
	file.held = Min(file.size, sample.held * blocks / sampled_pages * 100 / fillfactor);
	file.row_size = sample.row_bytes / Max(sample.rows, 1);
	file.is_sparse = file.used <= file.size / (is_heap && usage->disk.is_low() ? 2 : 4);
	usage->waste += file.waste();
	return file;
}

/* The server appends _ccnew or _ccold, and perhaps a number. */
bool
is_named_as_leftover(Relation index)
{
	const char *suffix = strrchr(RelationGetRelationName(index), '_');

	return suffix != nullptr && (strncmp(suffix, "_ccnew", 6) == 0 || strncmp(suffix, "_ccold", 6) == 0) &&
		   suffix[6 + strspn(suffix + 6, "0123456789")] == '\0';
}

/* A rebuild that still runs holds this lock. */
bool
is_under_maintenance(Relation heap)
{
	if (!ConditionalLockRelation(heap, ShareUpdateExclusiveLock))
		return true;
	UnlockRelation(heap, ShareUpdateExclusiveLock);
	return false;
}

/* RelationGetIndexList omits an index whose drop was interrupted. */
void
add_indexes(Relation heap, TableUsage *usage)
{
	Relation catalog = table_open(IndexRelationId, AccessShareLock);
	ScanKeyData key;

	ScanKeyInit(&key, Anum_pg_index_indrelid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(RelationGetRelid(heap)));

	SysScanDesc scan = systable_beginscan(catalog, IndexIndrelidIndexId, true, nullptr, 1, &key);

	while (HeapTuple row = systable_getnext(scan))
	{
		Relation index = try_open_to_measure(((Form_pg_index) GETSTRUCT(row))->indexrelid);

		if (index == nullptr)
			continue;
		if (!index->rd_index->indisvalid)
		{
			if (is_named_as_leftover(index) && !is_under_maintenance(heap))
				usage->leftovers.append(relation_name(RelationGetRelid(index)));
		}
		else if (index->rd_rel->relam == BTREE_AM_OID && !index->rd_index->indisexclusion)
			usage->indexes.append(add_file(index, usage));
		relation_close(index, AccessShareLock);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}

FileUsage
add_heap(Relation heap, TableUsage *usage, int64 *written)
{
	const auto count = [&](PGFunction function) {
		return DatumGetInt64(DirectFunctionCall1(function, ObjectIdGetDatum(RelationGetRelid(heap))));
	};

	*written =
		count(pg_stat_get_tuples_inserted) + count(pg_stat_get_tuples_updated) - count(pg_stat_get_tuples_hot_updated);
	usage->live_rows += count(pg_stat_get_live_tuples);
	usage->dead_rows += count(pg_stat_get_dead_tuples);
	usage->vacuums += count(pg_stat_get_vacuum_count) + count(pg_stat_get_autovacuum_count);
	add_indexes(heap, usage);
	return add_file(heap, usage);
}

} // namespace

bool
TableUsage::is_bloated() const
{
	return waste >= (disk.is_low() ? megabyte : 16 * megabyte);
}

bool
TableUsage::has_many_dead_rows() const
{
	return dead_rows >= 100000 + live_rows / 2;
}

Relation
try_open_to_measure(Oid id)
{
	Relation relation;

	if (!OidIsValid(id) || !ConditionalLockRelationOid(id, AccessShareLock))
		return nullptr;
	relation = try_relation_open(id, NoLock);
	if (relation == nullptr)
		UnlockRelationOid(id, AccessShareLock);
	return relation;
}

const char *
relation_name(Oid id)
{
	return quote_qualified_identifier(get_namespace_name(get_rel_namespace(id)), get_rel_name(id));
}

const char *
cluster_commands(Oid table)
{
	Relation heap = table_open(table, NoLock);
	const List *indexes = RelationGetIndexList(heap); /* sets rd_pkindex */
	const char *key = get_rel_name(heap->rd_pkindex);
	const char *mark = "SET WITHOUT CLUSTER";
	const ListCell *cell;

	foreach (cell, indexes)
		if (get_index_isclustered(lfirst_oid(cell)))
			mark = psprintf("CLUSTER ON %s", quote_identifier(get_rel_name(lfirst_oid(cell))));
	table_close(heap, NoLock);
	if (key == nullptr)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("table %s has no primary key", relation_name(table))));
	/* our mark would replace the user's, and make a later CLUSTER of the whole database lock this table */
	return psprintf("CLUSTER %1$s USING %2$s; ALTER TABLE %1$s %3$s", relation_name(table), quote_identifier(key),
					mark);
}

bool
table_usage(Table table, TableUsage *usage)
{
	Relation heap = try_open_to_measure(table_oid(table));

	*usage = {};
	if (heap == nullptr)
		return false;
	usage->disk = disk_space(heap->rd_rel->reltablespace);
	usage->has_autovacuum = AutoVacuumingActive() &&
							(heap->rd_options == nullptr || ((StdRdOptions *) heap->rd_options)->autovacuum.enabled);
	usage->heap = add_heap(heap, usage, &usage->rows_written);
	if (Relation toast = try_open_to_measure(heap->rd_rel->reltoastrelid))
	{
		usage->toast = add_heap(toast, usage, &usage->chunks_written);
		relation_close(toast, AccessShareLock);
	}
	relation_close(heap, AccessShareLock);
	return true;
}

} // namespace queen
