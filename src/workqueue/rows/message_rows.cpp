/*
 * message_rows.cpp: rows of queen.messages. See message_rows.h.
 *
 * Raises. Locks: changed rows, to the end of the transaction; only message_lock waits. Runs in backends and workers.
 */
#include "workqueue/rows/message_rows.h"

#include "workqueue/counts/in_flight_scan.h"
#include "workqueue/counts/rollup.h"
#include "workqueue/counts/shard_choice.h"
#include "workqueue/rows/leases.h"

namespace queen
{

namespace
{

static_assert(message_col_log_id == counted_col_log_id && message_col_order == counted_col_order &&
			  message_col_visible_at == counted_col_visible_at && message_col_priority == counted_col_priority &&
			  message_col_shard == counted_col_shard && message_col_state == counted_col_state &&
			  message_col_delivered_at == counted_col_delivered_at && message_col_receipt == counted_col_receipt);

/*
 * Versions before 1.2 did not record whether a time to live was chosen. Their default was a week, and one that a delay
 * had renewed lasted whole weeks and a microsecond.
 */
bool
seems_chosen(TupleTableSlot *slot)
{
	constexpr int64 week = 7 * USECS_PER_DAY;
	const int64 ttl = slot_int8(slot, message_col_expires_at) - slot_int8(slot, message_col_enqueued_at);
	QueueRow queue;

	if (ttl != week)
		return ttl % week != 1;
	return queue_find_by_log(slot_int8(slot, message_col_log_id), &queue) && queue.options.message_ttl == week;
}

/*
 * In the shard of this process: a worker's handlers would otherwise all commit in turn, in that of its loop. The tables
 * of 1.4 require that a message in flight is counted in the shard that it names.
 */
void
count(const MessageTable *messages, const MessageRow *row, int ready, int in_flight)
{
	const int16 shard = in_flight != 0 && tables_await_update() ? DatumGetInt16(row->values[message_col_shard])
																: shard_choice_draw(messages->install_id, row->log_id);

	rollup_note(messages->install_id, {row->log_id, row->priority, shard, ready, in_flight});
}

void
count_update(const MessageTable *messages, const MessageRow *before, const MessageRow *row)
{
	if (!before->in_flight)
		count(messages, row, -1, 1);
	else if (!row->in_flight)
		count(messages, row, 1, -1);
}

void
count_delete(const MessageTable *messages, const MessageRow *row)
{
	count(messages, row, row->in_flight ? 0 : -1, row->in_flight ? -1 : 0);
}

/* A row in the side line is under a second mark. */
void
note_side_line(const MessageTable *messages, const MessageRow *row, int64 queue_id, uint32 count,
			   void (*note)(const MarkKey *, int64, int64, uint32))
{
	const MarkKey key = {messages->install_id, row->log_id, row->priority, MarkedIndex::side_line};

	if (!row->in_flight && row->order >= side_line_orders)
		note(&key, row->order, queue_id, count);
}

/*
 * Note that a rollback restores the row. Call this before writing it, because the write may fail after other scans have
 * skipped the row. If the row is not written after all, a rollback merely lowers a mark and wakes a waiter needlessly.
 */
void
note_gone(const MessageTable *messages, const MessageRow *row, int64 queue_id)
{
	const MarkKey key = message_mark(messages, row);
	const MarkKey expiry = {messages->install_id, 0, 0, MarkedIndex::expiry};

	Assert(messages->writing);
	scan_mark_note_taken(&key, message_key(row), queue_id);
	note_side_line(messages, row, queue_id, 1, scan_mark_note_taken);
	/* the cleaner's mark also rises past locked rows */
	scan_mark_note_taken(&expiry, row->expires_at, 0);
}

/* Note the row's new key. count is 1 if the message is available at once. */
void
note_there(const MessageTable *messages, const MessageRow *row, int64 queue_id, uint32 count)
{
	const MarkKey key = message_mark(messages, row);

	scan_mark_note_inserted(&key, message_key(row), queue_id, count);
	note_side_line(messages, row, queue_id, count, scan_mark_note_inserted);
}

void
note_expiry(const MessageTable *messages, const MessageRow *before, const MessageRow *row)
{
	const MarkKey expiry = {messages->install_id, 0, 0, MarkedIndex::expiry};

	if (row->expires_at != before->expires_at)
		scan_mark_note_inserted(&expiry, row->expires_at, 0, 0);
}

void
note_lease_ended(const MessageTable *messages, const MessageRow *row, int64 queue_id)
{
	if (row->in_flight)
		admission_release_soon(scope_id(messages->install_id, queue_id), row->order, row->key_hash);
}

TableWriter *
writer_of(MessageTable *messages)
{
	Assert(messages->writing);
	if (!messages->has_writer)
	{
		MemoryContext caller = MemoryContextSwitchTo(messages->context);

		table_writer_open(&messages->writer, messages->table, message_cols, false);
		messages->has_writer = true;
		MemoryContextSwitchTo(caller);
	}
	return &messages->writer;
}

LOCKMODE
mode_of(const MessageTable *messages)
{
	return messages->writing ? RowExclusiveLock : AccessShareLock;
}

/* Keys take turns, each with a scan, so this index stays open with the table. */
Relation
keyed_index(const MessageTable *messages)
{
	if (messages->keyed != nullptr)
		return messages->keyed;

	ResourceOwner current = CurrentResourceOwner;

	CurrentResourceOwner = messages->owner;
	messages->keyed = open_partial_index(
		messages->table,
		{message_col_log_id + 1, message_col_priority + 1, message_col_key_hash + 1, message_col_order + 1},
		{message_col_state + 1, "READY", {{message_col_key_hash + 1, IS_NOT_NULL}}}, mode_of(messages));
	CurrentResourceOwner = current;
	return messages->keyed;
}

/* Copy the row's fields to its columns. */
void
fill_state(MessageTable *messages, MessageRow *row)
{
	/* a user's trigger may change the expiry, and ours does not run */
	row->nulls[message_col_expires_by_id] |= writer_of(messages)->altered != nullptr;
	row->values[message_col_state] = CStringGetTextDatum(row->in_flight ? "IN_FLIGHT" : "READY");
	row->values[message_col_visible_at] = TimestampTzGetDatum(row->visible_at);
	row->nulls[message_col_visible_at] = !row->in_flight;
	if (!row->in_flight)
		row->nulls[message_col_delivered_at] = row->nulls[message_col_receipt] = true;
	row->nulls[message_col_awaited_step] |= !message_is_postponed(row);
	if (row->nulls[message_col_awaited_step])
		row->flow &= ~flow_wakes_on_any;
	row->values[message_col_flow] = Int16GetDatum(row->flow);
	row->nulls[message_col_flow] = row->flow == 0;
	row->values[message_col_attempts] = Int16GetDatum((int16) Min(row->attempts, PG_INT16_MAX));
	row->tag.unreported = Min(row->tag.unreported, row->attempts);
	delivery_tag_store(row->tag, !row->nulls[message_col_receipt], &row->values[message_col_delivery_tag],
					   &row->nulls[message_col_delivery_tag], row->returns);
}

void
key_messages(IndexScan *scan, MarkedIndex index, int64 log_id, int16 priority)
{
	Assert(index != MarkedIndex::none && index != MarkedIndex::expiry);
	index_scan_set_keys(scan, {log_id});
	if (priority != 0)
		index_scan_add_key(scan, priority);
}

} // namespace

void
message_table_open(MessageTable *messages, LOCKMODE mode)
{
	messages->install_id = own_install_id();
	messages->table = open_table(Table::messages, mode);
	messages->by_id = open_index(messages->table, {message_col_id + 1}, mode);
	messages->keyed = nullptr;
	messages->owner = CurrentResourceOwner;
	messages->writing = mode >= RowExclusiveLock;
	messages->has_writer = false;
	messages->batch = {};
	messages->mover = nullptr;
	messages->context = CurrentMemoryContext;
	messages->notes = {};
}

void
message_table_close(MessageTable *messages)
{
	admission_release_now();
	if (messages->has_writer)
	{
		table_writer_flush(&messages->writer, &messages->batch);
		row_batch_close(&messages->batch);
		if (messages->mover != nullptr)
			row_mover_close(messages->mover, &messages->writer);
		table_writer_close(&messages->writer);
	}
	if (messages->mover != nullptr)
		pfree(messages->mover);
	if (messages->writing)
	{
		CommandCounterIncrement();
		rollup_settle();
	}
	UnregisterSnapshotFromOwner(messages->notes.before, messages->owner);
	for (Relation index : {messages->keyed, messages->by_id})
		if (index != nullptr)
			index_close(index, mode_of(messages));
	table_close(messages->table, NoLock);
}

void
message_table_flush(MessageTable *messages)
{
	if (messages->has_writer)
		table_writer_flush(&messages->writer, &messages->batch);
	message_moves_flush(messages);
	CommandCounterIncrement();
}

void
work_admission_open(Admission *admission, const QueueRow *queue)
{
	admission_open(admission, queue, 0, read_work_leases);
}

void
message_row_read(TupleTableSlot *slot, MessageRow *row)
{
	read_columns(slot, message_cols, row->values, row->nulls);
	row->tid = slot->tts_tid;
	row->tag = delivery_tag_read(row->values[message_col_delivery_tag], row->nulls[message_col_delivery_tag],
								 !row->nulls[message_col_receipt]);
	row->returns = delivery_tag_returns(row->values[message_col_delivery_tag], row->nulls[message_col_delivery_tag]);
	row->key_hash = row->nulls[message_col_key_hash] ? 0 : DatumGetInt64(row->values[message_col_key_hash]);
	row->log_id = DatumGetInt64(row->values[message_col_log_id]);
	row->order = DatumGetInt64(row->values[message_col_order]);
	row->priority = DatumGetInt16(row->values[message_col_priority]);
	row->flow = DatumGetInt16(row->nulls[message_col_flow] ? 0 : row->values[message_col_flow]);
	row->attempts = DatumGetInt16(row->values[message_col_attempts]);
	row->expires_at = DatumGetTimestampTz(row->values[message_col_expires_at]);
	if (row->expires_at != expires_never && expiry_of_slot(slot) == expires_never)
		message_set_expiry(row, expires_never);
	row->in_flight = !row->nulls[message_col_visible_at];
	row->visible_at = row->in_flight ? DatumGetTimestampTz(row->values[message_col_visible_at]) : 0;
}

TimestampTz
expiry_of_new(const QueueRow *queue, int64 ttl, TimestampTz start)
{
	if (ttl == 0)
		ttl = queue->options.message_ttl;
	/* a delayed job can start at the end of time, where the sum would overflow */
	return ttl == option_off || start >= expires_never - ttl ? expires_never : start + ttl;
}

TimestampTz
expiry_of_slot(TupleTableSlot *slot)
{
	const bool is_chosen = slot_attisnull(slot, message_col_ttl_chosen + 1)
							   ? seems_chosen(slot)
							   : DatumGetBool(slot_datum(slot, message_col_ttl_chosen));

	return is_chosen ? slot_int8(slot, message_col_expires_at) : expires_never;
}

void
message_set_expiry(MessageRow *row, TimestampTz at)
{
	row->expires_at = at;
	row->values[message_col_expires_at] = TimestampTzGetDatum(at);
	row->values[message_col_ttl_chosen] = BoolGetDatum(true);
	row->nulls[message_col_expires_at] = row->nulls[message_col_ttl_chosen] = false;
	/* false keeps the row out of the index on expires_at */
	row->values[message_col_expires_by_id] = BoolGetDatum(false);
	row->nulls[message_col_expires_by_id] = at != expires_never;
}

TimestampTz
message_hidden_until(const MessageRow *row, int64 delay)
{
	const TimestampTz until = GetCurrentTimestamp() + delay;

	return row->nulls[message_col_delivered_at]
			   ? until
			   : Max(until, DatumGetTimestampTz(row->values[message_col_delivered_at]));
}

void
message_put_off(MessageRow *row, int64 delay)
{
	row->in_flight = true;
	/* after the clock was set back, the delay must not count from the future */
	if (!row->nulls[message_col_delivered_at])
		row->values[message_col_delivered_at] =
			TimestampTzGetDatum(Min(DatumGetTimestampTz(row->values[message_col_delivered_at]), GetCurrentTimestamp()));
	row->visible_at = message_hidden_until(row, delay);
}

void
message_begin_wait(MessageRow *row, const char *step, int64 timeout)
{
	row->nulls[message_col_delivered_at] = true;
	message_put_off(row, timeout);
	row->flow |= flow_has_steps;
	row->values[message_col_awaited_step] = CStringGetTextDatum(step);
	row->nulls[message_col_awaited_step] = false;
}

void
message_end_wait(MessageRow *row, TimestampTz at)
{
	row->values[message_col_enqueued_at] = TimestampTzGetDatum(Min(at, row->expires_at - 1));
	/* seems_chosen would judge by the new enqueued_at */
	message_set_expiry(row, row->expires_at);
	row->nulls[message_col_awaited_step] = true;
	row->flow &= ~flow_needs_unmet;
	row->visible_at = at;
}

MarkKey
message_mark(const MessageTable *messages, const MessageRow *row)
{
	if (!row->in_flight && row->key_hash != 0)
		return {messages->install_id, row->log_id, row->priority, MarkedIndex::keyed, row->key_hash};
	return {messages->install_id, row->log_id, row->priority,
			row->in_flight ? MarkedIndex::in_flight : MarkedIndex::ready};
}

int64
message_key(const MessageRow *row)
{
	return row->in_flight ? row->visible_at : row->order;
}

void
message_insert(MessageTable *messages, MessageRow *row, int64 queue_id)
{
	const MarkKey expiry = {messages->install_id, 0, 0, MarkedIndex::expiry};

	Assert(row->nulls[message_col_receipt]);
	row->values[message_col_log_id] = Int64GetDatum(row->log_id);
	row->values[message_col_order] = Int64GetDatum(row->order);
	row->values[message_col_priority] = Int16GetDatum(row->priority);
	row->values[message_col_key_hash] = Int64GetDatum(row->key_hash);
	row->nulls[message_col_key_hash] = row->key_hash == 0;
	fill_state(messages, row);
	table_writer_add(writer_of(messages), &messages->batch, row->values, row->nulls);
	note_there(messages, row, queue_id, row->nulls[message_col_awaited_step] ? 1 : 0);
	count(messages, row, !row->in_flight, row->in_flight);
	if (row->expires_at != expires_never)
		scan_mark_note_inserted(&expiry, row->expires_at, 0, 0);
}

bool
message_update_unless_locked(MessageTable *messages, const MessageRow *before, MessageRow *row, int64 queue_id)
{
	Assert(row->log_id == before->log_id && row->priority == before->priority);
	fill_state(messages, row);
	note_gone(messages, before, queue_id);
	if (!table_writer_update_unless_locked(writer_of(messages), &row->tid, row->values, row->nulls))
		return false;
	note_there(messages, row, queue_id, row->in_flight ? 0 : 1);
	note_expiry(messages, before, row);
	count_update(messages, before, row);
	return true;
}

bool
message_moves_begin(MessageTable *messages, void (*placed)(TupleTableSlot *slot))
{
	if (!table_allows_moves(messages->table))
		return false;
	messages->mover = (RowMover *) MemoryContextAllocZero(messages->context, sizeof(RowMover));
	messages->mover->placed = placed;
	return true;
}

bool
message_move_unless_locked(MessageTable *messages, const MessageRow *before, MessageRow *row, int64 queue_id)
{
	Assert(!before->in_flight && row->in_flight && row->expires_at == before->expires_at);
	fill_state(messages, row);
	note_gone(messages, before, queue_id);
	if (!row_move_unless_locked(messages->mover, writer_of(messages), &row->tid, row->values, row->nulls))
		return false;
	note_there(messages, row, queue_id, 0);
	count_update(messages, before, row);
	return true;
}

void
message_moves_flush(MessageTable *messages)
{
	if (messages->has_writer && messages->mover != nullptr)
		row_mover_flush(messages->mover, &messages->writer);
}

void
message_update(MessageTable *messages, const MessageRow *before, MessageRow *row, int64 queue_id, bool now)
{
	const bool given_back = now || row->nulls[message_col_receipt];

	Assert(row->log_id == before->log_id && row->priority == before->priority);
	fill_state(messages, row);
	note_gone(messages, before, queue_id);
	table_writer_update(writer_of(messages), &row->tid, row->values, row->nulls);
	/* also after a delay has begun, because sleeping waiters do not know when it ends */
	note_there(messages, row, queue_id, given_back ? 1 : 0);
	note_expiry(messages, before, row);
	if (given_back)
		note_lease_ended(messages, before, queue_id);
	count_update(messages, before, row);
}

void
message_revise(MessageTable *messages, const MessageRow *before, MessageRow *row, int64 queue_id)
{
	const MarkKey expiry = {messages->install_id, 0, 0, MarkedIndex::expiry};

	Assert(row->log_id == before->log_id);
	row->values[message_col_priority] = Int16GetDatum(row->priority);
	fill_state(messages, row);
	note_gone(messages, before, queue_id);
	table_writer_update(writer_of(messages), &row->tid, row->values, row->nulls);
	note_there(messages, row, queue_id, 1);
	scan_mark_note_inserted(&expiry, row->expires_at, 0, 0);
	if (!before->nulls[message_col_receipt] && row->nulls[message_col_receipt])
		note_lease_ended(messages, before, queue_id);
	if (row->priority == before->priority && row->in_flight == before->in_flight)
		return;
	count_delete(messages, before);
	count(messages, row, !row->in_flight, row->in_flight);
}

bool
message_lock(MessageTable *messages, const MessageRow *row, Snapshot snapshot, int64 queue_id, bool wait)
{
	ItemPointerData tid = row->tid;

	note_gone(messages, row, queue_id);
	return lock_row(messages->table, &tid, snapshot, wait) == TM_Ok;
}

void
message_leave(MessageTable *messages, const MessageRow *row, int64 queue_id)
{
	note_gone(messages, row, queue_id);
	note_there(messages, row, queue_id, 1);
}

void
message_delete(MessageTable *messages, const MessageRow *row, int64 queue_id)
{
	ItemPointerData tid = row->tid;

	note_gone(messages, row, queue_id);
	delete_row(messages->table, &tid);
	note_lease_ended(messages, row, queue_id);
	count_delete(messages, row);
}

bool
message_delete_unless_locked(MessageTable *messages, const MessageRow *row, Snapshot snapshot, int64 queue_id)
{
	ItemPointerData tid = row->tid;

	note_gone(messages, row, queue_id);
	if (!delete_row_unless_locked(messages->table, &tid, snapshot))
		return false;
	note_lease_ended(messages, row, queue_id);
	count_delete(messages, row);
	return true;
}

void
message_scan_open(IndexScan *scan, const MessageTable *messages, MarkedIndex index, Snapshot snapshot)
{
	const LOCKMODE mode = mode_of(messages);

	if (index == MarkedIndex::expiry)
		return index_scan_open_own(scan, messages->table,
								   open_partial_index(messages->table, {message_col_expires_at + 1},
													  {.tests = {{message_col_expires_by_id + 1, IS_NULL}}}, mode),
								   mode, snapshot);
	if (index == MarkedIndex::in_flight)
		return in_flight_scan_open(scan, messages->table, in_flight_all, snapshot);
	if (index != MarkedIndex::ready)
		return index_scan_open(scan, messages->table,
							   index == MarkedIndex::keyed ? keyed_index(messages) : messages->by_id, snapshot);

	Relation ready =
		open_partial_index(messages->table, {message_col_log_id + 1, message_col_priority + 1, message_col_order + 1},
						   {message_col_state + 1, "READY"}, mode);

	index_scan_open_own(scan, messages->table, ready, mode, snapshot);
}

void
message_key_scan_open(IndexScan *scan, Relation table, Snapshot snapshot)
{
	Relation index = open_partial_index(
		table, {message_col_log_id + 1, message_col_key_hash + 1, message_col_visible_at + 1},
		{message_col_state + 1, "IN_FLIGHT", {{message_col_key_hash + 1, IS_NOT_NULL}}}, AccessShareLock);

	index_scan_open_own(scan, table, index, AccessShareLock, snapshot);
}

void
message_scan_start(IndexScan *scan, MarkedIndex index, int64 log_id, int16 priority, int64 from)
{
	key_messages(scan, index, log_id, priority);
	if (priority != 0)
		index_scan_add_key(scan, {key_from, from});
	index_scan_start(scan);
}

void
message_scan_start_until(IndexScan *scan, MarkedIndex index, int64 log_id, int16 priority, TimestampTz from,
						 TimestampTz until)
{
	key_messages(scan, index, log_id, priority);
	index_scan_add_key(scan, {key_from, from});
	index_scan_add_key(scan, {key_up_to, until});
	index_scan_start(scan);
}

} // namespace queen
