/*
 * key_merge.cpp: looking up many keys of an index in order. See key_merge.h.
 *
 * Raises. No locks. Runs in backends and workers, also on a standby.
 */
#include "server/tables/key_merge.h"

namespace queen
{
namespace
{

/* Passing this many entries costs about as much as a descent. */
constexpr int max_steps = 24;
constexpr int longest_direct_run = 256;

void
start(KeyMerge *merge)
{
	index_scan_start(&merge->scan);
	/* a scan of entries would return those that are known to be dead, too */
	merge->scan.desc->ignore_killed_tuples = !merge->scan.desc->xactStartedInRecovery;
}

void
advance(KeyMerge *merge)
{
	merge->has_entry = index_scan_next_entry(&merge->scan, merge->direction);
	for (int i = 0; merge->has_entry && i <= (int) merge->has_second; i++)
		merge->entry[i] = DatumGetInt64(index_scan_entry(&merge->scan, (AttrNumber) (i + 1)));
}

bool
entry_is_early(const KeyMerge *merge)
{
	if (ScanDirectionIsForward(merge->direction))
		return merge->entry[0] < merge->key || (merge->entry[0] == merge->key && merge->entry[1] < merge->low);
	return merge->entry[0] > merge->key || (merge->entry[0] == merge->key && merge->entry[1] > merge->high);
}

bool
entry_matches(const KeyMerge *merge)
{
	return merge->entry[0] == merge->key && merge->low <= merge->entry[1] && merge->entry[1] <= merge->high;
}

bool
seek_directly(KeyMerge *merge)
{
	merge->in_range = false;
	if (merge->has_second)
		index_scan_set_keys(&merge->scan, {merge->key, {key_from, merge->low}, {key_up_to, merge->high}});
	else
		index_scan_set_keys(&merge->scan, {merge->key});
	start(merge);
	return index_scan_next(&merge->scan, merge->direction);
}

/* Starting a range costs several descents, so try it less often each time that it has not paid. */
bool
leave_range(KeyMerge *merge)
{
	merge->direct_left = merge->direct_run;
	merge->direct_run = Min(merge->direct_run * 4 + 4, longest_direct_run);
	return seek_directly(merge);
}

/* Fetch the visible version of the current entry's row. */
bool
fetch_row(IndexScan *scan)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->context);
	bool found;

	do
		/* under SERIALIZABLE, a lookup fetches with another snapshot */
		found = index_fetch_heap(scan->desc, scan->slot) &&
				(scan->desc->xs_snapshot == scan->snapshot ||
				 table_tuple_satisfies_snapshot(scan->table, scan->slot, scan->snapshot));
	while (!found && scan->desc->xs_heap_continue);
	MemoryContextSwitchTo(caller);
	return found;
}

bool
fetch_match(KeyMerge *merge)
{
	for (; merge->has_entry && entry_matches(merge); advance(merge))
	{
		CHECK_FOR_INTERRUPTS();
		if (fetch_row(&merge->scan))
			return true;
		/* the row may have been replaced since its page of the index was read, which a dirty scan would miss */
		if (!IsMVCCSnapshot(merge->scan.snapshot))
		{
			(ScanDirectionIsForward(merge->direction) ? merge->low : merge->high) = merge->entry[1];
			return leave_range(merge);
		}
	}
	return false;
}

} // namespace

void
key_merge_open(KeyMerge *merge, Relation table, Relation index, Snapshot snapshot, ScanDirection direction,
			   int64 last_key)
{
	*merge = {};
	if (snapshot != nullptr)
		index_scan_open(&merge->scan, table, index, snapshot);
	else
		index_scan_open_dirty(&merge->scan, table, index);
	merge->scan.entries = true;
	merge->direction = direction;
	merge->last_key = last_key;
	merge->has_second = IndexRelationGetNumberOfKeyAttributes(index) > 1;
}

bool
key_merge_seek(KeyMerge *merge, int64 key, int64 low, int64 high)
{
	const bool continues = merge->in_range;

	Assert(ScanDirectionIsForward(merge->direction) ? key <= merge->last_key : key >= merge->last_key);
	Assert(!continues ||
		   (ScanDirectionIsForward(merge->direction) ? std::pair(key, low) > std::pair(merge->key, merge->high)
													 : std::pair(key, high) < std::pair(merge->key, merge->low)));
	merge->key = key;
	merge->low = low;
	merge->high = high;
	if (!continues)
	{
		if (merge->direct_left-- > 0 || key == merge->last_key)
			return seek_directly(merge);
		index_scan_set_keys(&merge->scan,
							{{key_from, Min(key, merge->last_key)}, {key_up_to, Max(key, merge->last_key)}});
		start(merge);
		merge->in_range = true;
		advance(merge);
	}
	for (int steps = 0; merge->has_entry && entry_is_early(merge); advance(merge))
		if (++steps > max_steps)
			return leave_range(merge);
	if (continues)
		merge->direct_run /= 2;
	return fetch_match(merge);
}

bool
key_merge_next(KeyMerge *merge)
{
	if (!merge->in_range)
		return index_scan_next(&merge->scan, merge->direction);
	advance(merge);
	return fetch_match(merge);
}

void
key_merge_close(KeyMerge *merge)
{
	index_scan_close(&merge->scan);
}

} // namespace queen
