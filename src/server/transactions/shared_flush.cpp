/*
 * shared_flush.cpp: a procedure's commit whose flush is put off. See shared_flush.h.
 *
 * Raises what a commit raises. No locks. Runs in backends.
 */
#include "server/transactions/shared_flush.h"

namespace queen
{

bool
commits_await_standby()
{
	return synchronous_commit > SYNCHRONOUS_COMMIT_LOCAL_FLUSH &&
		   GetConfigOption("synchronous_standby_names", false, false)[0] != '\0';
}

void
SharedFlush::commit()
{
	/* only a commit itself can wait for a standby */
	if (synchronous_commit == SYNCHRONOUS_COMMIT_OFF || !TransactionIdIsValid(GetTopTransactionIdIfAny()) ||
		commits_await_standby())
		return SPI_commit();
	(void) set_config_option("synchronous_commit", "off", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
	SPI_commit();
	owed = XactLastCommitEnd;
}

void
SharedFlush::settle() const
{
	/* the commit of a transaction that has written flushes all before it */
	if (!TransactionIdIsValid(GetTopTransactionIdIfAny()) || XactLastRecEnd == InvalidXLogRecPtr)
		XLogFlush(owed);
}

void
flush_commits_of_others()
{
	if (synchronous_commit == SYNCHRONOUS_COMMIT_OFF || RecoveryInProgress())
		return;

	const XLogRecPtr next = GetXLogInsertRecPtr();
	const uint64 header =
		XLogSegmentOffset(next, wal_segment_size) < XLOG_BLCKSZ ? SizeOfXLogLongPHD : SizeOfXLogShortPHD;

	/* if the last record has filled its page, the next page's header does not exist yet */
	XLogFlush(next % XLOG_BLCKSZ == header ? next - header : next);
}

void
commit_as_if_written()
{
	char filler = 0;

	(void) GetTopTransactionId();
	XLogBeginInsert();
	XLogRegisterData(&filler, sizeof(filler));
	(void) XLogInsert(RM_XLOG_ID, XLOG_NOOP);
}

} // namespace queen
