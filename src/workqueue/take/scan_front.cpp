/*
 * scan_front.cpp: moving a mark while its scans run. See scan_front.h.
 *
 * Raises. Locks: briefly, the spinlock of a mark, or the ledger's lock for that of a key. Runs in backends.
 */
#include "workqueue/take/scan_front.h"

#include "wakeup/gates.h"
#include "workqueue/rows/key_marks.h"

namespace queen
{

namespace
{

/* A scan without a claim moves the mark after this many rows, so no other scan meets more of them. */
constexpr int64 rows_between_moves = 8;

/* Counting index entries costs about as much as half a delivery, so a scan that wants fewer claims them one by one. */
constexpr int64 min_to_count = 8;

/* The key after the next *count index entries from key on, live or not. Lowers *count if there are fewer. */
int64
end_of_entries(const ScanFront *front, int64 key, int64 *count)
{
	const MarkKey *of = &front->marked->key;
	int64 found = 0;
	IndexScan entries;

	index_scan_open(&entries, front->rows->table, front->rows->index, front->rows->snapshot);
	entries.entries = true;
	index_scan_start(&entries, {of->log_id, of->priority, {key_from, key}, {key_below, keyed_orders}});
	for (; found < *count && index_scan_next_entry(&entries, ForwardScanDirection); found++)
		key = DatumGetInt64(index_scan_entry(&entries, 3));
	index_scan_close(&entries);
	*count = Max(found, 1);
	return key + 1;
}

int64
claim(ScanFront *front, int64 key, int64 wanted)
{
	int64 count = wanted >= min_to_count ? wanted : 1;
	const int64 end = count > 1 ? end_of_entries(front, key, &count) : key + 1;

	/* first, so that an error cannot leave the rows hidden */
	scan_mark_note_taken(&front->marked->key, key, front->queue_id, (uint32) count);

	const int64 next = marked_scan_advance(front->marked, key, end);

	if (next == key)
	{
		front->claimed = count;
		front->claim_end = end;
	}
	return next;
}

/* Like marked_scan_advance, for the key whose turn it is. */
int64
advance_turn(const KeyRotation *rotation, int64 key, int64 to)
{
	const MarkKey *of = &rotation->any.key;
	int64 mark = key;

	/* the shared mark knows nothing of this transaction's own messages */
	if (!rotation->listed || own_key_after(of, rotation->turn.key - 1).key == rotation->turn.key)
		return key;
	find_scope(rotation->admission->scope, [&](ledger::Ledger &data, ledger::Scope &scope) {
		if (scope.log_id == of->log_id)
			mark = ledger::advance_turn(data, scope, of->priority - priority_low, rotation->turn, to);
	});
	return Max(mark, key);
}

} // namespace

int64
scan_front_visit(ScanFront *front, int64 key, int64 left, int64 wanted)
{
	const MarkedScan *marked = front->marked;
	int64 next = key;

	/* the last row was not delivered, most likely because another scan was faster */
	front->contended |= wanted == front->wanted;
	front->wanted = wanted;
	if (front->claimed > 0 && key < front->claim_end)
		return key;
	if (front->contended && front->may_claim && left > key && marked->key.index == MarkedIndex::ready &&
		marked_scan_follows_mark(marked))
		return claim(front, key, wanted);
	if (++front->visited % rows_between_moves == 0)
		next = front->rotation != nullptr ? advance_turn(front->rotation, key, Min(left, key))
										  : marked_scan_advance(marked, key, Min(left, key));
	return next;
}

void
scan_front_end(const ScanFront *front, int64 left)
{
	if (front->claimed == 0 || left >= front->claim_end)
		return;
	scan_mark_lower(&front->marked->key, left);
	/* consumers may have gone to sleep because of the claim */
	if (gates_bucket_waiters())
		gates_tell(gate_key(News::queue, front->marked->key.install_id, front->queue_id), (uint32) front->claimed);
}

} // namespace queen
