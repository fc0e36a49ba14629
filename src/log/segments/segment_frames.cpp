/*
 * segment_frames.cpp: the frames of one segment's blob. See log_reader.h.
 *
 * Raises XX001 (data corrupted) for anything that is not what the writer wrote, in segment_frames_check only. No locks.
 * Runs in backends.
 */
#include "log/segments/log_reader.h"

#include "message/json_text.h"
#include "server/calls/json.h"

namespace queen
{

namespace
{

/* zstd's state, the same for every segment, kept for the backend's life */
constinit core::Decompressor *decompressor = nullptr;

void
use_decompressor(core::SegmentReader *reader, core::ByteBuffer scratch)
{
	if (decompressor == nullptr)
		decompressor = core::decompressor_make();
	if (decompressor == nullptr)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory"),
						errdetail("Failed to create a zstd decompression context.")));
	reader->set_memory(scratch, decompressor);
}

/* Record a failure in frames->trouble. Returns true on success. */
bool
note(SegmentFrames *frames, core::Status status)
{
	if (status != core::Status::ok)
		frames->trouble = core::status_name(status);
	return status == core::Status::ok;
}

/* Detoast, check, and step to the first frame that is wanted. */
void
begin(SegmentFrames *frames, const LogReader *reader, int64 from)
{
	struct varlena *blob = pg_detoast_datum_packed((struct varlena *) DatumGetPointer(reader->blob));
	const int64 expected = reader->end - reader->base + 1;
	core::SegmentInfo info;
	void *scratch;

	if (!note(frames, frames->reader.open({(const uint8 *) VARDATA_ANY(blob), VARSIZE_ANY_EXHDR(blob)}, info)))
		return;
	if (info.frame_count != expected)
	{
		frames->trouble = psprintf("it holds %u messages, its row says %lld", info.frame_count, (long long) expected);
		return;
	}
	frames->ids_ascend = info.ids_ascend;
	scratch = palloc_extended(Max(info.scratch_size, 1), MCXT_ALLOC_HUGE);
	use_decompressor(&frames->reader, {(uint8 *) scratch, info.scratch_size});
	if (from > reader->base)
		note(frames, frames->reader.skip((uint32) (from - reader->base)));
}

/* At least the header of the current segment, without fetching all of a large one. */
core::ByteView
header_of(const LogReader *reader)
{
	struct varlena *head = (struct varlena *) DatumGetPointer(reader->blob);

	if (VARATT_IS_EXTERNAL(head) || VARATT_IS_COMPRESSED(head))
		head = pg_detoast_datum_slice(head, 0, core::segment_header_size);
	return {(const uint8 *) VARDATA_ANY(head), VARSIZE_ANY_EXHDR(head)};
}

} // namespace

void
segment_frames_open(SegmentFrames *frames, const LogReader *reader, int64 from, const char *queue,
					const char *partition)
{
	MemoryContext caller;

	if (reader->kept != nullptr && reader->kept->next_offset == from)
	{
		*frames = *std::exchange(reader->kept, nullptr);
		frames->queue = queue;
		frames->partition = partition;
		return;
	}
	*frames = {};
	frames->context = AllocSetContextCreate(CurrentMemoryContext, "queen segment", ALLOCSET_DEFAULT_SIZES);
	frames->queue = queue;
	frames->partition = partition;
	frames->base = reader->base;
	frames->next_offset = Max(from, reader->base);
	caller = MemoryContextSwitchTo(frames->context);
	begin(frames, reader, from);
	MemoryContextSwitchTo(caller);
}

bool
segment_frames_next_any(SegmentFrames *frames, core::Frame *frame, int64 *offset)
{
	core::Status status = core::Status::ok;

	if (frames->trouble != nullptr)
		return false;
	if (frames->unread != nullptr)
		*frame = *std::exchange(frames->unread, nullptr);
	else
		status = frames->reader.next(*frame);
	if (status == core::Status::end || !note(frames, status))
		return false;
	*offset = frames->next_offset++;
	return true;
}

bool
segment_frames_next(SegmentFrames *frames, core::Frame *frame, int64 *offset)
{
	while (segment_frames_next_any(frames, frame, offset))
		if (!frame->erased)
			return true;
	return false;
}

void
segment_frames_check(const SegmentFrames *frames)
{
	if (frames->trouble != nullptr)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
						errmsg("segment of queue \"%s\" partition \"%s\" at offset %lld is corrupt", frames->queue,
							   frames->partition, (long long) frames->base),
						errdetail("Reading the message at offset %lld: %s.", (long long) frames->next_offset,
								  frames->trouble)));
}

void
segment_frames_close(SegmentFrames *frames)
{
	MemoryContextDelete(frames->context);
}

void
segment_frames_keep(const SegmentFrames *frames, const core::Frame *last, LogReader *reader)
{
	auto *unread = (core::Frame *) MemoryContextAlloc(frames->context, sizeof(core::Frame));

	Assert(reader->kept == nullptr && reader->scan_open);
	MemoryContextSetParent(frames->context, reader->scan.context);
	*unread = *last;
	reader->kept = (SegmentFrames *) MemoryContextAlloc(frames->context, sizeof(SegmentFrames));
	*reader->kept = *frames;
	reader->kept->unread = unread;
	reader->kept->next_offset--;
}

int64
segment_first_message(const LogReader *reader, int64 from)
{
	SegmentFrames frames;
	core::Frame frame;
	int64 offset;

	if (!core::segment_has_erased(header_of(reader)))
		return Max(from, reader->base);
	segment_frames_open(&frames, reader, from, "", "");
	if (!segment_frames_next(&frames, &frame, &offset))
		offset = frames.next_offset;
	segment_frames_close(&frames);
	return offset;
}

int64
segment_count_messages(const LogReader *reader, int64 from, int64 to)
{
	int64 count = Min(reader->end, to) - Max(reader->base, from) + 1;
	SegmentFrames frames;
	core::Frame frame;
	int64 offset;

	if (!core::segment_has_erased(header_of(reader)))
		return count;
	segment_frames_open(&frames, reader, from, "", "");
	while (segment_frames_next_any(&frames, &frame, &offset) && offset <= to)
		count -= frame.erased;
	segment_frames_close(&frames);
	return count;
}

/* Is a group in headers -> header -> "consumer_groups"? An import may have put anything there. */
static bool
headers_list_group(Jsonb *headers, const char *header, const char *consumer_group)
{
	JsonbValue address;
	JsonbValue groups;
	JsonbValue group = json_string_value(name_from_cstring(consumer_group));

	return getKeyJsonValueFromContainer(&headers->root, header, (int) strlen(header), &address) != nullptr &&
		   address.type == jbvBinary && JsonContainerIsObject(address.val.binary.data) &&
		   getKeyJsonValueFromContainer(address.val.binary.data, "consumer_groups", 15, &groups) != nullptr &&
		   groups.type == jbvBinary &&
		   findJsonbValueFromContainer(groups.val.binary.data, JB_FARRAY, &group) != nullptr;
}

bool
segment_is_addressed(const LogReader *reader)
{
	return core::segment_is_addressed(header_of(reader));
}

bool
segment_is_for(const LogReader *reader, const char *consumer_group)
{
	SegmentFrames frames;
	core::Frame frame;
	int64 offset;
	bool is_for = true;

	if (!segment_is_addressed(reader))
		return true;
	segment_frames_open(&frames, reader, reader->base, "", "");
	if (segment_frames_next(&frames, &frame, &offset) && frame.has_headers)
	{
		MemoryContext caller = MemoryContextSwitchTo(frames.context);
		Jsonb *headers = stored_jsonb(frame.headers, frame.text_headers);

		is_for = headers_list_group(headers, "queen_redriven", consumer_group) ||
				 headers_list_group(headers, "queen_backfill", consumer_group);
		MemoryContextSwitchTo(caller);
	}
	segment_frames_close(&frames);
	return is_for;
}

} // namespace queen
