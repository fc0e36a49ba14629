/*
 * losses.cpp: see losses.h.
 *
 * Raises. Locks: the log's counts, and their rows. Runs in backends and workers.
 */
#include "upkeep/losses.h"

#include <string_view>

#include "core/bytes.h"
#include "core/key_hash.h"
#include "log/segments/starts.h"
#include "server/transactions/locks.h"

namespace queen
{

namespace
{

/* Columns of queen.dismissals, from 0. */
enum LossColumn : int
{
	loss_col_queue_id,
	loss_col_key,
	loss_col_last_at,
	loss_col_messages,
	loss_col_code,
	loss_col_role_name,
	loss_cols,
};

constexpr const char *loss_code = "count of lost messages";

/* A purge changes the group's id, and a new group may get the name of an old one. */
int64
loss_key(const GroupRow *group)
{
	const char *name = psprintf("%lld %s", (long long) group->created_at, group->name);

	return (int64) core::load_le<uint64>(core::key_hash({(const uint8 *) name, strlen(name)}).bytes);
}

void
open_losses(IndexScan *scan, LOCKMODE mode)
{
	index_scan_open(scan, Table::dismissals, {loss_col_queue_id + 1, loss_col_key + 1}, mode);
}

} // namespace

bool
log_counts_losses(const QueueRow *queue)
{
	return strcmp(queue->name, "celery.answers") != 0 && strcmp(queue->name, "celery.replies") != 0 &&
		   !std::string_view(queue->name).starts_with("celery.exchange.");
}

void
loss_add(const QueueRow *queue, const GroupRow *group, int64 messages)
{
	const int64 key = loss_key(group);
	int64 earlier = 0;
	ItemPointerData tid;
	IndexScan scan;

	/* two first losses could not both insert the row */
	lock_wait(lock_tag(LockClass::seek, log_start_of_new(queue->log_id)), ExclusiveLock);
	open_losses(&scan, RowExclusiveLock);

	const bool exists = find_and_lock_row(scan.table, scan.index, {group->queue_id, key}, LockTupleExclusive,
										  [&](TupleTableSlot *slot) {
											  tid = slot->tts_tid;
											  earlier = slot_int8(slot, loss_col_messages);
										  });
	const Datum values[loss_cols] = {Int64GetDatum(group->queue_id),
									 Int64GetDatum(key),
									 TimestampTzGetDatum(GetCurrentTimestamp()),
									 Int64GetDatum(earlier + messages),
									 CStringGetTextDatum(loss_code),
									 CStringGetTextDatum("")};
	const bool nulls[loss_cols] = {};

	if (exists)
		update_row(scan.table, tid, loss_cols, values, nulls);
	else
		insert_row(scan.table, loss_cols, values, nulls);
	index_scan_close(&scan);
}

Loss
loss_of(const GroupRow *group)
{
	Loss loss = {};
	IndexScan scan;

	open_losses(&scan, AccessShareLock);
	if (index_scan_first(&scan, {group->queue_id, loss_key(group)}))
		loss = {slot_int8(scan.slot, loss_col_messages), slot_int8(scan.slot, loss_col_last_at)};
	index_scan_close(&scan);
	return loss;
}

LocalArray<int64>
queues_with_losses()
{
	LocalArray<int64> ids = {};
	IndexScan scan;

	open_losses(&scan, AccessShareLock);
	for (index_scan_start(&scan, {}); index_scan_next(&scan);)
		if (const int64 id = slot_int8(scan.slot, loss_col_queue_id);
			(ids.count == 0 || ids.items[ids.count - 1] != id) &&
			strcmp(slot_cstring(scan.slot, loss_col_code), loss_code) == 0)
			ids.append(id);
	index_scan_close(&scan);
	return ids;
}

} // namespace queen
