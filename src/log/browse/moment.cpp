/*
 * moment.cpp: a snapshot that is only remembered. See moment.h.
 *
 * Raises. Locks: for an instant, the ids of transactions that have ended, and those of a WAL flush.
 * Runs in backends and on a standby.
 */
#include "log/browse/moment.h"

#include "log/segments/segment_rows.h"
#include "log/segments/segment_times.h"
#include "server/server_run.h"

namespace queen
{

namespace
{

/* No server uses up 2^32 transaction ids in less time. */
constexpr int64 min_wraparound = 6 * USECS_PER_HOUR;

/* Commits are not replayed exactly in the order of their times. */
constexpr int64 max_commit_disorder = USECS_PER_SEC;

/* From the time in a segment to its commit. */
constexpr int64 usual_commit_time = USECS_PER_SEC;

/* The latest 64-bit id up to `newest` that has these lower bits. */
int64
widen(TransactionId xid, int64 newest)
{
	return newest - (uint32) ((uint32) newest - xid);
}

bool
had_ended(const Moment *moment, int64 xid)
{
	return xid < moment->xmax && !std::binary_search(moment->running.begin(), moment->running.end(), xid);
}

/* The server has no other interface that tells this than the function of the view pg_prepared_xacts. */
bool
is_any_prepared()
{
	ReturnSetInfo set = {};
	FmgrInfo function;
	LOCAL_FCINFO(call, 0);

	set.type = T_ReturnSetInfo;
	set.econtext = CreateStandaloneExprContext();
	set.allowedModes = (int) SFRM_ValuePerCall | (int) SFRM_Materialize;
	set.returnMode = SFRM_ValuePerCall;
	fmgr_info(F_PG_PREPARED_XACT, &function);
	InitFunctionCallInfoData(*call, &function, 0, InvalidOid, nullptr, (Node *) &set);
	(void) FunctionCallInvoke(call);
	FreeExprContext(set.econtext, true);
	if (set.returnMode == SFRM_Materialize)
		return set.setResult != nullptr && tuplestore_tuple_count(set.setResult) > 0;
	return set.isDone != ExprEndResult;
}

/* Freezing keeps this. */
TransactionId
raw_xmin(TupleTableSlot *slot)
{
	bool should_free;
	HeapTuple tuple = ExecFetchSlotHeapTuple(slot, false, &should_free);
	const TransactionId xmin = HeapTupleHeaderGetRawXmin(tuple->t_data);

	if (should_free)
		heap_freetuple(tuple);
	return xmin;
}

/* The transaction that pushed a segment which was erased from or moved. Invalid once that version has been pruned. */
TransactionId
pusher_of(const SegmentTable *segments, TupleTableSlot *slot)
{
	TransactionId pusher = InvalidTransactionId;
	IndexScan scan;

	index_scan_open(&scan, segments->table, segments->index, SnapshotAny);
	index_scan_start(&scan, {slot_int8(slot, segment_col_partition_id), slot_int8(slot, segment_col_base_offset)});
	/* a push that was rolled back may have had the same offset */
	while (index_scan_next(&scan))
		if ((row_holder(scan.slot).infomask & HEAP_UPDATED) == 0 &&
			slot_int8(scan.slot, segment_col_created_at) == slot_int8(slot, segment_col_created_at) &&
			row_is_replaced(scan.slot))
			pusher = raw_xmin(scan.slot);
	index_scan_close(&scan);
	return pusher;
}

/* A commit is visible a little before the feed lists it, but holds the lock on its id until then. */
void
await_listing(const Moment *moment, int64 xid)
{
	CHECK_FOR_INTERRUPTS();
	/* a moment does not list running subtransactions */
	if (had_ended(moment, xid) && TransactionIdIsNormal((TransactionId) xid) &&
		!TransactionIdIsInProgress((TransactionId) xid))
		XactLockTableWait((TransactionId) xid, nullptr, nullptr, XLTW_None);
}

} // namespace

Snapshot
moment_take(Moment *moment)
{
	const TransactionId own = GetTopTransactionIdIfAny();
	Snapshot snapshot;
	int64 next;

	*moment = {};
	moment->mark = push_feed_mark();
	/* the feed has listed their pushes already, and will not when they commit */
	if (moment->mark.epoch != 0 && is_any_prepared())
		moment->mark = {};
	snapshot = register_latest_snapshot();
	moment->at = GetCurrentTimestamp();
	moment->wal = wal_point_take();
	moment->server_run = server_run();
	moment->newest_push = moment->at;
	/* segments have the primary's time, whose clock may be ahead */
	if (snapshot->takenDuringRecovery)
		moment->newest_push = Max(moment->at, GetLatestXTime() + max_commit_disorder);
	next = (int64) U64FromFullTransactionId(ReadNextFullTransactionId());
	moment->xmax = widen(snapshot->xmax, next);
	/* segments are written at the commit, never by a subtransaction; a standby cannot tell the two apart */
	for (const TransactionId xid : snapshot->takenDuringRecovery ? std::span(snapshot->subxip, (Size) snapshot->subxcnt)
																 : std::span(snapshot->xip, snapshot->xcnt))
		moment->running.append(widen(xid, next));
	if (TransactionIdIsValid(own) && widen(own, next) < moment->xmax)
		moment->running.append(widen(own, next));
	std::sort(moment->running.begin(), moment->running.end());
	return snapshot;
}

bool
moment_is_ahead(const Moment *moment, const Moment *now)
{
	if (!RecoveryInProgress())
		return false;
	if ((moment->wal.timeline == 0 || moment->wal.timeline == now->wal.timeline) && moment->xmax > now->xmax)
		return true;
	return wal_point_order(moment->wal, now->wal) == WalOrder::ahead &&
		   (moment->wal.timeline > now->wal.timeline ||
			std::ranges::any_of(now->running, [&](int64 xid) { return had_ended(moment, xid); }));
}

bool
moment_rejoin(Moment *moment, const Moment *now)
{
	if (moment->xmax <= now->xmax && wal_point_order(moment->wal, now->wal) != WalOrder::abandoned)
		return false;
	moment->xmax = Min(moment->xmax, now->xmax);
	moment->mark = {};
	moment->wal = now->wal;
	moment->server_run = 0;
	return true;
}

void
moment_forget_ids(Moment *moment, const Moment *now)
{
	*moment = {
		.xmax = now->xmax, .running = now->running, .at = moment->at, .wal = now->wal, .newest_push = moment->at};
}

void
flush_commit_of(TupleTableSlot *slot)
{
	/* the server sets this bit only once the commit is on disk */
	if (!RecoveryInProgress() && (row_holder(slot).infomask & HEAP_XMIN_COMMITTED) == 0)
		XLogFlush(TransactionIdGetCommitLSN(raw_xmin(slot)));
}

bool
moment_has_segment(const Moment *moment, const Moment *now, const SegmentTable *segments, TupleTableSlot *slot,
				   bool *in_doubt)
{
	const TimestampTz created_at = slot_int8(slot, segment_col_created_at);
	TransactionId xmin = raw_xmin(slot);
	uint16 infomask;

	/* a server that has started from an earlier state uses ids again, and need not be on another timeline */
	if (moment->server_run != now->server_run)
		if (const TimestampTz at = segment_time(slot); at > moment->newest_push && at <= now->newest_push)
			return false;
	if (!TransactionIdIsNormal(xmin) || had_ended(moment, widen(xmin, now->xmax - 1)))
		return true;
	infomask = row_holder(slot).infomask;
	/* the id may be that of a recent transaction by coincidence */
	if ((infomask & HEAP_XMIN_FROZEN) == HEAP_XMIN_FROZEN && created_at < moment->at - min_wraparound)
		return true;
	if ((infomask & HEAP_UPDATED) == 0)
		return false;
	xmin = pusher_of(segments, slot);
	if (TransactionIdIsValid(xmin))
		return had_ended(moment, widen(xmin, now->xmax - 1));
	if (created_at > moment->at)
		return false;
	*in_doubt = moment->at < now->at - follower_absence &&
				(moment->running.count > 0 || created_at > moment->at - usual_commit_time);
	return true;
}

bool
moment_pushes_between(const Moment *earlier, const Moment *later, int64 queue_id, LocalArray<int64> *partition_ids)
{
	if (earlier->mark.epoch == 0 || earlier->mark.epoch != push_feed_mark().epoch)
		return false;
	for (const int64 xid : earlier->running)
		await_listing(later, xid);
	for (int64 xid = earlier->xmax; xid < later->xmax; xid++)
		await_listing(later, xid);
	return push_feed_since(earlier->mark, queue_id, partition_ids);
}

} // namespace queen
