/*
 * dead_letters.cpp: rows of queen.dead_letters. See dead_letters.h.
 *
 * Raises. Locks: the table, and the rows that it deletes.
 */

#include "message/dead_letters.h"
#include "server/calls/json_writer.h"
#include "server/calls/uuids.h"

#include "server/clock_steps.h"
#include "server/memory/row_context.h"
#include "server/processes/agenda.h"

namespace queen
{

void
dead_letter_insert(Datum *values, bool *nulls)
{
	Relation table = open_table(Table::dead_letters, RowExclusiveLock);

	values[dead_col_dead_id] = Int64GetDatum(next_id(Sequence::dead_ids));
	nulls[dead_col_dead_id] = false;
	values[dead_col_dead_at] = TimestampTzGetDatum(GetCurrentTimestamp());
	nulls[dead_col_dead_at] = false;
	insert_row(table, dead_cols, values, nulls);
	table_close(table, NoLock);
}

core::Uuid
dead_dedup_hash(TupleTableSlot *slot)
{
	return slot_attisnull(slot, dead_col_dedup_hash + 1) ? core::Uuid{}
														 : uuid_from_datum(slot_datum(slot, dead_col_dedup_hash));
}

int16
dead_flow(TupleTableSlot *slot)
{
	return DatumGetInt16(slot_attisnull(slot, dead_col_flow + 1) ? 0 : slot_datum(slot, dead_col_flow));
}

static bool
text_is(TupleTableSlot *slot, DeadColumn column, Name name)
{
	return !slot_attisnull(slot, column + 1) && varlena_bytes(slot_datum(slot, column)) == name_view(name);
}

bool
dead_is_of(TupleTableSlot *slot, int64 queue_id, const pg_uuid_t *tenant, Name queue)
{
	const int64 found = slot_int8(slot, dead_col_queue_id);

	if (found != dead_of_no_queue)
		return found == queue_id;
	return text_is(slot, dead_col_queue, queue) &&
		   memcmp(DatumGetUUIDP(slot_datum(slot, dead_col_tenant)), tenant, UUID_LEN) == 0;
}

bool
dead_is_of_group(TupleTableSlot *slot, const char *group)
{
	return text_is(slot, dead_col_consumer_group, name_from_cstring(group));
}

static bool
is_chosen(const DeadChoice *choice, TupleTableSlot *slot)
{
	return dead_is_of(slot, choice->queue_id, choice->tenant, choice->queue) &&
		   (!choice->has_group || text_is(slot, dead_col_consumer_group, choice->group));
}

/* Advance to the next chosen letter. */
static void
stream_next(DeadScan *scan, DeadStream *stream)
{
	do
		stream->there = index_scan_next(&stream->scan);
	while (stream->there && !is_chosen(scan->choice, stream->scan.slot));
	if (stream->there)
		stream->dead_id = slot_int8(stream->scan.slot, dead_col_dead_id);
}

/* Start after a dead_id, or read only that one. */
static void
stream_start(DeadScan *scan, DeadStream *stream, StrategyNumber how, int64 dead_id)
{
	index_scan_start(&stream->scan, {stream->queue_id, {how, dead_id}});
	stream_next(scan, stream);
}

void
dead_scan_open(DeadScan *scan, const DeadChoice *choice, LOCKMODE mode)
{
	Assert(!choice->has_ids || std::is_sorted(choice->ids, choice->ids + choice->id_count));
	*scan = {};
	scan->choice = choice;
	scan->table = open_table(Table::dead_letters, mode);
	scan->index = open_index(scan->table, {dead_col_queue_id + 1, dead_col_dead_id + 1}, mode, false);
	scan->snapshot = register_latest_snapshot();
	if (choice->queue_id != dead_of_no_queue)
		scan->streams[scan->stream_count++].queue_id = choice->queue_id;
	scan->streams[scan->stream_count++].queue_id = dead_of_no_queue;
	for (int i = 0; i < scan->stream_count; i++)
		index_scan_open(&scan->streams[i].scan, scan->table, scan->index, scan->snapshot);
}

static bool
next_of_ids(DeadScan *scan)
{
	const DeadChoice *choice = scan->choice;

	while (scan->at < choice->id_count && choice->ids[scan->at] <= choice->after)
		scan->at++;
	for (; scan->at < choice->id_count; scan->at++)
		for (int i = 0; i < scan->stream_count; i++)
		{
			DeadStream *stream = &scan->streams[i];

			stream_start(scan, stream, BTEqualStrategyNumber, choice->ids[scan->at]);
			if (!stream->there)
				continue;
			scan->slot = stream->scan.slot;
			scan->at++;
			return true;
		}
	return false;
}

bool
dead_scan_next(DeadScan *scan)
{
	DeadStream *next = nullptr;

	if (scan->choice->has_ids)
		return next_of_ids(scan);
	for (int i = 0; i < scan->stream_count; i++)
	{
		DeadStream *stream = &scan->streams[i];

		if (!scan->begun)
			stream_start(scan, stream, key_above, scan->choice->after);
		else if (scan->slot == stream->scan.slot)
			stream_next(scan, stream);
		if (stream->there && (next == nullptr || stream->dead_id < next->dead_id))
			next = stream;
	}
	scan->begun = true;
	if (next != nullptr)
		scan->slot = next->scan.slot;
	return next != nullptr;
}

void
dead_scan_close(DeadScan *scan)
{
	for (int i = 0; i < scan->stream_count; i++)
		index_scan_close(&scan->streams[i].scan);
	UnregisterSnapshot(scan->snapshot);
	index_close(scan->index, NoLock);
	table_close(scan->table, NoLock);
}

int64
dead_letters_delete_of_no_queue(const pg_uuid_t *tenant, Name queue)
{
	const DeadChoice choice = {.queue_id = dead_of_no_queue, .tenant = tenant, .queue = queue, .after = PG_INT64_MIN};
	DeadScan scan;
	int64 count = 0;

	dead_scan_open(&scan, &choice, RowExclusiveLock);
	PushActiveSnapshot(scan.snapshot);
	while (dead_scan_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;

		if (delete_row_unless_changed(scan.table, &tid, scan.snapshot))
			count++;
	}
	PopActiveSnapshot();
	dead_scan_close(&scan);
	CommandCounterIncrement();
	return count;
}

bool
dead_letters_wait_for(const pg_uuid_t *tenant, Name queue)
{
	const DeadChoice choice = {.queue_id = dead_of_no_queue, .tenant = tenant, .queue = queue, .after = PG_INT64_MIN};

	return dead_letters_any(&choice, nullptr);
}

bool
dead_letters_any(const DeadChoice *choice, QueueKind *kind)
{
	QueueKind wanted = QueueKind::log;
	bool found = false;
	DeadScan scan;

	dead_scan_open(&scan, choice, AccessShareLock);
	while ((!found || (kind != nullptr && wanted == QueueKind::log)) && dead_scan_next(&scan))
	{
		found = true;
		if (!slot_attisnull(scan.slot, dead_col_priority + 1))
			wanted = QueueKind::work;
	}
	dead_scan_close(&scan);
	if (kind != nullptr)
		*kind = wanted;
	return found;
}

bool
dead_queue_find(const pg_uuid_t *tenant, Name name, QueueRow *row)
{
	if (queue_find(tenant, name, row))
		return true;
	if (!dead_letters_wait_for(tenant, name))
		raise_queue_not_found(name);
	row->queue_id = dead_of_no_queue;
	return false;
}

/* Open a scan by (queue_id, dead_id) with the latest snapshot. index_scan_close also closes the relations. */
static void
open_by_queue(IndexScan *scan, LOCKMODE mode)
{
	index_scan_open(scan, Table::dead_letters, {dead_col_queue_id + 1, dead_col_dead_id + 1}, mode, nullptr, false);
}

bool
dead_letters_next_queue(int64 from, int64 *queue_id)
{
	return find_row(
		Table::dead_letters, {dead_col_queue_id + 1, dead_col_dead_id + 1}, AccessShareLock, {{key_from, from}},
		[&](TupleTableSlot *slot) { *queue_id = slot_int8(slot, dead_col_queue_id); }, nullptr, false);
}

bool
dead_letters_expire_step(const QueueRow *queue, TimestampTz before, DeadLetterExpired expired)
{
	constexpr int most = 1000;
	IndexScan scan;
	int count = 0;
	int kept = 0;

	open_by_queue(&scan, RowExclusiveLock);
	index_scan_start(&scan, {queue->queue_id});
	PushActiveSnapshot(scan.snapshot);
	/* ids ascend with time, except among concurrent transactions; the next pass gets those */
	while (count < most && index_scan_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;

		/* the clock was set back, and this letter must not keep the later ones */
		if (is_from_future(slot_int8(scan.slot, dead_col_dead_at)))
			continue;
		if (slot_int8(scan.slot, dead_col_dead_at) >= before)
		{
			agenda_foresee(Chore::clean_up, slot_int8(scan.slot, dead_col_dead_at) + queue->options.dead_retention);
			break;
		}
		if (!delete_row_unless_kept(scan.table, &tid, scan.snapshot, &kept))
			continue;
		expired(queue, scan.slot);
		count++;
	}
	PopActiveSnapshot();
	index_scan_close(&scan);
	CommandCounterIncrement();
	return count == most;
}

/* Is the letter past the dead_retention of the queue with its name, or the default if there is none? */
static bool
is_expired(TupleTableSlot *slot, TimestampTz now, QueueRow *queue)
{
	const text *name = DatumGetTextPP(slot_datum(slot, dead_col_queue));
	const pg_uuid_t *tenant = DatumGetUUIDP(slot_datum(slot, dead_col_tenant));
	const TimestampTz dead_at = slot_int8(slot, dead_col_dead_at);

	if (!queue_find(tenant, {VARDATA_ANY(name), (int) VARSIZE_ANY_EXHDR(name)}, queue))
		*queue = {};
	if (queue->options.dead_retention == option_off)
		return false;
	agenda_foresee(Chore::clean_up, dead_at + queue->options.dead_retention);
	return dead_at < now - queue->options.dead_retention;
}

bool
dead_letters_expire_of_no_queue(int64 *after, TimestampTz now, DeadLetterExpired expired)
{
	constexpr int most = 1000;
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen dead letter", ALLOCSET_DEFAULT_SIZES);
	IndexScan scan;
	int count = 0;
	int kept = 0;

	open_by_queue(&scan, RowExclusiveLock);
	index_scan_start(&scan, {dead_of_no_queue, {key_above, *after}});
	PushActiveSnapshot(scan.snapshot);
	for (; count < most && index_scan_next(&scan); count++)
		with_row_context(per_row, [&] {
			ItemPointerData tid = scan.slot->tts_tid;
			QueueRow queue;

			*after = slot_int8(scan.slot, dead_col_dead_id);
			if (is_expired(scan.slot, now, &queue) && delete_row_unless_kept(scan.table, &tid, scan.snapshot, &kept) &&
				queue.queue_id != dead_of_no_queue)
				expired(&queue, scan.slot);
		});
	PopActiveSnapshot();
	index_scan_close(&scan);
	MemoryContextDelete(per_row);
	CommandCounterIncrement();
	return count == most;
}

} // namespace queen
