/*
 * verify.cpp: the parts of queen.verify (sql/82_verify.sql) that SQL cannot do: decoding segments, and repairs.
 *
 * Raises. A repair takes the locks of the protocol that it follows. Without repairs it works on a standby.
 */
#include "core/uuid7.h"
#include "log/catalog/groups.h"
#include "log/segments/cursors.h"
#include "log/segments/log_reader.h"
#include "log/segments/segment_rows.h"
#include "queue/queues.h"
#include "server/calls/errors.h"
#include "server/calls/result_rows.h"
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
		last = frame.message_id;
	}
	if (frames.trouble != nullptr)
		trouble = psprintf("is corrupt: reading the message at offset %lld: %s", (long long) frames.next_offset,
						   frames.trouble);
	segment_frames_close(&frames);
	return trouble;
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
	const Table end = tables_are_of_1_0()		? Table::job_keys
					  : tables_are_before_1_2() ? Table::finished_jobs
												: Table::count;

	for (Table table = Table::queues; table != end; table = (Table) ((int) table + 1))
		if (const char *name = find_rewritten({&table, 1}, GetActiveSnapshot()))
			raise_rewritten(name);
}

} // namespace

QUEEN_FUNCTION(queen_verify_segments)
QUEEN_FUNCTION(queen_verify_mend)

/*
 * queen.verify_segments(repair boolean) returns setof (partition_id, base_offset, problem): the segments in the
 * statement's snapshot that do not decode. Checks `repair`, because queen.verify always calls this.
 */
Datum
queen_verify_segments(PG_FUNCTION_ARGS)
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
	return (Datum) 0;
}

/* queen.verify_mend(what text, bigint, bigint) returns boolean: repair one problem, if possible. */
Datum
queen_verify_mend(PG_FUNCTION_ARGS)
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
	return BoolGetDatum(repaired);
}

} // namespace queen
