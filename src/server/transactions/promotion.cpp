/*
 * promotion.cpp: see promotion.h.
 *
 * Raises for memory and cancels. No locks. Reads two WAL records, once in a process. Runs in backends and keepers.
 */
#include "server/transactions/promotion.h"

#include "server/transactions/shared_flush.h"
#include "server/transactions/subtransaction.h"

namespace queen
{

namespace
{

uint8
mark_of_timeline(TimeLineID timeline)
{
	return (uint8) (timeline % ((1 << timeline_mark_bits) - 1) + 1);
}

bool
follows_shutdown(XLogReaderState *reader, XLogRecPtr position)
{
	const auto read = [&](XLogRecPtr at) {
		char *message;

		XLogBeginRead(reader, at);
		return XLogReadRecord(reader, &message);
	};
	const XLogRecord *record = read(position);

	record = record != nullptr ? read(record->xl_prev) : nullptr;
	return record != nullptr && record->xl_rmid == RM_XLOG_ID &&
		   (record->xl_info & ~XLR_INFO_MASK) == XLOG_CHECKPOINT_SHUTDOWN;
}

/* The mark of the previous timeline if it ended with a shutdown. Otherwise, or if that WAL is gone, 0. */
uint8
mark_before_switchover()
{
	XLogReaderRoutine routine = {read_local_xlog_page_no_wait, wal_segment_open, wal_segment_close};
	XLogReaderState *reader =
		XLogReaderAllocate(wal_segment_size, nullptr, &routine, palloc0(sizeof(ReadLocalXLogPageNoWaitPrivate)));
	uint8 mark = 0;

	if (reader == nullptr)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));

	ErrorData *error = try_in_subtransaction([&] {
		const List *history = readTimeLineHistory(GetWALInsertionTimeLine());
		const auto *previous = (const TimeLineHistoryEntry *) (list_length(history) > 1 ? lsecond(history) : nullptr);

		if (previous != nullptr && follows_shutdown(reader, previous->end))
			mark = mark_of_timeline(previous->tli);
		XLogReaderFree(std::exchange(reader, nullptr));
	});

	if (reader != nullptr && reader->seg.ws_file >= 0)
		wal_segment_close(reader);
	if (error != nullptr && ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_OPERATOR_INTERVENTION)
		ReThrowError(error);
	return mark;
}

} // namespace

uint8
timeline_mark()
{
	return commits_await_standby() ? 0 : mark_of_timeline(GetWALInsertionTimeLine());
}

bool
promotion_may_have_lost(uint8 mark)
{
	static constinit int before_switchover = -1;

	if (mark == 0 || RecoveryInProgress() || mark == mark_of_timeline(GetWALInsertionTimeLine()))
		return false;
	if (before_switchover < 0)
		before_switchover = mark_before_switchover();
	return mark != before_switchover;
}

} // namespace queen
