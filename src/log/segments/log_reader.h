/*
 * log_reader.h: a partition's segments in offset order, by the gap rule.
 *
 * A reader never skips an offset that may still become visible. At a gap, and at the end, it scans with a dirty
 * snapshot after taking its own. It stops at a row of a running transaction, including its own. At a committed row it
 * retries with the latest snapshot. If there is no row, the gap is permanent and is skipped.
 *
 * Raises. Takes no lock but the table's AccessShareLock. Works on a standby.
 */
#ifndef QUEEN_LOG_SEGMENTS_LOG_READER_H
#define QUEEN_LOG_SEGMENTS_LOG_READER_H

#include "core/segment.h"
#include "server/pg.h"
#include "server/tables/table_access.h"

namespace queen
{

/* queen.log_segments opened for reading. */
struct SegmentTable
{
	Relation table;
	Relation index;
};

void segment_table_open(SegmentTable *segments);
void segment_table_close(SegmentTable *segments);

enum class ReadResult
{
	segment,
	end,		 /* nothing visible is left, and nothing is on its way */
	behind_push, /* the next offset belongs to a transaction that has not ended */
};

struct LogReader
{
	SegmentTable *segments;
	int64 partition_id;
	Snapshot snapshot; /* registered by the reader */
	IndexScan scan;
	bool scan_open;
	bool scanning_forward;
	bool after_segment; /* of this snapshot, so none that begins earlier contains want */
	bool found;			/* the last search met a row … */
	bool ended;			/* … or the end; going on after it would start over */
	int64 want;			/* the next offset to read */
	/* the current segment; blob points into the scan's slot */
	int64 base;
	int64 end;
	TimestampTz created_at; /* never decreases in a partition */
	TimestampTz pushed_at;	/* segment_time() */
	Datum blob;
	/* behind_push: the transaction to wait for */
	TransactionId running;
};

/* Read from an offset on. */
void log_reader_open(LogReader *reader, SegmentTable *segments, int64 partition_id, int64 from);

/* Like log_reader_close and log_reader_open, but keeps the scan. The reader registers this snapshot, a latest one. */
void log_reader_restart(LogReader *reader, int64 partition_id, int64 from, Snapshot snapshot);

/* The caller is done with the current segment, and wants so many more messages. Only the cost depends on this. */
void log_reader_expect(LogReader *reader, int64 messages);

/* Move to the segment that contains the next offset, or the first one after it. */
ReadResult log_reader_next(LogReader *reader);

/* Does the snapshot see a segment after the last one returned? log_reader_next must not follow. */
bool log_reader_has_more(LogReader *reader);

void log_reader_close(LogReader *reader);

/* Make a row of queen.log_segments from another scan the current segment, for segment_frames_open. */
void log_reader_take(LogReader *reader, TupleTableSlot *slot);

/*
 * True if the partition has nothing after an offset, committed or not; false proves nothing. Cheaper than a reader: it
 * takes no snapshot, and usually fetches no row.
 */
bool log_surely_empty_after(SegmentTable *segments, int64 partition_id, int64 offset);

/* When the newest segment that the latest snapshot sees was pushed, and its last offset; false when it sees none. */
bool log_newest(SegmentTable *segments, int64 partition_id, TimestampTz *created_at, int64 *end);

/* How many messages lie in [from, to], without holes and erased ones, as the latest snapshot sees them. */
int64 log_count_messages(SegmentTable *segments, int64 partition_id, int64 from, int64 to);

/* Frames of one segment, decoded. */
struct SegmentFrames
{
	const char *trouble; /* what is corrupt, or null; once set, no more frames are returned */
	bool ids_ascend;	 /* according to the segment's header */
	core::SegmentReader reader;
	MemoryContext context; /* holds the detoasted blob and the buffers */
	const char *queue;
	const char *partition;
	int64 base;
	int64 next_offset;
};

/*
 * Start at an offset inside the reader's current segment. queue and partition name it in errors. Corrupt data raises
 * nothing here: segment_frames_next gives no frame, and trouble says why.
 */
void segment_frames_open(SegmentFrames *frames, const LogReader *reader, int64 from, const char *queue,
						 const char *partition);

/* The next message; its views hold until the next call. False at the segment's end and where it is corrupt. */
bool segment_frames_next(SegmentFrames *frames, core::Frame *frame, int64 *offset);

/* The same, but returns erased frames, too. */
bool segment_frames_next_any(SegmentFrames *frames, core::Frame *frame, int64 *offset);

/* Raise XX001, naming queue, partition and offset, when frames->trouble says that the segment is corrupt. */
void segment_frames_check(const SegmentFrames *frames);

void segment_frames_close(SegmentFrames *frames);

/*
 * The offset of the current segment's first message from an offset on; its end + 1 if these are all erased. What is
 * corrupt counts as a message, here and below.
 */
int64 segment_first_message(const LogReader *reader, int64 from);

/* How many of the current segment's messages lie in [from, to]. */
int64 segment_count_messages(const LogReader *reader, int64 from, int64 to);

bool segment_is_addressed(const LogReader *reader);

/*
 * Is the current segment for this consumer group? An addressed one is only for the groups that a redrive or a backfill
 * wrote into the headers of its messages. Any other segment, including a corrupt one, is for all groups.
 */
bool segment_is_for(const LogReader *reader, const char *consumer_group);

} // namespace queen

#endif
