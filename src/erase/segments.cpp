/*
 * segments.cpp: erases messages of a log by rewriting their segments. README.md says why that is safe.
 *
 * Raises. Locks: one partition, from a step's first update to its commit. Runs in backends.
 */
#include "erase/erasure.h"
#include "hotlist/xact_notes.h"
#include "log/catalog/groups.h"
#include "log/catalog/partitions.h"
#include "log/push/segment_builder.h"
#include "log/segments/log_reader.h"
#include "log/segments/messages.h"
#include "log/segments/partition_lock.h"
#include "log/segments/segment_rows.h"
#include "message/redriven.h"
#include "server/tables/rewrites.h"

namespace queen
{

namespace
{

/* A step ends after it has decoded this much. That also bounds what it writes while pushes wait. */
constexpr Size max_bytes = 4 * 1024 * 1024;

/* Ids that are collected before their dedup_keys are deleted. */
constexpr int max_ids = 1000 * 1000;

/* The pass over one partition. */
struct ErasePass
{
	Erasure *erasure;
	int64 queue_id;
	int64 partition_id;
	char name[max_name_bytes + 1];
	int64 next; /* offsets that are left: [next, last] */
	int64 last;
	IdSet ids; /* of erased frames, also those of an earlier call, which may have been cancelled */
	int id_count;
	bool is_rewritten;
	MemoryContext context; /* outlives the steps */
};

/* The new version of a segment. */
struct Rewrite
{
	ItemPointerData tid;
	SegmentRow row;
	int erased;
};

core::ByteView
copy_of(core::ByteView bytes, MemoryContext context)
{
	if (bytes.empty())
		return {};
	return {(const uint8 *) memcpy(MemoryContextAlloc(context, bytes.size()), bytes.data(), bytes.size()),
			bytes.size()};
}

void
note_id(ErasePass *pass, const core::Uuid &id)
{
	if (pass->id_count++ == 0)
		pass->ids.create("queen erased ids", pass->context);
	(void) pass->ids.enter(id);
}

/* The dedup_key of a redriven message is still filed under its first id, whose segment may be gone. */
void
note_earlier_ids(ErasePass *pass, core::Frame frame)
{
	FrameDatums datums;

	frame.payload = {};
	frame.text = false;
	frame_datums(&frame, &datums);

	const EarlierIds earlier = earlier_ids(frame.message_id, datums.headers);

	for (const core::Uuid &id : {earlier.previous, earlier.first})
		if (id != frame.message_id)
			note_id(pass, id);
}

/* Encode the slot's segment without the selected messages, if it has any. Adds its decoded size to *bytes. */
Rewrite
prepare(ErasePass *pass, TupleTableSlot *slot, Size *bytes)
{
	const Erasure *erasure = pass->erasure;
	Rewrite rewrite = {slot->tts_tid};
	LocalArray<core::Frame> kept = {};
	LogReader segment = {};
	SegmentFrames frames;
	core::Frame frame;
	int64 offset;

	log_reader_take(&segment, slot);
	segment_frames_open(&frames, &segment, segment.base, erasure->queue.data, pass->name);
	kept.reserve(1, frames.context);
	while (segment_frames_next_any(&frames, &frame, &offset))
	{
		*bytes += core::frame_raw_bound(frame);
		if (!frame.erased && filter_match_frame(&erasure->filter, pass->name, &frame))
		{
			note_earlier_ids(pass, frame);
			frame = core::erased_frame(frame.message_id);
			rewrite.erased++;
		}
		if (frame.erased)
			note_id(pass, frame.message_id);
		frame.headers = copy_of(frame.headers, frames.context);
		frame.payload = copy_of(frame.payload, frames.context);
		kept.append(frame);
	}
	if (frames.trouble != nullptr)
	{
		leftover_note(erasure->leftovers, ERRCODE_DATA_CORRUPTED,
					  psprintf("segment of queue \"%s\" partition \"%s\" at offset %lld is corrupt", frames.queue,
							   frames.partition, (long long) frames.base),
					  "queen.verify() describes the damage.");
		rewrite.erased = 0;
	}
	if (rewrite.erased > 0)
	{
		/* what is left must not reach other groups */
		kept.items[0].addressed = segment_is_addressed(&segment);
		rewrite.row = SegmentRow(slot);
		rewrite.row.values[segment_col_blob] = segment_blob({kept.items, (Size) kept.count}, erasure->compression);
	}
	segment_frames_close(&frames);
	return rewrite;
}

/* A pop's dirty scan may miss both versions of a segment, and report the partition as empty. */
void
tell_groups(const ErasePass *pass, Snapshot snapshot)
{
	int count;
	const GroupRow *groups = group_list(pass->queue_id, snapshot, &count);

	for (int i = 0; i < count; i++)
		xact_notes_pending(own_install_id(), pass->queue_id, groups[i].group_id, pass->partition_id);
}

void
store(ErasePass *pass, const IndexScan *scan, const LocalArray<Rewrite> &rewrites)
{
	tell_groups(pass, scan->snapshot);
	if (!partition_lock(pass->partition_id))
		raise_partition_locked(pass->name, pass->erasure->queue.data);
	for (Rewrite &rewrite : rewrites)
	{
		/* retention may have deleted it; the next step finds out */
		if (lock_row(scan->table, &rewrite.tid, scan->snapshot, true) != TM_Ok)
		{
			pass->next = DatumGetInt64(rewrite.row.values[segment_col_base_offset]);
			return;
		}
		Assert(holds_partition_lock(pass->partition_id));
		update_row(scan->table, rewrite.tid, segment_cols, rewrite.row.values, rewrite.row.nulls);
		pass->erasure->erased += rewrite.erased;
		pass->is_rewritten = true;
	}
}

void
rewrite_step(ErasePass *pass, EraseStep *step)
{
	LocalArray<Rewrite> rewrites = {};
	IndexScan scan;
	Size bytes = 0;

	index_scan_open(&scan, Table::log_segments, {segment_col_partition_id + 1, segment_col_base_offset + 1},
					RowExclusiveLock);
	index_scan_start(&scan, {pass->partition_id, {key_from, pass->next}, {key_up_to, pass->last}});
	while (bytes < max_bytes && step->may_go_on())
	{
		if (!index_scan_next(&scan))
		{
			pass->next = pass->last + 1;
			break;
		}
		if (const Rewrite rewrite = prepare(pass, scan.slot, &bytes); rewrite.erased > 0)
		{
			rewrites.append(rewrite);
			step->changes++;
		}
		pass->next = slot_int8(scan.slot, segment_col_end_offset) + 1;
		step->visits += (int) (pass->next - slot_int8(scan.slot, segment_col_base_offset)) - 1;
	}
	if (rewrites.count > 0)
		store(pass, &scan, rewrites);
	index_scan_close(&scan);
}

/* Move the pass to the next partition that the filter allows. Returns false if there is none. */
bool
next_partition(ErasePass *pass, int64 log_id)
{
	const char *only = pass->erasure->filter.partition;
	PartitionTable partitions;
	PartitionRow row;
	SegmentTable segments;
	TimestampTz created_at;
	bool found;
	Snapshot snapshot = register_snapshot_for({Table::log_partitions});

	partition_table_open(&partitions, AccessShareLock);
	if (only != nullptr)
		found =
			partition_find(&partitions, log_id, name_from_cstring(only), &row) && row.partition_id > pass->partition_id;
	else
		found = partition_page(&partitions, log_id, pass->partition_id + 1, PG_INT64_MAX, snapshot, &row, 1) > 0;
	UnregisterSnapshot(snapshot);
	partition_table_close(&partitions);
	if (!found)
		return false;
	pass->partition_id = row.partition_id;
	strlcpy(pass->name, row.name, sizeof(pass->name));
	pass->next = 0;
	segment_table_open(&segments);
	if (!log_newest(&segments, row.partition_id, &created_at, &pass->last))
		pass->last = -1;
	segment_table_close(&segments);
	return true;
}

} // namespace

void
erase_log_messages(Erasure *erasure, int64 log_id, int64 queue_id)
{
	ErasePass pass = {erasure, queue_id};
	LocalArray<ErasedPartition> partitions = {};

	pass.last = -1;
	pass.context = CurrentMemoryContext;
	for (;;)
	{
		/* stops where there are traces to erase, and at the end of the log */
		erase_in_steps(erasure, [&](EraseStep *step) {
			if (pass.next > pass.last && !next_partition(&pass, log_id))
				return false;
			rewrite_step(&pass, step);
			return pass.id_count == 0 || (pass.next <= pass.last && pass.id_count < max_ids);
		});
		if (pass.id_count == 0)
			break;
		partitions.append({pass.partition_id, pstrdup(pass.name), pass.is_rewritten});
		erase_dedup_keys(erasure, Table::log_txns, pass.partition_id, &pass.ids);
		pass.ids.destroy();
		pass.id_count = 0;
		pass.is_rewritten = false;
	}
	/* last, so that a consumer that stays in one partition does not keep the messages of the others */
	for (const ErasedPartition &partition : partitions)
		erase_errors(erasure, &partition, queue_id);
}

} // namespace queen
