/*
 * wal_point.cpp: a place in the history of a cluster. See wal_point.h.
 *
 * Raises. No locks. Runs in backends and on a standby.
 */
#include "log/browse/wal_point.h"

namespace queen
{

WalPoint
wal_point_take()
{
	TimeLineID timeline;
	const XLogRecPtr lsn = RecoveryInProgress() ? GetCurrentReplayRecPtr(&timeline) : GetFlushRecPtr(&timeline);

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
