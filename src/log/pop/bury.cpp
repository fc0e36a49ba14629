/*
 * bury.cpp: making a message of a segment a dead letter. See bury.h.
 *
 * Raises. Locks: the tables that it writes; the caller has locked the cursor. Runs in backends.
 */
#include "log/pop/bury.h"

#include "log/segments/messages.h"
#include "message/dead_letters.h"

namespace queen
{

static void
insert_letter(const LogBurial *letter, const core::Frame *frame, TimestampTz enqueued_at)
{
	Datum values[dead_cols];
	bool nulls[dead_cols] = {};
	FrameDatums parts;

	frame_datums(frame, &parts);
	values[dead_col_tenant] = UUIDPGetDatum(&letter->queue->tenant);
	values[dead_col_queue_id] = Int64GetDatum(letter->queue->queue_id);
	values[dead_col_queue] = CStringGetTextDatum(letter->queue->name);
	values[dead_col_kind] = CStringGetTextDatum("log");
	values[dead_col_partition_id] = Int64GetDatum(letter->partition_id);
	values[dead_col_partition] = CStringGetTextDatum(letter->partition);
	values[dead_col_consumer_group] = CStringGetTextDatum(letter->consumer_group);
	values[dead_col_msg_offset] = Int64GetDatum(letter->msg_offset);
	values[dead_col_message_id] = parts.message_id;
	values[dead_col_message] = parts.message;
	nulls[dead_col_message] = parts.message_null;
	values[dead_col_payload] = parts.payload;
	nulls[dead_col_payload] = parts.payload_null;
	values[dead_col_headers] = parts.headers;
	nulls[dead_col_headers] = parts.headers_null;
	values[dead_col_attempts] = Int32GetDatum(letter->attempts);
	values[dead_col_error] = PointerGetDatum(letter->error);
	nulls[dead_col_error] = letter->error == nullptr;
	values[dead_col_enqueued_at] = TimestampTzGetDatum(enqueued_at);
	nulls[dead_col_timer_key] = nulls[dead_col_priority] = nulls[dead_col_dedup_hash] = nulls[dead_col_flow] = true;
	dead_letter_insert(values, nulls);
}

void
log_bury(const LogBurial *letter, const LogReader *reader)
{
	SegmentFrames frames;
	core::Frame frame;
	int64 offset;

	Assert(letter->msg_offset >= reader->base);
	segment_frames_open(&frames, reader, letter->msg_offset, letter->queue->name, letter->partition);
	if (!segment_frames_next(&frames, &frame, &offset))
	{
		segment_frames_check(&frames);
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("no message at offset %lld of partition \"%s\"",
																(long long) letter->msg_offset, letter->partition)));
	}
	insert_letter(letter, &frame, reader->pushed_at);
	segment_frames_close(&frames);
}

} // namespace queen
