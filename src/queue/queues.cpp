/*
 * queues.cpp: rows of queen.queues. See queues.h.
 *
 * Raises. Locks, to the end of the transaction: the table, the unique key of a new queue, and the row of a changed or
 * held one. Runs in backends and workers.
 */
#include "queue/queues.h"

#include "hotlist/xact_notes.h"
#include "queue/find_or_create.h"
#include "queue/node.h"
#include "queue/quotas.h"
#include "server/calls/json.h"
#include "server/calls/json_writer.h"
#include "server/settings.h"
#include "server/transactions/timed_wait.h"

namespace queen
{

/* Each lookup opens the one index that it needs, because a call has few fast-path locks to spare. */
enum class QueueIndex
{
	by_name,
	by_id,
	by_log,
};

static Relation
open_queue_index(Relation table, QueueIndex by, LOCKMODE mode)
{
	if (by == QueueIndex::by_name)
		return open_index(table, {queue_col_tenant + 1, queue_col_name + 1}, mode);
	return open_index(
		table, {by == QueueIndex::by_id ? AttrNumber{queue_col_id + 1} : AttrNumber{queue_col_log_id + 1}}, mode);
}

template <typename Use>
static bool
with_queues(LOCKMODE mode, Use use)
{
	Relation table = open_table(Table::queues, mode);
	const bool result = use(table);

	table_close(table, NoLock);
	return result;
}

void
queue_row_from_slot(TupleTableSlot *slot, QueueRow *row)
{
	copy_columns(slot, queue_cols, row->values, row->nulls);
	row->tid = slot->tts_tid;
	row->own = row_is_own(slot);
	row->version = (int64) ((uint64) row_inserter(slot) << 32 | ItemPointerGetBlockNumber(&row->tid) << 10 |
							ItemPointerGetOffsetNumber(&row->tid));
	row->queue_id = DatumGetInt64(row->values[queue_col_id]);
	row->log_id = DatumGetInt64(row->values[queue_col_log_id]);
	row->tenant = *DatumGetUUIDP(row->values[queue_col_tenant]);
	row->name = TextDatumGetCString(row->values[queue_col_name]);
	row->kind =
		strcmp(TextDatumGetCString(row->values[queue_col_kind]), "work") == 0 ? QueueKind::work : QueueKind::log;
	row->created_at = DatumGetTimestampTz(row->values[queue_col_created_at]);
	queue_options_read(row);
	row->paused = DatumGetBool(row->values[queue_col_paused]);
}

static bool
find_by(QueueIndex by, IndexKeys keys, QueueRow *row, LOCKMODE mode = AccessShareLock)
{
	return with_queues(mode, [&](Relation table) {
		Relation index = open_queue_index(table, by, mode);
		const bool found = find_row(table, index, keys, [&](TupleTableSlot *slot) { queue_row_from_slot(slot, row); });

		index_close(index, mode);
		return found;
	});
}

/* Each call needs its queue's row, which is mostly where this session has last seen it. */
template <typename IsWanted>
static bool
find_again(QueueIndex by, IndexKeys keys, uint32 hash, IsWanted is_wanted, QueueRow *row, LOCKMODE mode)
{
	static constinit ItemPointerData places[256] = {};
	ItemPointerData &place = places[hash % lengthof(places)];
	Relation table = open_table(Table::queues, mode);
	TupleTableSlot *slot = table_slot_create(table, nullptr);
	Snapshot snapshot = register_latest_snapshot();
	bool found = fetch_row_at(table, place, snapshot, slot) && is_wanted(slot);

	if (found)
		queue_row_from_slot(slot, row);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	table_close(table, NoLock);
	found = found || find_by(by, keys, row, mode);
	place = found ? row->tid : ItemPointerData{};
	return found;
}

bool
queue_find(const pg_uuid_t *tenant, Name name, QueueRow *row, LOCKMODE mode)
{
	const auto is_wanted = [&](TupleTableSlot *slot) {
		return memcmp(DatumGetUUIDP(slot_datum(slot, queue_col_tenant)), tenant, UUID_LEN) == 0 &&
			   varlena_bytes(slot_datum(slot, queue_col_name)) == std::string_view(name.data, (Size) name.size);
	};

	return find_again(QueueIndex::by_name, {tenant, name}, hash_bytes((const unsigned char *) name.data, name.size),
					  is_wanted, row, mode);
}

bool
queue_find_by_id(int64 queue_id, QueueRow *row)
{
	return find_by(QueueIndex::by_id, {queue_id}, row);
}

bool
queue_find_by_log(int64 log_id, QueueRow *row)
{
	const auto is_wanted = [&](TupleTableSlot *slot) { return slot_int8(slot, queue_col_log_id) == log_id; };

	return find_again(QueueIndex::by_log, {log_id}, (uint32) log_id, is_wanted, row, AccessShareLock);
}

bool
queue_find_from(int64 queue_id, QueueRow *row, bool skips_logs)
{
	IndexScan scan;
	bool found = false;

	index_scan_open(&scan, Table::queues, {queue_col_id + 1}, AccessShareLock);
	index_scan_start(&scan, {{key_from, queue_id}});
	while (!found && index_scan_next(&scan))
		found = !skips_logs || varlena_bytes(slot_datum(scan.slot, queue_col_kind)) == "work";
	if (found)
		queue_row_from_slot(scan.slot, row);
	index_scan_close(&scan);
	return found;
}

void
queues_each(Snapshot snapshot, FunctionRef<void(const QueueRow *row)> fn)
{
	table_each(Table::queues, snapshot, [&](TupleTableSlot *slot) {
		QueueRow row;

		queue_row_from_slot(slot, &row);
		fn(&row);
	});
}

LogState
queue_log_state(int64 queue_id, int64 log_id, TransactionId *changer)
{
	IndexScan scan;
	QueueRow row;
	LogState state = LogState::gone;
	SnapshotData dirty;

	InitDirtySnapshot(dirty);
	index_scan_open(&scan, Table::queues, {queue_col_id + 1}, AccessShareLock, &dirty);
	index_scan_start(&scan, {queue_id});
	/* backwards, because the newest version tends to be the last */
	while (state != LogState::alive && index_scan_next(&scan, BackwardScanDirection))
	{
		if (slot_int8(scan.slot, queue_col_log_id) != log_id)
			continue;
		/* keep looking after a replaced version: a change of options leaves a newer one with the same log */
		if (TransactionIdIsValid(dirty.xmax) || (TransactionIdIsValid(dirty.xmin) && row_is_replaced(scan.slot)))
		{
			state = LogState::changing;
			*changer = TransactionIdIsValid(dirty.xmax) ? dirty.xmax : dirty.xmin;
		}
		else
			state = LogState::alive;
	}
	index_scan_close(&scan);
	/* a dirty scan may miss a row that is being moved */
	if (state == LogState::gone && queue_find_by_id(queue_id, &row) && row.log_id == log_id)
		state = LogState::alive;
	return state;
}

void
raise_unknown_queue(Name name)
{
	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("queue \"%s\" does not exist", name_to_cstring(name)),
					errhint("Create it with queen.create_queue(), or by a first push with queen.auto_create on.")));
}

void
raise_queue_not_found(Name name)
{
	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("queue \"%s\" does not exist", name_to_cstring(name)),
					errhint("queen.describe_queues() shows the existing queues.")));
}

void
queue_get(const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	if (!queue_find(tenant, name, row))
		raise_queue_not_found(name);
}

void
queue_check_kind(const QueueRow *row, QueueKind kind, const char *hint)
{
	if (row->kind != kind)
		ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
						errmsg("queue \"%s\" is a %s queue", row->name, row->kind == QueueKind::work ? "work" : "log"),
						errhint("%s", hint)));
}

void
queue_get_log(const pg_uuid_t *tenant, Name name, const char *hint, QueueRow *row)
{
	queue_get(tenant, name, row);
	queue_check_kind(row, QueueKind::log, hint);
}

constinit QueueConvertHook queue_convert_hook = nullptr;

static constexpr const char *guessed_extra = "guessed";

int64
queue_guessed_messages(const QueueRow *row)
{
	return row->kind == QueueKind::log ? jsonb_integer(queue_extra(row, guessed_extra), "messages", -1) : -1;
}

void
queue_set_guessed_messages(QueueRow *row, int64 count)
{
	Relation table = open_table(Table::queues, RowExclusiveLock);

	queue_set_extra(row, guessed_extra, count >= 0 ? psprintf("{\"messages\": %lld}", (long long) count) : nullptr);
	/* nobody caches it or waits for it, so a fire need not invalidate all names */
	update_row(table, row->tid, queue_cols, row->values, row->nulls);
	table_close(table, NoLock);
}

void
queue_confirm_guess(int64 queue_id)
{
	QueueRow row;

	if (!queue_find_by_id(queue_id, &row) || queue_guessed_messages(&row) < 0)
		return;

	const pg_uuid_t tenant = row.tenant;

	if (queue_lock_briefly(&tenant, name_from_cstring(row.name), &row))
		queue_set_guessed_messages(&row, -1);
}

void
queue_use_for_work(QueueRow *row, const char *hint)
{
	if (queue_guessed_messages(row) >= 0)
		queue_convert_hook(row);
	queue_check_kind(row, QueueKind::work, hint);
}

void
queue_declare_kind(QueueRow *row, QueueKind kind)
{
	constexpr const char *hint = "A queue's kind cannot be changed: drop it, or use another name.";

	return kind == QueueKind::work ? queue_use_for_work(row, hint) : queue_check_kind(row, kind, hint);
}

static void
insert_queue(Relation table, const pg_uuid_t *tenant, Name name, QueueKind kind, bool is_guess)
{
	Datum values[queue_cols] = {};
	bool nulls[queue_cols];

	memset(nulls, true, sizeof(nulls));
	values[queue_col_id] = values[queue_col_log_id] = Int64GetDatum(next_id(Sequence::queue_ids));
	values[queue_col_tenant] = UUIDPGetDatum(tenant);
	values[queue_col_name] = name_datum(name);
	values[queue_col_kind] = CStringGetTextDatum(kind == QueueKind::work ? "work" : "log");
	values[queue_col_created_at] = TimestampTzGetDatum(GetCurrentTimestamp());
	values[queue_col_paused] = BoolGetDatum(false);
	for (int i = queue_col_id; i <= queue_col_created_at; i++)
		nulls[i] = false;
	nulls[queue_col_paused] = false;
	/* the nodes of a cluster must agree on the kind */
	nulls[queue_col_more_options] = !is_guess || setting_node >= 0;
	if (is_guess)
		values[queue_col_more_options] = JsonbPGetDatum(jsonb_with(nullptr, guessed_extra, "{\"messages\": 0}"));
	/* if another transaction was first, the caller finds its row */
	(void) insert_row_unless_exists(table, queue_cols, values, nulls);
	xact_notes_tell_event(gate_key_of_name(own_install_id(), tenant, name.data, name.size));
}

void
queue_ensure(const pg_uuid_t *tenant, Name name, bool may_create, QueueRow *row, QueueKind kind, bool is_guess)
{
	while (!queue_find(tenant, name, row, RowExclusiveLock))
	{
		node_check_may_create(name);
		if (!may_create)
			raise_unknown_queue(name);

		Relation table = open_table(Table::queues, RowExclusiveLock);
		Relation by_name = open_queue_index(table, QueueIndex::by_name, RowExclusiveLock);
		const Creation creation = look_for_creation(table, by_name, tenant, name, true, "queue");

		index_close(by_name, RowExclusiveLock);
		if (creation == Creation::absent)
		{
			quota_check_queues(tenant, name);
			insert_queue(table, tenant, name, kind, is_guess);
		}
		table_close(table, NoLock);
	}
}

bool
queue_lock(const pg_uuid_t *tenant, Name name, QueueRow *row, LockTupleMode mode)
{
	return with_queues(RowExclusiveLock, [&](Relation table) {
		Relation by_name = open_queue_index(table, QueueIndex::by_name, RowExclusiveLock);
		const bool found = find_and_lock_row(table, by_name, {tenant, name}, mode,
											 [&](TupleTableSlot *slot) { queue_row_from_slot(slot, row); });

		index_close(by_name, RowExclusiveLock);
		return found;
	});
}

void
queue_tell(int64 queue_id)
{
	xact_notes_tell_event(gate_key(News::queue_event, own_install_id(), queue_id));
}

Jsonb *
queue_extra(const QueueRow *row, const char *name)
{
	JsonbValue *member = row->nulls[queue_col_more_options]
							 ? nullptr
							 : jsonb_member(DatumGetJsonbP(row->values[queue_col_more_options]), name);

	return member != nullptr && member->type == jbvBinary ? JsonbValueToJsonb(member) : nullptr;
}

void
queue_set_extra(QueueRow *row, const char *name, const char *json)
{
	Jsonb *all =
		jsonb_with(row->nulls[queue_col_more_options] ? nullptr : DatumGetJsonbP(row->values[queue_col_more_options]),
				   name, json != nullptr ? json : "null");

	if (json == nullptr)
		all = jsonb_without(all, name);
	row->values[queue_col_more_options] = JsonbPGetDatum(all);
	row->nulls[queue_col_more_options] = JB_ROOT_COUNT(all) == 0;
}

void
raise_queue_locked(Name name)
{
	ereport(ERROR, (errcode(errcode_flush_timeout),
					errmsg("could not lock queue \"%s\" within queen.flush_timeout", name_to_cstring(name)),
					errdetail("Another open transaction is using or changing it."), errhint("Retry the transaction.")));
}

bool
queue_lock_briefly(const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	bool found = false;

	/* the timeout is for the row, not for DDL on the table */
	table_close(open_table(Table::queues, RowExclusiveLock), NoLock);
	if (!within_flush_timeout([&] { found = queue_lock(tenant, name, row); }))
		raise_queue_locked(name);
	return found;
}

void
queue_write_locked(QueueRow *row)
{
	Relation table = open_table(Table::queues, RowExclusiveLock);

	invalidate_names();
	queue_tell(row->queue_id);
	update_row(table, row->tid, queue_cols, row->values, row->nulls);
	table_close(table, NoLock);
}

bool
queue_set_paused(const pg_uuid_t *tenant, Name name, bool paused)
{
	QueueRow row;

	if (!queue_lock(tenant, name, &row))
		raise_unknown_queue(name);
	if (row.paused == paused)
		return false;
	row.values[queue_col_paused] = BoolGetDatum(paused);
	queue_write_locked(&row);
	return true;
}

bool
queue_hold(const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	return queue_lock(tenant, name, row, LockTupleKeyShare);
}

bool
queue_delete(const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	if (!queue_lock(tenant, name, row))
		return false;
	Relation table = open_table(Table::queues, RowExclusiveLock);

	invalidate_names();
	queue_tell(row->queue_id);
	delete_row(table, &row->tid);
	table_close(table, NoLock);
	return true;
}

bool
queue_renew_log(const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	if (!queue_lock(tenant, name, row))
		return false;
	row->values[queue_col_log_id] = Int64GetDatum(next_id(Sequence::queue_ids));
	queue_write_locked(row);
	return true;
}

} // namespace queen
