/*
 * guessed_logs.cpp: turning a log that a timer has created into a work queue. README.md has the protocol.
 *
 * Raises. Locks: as a drop and a creation of the queue, but waits at most queen.flush_timeout. Runs in backends.
 */
#include "admin/guessed_logs.h"

#include "admin/drop.h"
#include "log/catalog/groups.h"
#include "log/catalog/partition_walk.h"
#include "log/segments/log_reader.h"
#include "log/segments/messages.h"
#include "message/dead_letters.h"
#include "message/encryption.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "server/transactions/audit.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/put/put.h"

namespace queen
{

namespace
{

/* Has somebody set an option, paused it or subscribed, even in an open transaction, or has it a dead letter? */
bool
is_used_as_log(const QueueRow *log)
{
	const DeadChoice letters = {log->queue_id, &log->tenant, name_from_cstring(log->name)};
	const uint32 marks =
		1 + (queue_extra(log, encrypted_extra) != nullptr); /* members of more_options that timers cause */
	SnapshotData dirty;
	int groups;

	InitDirtySnapshot(dirty);
	(void) group_list(log->queue_id, &dirty, &groups);
	return groups > 0 || log->paused || JB_ROOT_COUNT(DatumGetJsonbP(log->values[queue_col_more_options])) > marks ||
		   std::count(log->nulls + queue_col_first_option, log->nulls + queue_col_paused, false) > 0 ||
		   dead_letters_any(&letters, nullptr);
}

void
put_frame(PutTarget *target, const core::Frame &frame)
{
	FrameDatums parts;

	frame_datums(&frame, &parts);

	const WorkMessage job = {uuid_from_datum(parts.message_id),
							 priority_medium,
							 0,
							 !parts.payload_null,
							 parts.payload_null ? parts.message : parts.payload,
							 parts.headers_null ? nullptr : DatumGetJsonbP(parts.headers)};

	put_message(target, &job);
}

/* Enqueue a partition's messages, and return their number with the erased ones. Stops once that exceeds most. */
int64
put_messages_of(PutTarget *target, const PartitionRow *partition, int64 most)
{
	MemoryContext per_frame = AllocSetContextCreate(CurrentMemoryContext, "queen conversion", ALLOCSET_DEFAULT_SIZES);
	SegmentTable segments;
	LogReader reader;
	int64 count = 0;

	segment_table_open(&segments);
	log_reader_open(&reader, &segments, partition->partition_id, 0);
	while (count <= most && log_reader_next(&reader) == ReadResult::segment)
	{
		SegmentFrames frames;
		core::Frame frame;
		int64 offset;

		segment_frames_open(&frames, &reader, reader.base, target->queue.name, partition->name);
		for (; segment_frames_next_any(&frames, &frame, &offset); count++)
			if (!frame.erased)
				with_row_context(per_frame, [&] { put_frame(target, frame); });
		segment_frames_check(&frames);
		segment_frames_close(&frames);
	}
	log_reader_close(&reader);
	segment_table_close(&segments);
	MemoryContextDelete(per_frame);
	return count;
}

/* Returns false if the log has other messages than those of its timers. */
bool
put_log(const QueueRow *log)
{
	Snapshot snapshot = register_latest_snapshot();
	int64 left = queue_guessed_messages(log);
	PartitionWalk walk;
	PutTarget target;

	put_open(&target, &log->tenant, name_from_cstring(log->name), true);
	partition_walk_open(&walk, log->log_id, 0, snapshot);
	for (const PartitionRow *partition; left >= 0 && (partition = partition_walk_next(&walk)) != nullptr;)
		left -= put_messages_of(&target, partition, left);
	partition_walk_close(&walk);
	put_close(&target);
	UnregisterSnapshot(snapshot);
	return left == 0;
}

} // namespace

void
guessed_log_convert(QueueRow *row)
{
	const pg_uuid_t tenant = row->tenant;
	const Name name = name_from_cstring(row->name);

	if (is_used_as_log(row))
		return;
	/* another transaction may have converted it while we waited */
	if (queue_lock_briefly(&tenant, name, row) && queue_guessed_messages(row) >= 0 && !is_used_as_log(row))
	{
		const bool is_encrypted = row->options.encrypted;

		if (!within_flush_timeout([&] { (void) queue_drop(&tenant, name); }))
			raise_queue_locked(name);
		if (!put_log(row))
			return;
		if (is_encrypted)
			(void) encryption_begin(&tenant, name);
		audit_queue("made a work queue of", name);
	}
	queue_ensure(&tenant, name, true, row, QueueKind::work);
}

} // namespace queen
