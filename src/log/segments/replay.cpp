/*
 * replay.cpp: delivering each event once. See replay.h.
 *
 * Raises. Locks the dead letters that it deletes, without waiting. The rest only reads, and works on a standby.
 */
#include "log/segments/replay.h"

#include "log/segments/starts.h"
#include "message/dead_letters.h"
#include "message/json_text.h"
#include "message/redriven.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"

namespace queen
{

LogPlace
place_of_original(const core::Frame *frame, int64 offset)
{
	const std::string_view stored((const char *) frame->headers.data(), frame->headers.size());

	if (!frame->has_headers || stored.find(redriven_header) == std::string_view::npos)
		return {};

	Jsonb *headers = stored_jsonb(frame->headers, frame->text_headers);
	const EarlierIds ids = earlier_ids(frame->message_id, JsonbPGetDatum(headers));

	/* a header that a consumer has forwarded does not make a copy */
	if (ids.first == frame->message_id)
		return {};

	JsonbValue *member = jsonb_member(JsonbValueToJsonb(jsonb_member(headers, redriven_header)), "msg_offset");
	const int64 original = member != nullptr && member->type == jbvNumeric ? strtoll(json_of(member), nullptr, 10) : -1;

	return original >= 0 && original < offset ? LogPlace{original, ids.previous} : LogPlace{};
}

bool
log_read_place(SegmentTable *segments, int64 partition_id, LogPlace place, const char *group, PlacedMessage *message)
{
	LogReader reader;
	bool found = false;

	CHECK_FOR_INTERRUPTS();
	log_reader_open(&reader, segments, partition_id, place.offset);
	if (log_reader_next(&reader) == ReadResult::segment && reader.base <= place.offset)
	{
		SegmentFrames frames;
		core::Frame frame;
		int64 offset;

		segment_frames_open(&frames, &reader, place.offset, "", "");
		found = segment_frames_next_any(&frames, &frame, &offset) && !frame.erased && frame.message_id == place.id;
		if (found)
			*message = {reader.pushed_at, group == nullptr || segment_is_for(&reader, group),
						place_of_original(&frame, offset)};
		segment_frames_close(&frames);
	}
	log_reader_close(&reader);
	return found;
}

static int64
first_retained(int64 partition_id)
{
	LogStart start;

	log_start_read(partition_id, &start);
	return start.offset;
}

bool
replay_repeats(const LogReader *reader, const char *group, const Cursor *cursor, const core::Frame *frame, int64 offset)
{
	PlacedMessage message;

	if (offset > cursor->replay.to)
		return false;
	for (LogPlace place = place_of_original(frame, offset); place.offset >= cursor->replay.from;
		 place = message.original)
	{
		/* what retention has deleted since the replay's start was delivered first */
		if (!log_read_place(reader->segments, reader->partition_id, place, group, &message))
			return place.offset < first_retained(reader->partition_id);
		if (message.is_for_group)
			return true;
	}
	return false;
}

int64
segment_head_for(LogReader *reader, const char *group, Cursor *cursor)
{
	ReplayRange *replay = &cursor->replay;
	const int64 next = Max(cursor->committed + 1, reader->base);
	TimestampTz newest_at;

	if (replay->to == replay_end_unknown &&
		!log_newest(reader->segments, reader->partition_id, &newest_at, &replay->to))
		replay->to = reader->end;
	/* retention may have overtaken the replay, which then begins anew */
	if (next <= replay->to && next > cursor->committed + 1)
		if (const int64 first = first_retained(reader->partition_id); first > cursor->committed + 1)
			replay->from = first;
	if (!segment_is_for(reader, group))
		return reader->end + 1;
	if (next > replay->to)
		return segment_first_message(reader, next);

	SegmentFrames frames;
	core::Frame frame;
	int64 offset;

	segment_frames_open(&frames, reader, next, "", "");

	MemoryContext caller = MemoryContextSwitchTo(frames.context);

	while (segment_frames_next(&frames, &frame, &offset))
		if (!replay_repeats(reader, group, cursor, &frame, offset))
		{
			segment_frames_keep(&frames, &frame, reader);
			MemoryContextSwitchTo(caller);
			return offset;
		}
	MemoryContextSwitchTo(caller);
	segment_frames_close(&frames);
	return frames.next_offset;
}

void
replay_end_letters(SegmentTable *segments, int64 partition_id, const char *group, Cursor *cursor, int64 last)
{
	constexpr IndexPredicate of_logs = {.tests = {{dead_col_partition_id + 1, IS_NOT_NULL}}};
	ReplayRange *replay = &cursor->replay;
	const int64 first = Max(replay->next_letter, cursor->committed + 1);
	IndexScan scan;
	int kept = 0;

	if (first > Min(last, replay->to))
		return;

	Relation table = open_table(Table::dead_letters, RowExclusiveLock);
	Relation index =
		open_partial_index(table, {dead_col_partition_id + 1, dead_col_msg_offset + 1}, of_logs, AccessShareLock);

	replay->next_letter = PG_INT64_MAX;
	index_scan_open(&scan, table, index);
	index_scan_start(&scan, {partition_id, {key_from, first}});
	while (index_scan_next(&scan))
	{
		const LogPlace place = {slot_int8(scan.slot, dead_col_msg_offset),
								uuid_from_datum(slot_datum(scan.slot, dead_col_message_id))};
		PlacedMessage message;

		if (place.offset > last)
		{
			replay->next_letter = place.offset;
			break;
		}
		/* if the log has lost the message, the letter is all that is left of it */
		if (dead_is_of_group(scan.slot, group) && log_read_place(segments, partition_id, place, nullptr, &message))
			(void) delete_row_unless_kept(table, &scan.slot->tts_tid, scan.snapshot, &kept);
	}
	index_scan_close(&scan);
	index_close(index, AccessShareLock);
	table_close(table, NoLock);
}

} // namespace queen
