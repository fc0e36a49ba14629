/*
 * wal_room.cpp: the room that is left for WAL, and checkpoints that make more. See wal_room.h.
 *
 * Never raises. No locks. Runs in backends, workers and the launcher.
 */
#include "server/tables/wal_room.h"

namespace queen
{

namespace
{

/* Count the files from the current segment on, as far as it matters. That one gets its file only when it is written. */
int64
count_files(XLogRecPtr position, int64 enough)
{
	const XLogSegNo current = position / (uint64) wal_segment_size;
	int64 count = 0;

	for (char path[MAXPGPATH]; count < enough; count++)
	{
		XLogFilePath(path, GetWALInsertionTimeLine(), current + (uint64) count, wal_segment_size);
		if (access(path, F_OK) != 0)
			break;
	}
	return count;
}

} // namespace

bool
wal_room_keep(int64 free, bool may_checkpoint)
{
	const XLogRecPtr position = GetXLogInsertRecPtr();
	/* the next checkpoint can recycle these */
	const auto used = (int64) (position / (uint64) wal_segment_size - GetRedoRecPtr() / (uint64) wal_segment_size);
	const int64 fitting = Max(free - wal_room_margin, 0) / wal_segment_size;
	const int64 room = fitting + count_files(position, used + 2 - fitting) - 1;

	if (may_checkpoint && used > 0 && room <= used)
		RequestCheckpoint(checkpoint_fast);
	return room > 0;
}

void
wal_room_recycle()
{
	RequestCheckpoint(checkpoint_fast | CHECKPOINT_FORCE);
}

} // namespace queen
