/*
 * segment_builder.cpp: frames into segments. See segment_builder.h.
 *
 * Raises. Locks: what append_segment takes. Runs in backends, in PRE_COMMIT.
 */
#include "log/push/segment_builder.h"

#include "queue/event_counts.h"
#include "server/memory/row_context.h"
#include "server/settings.h"
#include "server/tables/relations.h"
#include "server/transactions/timed_wait.h"

namespace queen
{

namespace
{

/* zstd's state, kept for the backend's life: making one costs more than compressing a small segment. */
constinit core::Compressor *compressor = nullptr;

/* Memory for one segment, also kept: malloc would return it to the system after each commit. */
constinit core::Frame *frames_memory = nullptr;
constinit MemoryContext scratch_memory = nullptr;
constexpr Size scratch_keeps = 192 * 1024;

core::Compressor *
use_compressor()
{
	if (compressor == nullptr)
		compressor = core::compressor_make();
	if (compressor == nullptr)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory"),
						errdetail("Failed to create a zstd compression context.")));
	return compressor;
}

void
trace_mark(const SegmentBuilder *builder)
{
	const BufferedPartition *partition = builder->target->buffered;

	ereport(LOG,
			(errmsg("queen: hot-list trace: queue \"%s\", partition \"%s\": the commit will mark %d messages",
					name_to_cstring(partition->queue->name), name_to_cstring(partition->name), (int) builder->count)));
}

/* Append the segment, resolving its names again if the partition or queue has been dropped. */
void
append_somewhere(SegmentBuilder *builder, Datum blob)
{
	FlushTarget *target = builder->target;
	TransactionId changer = InvalidTransactionId;

	for (;;)
	{
		const bool known = builder->written_log == target->known.log_id;

		CHECK_FOR_INTERRUPTS();
		switch (append_segment(&builder->appender, target, builder->count, blob, known, &changer))
		{
			case Append::done:
				event_note_log(RelationGetRelid(builder->appender.segments), target->known.queue_id, Event::added,
							   builder->count);
				event_note_log(RelationGetRelid(builder->appender.segments), target->known.queue_id, Event::bytes,
							   builder->content);
				builder->written_log = target->known.log_id;
				if (setting_hotlist_traces(target->buffered->queue->name.data, target->buffered->queue->name.size))
					trace_mark(builder);
				return;
			case Append::gone:
				target_resolve_again(target, builder->preparing);
				break;
			case Append::changing:
				/* a drop waits for those who have written to its log, so they must not wait for it */
				Assert(!known);
				Assert(TransactionIdIsValid(changer) && !TransactionIdIsCurrentTransactionId(changer));
				if (!within_flush_timeout([&] { XactLockTableWait(changer, nullptr, nullptr, XLTW_None); }))
					ereport(ERROR,
							(errcode(errcode_flush_timeout),
							 errmsg("queue \"%s\" is being dropped or purged by a transaction that is still running",
									name_to_cstring(target->buffered->queue->name)),
							 errdetail("Waited %d ms for it (queen.flush_timeout).", setting_flush_timeout),
							 errhint("Retry the transaction.")));
				break;
		}
	}
}

/* Append the segment that was collected. Compressed before the partition's lock is taken. */
void
finish_segment(SegmentBuilder *builder)
{
	if (builder->count == 0)
		return;
	with_row_context(builder->scratch, [&] {
		append_somewhere(builder, segment_blob({builder->frames, builder->count}, builder->target->known.compression));
	});
	builder->count = 0;
	builder->raw = 0;
	builder->content = 0;
}

/* A group gets all of a segment or nothing, so addressed messages share one only if their headers are the same. */
bool
has_same_readers(const core::Frame *a, const core::Frame *b)
{
	return a->addressed == b->addressed && (!a->addressed || std::ranges::equal(a->headers, b->headers));
}

} // namespace

Datum
segment_blob(std::span<const core::Frame> frames, int level)
{
	core::EncodeMemory memory;
	Size bound = core::segment_encode_bound(frames);
	Size raw_size = core::segment_encode_raw_size(frames);
	struct varlena *blob = (struct varlena *) MemoryContextAllocHuge(CurrentMemoryContext, VARHDRSZ + bound);
	core::Status status;
	std::size_t size = 0;

	/* the builder's context would keep a large block after it is freed, beside the copies that the row needs */
	memory.raw = {(uint8 *) MemoryContextAllocHuge(
					  raw_size > 2 * core::segment_target_raw ? TopTransactionContext : CurrentMemoryContext, raw_size),
				  raw_size};
	/* until the update, the server can go back to a version that reads no LZ4 */
	if (level == core::zstd_level_default && tables_await_update())
		level++;
	if (level != 0)
		memory.compressor = use_compressor();
	status = core::segment_encode(frames, level, memory, {(uint8 *) VARDATA(blob), bound}, size);
	if (status != core::Status::ok)
		ereport(ERROR,
				(errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not encode a segment: %s", core::status_name(status))));
	Assert(size <= bound);
	pfree(memory.raw.data());
	SET_VARSIZE(blob, VARHDRSZ + size);
	return PointerGetDatum(blob);
}

void
segment_builder_open(SegmentBuilder *builder, bool preparing)
{
	*builder = {};
	builder->preparing = preparing;
	if (frames_memory == nullptr)
		frames_memory =
			(core::Frame *) MemoryContextAlloc(TopMemoryContext, sizeof(core::Frame) * core::segment_max_frames);
	if (scratch_memory == nullptr)
		scratch_memory = GenerationContextCreate(TopMemoryContext, "queen flush segment", 0, scratch_keeps,
												 ALLOCSET_DEFAULT_MAXSIZE);
	builder->frames = frames_memory;
	builder->scratch = scratch_memory;
	appender_open(&builder->appender);
}

void
segment_builder_room(SegmentBuilder *builder, FlushTarget *target, const core::Frame *frame)
{
	const bool is_apart = builder->count > 0 && !has_same_readers(&builder->frames[0], frame);

	CHECK_FOR_INTERRUPTS();
	if (builder->target != target || builder->count == core::segment_max_frames || is_apart ||
		builder->raw + core::frame_raw_bound(*frame) > core::segment_target_raw)
		finish_segment(builder);
	builder->target = target;
}

void
segment_builder_add(SegmentBuilder *builder, const core::Frame *frame)
{
	Assert(builder->count < core::segment_max_frames);
	Assert(builder->count == 0 || has_same_readers(&builder->frames[0], frame));
	builder->frames[builder->count++] = *frame;
	builder->raw += core::frame_raw_bound(*frame);
	builder->content += frame->payload.size() + frame->headers.size();
}

void
segment_builder_close(SegmentBuilder *builder)
{
	finish_segment(builder);
	appender_close(&builder->appender);
}

void
segment_builder_forget()
{
	if (scratch_memory != nullptr)
		MemoryContextReset(scratch_memory);
}

} // namespace queen
