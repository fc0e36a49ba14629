/*
 * groups.cpp: rows of queen.log_groups. See groups.h.
 *
 * Raises. Locks, to the end of the transaction: the unique key of a new group, and the row of a changed one. groups.h
 * says which functions wait for them. Runs in backends and workers.
 */
#include "log/catalog/groups.h"

#include "limits/rate_rows.h"
#include "log/catalog/group_activity.h"
#include "queue/event_counts.h"
#include "queue/find_or_create.h"
#include "queue/queues.h"
#include "queue/quotas.h"
#include "server/calls/json.h"
#include "server/memory/containers.h"
#include "server/processes/agenda.h"
#include "server/settings.h"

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
	col_library_defaults,
	group_cols,
};

enum class By
{
	name,
	id,
};

/* Open the table and one of its indexes, and return use(table, index). */
template <typename Use>
auto
with_groups(By by, LOCKMODE mode, Use use)
{
	Relation table = open_table(Table::log_groups, mode);
	Relation index = by == By::name ? open_index(table, {col_queue_id + 1, col_name + 1}, mode)
									: open_index(table, {col_group_id + 1}, mode);
	const auto result = use(table, index);

	index_close(index, mode);
	table_close(table, NoLock);
	return result;
}

/* Workers and handlers of 1.3 and 1.4 stored these for every group, and dumps bring them back. Nobody chose that limit. */
bool
is_former_standard(Jsonb *defaults)
{
	return jsonb_integer(defaults, "max_deliveries", 0) == 1000 &&
		   jsonb_integer(defaults, "retry_delay_max", 0) == 5 * USECS_PER_MINUTE &&
		   jsonb_integer(defaults, "retry_jitter", 0) == 20;
}

void
row_from_slot(TupleTableSlot *slot, GroupRow *row)
{
	Datum values[group_cols];
	bool nulls[group_cols];

	read_columns(slot, group_cols, values, nulls);
	row->group_id = DatumGetInt64(values[col_group_id]);
	row->tenant = *DatumGetUUIDP(values[col_tenant]);
	row->queue_id = DatumGetInt64(values[col_queue_id]);
	row->name = TextDatumGetCString(values[col_name]);
	row->created_at = DatumGetTimestampTz(values[col_created_at]);
	row->has_start = !nulls[col_start_at];
	row->start_at = row->has_start ? DatumGetTimestampTz(values[col_start_at]) : DT_NOBEGIN;
	row->paused = DatumGetBool(values[col_paused]);
	row->active_at = DatumGetTimestampTz(values[col_active_at]);
	row->expires = nulls[col_expires] ? 0 : DatumGetInt64(values[col_expires]);
	row->library_defaults = nulls[col_library_defaults] ? nullptr : DatumGetJsonbPCopy(values[col_library_defaults]);
	if (is_former_standard(row->library_defaults))
		row->library_defaults = nullptr;
	row->own = row_is_own(slot);
}

bool
find_group(Relation table, Relation index, IndexKeys keys, GroupRow *row)
{
	return find_row(table, index, keys, [&](TupleTableSlot *slot) { row_from_slot(slot, row); });
}

/* Does a deleted group with this id still have cursors? */
bool
is_retired(int64 group_id)
{
	return table_has_row(Table::log_retired_groups, {1}, {group_id});
}

/* The sequence cycles, so skip ids that a live or retired group still has. */
int64
unused_group_id()
{
	for (;;)
	{
		const int64 id = next_id(Sequence::group_ids);
		GroupRow other;

		CHECK_FOR_INTERRUPTS();
		if (!group_find_by_id(id, &other) && !is_retired(id))
			return id;
	}
}

bool
insert_group(Relation table, const pg_uuid_t *tenant, int64 queue_id, Name name, const TimestampTz *start_at,
			 int64 expires)
{
	const TimestampTz now = GetCurrentTimestamp();
	Datum values[group_cols] = {};
	bool nulls[group_cols] = {};
	bool created;

	Assert(CheckRelationLockedByMe(table, RowExclusiveLock, true));
	group_check_quota(queue_id);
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
	nulls[col_library_defaults] = true;
	created = insert_row_unless_exists(table, group_cols, values, nulls);
	if (created)
	{
		const GroupRow row = {.group_id = DatumGetInt64(values[col_group_id]), .active_at = now};

		(void) group_activity_note(&row, now);
	}
	queue_tell(queue_id);
	return created;
}

/* Find a group without waiting. If it is absent and a tenant is given, subscribe it. */
GroupFind
find_nowait(const pg_uuid_t *tenant, int64 queue_id, Name name, GroupRow *row)
{
	return with_groups(
		By::name, tenant == nullptr ? AccessShareLock : RowExclusiveLock, [&](Relation table, Relation index) {
			while (!find_group(table, index, {queue_id, name}, row))
			{
				const Creation creation = look_for_creation(table, index, queue_id, name, false, "consumer group");

				CHECK_FOR_INTERRUPTS();
				if (creation == Creation::committed)
					continue; /* after our snapshot */
				if (creation == Creation::absent && tenant == nullptr)
					return GroupFind::absent;
				if (creation == Creation::running || !insert_group(table, tenant, queue_id, name, nullptr, 0))
					return GroupFind::running;
			}
			return GroupFind::found;
		});
}

/* A row that this transaction has locked. */
struct LockedGroup
{
	ItemPointerData tid;
	GroupRow row;
	Datum values[group_cols]; /* copies */
	bool nulls[group_cols];
};

void
copy_row(TupleTableSlot *slot, LockedGroup *locked)
{
	row_from_slot(slot, &locked->row);
	locked->tid = slot->tts_tid;
	copy_columns(slot, group_cols, locked->values, locked->nulls);
}

/* Find a group and lock its row, waiting if necessary. Returns false if there is none. */
bool
lock_by_name(Relation table, Relation index, int64 queue_id, Name name, LockedGroup *locked)
{
	return find_and_lock_row(table, index, {queue_id, name}, LockTupleExclusive,
							 [&](TupleTableSlot *slot) { copy_row(slot, locked); });
}

void
update_locked(Relation table, LockedGroup *locked, GroupColumn column, Datum value)
{
	Assert(CheckRelationLockedByMe(table, RowExclusiveLock, true));
	locked->values[column] = value;
	locked->nulls[column] = false;
	update_row(table, locked->tid, group_cols, locked->values, locked->nulls);
}

void
delete_locked(Relation table, LockedGroup *locked)
{
	delete_row(table, &locked->tid);
	event_note_group_gone(own_install_id(), locked->row.queue_id, locked->row.group_id);
}

/* Lock a group and call change(table, locked), unless it was active after `since` or its row is already locked. */
template <typename Change>
bool
change_if_idle(int64 group_id, TimestampTz since, Change change)
{
	return with_groups(By::id, RowExclusiveLock, [&](Relation table, Relation index) {
		LockedGroup locked;
		IndexScan scan;
		bool idle = false;

		index_scan_open(&scan, table, index);
		if (index_scan_first(&scan, {group_id}))
		{
			copy_row(scan.slot, &locked);
			/* check before locking: another pop may have updated it already */
			idle = locked.row.active_at <= since && lock_row(table, &locked.tid, scan.snapshot, false) == TM_Ok;
		}
		index_scan_close(&scan);
		if (idle)
			change(table, &locked);
		return idle;
	});
}

/* Write active_at, unless the row is locked or has a time that is nearly as recent. */
void
write_active_at(const GroupRow *group, TimestampTz at)
{
	if (at < group->active_at + touch_interval)
		return;

	const bool has_written = agenda_has_written();

	(void) change_if_idle(group->group_id, at - touch_interval, [&](Relation table, LockedGroup *locked) {
		group_activity_written(group->group_id, at);
		update_locked(table, locked, col_active_at, TimestampTzGetDatum(at));
	});
	/* a consumer that finds nothing must not keep its database awake */
	if (!has_written)
		agenda_excuse_writes();
}

/* Lock each group of a queue, and call change(writer, locked). */
template <typename Change>
void
change_all(int64 queue_id, Change change)
{
	Snapshot snapshot = register_latest_snapshot();

	(void) with_groups(By::name, RowExclusiveLock, [&](Relation table, Relation index) {
		TableWriter writer;
		LockedGroup locked;
		GroupRow *rows;
		int count;

		table_writer_open(&writer, table, group_cols, false);
		rows = group_list(queue_id, snapshot, &count);
		/* find each again by its name, since a concurrent transaction may have changed its row */
		for (int i = 0; i < count; i++)
			if (lock_by_name(table, index, queue_id, name_from_cstring(rows[i].name), &locked))
				change(&writer, &locked);
		table_writer_close(&writer);
		return count;
	});
	UnregisterSnapshot(snapshot);
}

} // namespace

GroupFind
group_look(int64 queue_id, Name name, GroupRow *row)
{
	return find_nowait(nullptr, queue_id, name, row);
}

GroupFind
group_find_or_subscribe(const pg_uuid_t *tenant, int64 queue_id, Name name, GroupRow *row)
{
	return find_nowait(tenant, queue_id, name, row);
}

bool
group_subscribe(const pg_uuid_t *tenant, int64 queue_id, Name name, const TimestampTz *start_at, int64 expires,
				GroupRow *row)
{
	return with_groups(By::name, RowExclusiveLock, [&](Relation table, Relation index) {
		bool created = false;

		while (!find_group(table, index, {queue_id, name}, row))
		{
			CHECK_FOR_INTERRUPTS();
			if (look_for_creation(table, index, queue_id, name, true, "consumer group") == Creation::absent)
				created = insert_group(table, tenant, queue_id, name, start_at, expires);
		}
		return created;
	});
}

bool
group_find(int64 queue_id, Name name, GroupRow *row)
{
	return with_groups(By::name, AccessShareLock, [&](Relation table, Relation index) {
		return find_group(table, index, {queue_id, name}, row);
	});
}

bool
group_find_by_id(int64 group_id, GroupRow *row)
{
	return with_groups(By::id, AccessShareLock,
					   [&](Relation table, Relation index) { return find_group(table, index, {group_id}, row); });
}

GroupRow *
group_list(int64 queue_id, Snapshot snapshot, int *count)
{
	LocalArray<GroupRow> rows = {};
	IndexScan scan;

	rows.reserve(8);
	index_scan_open(&scan, Table::log_groups, {col_queue_id + 1, col_name + 1}, AccessShareLock, snapshot);
	index_scan_start(&scan, {queue_id});
	while (index_scan_next(&scan))
		row_from_slot(scan.slot, rows.append({}));
	index_scan_close(&scan);
	*count = rows.count;
	return rows.items;
}

void
groups_each(Snapshot snapshot, FunctionRef<void(const GroupRow *row)> fn)
{
	table_each(Table::log_groups, snapshot, [&](TupleTableSlot *slot) {
		GroupRow row;

		row_from_slot(slot, &row);
		fn(&row);
	});
}

void
group_touch(const GroupRow *group)
{
	const TimestampTz now = GetCurrentTimestamp();

	(void) group_activity_note(group, now);
	write_active_at(group, now);
}

void
group_save_activity(const GroupRow *group, TimestampTz now)
{
	write_active_at(group, group_activity_unsaved(group, now));
}

bool
group_move_start(const GroupRow *group, TimestampTz start_at)
{
	return change_if_idle(group->group_id, DT_NOEND, [&](Relation table, LockedGroup *locked) {
		update_locked(table, locked, col_start_at, TimestampTzGetDatum(start_at));
	});
}

bool
group_has_expired(const GroupRow *group, TimestampTz now)
{
	return group->expires > 0 && group->active_at <= now - touch_interval - group->expires &&
		   group_is_idle(group, now - group->expires);
}

bool
group_delete_expired(const GroupRow *group, TimestampTz now)
{
	const TimestampTz since = now - touch_interval - group->expires;

	Assert(group->expires > 0);
	return change_if_idle(group->group_id, since, [](Relation table, LockedGroup *locked) {
		queue_tell(locked->row.queue_id);
		delete_locked(table, locked);
		queue_confirm_guess(locked->row.queue_id);
	});
}

bool
group_set_paused(const char *queue, int64 queue_id, Name name, bool paused)
{
	return with_groups(By::name, RowExclusiveLock, [&](Relation table, Relation index) {
		LockedGroup locked;

		if (!lock_by_name(table, index, queue_id, name, &locked))
			raise_unknown_group(queue, name);
		if (locked.row.paused == paused)
			return false;
		queue_tell(queue_id);
		update_locked(table, &locked, col_paused, BoolGetDatum(paused));
		return true;
	});
}

bool
group_set_defaults(const GroupRow *group, Jsonb *defaults)
{
	if (group->library_defaults != nullptr &&
		compareJsonbContainers(&group->library_defaults->root, &defaults->root) == 0)
		return false;
	return with_groups(By::name, RowExclusiveLock, [&](Relation table, Relation index) {
		LockedGroup locked;
		const bool found = lock_by_name(table, index, group->queue_id, name_from_cstring(group->name), &locked);

		if (found)
			update_locked(table, &locked, col_library_defaults, JsonbPGetDatum(defaults));
		return found;
	});
}

bool
group_delete(int64 queue_id, Name name, GroupRow *row)
{
	return with_groups(By::name, RowExclusiveLock, [&](Relation table, Relation index) {
		LockedGroup locked;

		if (!lock_by_name(table, index, queue_id, name, &locked))
			return false;
		queue_tell(queue_id);
		delete_locked(table, &locked);
		queue_confirm_guess(queue_id);
		*row = locked.row;
		return true;
	});
}

void
group_delete_all(int64 queue_id)
{
	change_all(queue_id, [](TableWriter *writer, LockedGroup *locked) { delete_locked(writer->table, locked); });
}

void
group_renew_all(int64 queue_id)
{
	change_all(queue_id, [&](TableWriter *writer, LockedGroup *locked) {
		const int64 new_id = unused_group_id();

		/* what memory knows under the old id is lost */
		if (const TimestampTz used = group_activity_unsaved(&locked->row, GetCurrentTimestamp()); used != DT_NOBEGIN)
			locked->values[col_active_at] = TimestampTzGetDatum(used);
		locked->values[col_group_id] = Int64GetDatum(new_id);
		event_note_group_renewed(own_install_id(), queue_id, locked->row.group_id, new_id);
		rate_rows_inherit(queue_id, locked->row.group_id, new_id);
		table_writer_update(writer, &locked->tid, locked->values, locked->nulls);
	});
}

void
raise_unknown_group(const char *queue, Name name)
{
	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
					errmsg("queue \"%s\" has no consumer group \"%s\"", queue, name_to_cstring(name)),
					errhint("Create it with queen.subscribe(). queen.list_groups() shows the existing ones.")));
}

void
group_check_is_first(const QueueRow *queue, Name name)
{
	int count;
	const GroupRow *groups = group_list(queue->queue_id, nullptr, &count);
	const char *wanted = name_to_cstring(name);

	/* another transaction may just have created this one */
	if (count > 0 &&
		std::none_of(groups, groups + count, [&](const GroupRow &row) { return strcmp(row.name, wanted) == 0; }))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("queue \"%s\" has no consumer group \"%s\"", queue->name, wanted),
						errdetail("The queue has other groups, and a new one would get all its messages again."),
						errhint("Pass the consumer_group that you mean, or create this one with queen.subscribe().")));
}

void
group_check_quota(int64 queue_id)
{
	int count;

	if (setting_max_groups == 0 || quota_exempt())
		return;
	(void) group_list(queue_id, nullptr, &count);
	quota_check(count, setting_max_groups, "the queue has reached its maximum number of consumer groups",
				"queen.max_groups");
}

} // namespace queen
