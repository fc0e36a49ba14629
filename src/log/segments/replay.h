/*
 * replay.h: delivering each event once, although a retry of its dead letter has appended a copy. README.md has the rules.
 *
 * All functions raise, and none waits.
 */
#ifndef QUEEN_LOG_SEGMENTS_REPLAY_H
#define QUEEN_LOG_SEGMENTS_REPLAY_H

#include "log/segments/cursors.h"
#include "log/segments/log_reader.h"
#include "server/transactions/locks.h"

namespace queen
{

/* Where in its partition a message is, or was. */
struct LogPlace
{
	int64 offset = -1; /* -1: nowhere */
	core::Uuid id{};
};

/* The place of the message that this one is a copy of. Cheap if it is none. Keeps memory otherwise. */
LogPlace place_of_original(const core::Frame *frame, int64 offset);

struct PlacedMessage
{
	TimestampTz pushed_at;
	bool is_for_group;
	LogPlace original;
};

/* Returns false unless the partition has that message at that offset. A null group stands for any. */
bool log_read_place(SegmentTable *segments, int64 partition_id, LogPlace place, const char *group,
					PlacedMessage *message);

/* Begin a replay at the cursor's position. */
inline void
replay_begin(Cursor *cursor, int64 to = replay_end_unknown)
{
	cursor->replay = {cursor->committed + 1, to};
}

/*
 * The offset of the group's next message in the reader's current segment; its end + 1 if there is none. Completes the
 * cursor's replay, which must be stored if the cursor moves.
 */
int64 segment_head_for(LogReader *reader, const char *group, Cursor *cursor);

/* Is this frame of the reader's current segment a copy of an event that the replay gives earlier? */
bool replay_repeats(const LogReader *reader, const char *group, const Cursor *cursor, const core::Frame *frame,
					int64 offset);

/* Delete the dead letters of messages up to `last`, which the replay delivers again. Call it before the cursor advances. */
void replay_end_letters(SegmentTable *segments, int64 partition_id, const char *group, Cursor *cursor, int64 last);

/* Seeks take it in RowExclusiveLock mode and redrives in ShareLock mode, so each excludes only the other. */
inline LOCKTAG
replay_lock_tag(int64 queue_id)
{
	return lock_tag(LockClass::replay, (uint64) queue_id);
}

} // namespace queen

#endif
