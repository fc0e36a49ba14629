/*
 * timer_rows.cpp: rows of queen.log_timers. See timer_rows.h.
 *
 * Raises. Locks: rows, to the end of the transaction, as keyed_rows.h says. Runs in backends and workers.
 */
#include "timer_store/timer_rows.h"

#include "message/json_text.h"
#include "queue/node.h"
#include "queue/queues.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "server/processes/agenda.h"
#include "server/settings.h"
#include "timer_store/timer_wakeup.h"

namespace queen
{

namespace
{

/* Once in a session, so that a busy producer does not flood the log. */
void
warn_if_unattended()
{
	static constinit bool warned = false;

	if (warned || !setting_timers || !agenda_lacks_slot())
		return;
	warned = true;
	ereport(WARNING, (errmsg("no background worker delivers timers in this database"),
					  errdetail("The message is stored, but all %d worker slots are taken.", max_worker_processes),
					  errhint("Increase max_worker_processes, or call queen.fire_timers() regularly.")));
}

bool
is_delayed(Name key, Datum message_id)
{
	return std::string_view(key.data, (Size) key.size) == uuid_text(uuid_from_datum(message_id));
}

} // namespace

Datum
timer_jsonb(const Datum *values, const bool *nulls)
{
	if (!nulls[timer_col_message_text])
		return JsonbPGetDatum(json_datum_to_jsonb(values[timer_col_message_text]));
	return nulls[timer_col_message] ? 0 : values[timer_col_message];
}

void
timer_row_fill(const TimerName *name, const TimerMessage *message, TimerRow *row)
{
	const TimestampTz now = GetCurrentTimestamp();
	auto put = [row](TimerColumn column, Datum value) { keyed_row_put(row, column, value); };

	node_check_bucket(name->queue, message->partition);
	if (QueueRow queue; node_is_routed(name->queue) && !queue_find(setting_tenant(), name->queue, &queue))
		node_check_may_create(name->queue);
	warn_if_unattended();
	keyed_row_begin(name, row);
	put(timer_col_partition, name_datum(message->partition));
	put(timer_col_deliver_at, TimestampTzGetDatum(message->deliver_at));
	put(timer_col_message_id, uuid_to_datum(message->id));
	if (!is_occurrence(name->key))
		put(timer_content_column(message->raw, message->is_text), message->content);
	if (message->headers != nullptr)
		put(timer_col_headers, PointerGetDatum(message->headers));
	if (message->priority != 0)
		put(timer_col_priority, Int16GetDatum(message->priority));
	if (message->ttl != 0)
		put(timer_col_ttl, Int64GetDatum(message->ttl));
	uuid_store_unless_nil(message->dedup_hash, row->values, row->nulls, timer_col_dedup_hash);
	put(timer_col_attempts, Int32GetDatum(0));
	put(timer_col_created_at, TimestampTzGetDatum(now));
	put(timer_col_updated_at, TimestampTzGetDatum(now));
}

void
timer_message_read(const Datum *values, const bool *nulls, TimerMessage *message)
{
	message->id = uuid_from_datum(values[timer_col_message_id]);
	message->deliver_at = DatumGetTimestampTz(values[timer_col_deliver_at]);
	message->is_text = !nulls[timer_col_message_text];
	message->raw = nulls[timer_col_message] && !message->is_text;
	if (message->raw && nulls[timer_col_payload])
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("timer has no message")));
	message->content = values[timer_content_column(message->raw, message->is_text)];
	message->headers = nulls[timer_col_headers] ? nullptr : DatumGetJsonbP(values[timer_col_headers]);
	message->priority = nulls[timer_col_priority] ? (int16) 0 : DatumGetInt16(values[timer_col_priority]);
	message->ttl = nulls[timer_col_ttl] ? 0 : DatumGetInt64(values[timer_col_ttl]);
	message->dedup_hash = uuid_or_nil(values, nulls, timer_col_dedup_hash);
}

void
timer_table_open(TimerTable *timers, LOCKMODE mode)
{
	timers->table = open_table(Table::log_timers, mode);
	timers->columns = timer_cols;
	timers->by_key = open_index(timers->table, {timer_col_tenant + 1, timer_col_queue + 1, timer_col_key + 1}, mode);
	timers->by_time = open_index(timers->table, {timer_col_visible_at + 1, timer_col_message_id + 1}, mode, false);
	timers->by_queue = open_index(
		timers->table, {timer_col_tenant + 1, timer_col_queue + 1, timer_col_visible_at + 1, timer_col_message_id + 1},
		mode, false);
}

void
timer_table_close(TimerTable *timers)
{
	index_close(timers->by_queue, NoLock);
	index_close(timers->by_time, NoLock);
	index_close(timers->by_key, NoLock);
	table_close(timers->table, NoLock);
}

bool
timer_find_message(const TimerTable *timers, const pg_uuid_t *tenant, Name queue, const core::Uuid &id, TimerRow *row)
{
	const TimerName by_id = {tenant, queue, name_from_cstring(uuid_text(id))};
	Snapshot snapshot = register_latest_snapshot();
	bool found;

	found = keyed_row_find(timers, &by_id, snapshot, row) && uuid_from_datum(row->values[timer_col_message_id]) == id;
	if (!found)
	{
		IndexScan scan;

		index_scan_open(&scan, Table::log_timers, {timer_col_message_id + 1}, AccessShareLock, snapshot, false);
		index_scan_start(&scan, {&id});
		while (!found && index_scan_next(&scan))
			found = uuid_from_datum(slot_datum(scan.slot, timer_col_message_id)) == id &&
					memcmp(DatumGetUUIDP(slot_datum(scan.slot, timer_col_tenant)), tenant, UUID_LEN) == 0 &&
					strcmp(TextDatumGetCString(slot_datum(scan.slot, timer_col_queue)), name_to_cstring(queue)) == 0;
		if (found)
			keyed_row_copy(timers, scan.slot, row);
		index_scan_close(&scan);
	}
	UnregisterSnapshot(snapshot);
	return found;
}

TimerLock
timer_lock(TimerTable *timers, const TimerName *name, TimerRow *row, RowWait wait)
{
	const TimerLock lock = keyed_row_lock(timers, name, wait, row);

	/* The firing process may skip the row while we hold it, even if we roll back. It alone waits for nobody. */
	if (lock == TimerLock::locked && wait != RowWait::nobody)
		timer_wakeup_note(DatumGetTimestampTz(row->values[timer_col_visible_at]));
	return lock;
}

void
timer_prepare_write(TimerRow *row)
{
	TimestampTz at = DatumGetTimestampTz(row->values[timer_col_deliver_at]);

	if (!row->nulls[timer_col_retry_at])
		at = Max(at, DatumGetTimestampTz(row->values[timer_col_retry_at]));
	keyed_row_put(row, timer_col_visible_at, TimestampTzGetDatum(at));
	timer_wakeup_note(at);
}

bool
timer_insert(TimerTable *timers, TimerRow *row)
{
	timer_prepare_write(row);
	return keyed_row_insert(timers, row);
}

void
timer_update(TimerTable *timers, TimerRow *row)
{
	timer_prepare_write(row);
	keyed_row_update(timers, row);
}

void
timer_delete(TimerTable *timers, TimerRow *row)
{
	delete_row(timers->table, &row->tid);
}

int64
timers_delete_of_queue(const pg_uuid_t *tenant, Name queue, bool only_delayed, TimerDeleted deleted)
{
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen timer", ALLOCSET_DEFAULT_SIZES);
	Snapshot snapshot = register_latest_snapshot();
	TimerTable timers;
	IndexScan scan;
	int64 count = 0;

	timer_table_open(&timers, RowExclusiveLock);
	named_scan_start(&scan, &timers, snapshot, tenant, queue, first_timer_key);
	while (index_scan_next(&scan))
		with_row_context(per_row, [&] {
			const TimerName name = {tenant, queue, keyed_row_key(scan.slot)};
			ItemPointerData tid = scan.slot->tts_tid;
			TimerRow row;

			if (!only_delayed || is_delayed(name.key, slot_datum(scan.slot, timer_col_message_id)))
			{
				timer_wakeup_note(slot_int8(scan.slot, timer_col_visible_at));
				const int64 before = count;

				if (delete_row_unless_changed(timers.table, &tid, snapshot))
					count++;
				/* changed meanwhile: a fired or cancelled timer is gone, a rescheduled one is found by its name */
				else if (timer_lock(&timers, &name, &row, RowWait::everybody) == TimerLock::locked &&
						 (!only_delayed || is_delayed(name.key, row.values[timer_col_message_id])))
				{
					timer_delete(&timers, &row);
					count++;
				}
				if (count > before && !slot_attisnull(scan.slot, timer_col_headers + 1))
					deleted(tenant, uuid_from_datum(slot_datum(scan.slot, timer_col_message_id)),
							slot_datum(scan.slot, timer_col_headers));
			}
		});
	index_scan_close(&scan);
	timer_table_close(&timers);
	UnregisterSnapshot(snapshot);
	MemoryContextDelete(per_row);
	CommandCounterIncrement();
	return count;
}

} // namespace queen
