/*
 * overrides.cpp: rows of queen.key_limits. See overrides.h.
 *
 * Raises, except at the end of a transaction. Locks: writers hold the queue's row. Runs in backends and the keeper.
 */
#include "limits/overrides.h"

#include "server/calls/json.h"
#include "server/memory/kept_array.h"

namespace queen
{

namespace
{

using ledger::no_key;
using ledger::Override;

static_assert(Override::off == option_off);

/* The member of queues.more_options. It is missing if the queue has no overrides. */
constexpr const char *summary_member = "key_limits";

/* Notes outlive a rollback to a savepoint, since reporting too much does no harm. */
struct ChangeNote
{
	ledger::ScopeId scope; /* queue 0: all */
	int64 key;			   /* no_key: all */
};

constexpr uint32 max_key_notes = 1024;
constinit KeptArray<ChangeNote, 4> change_notes = {};

void
report(const ChangeNote &note)
{
	if (note.scope.queue_id != 0)
		find_scope(note.scope, [&](ledger::Ledger &data, ledger::Scope &scope) {
			ledger::override_changed(data, scope, note.key);
		});
	else
		each_scope(note.scope.database, [](ledger::Ledger &data, const ledger::ScopeId &, ledger::Scope &scope) {
			if (scope.limits.overrides.any)
				ledger::override_changed(data, scope, no_key);
		});
}

void
note_change(int64 queue_id, int64 key)
{
	const ChangeNote note = {scope_id(own_install_id(), queue_id), change_notes.count < max_key_notes ? key : no_key};

	if (change_notes.count > 0 && change_notes.items[change_notes.count - 1].scope == note.scope &&
		change_notes.items[change_notes.count - 1].key == note.key)
		return;
	kept_array_reserve(&change_notes, 1);
	change_notes.items[change_notes.count++] = note;
}

void
open_scan(IndexScan *scan, LOCKMODE mode)
{
	index_scan_open(scan, Table::key_limits, {key_limit_col_queue_id + 1, key_limit_col_key_hash + 1}, mode);
}

void
store_summary(QueueRow *queue, const ledger::Overrides &summary)
{
	if (summary == overrides_of(queue))
		return;
	queue_set_extra(queue, summary_member,
					!summary.any ? nullptr
								 : psprintf("{\"in_flight\": %s, \"rate\": %s, \"interval\": %lld}",
											summary.in_flight ? "true" : "false", summary.rate ? "true" : "false",
											(long long) summary.interval));
	queue_write_locked(queue);
}

} // namespace

ledger::Overrides
overrides_of(const QueueRow *queue)
{
	Jsonb *summary = queue_extra(queue, summary_member);

	if (summary == nullptr)
		return {};

	const auto is_true = [&](const char *name) {
		const JsonbValue *value = jsonb_member(summary, name);

		return value != nullptr && value->type == jbvBool && value->val.boolean;
	};

	return {true, is_true("in_flight"), is_true("rate"), jsonb_integer(summary, "interval", 0)};
}

Override
override_from_slot(TupleTableSlot *slot)
{
	const auto integer = [&](int column) -> int64 {
		return slot_attisnull(slot, column + 1) ? Override::inherited : DatumGetInt32(slot_datum(slot, column));
	};

	return {integer(key_limit_col_max_in_flight), integer(key_limit_col_rate_limit),
			slot_attisnull(slot, key_limit_col_rate_interval + 1) ? Override::inherited
																  : slot_int8(slot, key_limit_col_rate_interval)};
}

Override
override_find(int64 queue_id, int64 key)
{
	Override own = ledger::no_override;
	IndexScan scan;

	open_scan(&scan, AccessShareLock);
	if (index_scan_first(&scan, {queue_id, key}))
		own = override_from_slot(scan.slot);
	index_scan_close(&scan);
	return own;
}

ledger::NextOverride
override_from(int64 queue_id, int64 key)
{
	ledger::NextOverride next = {ledger::last_key + 1, ledger::no_override};
	IndexScan scan;

	open_scan(&scan, AccessShareLock);
	if (index_scan_first(&scan, {queue_id, {key_from, key}}))
		next = {slot_int8(scan.slot, key_limit_col_key_hash), override_from_slot(scan.slot)};
	index_scan_close(&scan);
	return next;
}

int64
next_held_key(int64 queue_id, int64 after)
{
	int64 key = no_key;
	IndexScan scan;

	open_scan(&scan, AccessShareLock);
	index_scan_start(&scan, {queue_id, {key_above, after}});
	while (key == no_key && index_scan_next(&scan))
		if (override_from_slot(scan.slot).in_flight == 0)
			key = slot_int8(scan.slot, key_limit_col_key_hash);
	index_scan_close(&scan);
	return key;
}

void
override_store(QueueRow *queue, int64 key, Name name, const Override &own)
{
	Datum values[key_limit_cols] = {Int64GetDatum(queue->queue_id),
									Int64GetDatum(key),
									TimestampTzGetDatum(GetCurrentTimestamp()),
									Int64GetDatum(own.interval),
									Int32GetDatum((int32) own.in_flight),
									Int32GetDatum((int32) own.rate)};
	bool nulls[key_limit_cols] = {};
	ledger::Overrides summary = overrides_of(queue);
	IndexScan scan;

	values[key_limit_col_key] = own != ledger::no_override ? name_datum(name) : 0;
	nulls[key_limit_col_rate_interval] = own.interval == Override::inherited;
	nulls[key_limit_col_max_in_flight] = own.in_flight == Override::inherited;
	nulls[key_limit_col_rate_limit] = own.rate == Override::inherited;
	note_change(queue->queue_id, key);
	queue_tell(queue->queue_id);

	open_scan(&scan, RowExclusiveLock);
	if (!index_scan_first(&scan, {queue->queue_id, key}))
	{
		if (own != ledger::no_override)
			insert_row(scan.table, key_limit_cols, values, nulls);
	}
	else if (own != ledger::no_override)
		update_row(scan.table, scan.slot->tts_tid, key_limit_cols, values, nulls);
	else
		delete_row(scan.table, &scan.slot->tts_tid);
	index_scan_close(&scan);

	summary = {true, summary.in_flight || own.in_flight > 0, summary.rate || own.rate > 0,
			   Max(summary.interval, own.interval)};
	if (own == ledger::no_override)
	{
		open_scan(&scan, RowExclusiveLock);
		if (!index_scan_first(&scan, {queue->queue_id}))
			summary = {};
		index_scan_close(&scan);
	}
	store_summary(queue, summary);
	/* this transaction's own dequeues must find the key, too */
	report({scope_id(own_install_id(), queue->queue_id), key});
}

bool
override_remove(const pg_uuid_t *tenant, Name queue, int64 key)
{
	QueueRow row;
	bool found;

	found = queue_find(tenant, queue, &row) && overrides_of(&row).any &&
			override_find(row.queue_id, key) != ledger::no_override && queue_lock(tenant, queue, &row);
	if (found)
		override_store(&row, key, {}, ledger::no_override);
	return found;
}

void
overrides_delete_all(const QueueRow *queue)
{
	IndexScan scan;

	if (!overrides_of(queue).any)
		return;
	open_scan(&scan, RowExclusiveLock);
	index_scan_start(&scan, {queue->queue_id});
	while (index_scan_next(&scan))
		(void) delete_row_unless_changed(scan.table, &scan.slot->tts_tid, scan.snapshot);
	index_scan_close(&scan);
	CommandCounterIncrement();
}

void
overrides_note_all()
{
	note_change(0, no_key);
}

bool
overrides_are_changed()
{
	return change_notes.count > 0;
}

void
overrides_ended(bool committed)
{
	for (uint32 i = 0; committed && i < change_notes.count; i++)
		report(change_notes.items[i]);
	kept_array_clear(&change_notes);
}

} // namespace queen
