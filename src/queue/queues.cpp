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

void
queue_table_open(QueueTable *queues, LOCKMODE mode)
{
	queues->table = open_table(Table::queues, mode);
	queues->mode = mode;
}

void
queue_table_close(QueueTable *queues)
{
	table_close(queues->table, NoLock);
}

static Relation
open_queue_index(const QueueTable *queues, QueueIndex by)
{
	if (by == QueueIndex::by_name)
		return open_index(queues->table, {queue_col_tenant + 1, queue_col_name + 1}, queues->mode);
	return open_index(queues->table,
					  {by == QueueIndex::by_id ? AttrNumber{queue_col_id + 1} : AttrNumber{queue_col_log_id + 1}},
					  queues->mode);
}

void
queue_scan_open(IndexScan *scan, const QueueTable *queues, QueueIndex by, Snapshot snapshot)
{
	index_scan_open_own(scan, queues->table, open_queue_index(queues, by), queues->mode, snapshot);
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
find_by(QueueTable *queues, QueueIndex by, IndexKeys keys, QueueRow *row)
{
	Relation index = open_queue_index(queues, by);
	const bool found =
		find_row(queues->table, index, keys, [&](TupleTableSlot *slot) { queue_row_from_slot(slot, row); });

	index_close(index, queues->mode);
	return found;
}

/* Each call needs its queue's row, which is mostly where this session has last seen it. */
template <typename IsWanted>
static bool
find_again(QueueTable *queues, QueueIndex by, IndexKeys keys, uint32 hash, IsWanted is_wanted, QueueRow *row)
{
	static constinit ItemPointerData places[256] = {};
	ItemPointerData &place = places[hash % lengthof(places)];
	TupleTableSlot *slot = table_slot_create(queues->table, nullptr);
	Snapshot snapshot = register_latest_snapshot();
	bool found = fetch_row_at(queues->table, place, snapshot, slot) && is_wanted(slot);

	if (found)
		queue_row_from_slot(slot, row);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	found = found || find_by(queues, by, keys, row);
	place = found ? row->tid : ItemPointerData{};
	return found;
}

bool
queue_find(QueueTable *queues, const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	const auto is_wanted = [&](TupleTableSlot *slot) {
		return memcmp(DatumGetUUIDP(slot_datum(slot, queue_col_tenant)), tenant, UUID_LEN) == 0 &&
			   varlena_bytes(slot_datum(slot, queue_col_name)) == std::string_view(name.data, (Size) name.size);
	};

	return find_again(queues, QueueIndex::by_name, {tenant, name},
					  hash_bytes((const unsigned char *) name.data, name.size), is_wanted, row);
}

bool
queue_find_by_id(QueueTable *queues, int64 queue_id, QueueRow *row)
{
	return find_by(queues, QueueIndex::by_id, {queue_id}, row);
}

bool
queue_find_by_log(QueueTable *queues, int64 log_id, QueueRow *row)
{
	const auto is_wanted = [&](TupleTableSlot *slot) { return slot_int8(slot, queue_col_log_id) == log_id; };

	return find_again(queues, QueueIndex::by_log, {log_id}, (uint32) log_id, is_wanted, row);
}

template <typename Find>
static bool
open_and_find(Find find)
{
	QueueTable queues;
	bool found;

	queue_table_open(&queues, AccessShareLock);
	found = find(&queues);
	queue_table_close(&queues);
	return found;
}

bool
queue_find(const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	return open_and_find([&](QueueTable *queues) { return queue_find(queues, tenant, name, row); });
}

bool
queue_find_by_id(int64 queue_id, QueueRow *row)
{
	return open_and_find([&](QueueTable *queues) { return queue_find_by_id(queues, queue_id, row); });
}

bool
queue_find_by_log(int64 log_id, QueueRow *row)
{
	return open_and_find([&](QueueTable *queues) { return queue_find_by_log(queues, log_id, row); });
}

bool
queue_find_from(int64 queue_id, QueueRow *row)
{
	return open_and_find([&](QueueTable *queues) {
		return find_by(queues, QueueIndex::by_id, {{key_from, queue_id}}, row);
	});
}

void
queues_each(Snapshot snapshot, void (*fn)(const QueueRow *row, void *arg), void *arg)
{
	table_each(Table::queues, snapshot, [&](TupleTableSlot *slot) {
		QueueRow row;

		queue_row_from_slot(slot, &row);
		fn(&row, arg);
	});
}

LogState
queue_log_state(QueueTable *queues, int64 queue_id, int64 log_id, TransactionId *changer)
{
	IndexScan scan;
	QueueRow row;
	LogState state = LogState::gone;

	index_scan_open_dirty(&scan, queues->table, open_queue_index(queues, QueueIndex::by_id));
	scan.own_index = true;
	scan.index_lock = queues->mode;
	index_scan_start(&scan, {queue_id});
	/* backwards, because the newest version tends to be the last */
	while (state != LogState::alive && index_scan_next(&scan, BackwardScanDirection))
	{
		if (slot_int8(scan.slot, queue_col_log_id) != log_id)
			continue;
		/* keep looking after a replaced version: a change of options leaves a newer one with the same log */
		if (TransactionIdIsValid(scan.dirty.xmax) ||
			(TransactionIdIsValid(scan.dirty.xmin) && row_is_replaced(scan.slot)))
		{
			state = LogState::changing;
			*changer = TransactionIdIsValid(scan.dirty.xmax) ? scan.dirty.xmax : scan.dirty.xmin;
		}
		else
			state = LogState::alive;
	}
	index_scan_close(&scan);
	/* a dirty scan may miss a row that is being moved */
	if (state == LogState::gone && queue_find_by_id(queues, queue_id, &row) && row.log_id == log_id)
		state = LogState::alive;
	return state;
}

void
raise_unknown_queue(Name name)
{
	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("queue \"%s\" does not exist", name_to_cstring(name)),
					errhint("Create it with queen.create_queue(), or by a first push with queen.auto_create on.")));
	pg_unreachable();
}

void
raise_queue_not_found(Name name)
{
	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("queue \"%s\" does not exist", name_to_cstring(name)),
					errhint("queen.describe_queues() shows the existing queues.")));
	pg_unreachable();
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
	JsonbValue *count =
		row->kind == QueueKind::log ? jsonb_member(queue_extra(row, guessed_extra), "messages") : nullptr;

	return count != nullptr && count->type == jbvNumeric
			   ? DatumGetInt64(DirectFunctionCall1(numeric_int8, NumericGetDatum(count->val.numeric)))
			   : -1;
}

void
queue_set_guessed_messages(QueueTable *queues, QueueRow *row, int64 count)
{
	queue_set_extra(row, guessed_extra, count >= 0 ? psprintf("{\"messages\": %lld}", (long long) count) : nullptr);
	/* nobody caches it or waits for it, so a fire need not invalidate all names */
	update_row(queues->table, row->tid, queue_cols, row->values, row->nulls);
	CommandCounterIncrement();
}

void
queue_confirm_guess(int64 queue_id)
{
	QueueTable queues;
	QueueRow row;

	if (!queue_find_by_id(queue_id, &row) || queue_guessed_messages(&row) < 0)
		return;

	const pg_uuid_t tenant = row.tenant;

	queue_table_open(&queues, RowExclusiveLock);
	if (queue_lock_briefly(&queues, &tenant, name_from_cstring(row.name), &row))
		queue_set_guessed_messages(&queues, &row, -1);
	queue_table_close(&queues);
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
insert_queue(QueueTable *queues, const pg_uuid_t *tenant, Name name, QueueKind kind, bool is_guess)
{
	Datum values[queue_cols] = {};
	bool nulls[queue_cols];

	Assert(CheckRelationLockedByMe(queues->table, RowExclusiveLock, true));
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
	(void) insert_row_unless_exists(queues->table, queue_cols, values, nulls);
	xact_notes_tell_event(gate_key_of_name(own_install_id(), tenant, name.data, name.size));
}

void
queue_ensure(QueueTable *queues, const pg_uuid_t *tenant, Name name, bool may_create, QueueRow *row, QueueKind kind,
			 bool is_guess)
{
	while (!queue_find(queues, tenant, name, row))
	{
		node_check_may_create(name);
		if (!may_create)
			raise_unknown_queue(name);

		Relation by_name = open_queue_index(queues, QueueIndex::by_name);
		const Creation creation = look_for_creation(queues->table, by_name, tenant, name, true, "queue");

		index_close(by_name, queues->mode);
		if (creation == Creation::absent)
		{
			quota_check_queues(tenant, name);
			insert_queue(queues, tenant, name, kind, is_guess);
		}
	}
}

/* Find a queue and lock its row, waiting if necessary. Returns false if there is none. */
static bool
lock_if_exists(QueueTable *queues, const pg_uuid_t *tenant, Name name, QueueRow *row,
			   LockTupleMode mode = LockTupleExclusive)
{
	Relation by_name = open_queue_index(queues, QueueIndex::by_name);
	const bool found = find_and_lock_row(queues->table, by_name, {tenant, name}, mode,
										 [&](TupleTableSlot *slot) { queue_row_from_slot(slot, row); });

	index_close(by_name, queues->mode);
	return found;
}

static void
lock_by_name(QueueTable *queues, const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	if (!lock_if_exists(queues, tenant, name, row))
		raise_unknown_queue(name);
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

bool
queue_lock(QueueTable *queues, const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	return lock_if_exists(queues, tenant, name, row);
}

void
raise_queue_locked(Name name)
{
	ereport(ERROR, (errcode(errcode_flush_timeout),
					errmsg("could not lock queue \"%s\" within queen.flush_timeout", name_to_cstring(name)),
					errdetail("Another open transaction is using or changing it."), errhint("Retry the transaction.")));
	pg_unreachable();
}

bool
queue_lock_briefly(QueueTable *queues, const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	bool found = false;

	if (!within_flush_timeout([&] { found = lock_if_exists(queues, tenant, name, row); }))
		raise_queue_locked(name);
	return found;
}

void
queue_write_locked(QueueTable *queues, QueueRow *row)
{
	Assert(CheckRelationLockedByMe(queues->table, RowExclusiveLock, true));
	invalidate_names(queues->table);
	queue_tell(row->queue_id);
	update_row(queues->table, row->tid, queue_cols, row->values, row->nulls);
}

bool
queue_set_paused(QueueTable *queues, const pg_uuid_t *tenant, Name name, bool paused)
{
	QueueRow row;

	lock_by_name(queues, tenant, name, &row);
	if (row.paused == paused)
		return false;
	row.values[queue_col_paused] = BoolGetDatum(paused);
	queue_write_locked(queues, &row);
	return true;
}

bool
queue_hold(QueueTable *queues, const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	return lock_if_exists(queues, tenant, name, row, LockTupleKeyShare);
}

bool
queue_delete(QueueTable *queues, const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	if (!lock_if_exists(queues, tenant, name, row))
		return false;
	Assert(CheckRelationLockedByMe(queues->table, RowExclusiveLock, true));
	invalidate_names(queues->table);
	queue_tell(row->queue_id);
	delete_row(queues->table, &row->tid);
	return true;
}

bool
queue_renew_log(QueueTable *queues, const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	if (!lock_if_exists(queues, tenant, name, row))
		return false;
	row->values[queue_col_log_id] = Int64GetDatum(next_id(Sequence::queue_ids));
	queue_write_locked(queues, row);
	return true;
}

} // namespace queen
