/*
 * import_log.cpp: importing the partitions, messages and dedup keys of a log. See import.h.
 *
 * Raises. Locks, to the end of the transaction: the names of new partitions. Runs in backends.
 */
#include "log/catalog/push_feed.h"
#include "log/push/dedup.h"
#include "log/push/push_message.h"
#include "log/push/pushed_partitions.h"
#include "log/push/segment_builder.h"
#include "log/segments/cursors.h"
#include "log/segments/log_reader.h"
#include "log/segments/replay.h"
#include "log/segments/segment_rows.h"
#include "log/segments/starts.h"
#include "queue/event_counts.h"
#include "queue/notify.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "transfer/import.h"

namespace queen
{

namespace
{

void
write_segment(Import *in)
{
	PendingSegment *segment = &in->segment;
	const QueueRow *queue = &in->queue;

	if (segment->count == 0)
		return;

	with_row_context(segment->context, [&] {
		const int64 partition_id = in->state->partition.id;
		const Oid install_id = RelationGetRelid(in->segments.table);
		SegmentRow row;

		row.values[segment_col_partition_id] = Int64GetDatum(partition_id);
		row.values[segment_col_base_offset] = Int64GetDatum(segment->base);
		row.values[segment_col_end_offset] = Int64GetDatum(segment->base + segment->count - 1);
		row.values[segment_col_created_at] = TimestampTzGetDatum(segment->created_at);
		row.values[segment_col_blob] = segment_blob({segment->frames, segment->count}, queue->options.compression);
		pushed_partitions_reserve();
		table_writer_insert(&in->segments, row.values, row.nulls);
		/* the feed is in the order of time, so it gets the present; its readers learn that it does not tell all */
		pushed_partitions_note(
			install_id, queue->queue_id, partition_id, segment->count, GetCurrentTimestamp(),
			queue->options.notify ? queue_channel(&queue->tenant, queue->name, (int) strlen(queue->name)) : 0);
		push_feed_note_unlisted();
		event_note_log(install_id, queue->queue_id, Event::added, segment->count);
		event_note_log(install_id, queue->queue_id, Event::bytes, segment->content);
	});
	segment->count = 0;
	segment->raw = segment->content = 0;
}

core::ByteView
copy_of(MemoryContext context, core::ByteView bytes)
{
	uint8 *copy = (uint8 *) MemoryContextAlloc(context, bytes.size());

	if (!bytes.empty())
		memcpy(copy, bytes.data(), bytes.size());
	return {copy, bytes.size()};
}

core::ByteView
bytes_of(const Line *line, int column)
{
	if (!line->has(column))
		return {};

	const varlena *value = (const varlena *) DatumGetPointer(line->values[column]);

	return {(const uint8 *) VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)};
}

void
add_frame(Import *in, core::Frame frame, int64 offset, TimestampTz at)
{
	PendingSegment *segment = &in->segment;

	if (segment->count == core::segment_max_frames || offset != segment->base + segment->count ||
		at != segment->created_at || frame.addressed ||
		segment->raw + core::frame_raw_bound(frame) > core::segment_target_raw)
		write_segment(in);
	if (segment->count == 0)
	{
		segment->base = offset;
		segment->created_at = at;
	}
	frame.headers = copy_of(segment->context, frame.headers);
	frame.payload = copy_of(segment->context, frame.payload);
	segment->frames[segment->count++] = frame;
	segment->raw += core::frame_raw_bound(frame);
	segment->content += frame.headers.size() + frame.payload.size();
	if (frame.addressed)
		write_segment(in);
}

/* Raise if the partition has the message, and note the id of its first one. Reads all of it. */
void
check_absent(Import *in, const core::Uuid &id)
{
	ImportedPartition *partition = &in->state->partition;
	bool is_first = true;
	SegmentTable segments;
	LogReader reader;

	segment_table_open(&segments);
	log_reader_open(&reader, &segments, partition->id, 0);
	while (log_reader_next(&reader) == ReadResult::segment)
	{
		SegmentFrames frames;
		core::Frame frame;
		int64 offset;

		segment_frames_open(&frames, &reader, reader.base, in->queue.name, partition->name);
		for (; segment_frames_next_any(&frames, &frame, &offset); is_first = false)
		{
			if (frame.message_id == id)
				raise_already_there(in, id);
			if (is_first)
				partition->first_id = frame.message_id;
		}
		segment_frames_close(&frames);
	}
	log_reader_close(&reader);
	segment_table_close(&segments);
}

/* Others may push to the partition, so this is a push too. Two ranges of a log overlap if one begins in the other. */
void
push_frame(Import *in, const core::Frame &frame, int64 offset)
{
	ImportedPartition *partition = &in->state->partition;

	if (!partition->has_messages)
		check_absent(in, frame.message_id);
	else if (frame.message_id == partition->first_id)
		raise_already_there(in, frame.message_id);
	if (!partition->has_messages)
		partition->first_offset = offset;
	/* every group gets the original, and at other offsets a copy could not be told from a new event */
	if (!frame.erased && place_of_original(&frame, offset).offset < partition->first_offset)
		push_buffer_add_frame(push_target(name_from_cstring(in->queue.name), name_from_cstring(partition->name)),
							  &frame, nullptr);
}

} // namespace

void
import_log_open(Import *in)
{
	partition_table_open(&in->partitions, RowExclusiveLock);
	table_writer_open(&in->segments, open_table(Table::log_segments, RowExclusiveLock), segment_cols, false);
	era_open(&in->cursors, &cursor_table);
	in->segment.context = AllocSetContextCreate(in->context, "queen import segment", ALLOCSET_DEFAULT_SIZES);
	in->segment.frames = (core::Frame *) palloc(sizeof(core::Frame) * core::segment_max_frames);
}

void
import_log_close(Import *in)
{
	write_segment(in);
	era_close(&in->cursors);
	table_writer_close(&in->segments);
	table_close(in->segments.table, NoLock);
	partition_table_close(&in->partitions);
	push_write_through();
}

ImportedPartition *
import_partition_of(const Import *in, const Line *line, int column)
{
	ImportedPartition *partition = &in->state->partition;

	if (strcmp(line->cstring(column), partition->name) != 0)
		raise_bad_line(psprintf("partition \"%s\" has not begun, or has ended", line->cstring(column)),
					   "The lines of a partition follow its line of type \"partition\".");
	return partition;
}

void
import_partition_end(Import *in)
{
	write_segment(in);
	if (in->state->partition.is_new && in->state->partition.has_messages)
		import_group_starts(in);
}

void
import_partition(Import *in, const Line *line)
{
	ImportedPartition *partition = &in->state->partition;
	const LogStart start = {line->int8(partition_line_first_offset),
							Min(line->int8(partition_line_deleted_until, DT_NOBEGIN), in->state->began)};
	PartitionRow row;

	import_partition_end(in);

	const bool is_new =
		partition_ensure(&in->partitions, &in->queue.tenant, in->queue.log_id, line->name(partition_line_name), &row);

	if (!is_new && !in->state->adds)
		raise_wrong_state(errmsg("partition \"%s\" already exists", row.name),
						  errdetail("It is in the export twice, or a producer has just created it."));
	*partition = {
		.id = row.partition_id, .is_new = is_new, .next_offset = start.offset, .newest_at = start.last_created_at};
	strlcpy(partition->name, row.name, sizeof(partition->name));
	if (is_new && (start.offset > 0 || line->has(partition_line_deleted_until)))
		log_start_write(partition->id, &start);
}

void
import_message(Import *in, const Line *line)
{
	ImportedPartition *partition = import_partition_of(in, line, message_line_partition);
	const int64 offset = line->int8(message_line_offset);
	const TimestampTz at = line->int8(message_line_enqueued_at);
	const bool raw = line->has(message_line_payload);
	const core::Frame frame = {uuid_from_datum(line->values[message_line_id]),
							   raw,
							   line->has(message_line_headers),
							   bytes_of(line, message_line_headers),
							   bytes_of(line, raw ? message_line_payload : message_line_message),
							   line->is_true(message_line_to_group_only),
							   line->type == LineType::erased,
							   line->message_is_text};

	if (offset < partition->next_offset)
		raise_bad_line(psprintf("msg_offset %lld is out of order", (long long) offset),
					   psprintf("The partition goes on at %lld or later.", (long long) partition->next_offset));
	if (at < partition->newest_at)
		raise_bad_line("enqueued_at is before that of the previous message");
	if (frame.addressed && !frame.has_headers)
		raise_bad_line("to_group_only needs the header queen_redriven");
	/* later pushes would inherit a time in the future, and pass it to the push feed, which all databases share */
	if (partition->is_new)
		add_frame(in, frame, offset, Min(at, in->state->began));
	else
		push_frame(in, frame, offset);
	partition->next_offset = offset + 1;
	partition->newest_at = at;
	partition->has_messages = true;
}

void
import_log_key(Import *in, Line *line)
{
	const int64 partition_id = import_partition_of(in, line, dedup_line_partition)->id;
	const KeyOwner owner = {uuid_from_datum(line->values[dedup_line_message_id]),
							DatumGetTimestampTz(line->values[dedup_line_at])};
	DedupTable dedup;

	/* a key that was used again, after its window or a death, may come several times */
	dedup_open(&dedup, DedupUse::write);
	(void) dedup_store(&dedup, partition_id, uuid_from_datum(line->values[dedup_line_hash]), owner);
	dedup_close(&dedup);
}

} // namespace queen
