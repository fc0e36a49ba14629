/*
 * wal_point.cpp: a place in the history of a cluster. See wal_point.h.
 *
 * Raises. Locks: those of a WAL flush. Runs in backends and on a standby.
 */
#include "log/browse/wal_point.h"

namespace queen
{

namespace
{

/* The insert position skips the header of a page that has no record yet, and cannot be flushed there. */
XLogRecPtr
end_of_last_record()
{
	const XLogRecPtr next = GetXLogInsertRecPtr();

	if (XLogSegmentOffset(next, wal_segment_size) == SizeOfXLogLongPHD)
		return next - SizeOfXLogLongPHD;
	return next % XLOG_BLCKSZ == SizeOfXLogShortPHD ? next - SizeOfXLogShortPHD : next;
}

} // namespace

WalPoint
wal_point_take()
{
	TimeLineID timeline;
	XLogRecPtr lsn;

	if (RecoveryInProgress())
		lsn = GetCurrentReplayRecPtr(&timeline);
	else
	{
		timeline = GetWALInsertionTimeLine();
		lsn = end_of_last_record();
		XLogFlush(lsn);
	}
	return {timeline, (int64) lsn};
}

WalOrder
wal_point_order(WalPoint point, WalPoint now)
{
	ListCell *cell;

	if (point.timeline == 0 || (point.timeline == now.timeline && point.lsn <= now.lsn))
		return WalOrder::past;
	if (point.timeline >= now.timeline)
		return RecoveryInProgress() ? WalOrder::ahead : WalOrder::abandoned;
	foreach (cell, readTimeLineHistory((TimeLineID) now.timeline))
		if (const auto *ancestor = (const TimeLineHistoryEntry *) lfirst(cell);
			ancestor->tli == point.timeline && (XLogRecPtr) point.lsn <= ancestor->end)
			return WalOrder::past;
	return WalOrder::abandoned;
}

} // namespace queen
