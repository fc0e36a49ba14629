/*
 * verify.cpp: the parts of queen.verify (sql/82_verify.sql) that SQL cannot do: decoding segments, and repairs.
 *
 * Raises. A repair takes the locks of the protocol that it follows. Without repairs it works on a standby.
 */
#include "core/uuid7.h"
#include "hotlist/xact_notes.h"
#include "log/catalog/groups.h"
#include "log/segments/cursors.h"
#include "log/segments/log_reader.h"
#include "log/segments/positions.h"
#include "log/segments/segment_rows.h"
#include "message/printable.h"
#include "queue/queues.h"
#include "server/calls/errors.h"
#include "server/calls/json.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/rights/guards.h"
#include "server/tables/rewrites.h"
#include "upkeep/dropped.h"
#include "upkeep/retired_groups.h"

namespace queen
{

namespace
{

/* What is wrong with a segment, palloc'ed, or null. */
const char *
trouble_of(const LogReader *segment)
{
	const char *trouble = nullptr;
	core::Uuid last = {};
	SegmentFrames frames;
	core::Frame frame;
	int64 offset;

	segment_frames_open(&frames, segment, segment->base, "", "");
	while (trouble == nullptr && segment_frames_next(&frames, &frame, &offset))
	{
		/* queen.find relies on this */
		if (frames.ids_ascend && !core::uuid7_less(last, frame.message_id))
			trouble = psprintf("the message id at offset %lld is not above the one before", (long long) offset);
		else if (const char *reason = unprintable_reason({frame_content(&frame), frame_headers(&frame)}))
			trouble = psprintf("message %s %s: queen.erase() removes it", uuid_text(frame.message_id), reason);
		last = frame.message_id;
	}
	if (frames.trouble != nullptr)
		trouble = psprintf("is corrupt: reading the message at offset %lld: %s", (long long) frames.next_offset,
						   frames.trouble);
	segment_frames_close(&frames);
	return trouble;
}

/* Return "object<tab>problem" for each row whose JSON would fail a dump. */
void
put_unprintable_rows(FunctionCallInfo fcinfo, Table table, MemoryContext per_row)
{
	Relation rel = open_table(table, AccessShareLock);
	const auto number_of = [&](const char *column) { return get_attnum(RelationGetRelid(rel), column); };
	const bool of_rules = table == Table::log_timer_rules;
	const AttrNumber id = number_of(of_rules ? "timer_key" : "message_id");
	const AttrNumber message = number_of("message");
	const AttrNumber headers = number_of("headers");
	const AttrNumber result = table == Table::finished_jobs ? number_of("result") : AttrNumber{0};

	table_each(table, GetActiveSnapshot(), [&](TupleTableSlot *slot) {
		MemoryContext caller = MemoryContextSwitchTo(per_row);
		const auto json = [&](AttrNumber number) {
			return stored_value(number == 0 || slot_attisnull(slot, number) ? 0 : slot_datum(slot, number - 1),
								ValueForm::jsonb);
		};

		if (const char *reason = unprintable_reason({json(message), json(headers), json(result)}))
		{
			const Datum name = slot_datum(slot, id - 1);

			put_row(fcinfo,
					{nullptr, nullptr,
					 of_rules ? psprintf("rule %s\t%s", json_string(TextDatumGetCString(name)), reason)
							  : psprintf("message %s in %s\t%s: queen.erase() removes it",
										 uuid_text(DatumGetUUIDP(name)), RelationGetRelationName(rel), reason)});
		}
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_row);
	});
	table_close(rel, NoLock);
}

/* A cursor without an identity, or the reverse. */
bool
repair_cursor(int64 partition_id, int64 group_id)
{
	Snapshot snapshot = register_latest_snapshot();
	EraHandle cursors;
	bool repaired;
	EraSeek found;

	era_open(&cursors, &cursor_table);
	found = era_seek(&cursors, {partition_id, group_id}, snapshot);
	repaired =
		found == EraSeek::found ? era_create(&cursors) : found == EraSeek::stale && era_forget_identity(&cursors);
	era_close(&cursors);
	UnregisterSnapshot(snapshot);
	CommandCounterIncrement();
	return repaired;
}

/* The end of the partition is lost. New messages may get its offsets, and a cursor beyond it would skip them. */
bool
repair_position(int64 partition_id, int64 group_id)
{
	Snapshot snapshot = register_latest_snapshot();
	SegmentTable segments;
	LogPositions positions;
	PartitionEnds ends;
	EraHandle cursors;
	GroupRow group;
	Cursor cursor;

	segment_table_open(&segments);
	era_open(&cursors, &cursor_table);
	log_positions_open(&positions, &segments, &cursors);
	log_ends(&positions, partition_id, snapshot, &ends);

	const bool is_locked = group_find_by_id(group_id, &group) &&
						   era_seek(&cursors, {partition_id, group_id}, snapshot) == EraSeek::found &&
						   era_lock(&cursors, false) == EraLock::ok;

	if (is_locked)
	{
		cursor_read(&cursors, &cursor);
		cursor_move(&cursor, Min(cursor.committed, ends.last));
		cursor_store(&cursors, &cursor);
		era_update(&cursors);
		xact_notes_pending(own_install_id(), group.queue_id, group_id, partition_id);
	}
	log_positions_close(&positions);
	era_close(&cursors);
	segment_table_close(&segments);
	UnregisterSnapshot(snapshot);
	CommandCounterIncrement();
	return is_locked;
}

/* Delete the groups of a missing queue. */
bool
repair_groups(int64 queue_id)
{
	QueueRow queue;
	const bool found = queue_find_by_id(queue_id, &queue);

	if (!found)
		group_delete_all(queue_id);
	return !found;
}

/* A table that looks empty would make the others look damaged. */
void
check_snapshot()
{
	for (Table table = Table::queues; table != Table::count; table = (Table) ((int) table + 1))
		if (const char *name = find_rewritten({&table, 1}, GetActiveSnapshot()))
			raise_rewritten(name);
}

} // namespace

/*
 * queen_internal.verify_segments(repair boolean) returns setof (partition_id, base_offset, problem): the segments in the
 * statement's snapshot that do not decode or print and, without a partition, the rows of other tables that do not
 * print. Checks `repair`, because queen.verify always calls this.
 */
SQL_FUNCTION(queen_verify_segments)
{
	MemoryContext per_segment;

	if (PG_ARGISNULL(0))
		raise_null_argument("repair");
	if (PG_GETARG_BOOL(0))
		guard_write("queen.verify(repair => true)");
	if (IsolationUsesXactSnapshot())
		check_snapshot();
	InitMaterializedSRF(fcinfo, 0);
	per_segment = AllocSetContextCreate(CurrentMemoryContext, "queen verify", ALLOCSET_DEFAULT_SIZES);
	table_each(Table::log_segments, GetActiveSnapshot(), [&](TupleTableSlot *slot) {
		MemoryContext caller = MemoryContextSwitchTo(per_segment);
		LogReader segment;

		log_reader_take(&segment, slot);
		if (const char *trouble = trouble_of(&segment))
			put_row(fcinfo, {slot_int8(slot, segment_col_partition_id), segment.base, trouble});
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_segment);
	});
	for (const Table table :
		 {Table::messages, Table::dead_letters, Table::finished_jobs, Table::log_timers, Table::log_timer_rules})
		put_unprintable_rows(fcinfo, table, per_segment);
	return (Datum) 0;
}

/* queen_internal.verify_mend(what text, bigint, bigint) returns boolean: repair one problem, if possible. */
SQL_FUNCTION(queen_verify_mend)
{
	const char *what;
	int64 first;
	int64 second;
	bool repaired = false;

	guard_write("queen.verify(repair => true)");
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1) || PG_ARGISNULL(2))
		raise_null_argument("a problem");
	what = text_to_cstring(PG_GETARG_TEXT_PP(0));
	first = PG_GETARG_INT64(1);
	second = PG_GETARG_INT64(2);
	if (strcmp(what, "partition") == 0)
		repaired = partition_file_orphan(first);
	else if (strcmp(what, "groups") == 0)
		repaired = repair_groups(first);
	else if (strcmp(what, "cursors") == 0)
		repaired = retired_group_file(second, first); /* as if the group had been unsubscribed now */
	else if (strcmp(what, "cursor") == 0)
		repaired = repair_cursor(first, second);
	else if (strcmp(what, "position") == 0)
		repaired = repair_position(first, second);
	return BoolGetDatum(repaired);
}

} // namespace queen
