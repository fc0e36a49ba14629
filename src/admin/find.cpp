/*
 * find.cpp: queen.find.
 *
 * Raises. Locks only tables, and works on a standby. Reads a log and its dead letters with one snapshot.
 */
#include "core/uuid7.h"
#include "jobs/reader.h"
#include "log/catalog/partition_walk.h"
#include "log/segments/positions.h"
#include "message/dead_letters.h"
#include "queue/queues.h"
#include "server/calls/errors.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/rewrites.h"
#include "timer_store/timer_rows.h"

namespace queen
{

namespace
{

/* An id has the time of the push, its segment that of the commit. The clock may have been set back in between. */
constexpr int64 clock_slack = 10 * USECS_PER_MINUTE;

/* What is sought, and what it is read from. */
struct MessageSearch
{
	FunctionCallInfo fcinfo;
	Name name; /* the queue's */
	QueueRow queue;
	core::Uuid id;
	bool one_partition;
	Name partition;
	Snapshot snapshot;
};

TimestampTz
time_of(const core::Uuid &id)
{
	constexpr int64 epoch_difference = ((int64) POSTGRES_EPOCH_JDATE - (int64) UNIX_EPOCH_JDATE) * USECS_PER_DAY;

	return (int64) core::uuid7_millis(id) * 1000 - epoch_difference;
}

/* Ids ascend within a transaction, so the first usually decides. Segments written by timers are read to the end. */
bool
find_in_segment(const LogReader *segment, const MessageSearch *search, const char *partition, int64 *offset)
{
	SegmentFrames frames;
	core::Frame frame;
	bool found = false;
	bool passed = false;

	segment_frames_open(&frames, segment, segment->base, search->queue.name, partition);
	while (!found && !passed && segment_frames_next(&frames, &frame, offset))
	{
		found = frame.message_id == search->id;
		passed = frames.ids_ascend && core::uuid7_less(search->id, frame.message_id);
	}
	segment_frames_check(&frames);
	segment_frames_close(&frames);
	return found;
}

/* Read from the id's time to the end, because the commit may have come any time after the push. */
bool
find_in_partition(const LogPositions *positions, const MessageSearch *search, const PartitionRow *partition)
{
	SegmentTable *segments = positions->segments;
	PartitionEnds ends;
	IndexScan scan;
	int64 before;
	bool found = false;

	log_ends(positions, partition->partition_id, search->snapshot, &ends);
	before =
		log_before_time(positions, partition->partition_id, &ends, time_of(search->id) - clock_slack, search->snapshot);
	index_scan_open(&scan, segments->table, segments->index, search->snapshot);
	index_scan_start(&scan, {partition->partition_id, {key_above, before}});
	while (!found && index_scan_next(&scan))
	{
		LogReader segment;
		int64 offset;

		log_reader_take(&segment, scan.slot);
		found = find_in_segment(&segment, search, partition->name, &offset);
		if (found)
			put_row(search->fcinfo, {"log", partition->name, offset, nullptr, nullptr, segment.created_at});
	}
	index_scan_close(&scan);
	return found;
}

void
find_in_log(const MessageSearch *search)
{
	SegmentTable segments;
	LogPositions positions;
	PartitionWalk walk;

	segment_table_open(&segments);
	log_positions_open(&positions, &segments, nullptr);
	partition_walk_open(&walk, search->queue.log_id, 0, search->snapshot);
	if (search->one_partition)
	{
		PartitionRow row;

		if (partition_find(&walk.partitions, search->queue.log_id, search->partition, &row))
			find_in_partition(&positions, search, &row);
	}
	else
		while (const PartitionRow *partition = partition_walk_next(&walk))
			if (find_in_partition(&positions, search, partition))
				break;
	partition_walk_close(&walk);
	log_positions_close(&positions);
	segment_table_close(&segments);
}

bool
is_wanted(const MessageSearch *search, Cell partition)
{
	return !search->one_partition ||
		   (!partition.null && strcmp(TextDatumGetCString(partition.datum), name_to_cstring(search->partition)) == 0);
}

/* A letter for each group that gave the message up. */
void
find_in_dead_letters(const MessageSearch *search)
{
	IndexScan scan;

	index_scan_open(&scan, Table::dead_letters, {dead_col_message_id + 1}, AccessShareLock, search->snapshot, false);
	index_scan_start(&scan, {&search->id});
	while (index_scan_next(&scan))
	{
		const auto cell = [&](DeadColumn column) { return slot_cell(scan.slot, column); };

		slot_getallattrs(scan.slot);
		if (dead_is_of(scan.slot, search->queue.queue_id, setting_tenant(), search->name) &&
			is_wanted(search, cell(dead_col_partition)))
			put_row(search->fcinfo,
					{"dead", cell(dead_col_partition), cell(dead_col_msg_offset), cell(dead_col_consumer_group),
					 cell(dead_col_dead_id), cell(dead_col_enqueued_at)});
	}
	index_scan_close(&scan);
}

/* Timers are stored under the queue's name, which need not exist. */
bool
find_in_timers(const MessageSearch *search)
{
	TimerTable timers;
	TimerRow row;
	bool found;

	timer_table_open(&timers, AccessShareLock);
	found = timer_find_message(&timers, setting_tenant(), search->name, search->id, &row);
	timer_table_close(&timers);
	if (!found || !is_wanted(search, datum_cell(row.values[timer_col_partition])))
		return false;
	put_row(search->fcinfo, {"timer", datum_cell(row.values[timer_col_partition])});
	return true;
}

/* Returns false unless it is in the work queue or its history. A work queue has no partitions. */
bool
find_among_jobs(const MessageSearch *search)
{
	JobReader reader;
	Job job;

	if (search->one_partition)
		return false;
	job_reader_open(&reader, search->name, AccessShareLock);

	const bool found =
		job_find(&reader, search->id, &job) && (job.place == JobPlace::message || job.place == JobPlace::finished);

	if (found)
		put_row(search->fcinfo, {job.place == JobPlace::message ? "work" : "finished", nullptr, nullptr, nullptr,
								 nullptr, job.enqueued_at});
	job_reader_close(&reader);
	return found;
}

} // namespace

/*
 * queen.find(queue, message_id uuid, partition) returns setof (place, partition, msg_offset, consumer_group, dead_id,
 * enqueued_at)
 */
SQL_FUNCTION(queen_find)
{
	MessageSearch search = {};
	bool has_queue;

	search.name = queue_argument(fcinfo, Right::admin);
	search.id = message_id_argument(fcinfo, 1);
	search.one_partition = !PG_ARGISNULL(2);
	if (search.one_partition)
		search.partition = name_argument(fcinfo, 2, "partition");
	InitMaterializedSRF(fcinfo, 0);
	search.fcinfo = fcinfo;
	/* timers first: one that fires in between is then found in the queue */
	if (find_in_timers(&search))
		return (Datum) 0;
	has_queue = dead_queue_find(setting_tenant(), search.name, &search.queue);
	if (has_queue && search.queue.kind == QueueKind::work && find_among_jobs(&search))
		return (Datum) 0;
	search.snapshot = register_snapshot_for({Table::log_partitions, Table::log_starts, Table::log_segments,
											 Table::log_groups, Table::log_cursors, Table::dead_letters});
	if (has_queue && search.queue.kind == QueueKind::log)
		find_in_log(&search);
	find_in_dead_letters(&search);
	UnregisterSnapshot(search.snapshot);
	return (Datum) 0;
}

} // namespace queen
