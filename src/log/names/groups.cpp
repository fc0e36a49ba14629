/*
 * groups.cpp: rows of queen.log_groups. See groups.h.
 *
 * Raises. Locks: a subscription holds its unique key until the transaction ends, a change the row; only group_subscribe,
 * group_set_paused and group_delete wait for them. Runs in backends.
 */
#include "log/names/groups.h"

#include "log/names/event_counts.h"
#include "log/names/find_or_create.h"
#include "log/names/limits.h"
#include "log/names/queues.h"

namespace queen
{

namespace
{

/* Columns of queen.log_groups, from 0. */
enum GroupColumn : int
{
	col_group_id,
	col_tenant,
	col_queue_id,
	col_name,
	col_created_at,
	col_start_at,
	col_paused,
	col_active_at,
	col_expires,
	group_cols,
};

/* active_at is not written more often than that: a row that is updated at every pop would rot. */
constexpr int64 touch_interval = USECS_PER_MINUTE;

/* The table with the index that is asked for. */
struct GroupTable
{
	Relation table;
	Relation index;
};

void
open_by_name(GroupTable *groups, LOCKMODE mode)
{
	groups->table = open_table(Table::log_groups, mode);
	groups->index = open_index(groups->table, {col_queue_id + 1, col_name + 1}, mode);
}

void
open_by_id(GroupTable *groups, LOCKMODE mode)
{
	groups->table = open_table(Table::log_groups, mode);
	groups->index = open_index(groups->table, {col_group_id + 1}, mode);
}

void
close_groups(GroupTable *groups)
{
	index_close(groups->index, NoLock);
	table_close(groups->table, NoLock);
}

void
row_from_slot(TupleTableSlot *slot, GroupRow *row)
{
	slot_getallattrs(slot);
	row->group_id = DatumGetInt64(slot->tts_values[col_group_id]);
	row->tenant = *DatumGetUUIDP(slot->tts_values[col_tenant]);
	row->queue_id = DatumGetInt64(slot->tts_values[col_queue_id]);
	row->name = TextDatumGetCString(slot->tts_values[col_name]);
	row->created_at = DatumGetTimestampTz(slot->tts_values[col_created_at]);
	row->has_start = !slot->tts_isnull[col_start_at];
	row->start_at = row->has_start ? DatumGetTimestampTz(slot->tts_values[col_start_at]) : DT_NOBEGIN;
	row->paused = DatumGetBool(slot->tts_values[col_paused]);
	row->active_at = DatumGetTimestampTz(slot->tts_values[col_active_at]);
	row->expires = known_column_count(Table::log_groups) > col_expires && !slot->tts_isnull[col_expires]
					   ? DatumGetInt64(slot->tts_values[col_expires])
					   : 0;
	row->own = row_is_own(slot);
}

bool
find_by_name(GroupTable *groups, int64 queue_id, Name name, GroupRow *row)
{
	return find_row(groups->table, groups->index, {queue_id, name},
					[&](TupleTableSlot *slot) { row_from_slot(slot, row); });
}

/* Does a deleted group with this id still have cursors? */
bool
retired_group_is_filed(int64 group_id)
{
	IndexScan scan;
	bool found;

	index_scan_open(&scan, Table::log_retired_groups, {1}, AccessShareLock);
	found = index_scan_first(&scan, {group_id});
	index_scan_close(&scan);
	return found;
}

/* The sequence begins again at its end. */
int64
unused_group_id()
{
	for (;;)
	{
		const int64 id = next_id(Sequence::group_ids);
		GroupRow other;

		CHECK_FOR_INTERRUPTS();
		if (!group_find_by_id(id, &other) && !retired_group_is_filed(id))
			return id;
	}
}

bool
insert_group(GroupTable *groups, const pg_uuid_t *tenant, int64 queue_id, Name name, const TimestampTz *start_at,
			 int64 expires)
{
	const TimestampTz now = GetCurrentTimestamp();
	Datum values[group_cols] = {};
	bool nulls[group_cols] = {};
	bool created;

	check_group_limit(queue_id);
	values[col_group_id] = Int64GetDatum(unused_group_id());
	values[col_tenant] = UUIDPGetDatum(tenant);
	values[col_queue_id] = Int64GetDatum(queue_id);
	values[col_name] = name_datum(name);
	values[col_created_at] = values[col_active_at] = TimestampTzGetDatum(now);
	nulls[col_start_at] = start_at == nullptr;
	if (start_at != nullptr)
		values[col_start_at] = TimestampTzGetDatum(*start_at);
	values[col_paused] = BoolGetDatum(false);
	values[col_expires] = Int64GetDatum(expires);
	nulls[col_expires] = expires == 0;
	created = insert_row_unless_exists(groups->table, known_column_count(Table::log_groups), values, nulls);
	queue_tell(queue_id);
	return created;
}

/* Is nobody known to insert this name? An insertion that would only meet another's is not even tried. */
Creation
look_dirty(GroupTable *groups, int64 queue_id, Name name, bool wait)
{
	return look_for_creation(groups->table, groups->index, queue_id, name, wait, "consumer group");
}

/* A row that this transaction has locked. */
struct LockedGroup
{
	ItemPointerData tid;
	GroupRow row;
	Datum values[group_cols]; /* copies */
	bool nulls[group_cols];
};

/* Take the row in a scan's slot, to be locked. */
void
copy_row(TupleTableSlot *slot, LockedGroup *locked)
{
	row_from_slot(slot, &locked->row);
	locked->tid = slot->tts_tid;
	copy_columns(slot, known_column_count(Table::log_groups), locked->values, locked->nulls);
}

/* Find a group and lock its row, waiting for whoever changes it; false when it is not there. */
bool
lock_by_name(GroupTable *groups, int64 queue_id, Name name, LockedGroup *locked)
{
	return find_and_lock_row(groups->table, groups->index, {queue_id, name}, LockTupleExclusive,
							 [&](TupleTableSlot *slot) { copy_row(slot, locked); });
}

void
delete_locked(GroupTable *groups, LockedGroup *locked)
{
	queue_tell(locked->row.queue_id);
	delete_row(groups->table, &locked->tid);
	event_note_group_gone(own_tables(), locked->row.queue_id, locked->row.group_id);
}

/* Find a group by its id and lock its row, if it was not active after a time and nobody else is at it. */
bool
lock_if_idle(GroupTable *groups, int64 group_id, TimestampTz since, LockedGroup *locked)
{
	Snapshot snapshot = register_latest_snapshot();
	IndexScan scan;
	bool found;

	index_scan_open(&scan, groups->table, groups->index, snapshot);
	found = index_scan_first(&scan, {group_id});
	if (found)
	{
		copy_row(scan.slot, locked);
		/* look before the lock: another pop may have noted it since */
		found = locked->row.active_at <= since && lock_row(groups->table, &locked->tid, snapshot, false) == TM_Ok;
	}
	index_scan_close(&scan);
	UnregisterSnapshot(snapshot);
	return found;
}

} // namespace

GroupFind
group_look(int64 queue_id, Name name, GroupRow *row)
{
	GroupTable groups;
	GroupFind result = GroupFind::found;

	open_by_name(&groups, AccessShareLock);
	while (!find_by_name(&groups, queue_id, name, row))
	{
		const Creation creation = look_dirty(&groups, queue_id, name, false);

		CHECK_FOR_INTERRUPTS();
		if (creation == Creation::committed)
			continue; /* since our snapshot */
		result = creation == Creation::running ? GroupFind::running : GroupFind::absent;
		break;
	}
	close_groups(&groups);
	return result;
}

GroupFind
group_find_or_subscribe(const pg_uuid_t *tenant, int64 queue_id, Name name, GroupRow *row)
{
	GroupTable groups;
	GroupFind result = GroupFind::found;

	open_by_name(&groups, RowExclusiveLock);
	while (!find_by_name(&groups, queue_id, name, row))
	{
		Creation creation = look_dirty(&groups, queue_id, name, false);

		CHECK_FOR_INTERRUPTS();
		if (creation == Creation::committed)
			continue; /* since our snapshot */
		if (creation == Creation::running || !insert_group(&groups, tenant, queue_id, name, nullptr, 0))
		{
			result = GroupFind::running;
			break;
		}
	}
	close_groups(&groups);
	return result;
}

bool
group_subscribe(const pg_uuid_t *tenant, int64 queue_id, Name name, const TimestampTz *start_at, int64 expires,
				GroupRow *row)
{
	GroupTable groups;
	bool created = false;

	open_by_name(&groups, RowExclusiveLock);
	while (!find_by_name(&groups, queue_id, name, row))
	{
		CHECK_FOR_INTERRUPTS();
		if (look_dirty(&groups, queue_id, name, true) == Creation::absent)
			created = insert_group(&groups, tenant, queue_id, name, start_at, expires);
	}
	close_groups(&groups);
	return created;
}

bool
group_find(int64 queue_id, Name name, GroupRow *row)
{
	GroupTable groups;
	bool found;

	open_by_name(&groups, AccessShareLock);
	found = find_by_name(&groups, queue_id, name, row);
	close_groups(&groups);
	return found;
}

bool
group_find_by_id(int64 group_id, GroupRow *row)
{
	GroupTable groups;
	bool found;

	open_by_id(&groups, AccessShareLock);
	found = find_row(groups.table, groups.index, {group_id}, [&](TupleTableSlot *slot) { row_from_slot(slot, row); });
	close_groups(&groups);
	return found;
}

GroupRow *
group_list(int64 queue_id, Snapshot snapshot, int *count)
{
	GroupTable groups;
	IndexScan scan;
	int room = 8;
	auto *rows = (GroupRow *) palloc(sizeof(GroupRow) * (Size) room);

	*count = 0;
	open_by_name(&groups, AccessShareLock);
	index_scan_open(&scan, groups.table, groups.index, snapshot);
	index_scan_start(&scan, {queue_id});
	while (index_scan_next(&scan))
	{
		if (*count == room)
		{
			room *= 2;
			rows = (GroupRow *) repalloc_huge(rows, sizeof(GroupRow) * (Size) room);
		}
		row_from_slot(scan.slot, &rows[(*count)++]);
	}
	index_scan_close(&scan);
	close_groups(&groups);
	return rows;
}

void
groups_each(Snapshot snapshot, void (*fn)(const GroupRow *row, void *arg), void *arg)
{
	table_each(Table::log_groups, snapshot, [&](TupleTableSlot *slot) {
		GroupRow row;

		row_from_slot(slot, &row);
		fn(&row, arg);
	});
}

void
group_touch(const GroupRow *group)
{
	const TimestampTz now = GetCurrentTimestamp();
	GroupTable groups;
	LockedGroup locked;

	if (now < group->active_at + touch_interval)
		return;
	open_by_id(&groups, RowExclusiveLock);
	if (lock_if_idle(&groups, group->group_id, now - touch_interval, &locked))
	{
		locked.values[col_active_at] = TimestampTzGetDatum(now);
		update_row(groups.table, locked.tid, known_column_count(Table::log_groups), locked.values, locked.nulls);
	}
	close_groups(&groups);
}

bool
group_has_expired(const GroupRow *group, TimestampTz now)
{
	return group->expires > 0 && group->active_at <= now - touch_interval - group->expires;
}

bool
group_delete_expired(const GroupRow *group, TimestampTz now)
{
	GroupTable groups;
	LockedGroup locked;
	bool expired;

	open_by_id(&groups, RowExclusiveLock);
	expired = lock_if_idle(&groups, group->group_id, now - touch_interval - group->expires, &locked);
	if (expired)
		delete_locked(&groups, &locked);
	close_groups(&groups);
	return expired;
}

bool
group_set_paused(const char *queue, int64 queue_id, Name name, bool paused)
{
	GroupTable groups;
	LockedGroup locked;
	bool changed;

	open_by_name(&groups, RowExclusiveLock);
	if (!lock_by_name(&groups, queue_id, name, &locked))
		raise_unknown_group(queue, name);
	changed = locked.row.paused != paused;
	if (changed)
	{
		queue_tell(queue_id);
		locked.values[col_paused] = BoolGetDatum(paused);
		update_row(groups.table, locked.tid, known_column_count(Table::log_groups), locked.values, locked.nulls);
	}
	close_groups(&groups);
	return changed;
}

bool
group_delete(int64 queue_id, Name name, GroupRow *row)
{
	GroupTable groups;
	LockedGroup locked;
	bool found;

	open_by_name(&groups, RowExclusiveLock);
	found = lock_by_name(&groups, queue_id, name, &locked);
	if (found)
	{
		delete_locked(&groups, &locked);
		*row = locked.row;
	}
	close_groups(&groups);
	return found;
}

namespace
{

/* Delete all groups of a queue, or give them new ids. */
void
change_all(int64 queue_id, bool renew)
{
	Snapshot snapshot = register_latest_snapshot();
	GroupTable groups;
	TableWriter writer;
	GroupRow *rows;
	int count;

	open_by_name(&groups, RowExclusiveLock);
	table_writer_open(&writer, groups.table, known_column_count(Table::log_groups), false);
	rows = group_list(queue_id, snapshot, &count);
	for (int i = 0; i < count; i++)
	{
		LockedGroup locked;
		int64 new_id;

		/* by name and not by what was read: whoever changed it meanwhile has been waited for */
		if (!lock_by_name(&groups, queue_id, name_from_cstring(rows[i].name), &locked))
			continue;
		if (!renew)
		{
			delete_row(groups.table, &locked.tid);
			event_note_group_gone(own_tables(), queue_id, locked.row.group_id);
			continue;
		}
		new_id = unused_group_id();
		locked.values[col_group_id] = Int64GetDatum(new_id);
		event_note_group_renewed(own_tables(), queue_id, locked.row.group_id, new_id);
		table_writer_update(&writer, &locked.tid, locked.values, locked.nulls);
	}
	table_writer_close(&writer);
	close_groups(&groups);
	UnregisterSnapshot(snapshot);
}

} // namespace

void
group_delete_all(int64 queue_id)
{
	change_all(queue_id, false);
}

void
group_renew_all(int64 queue_id)
{
	change_all(queue_id, true);
}

void
raise_unknown_group(const char *queue, Name name)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_UNDEFINED_OBJECT),
		 errmsg("queue \"%s\" has no consumer group \"%s\"", queue, name_to_cstring(name)),
		 errhint(
			 "Create it with queen.subscribe() or a first queen.pop(). queen.list_groups() shows the existing ones.")));
	pg_unreachable();
}

} // namespace queen
