/*
 * partitions.cpp: rows of queen.log_partitions. See partitions.h.
 *
 * Raises. Locks, to the end of the transaction: the table, and a new row's unique key. Runs in backends and workers.
 */
#include "log/catalog/partitions.h"

#include "hotlist/xact_notes.h"
#include "queue/find_or_create.h"
#include "queue/quotas.h"
#include "server/settings.h"
#include "server/transactions/locks.h"

namespace queen
{

/* Columns of queen.log_partitions, from 0. */
enum PartitionColumn : int
{
	col_partition_id,
	col_log_id,
	col_partition_name,
	col_partition_created_at,
	partition_cols,
};

void
partition_table_open_by_id(PartitionTable *partitions, LOCKMODE mode)
{
	*partitions = {.table = open_table(Table::log_partitions, mode), .mode = mode};
	partitions->by_id = open_index(partitions->table, {col_partition_id + 1}, mode);
}

void
partition_table_open(PartitionTable *partitions, LOCKMODE mode)
{
	partition_table_open_by_id(partitions, mode);
	partitions->by_name = open_index(partitions->table, {col_log_id + 1, col_partition_name + 1}, mode);
	partitions->by_log = open_index(partitions->table, {col_log_id + 1, col_partition_id + 1}, mode, false);
}

void
partition_table_close(PartitionTable *partitions)
{
	for (Relation index : {partitions->by_id, partitions->by_log, partitions->by_name})
		if (index != nullptr)
			index_close(index, partitions->mode);
	table_close(partitions->table, NoLock);
}

static void
partition_from_slot(TupleTableSlot *slot, PartitionRow *row)
{
	slot_getallattrs(slot);
	row->partition_id = DatumGetInt64(slot->tts_values[col_partition_id]);
	row->name = TextDatumGetCString(slot->tts_values[col_partition_name]);
	row->log_id = DatumGetInt64(slot->tts_values[col_log_id]);
	row->created_at = DatumGetTimestampTz(slot->tts_values[col_partition_created_at]);
	row->own = row_is_own(slot);
}

int64
partition_log_of_slot(TupleTableSlot *slot)
{
	return slot_int8(slot, col_log_id);
}

bool
partition_find(PartitionTable *partitions, int64 log_id, Name name, PartitionRow *row)
{
	return find_row(partitions->table, partitions->by_name, {log_id, name},
					[&](TupleTableSlot *slot) { partition_from_slot(slot, row); });
}

bool
partition_find_by_id(PartitionTable *partitions, int64 partition_id, PartitionRow *row)
{
	return find_row(partitions->table, partitions->by_id, {partition_id},
					[&](TupleTableSlot *slot) { partition_from_slot(slot, row); });
}

void
partition_maker_open(PartitionMaker *maker)
{
	maker->table = open_table(Table::log_partitions, RowExclusiveLock);
	maker->by_name = open_index(maker->table, {col_log_id + 1, col_partition_name + 1}, RowExclusiveLock);
	index_scan_open_dirty(&maker->probe, maker->table, maker->by_name);
	maker->writer_open = false;
	maker->created_in_a_row = 0;
}

void
partition_maker_close(PartitionMaker *maker)
{
	index_scan_close(&maker->probe);
	if (maker->writer_open)
	{
		table_writer_close(&maker->writer);
		CommandCounterIncrement();
	}
	index_close(maker->by_name, RowExclusiveLock);
	table_close(maker->table, NoLock);
}

/* Returns false if another transaction was first. */
static bool
insert_partition(PartitionMaker *maker, int64 log_id, const text *name, int64 *partition_id)
{
	Datum values[partition_cols] = {};
	bool nulls[partition_cols] = {};

	if (!maker->writer_open)
		table_writer_open(&maker->writer, maker->table, partition_cols, true);
	maker->writer_open = true;
	*partition_id = next_id(Sequence::partition_ids);
	values[col_partition_id] = Int64GetDatum(*partition_id);
	values[col_log_id] = Int64GetDatum(log_id);
	values[col_partition_name] = PointerGetDatum(name);
	values[col_partition_created_at] = TimestampTzGetDatum(GetCurrentTimestamp());
	xact_notes_tell_all(gate_key(News::new_partition, own_install_id(), log_id));
	return table_writer_insert_unless_exists(&maker->writer, values, nulls);
}

/*
 * After a run of new names, insert the next without a search. A wrong guess costs a dead row and an id, so it must not
 * count against a quota or fire a user's trigger.
 */
static bool
expects_new_name(const PartitionMaker *maker)
{
	return maker->created_in_a_row >= 32 && maker->writer.altered == nullptr && setting_max_new_partitions == 0;
}

PartitionOrigin
partition_maker_ensure(PartitionMaker *maker, const pg_uuid_t *tenant, int64 log_id, Name name, int64 *partition_id)
{
	IndexScan *probe = &maker->probe;
	const text *key = (const text *) DatumGetPointer(name_datum(name));
	const int created_before = maker->created_in_a_row;

	if (expects_new_name(maker) && insert_partition(maker, log_id, key, partition_id))
		return PartitionOrigin::created;
	maker->created_in_a_row = 0;
	for (;;)
	{
		const bool found = index_scan_first(probe, {log_id, key});
		PartitionOrigin origin = PartitionOrigin::absent;
		const auto read = [&](TupleTableSlot *slot) {
			*partition_id = slot_int8(slot, col_partition_id);
			origin = row_is_own(slot) ? PartitionOrigin::own : PartitionOrigin::committed;
		};

		if (found && !TransactionIdIsValid(probe->dirty.xmin))
			read(probe->slot);
		else if (found || tenant == nullptr)
			/* SQL may be updating a committed row */
			(void) find_row(maker->table, maker->by_name, {log_id, key}, read);
		if (origin != PartitionOrigin::absent || tenant == nullptr)
			return origin;
		if (found)
		{
			/* hold no pins while waiting */
			index_scan_close(probe);
			(void) look_for_creation(maker->table, maker->by_name, log_id, name, true, "partition");
			index_scan_open_dirty(probe, maker->table, maker->by_name);
			continue;
		}
		quota_check_partitions(tenant);
		if (insert_partition(maker, log_id, key, partition_id))
		{
			maker->created_in_a_row = created_before + 1;
			return PartitionOrigin::created;
		}
	}
}

bool
partition_ensure(PartitionTable *partitions, const pg_uuid_t *tenant, int64 log_id, Name name, PartitionRow *row)
{
	bool created = false;

	while (!partition_find(partitions, log_id, name, row))
	{
		PartitionMaker maker;
		int64 partition_id;

		partition_maker_open(&maker);
		created = partition_maker_ensure(&maker, tenant, log_id, name, &partition_id) == PartitionOrigin::created;
		partition_maker_close(&maker);
	}
	return created;
}

int
partition_page(PartitionTable *partitions, int64 log_id, int64 first, int64 last, Snapshot snapshot, PartitionRow *rows,
			   int count)
{
	IndexScan scan;
	int found = 0;

	index_scan_open(&scan, partitions->table, partitions->by_log, snapshot);
	index_scan_start(&scan, {log_id, {key_from, first}, {key_up_to, last}});
	while (found < count && index_scan_next(&scan))
		partition_from_slot(scan.slot, &rows[found++]);
	index_scan_close(&scan);
	return found;
}

int
partition_page_of_ids(PartitionTable *partitions, int64 log_id, int64 first, int64 last, Snapshot snapshot,
					  PartitionRow *rows, int count)
{
	IndexScan scan;
	int found = 0;

	index_scan_open(&scan, partitions->table, partitions->by_log, snapshot);
	scan.entries = true;
	index_scan_start(&scan, {log_id, {key_from, first}, {key_up_to, last}});
	while (found < count && index_scan_next_entry(&scan, ForwardScanDirection))
	{
		const int64 partition_id = DatumGetInt64(index_scan_entry(&scan, 2));

		/* a row that SQL has updated may have several entries */
		if (found == 0 || rows[found - 1].partition_id != partition_id)
			rows[found++] = {partition_id};
	}
	index_scan_close(&scan);
	return found;
}

void
partitions_by_name(PartitionTable *partitions, int64 log_id, const char *prefix, const char *after, Snapshot snapshot,
				   FunctionRef<bool(const PartitionRow *row)> visit)
{
	const bool resumes = after != nullptr && strcmp(after, prefix) >= 0;
	IndexScan scan;

	index_scan_open(&scan, partitions->table, partitions->by_name, snapshot);
	index_scan_start(&scan, {log_id, {resumes ? key_above : key_from, name_from_cstring(resumes ? after : prefix)}});
	for (bool more = true; more && index_scan_next(&scan);)
	{
		PartitionRow row;

		partition_from_slot(scan.slot, &row);
		more = strncmp(row.name, prefix, strlen(prefix)) == 0 && visit(&row);
		pfree(row.name);
	}
	index_scan_close(&scan);
}

bool
partition_id_range(PartitionTable *partitions, int64 log_id, Snapshot snapshot, int64 *least, int64 *greatest)
{
	IndexScan scan;
	bool found;

	index_scan_open(&scan, partitions->table, partitions->by_log, snapshot);
	found = index_scan_first(&scan, {log_id});
	if (found)
	{
		*least = *greatest = slot_int8(scan.slot, col_partition_id);
		index_scan_start(&scan);
		if (index_scan_next(&scan, BackwardScanDirection))
			*greatest = slot_int8(scan.slot, col_partition_id);
	}
	index_scan_close(&scan);
	return found;
}

void
partition_delete(int64 partition_id)
{
	PartitionTable partitions;
	IndexScan scan;

	Assert(holds_lock(lock_tag(LockClass::append, partition_id), ExclusiveLock));
	partition_table_open(&partitions, RowExclusiveLock);
	index_scan_open(&scan, partitions.table, partitions.by_id);
	if (index_scan_first(&scan, {partition_id}))
	{
		ItemPointerData tid = scan.slot->tts_tid;

		invalidate_names();
		delete_row(partitions.table, &tid);
	}
	index_scan_close(&scan);
	partition_table_close(&partitions);
}

} // namespace queen
