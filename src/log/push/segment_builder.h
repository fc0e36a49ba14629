/*
 * segment_builder.h: frames into segments, while a flush streams them by partition.
 */
#ifndef QUEEN_LOG_PUSH_SEGMENT_BUILDER_H
#define QUEEN_LOG_PUSH_SEGMENT_BUILDER_H

#include "core/segment.h"
#include "log/push/append.h"
#include "log/push/targets.h"
#include "server/pg.h"

namespace queen
{

/*
 * Collects the frames of one segment and appends it when it is full (1,000 frames or 1 MB) or the partition changes.
 * All functions raise.
 */
struct SegmentBuilder
{
	Appender appender;
	FlushTarget *target;
	bool preparing;
	int64 written_log; /* the log of the segment that was appended last, or 0 */
	core::Frame *frames;
	uint32 count;
	Size raw;			   /* of the frames, before compression */
	Size content;		   /* of their messages, headers included */
	MemoryContext scratch; /* lives as long as the segment */
};

/* Encode frames into a bytea, palloc'ed in the current context. */
Datum segment_blob(std::span<const core::Frame> frames, int level);

/* preparing: see targets_resolve */
void segment_builder_open(SegmentBuilder *builder, bool preparing);

/*
 * Make room for a frame, appending the current segment if the frame cannot join it. After this, the frame's bytes may
 * be put into builder->scratch.
 */
void segment_builder_room(SegmentBuilder *builder, FlushTarget *target, const core::Frame *frame);

/* Then add the frame. Its bytes must stay valid until its segment is appended. */
void segment_builder_add(SegmentBuilder *builder, const core::Frame *frame);

/* Append what is left. */
void segment_builder_close(SegmentBuilder *builder);

/* At the end of the transaction, free what an error has left. Never raises. */
void segment_builder_forget();

} // namespace queen

#endif
