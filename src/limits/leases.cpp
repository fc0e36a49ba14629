/*
 * leases.cpp: reading leases. See leases.h.
 *
 * Raises. Locks: what the reader locks. Runs in backends.
 */
#include "limits/leases.h"

#include "server/tables/table_access.h"

namespace queen
{

void
lease_found(LeaseSearch *search, TupleTableSlot *slot, int64 id, int64 key, TimestampTz until)
{
	const SnapshotData *snapshot = search->snapshot;
	bool open;

	if (search->key != ledger::no_key && key != search->key)
		return;
	if (snapshot->snapshot_type == SNAPSHOT_DIRTY)
		open = TransactionIdIsValid(snapshot->xmin) || TransactionIdIsValid(snapshot->xmax) || row_is_own(slot);
	else
	{
		const RowHolder holder = row_holder(slot);

		open = until > search->now && (holder.infomask & (HEAP_XMAX_IS_MULTI | HEAP_XMAX_LOCK_ONLY)) == 0 &&
			   TransactionIdIsCurrentTransactionId(holder.xmax);
	}
	if (open || until > search->now)
		search->found.append({id, key, until, open});
}

Leases
leases_read(ReadLeases read, int64 log_id, int64 group_id, const ledger::Question &question, bool own_ended)
{
	SnapshotData dirty;
	LeaseSearch search = {log_id, group_id, question.key, question.from, &dirty, GetCurrentTimestamp()};
	Leases *found = &search.found;
	int kept = 0;

	InitDirtySnapshot(dirty);
	read(&search);
	/* a dirty scan can miss a row that is updated and committed meanwhile */
	search.snapshot = register_latest_snapshot();
	search.from = search.now;
	if (own_ended)
		search.snapshot->curcid = FirstCommandId;
	read(&search);
	UnregisterSnapshot(search.snapshot);

	found->sort_by(&ledger::StoredLease::id);
	for (const ledger::StoredLease &lease : *found)
		if (ledger::StoredLease *same = kept > 0 ? &found->items[kept - 1] : nullptr; same && same->id == lease.id)
			*same = {lease.id, lease.key, Max(same->until, lease.until), same->open || lease.open};
		else
			found->items[kept++] = lease;
	found->count = kept;
	return *found;
}

} // namespace queen
