/*
 * key_walk.cpp: one pass over the index of keys. See key_walk.h.
 *
 * Raises. Locks: none. Runs in backends.
 */
#include "workqueue/take/key_walk.h"

namespace queen
{

namespace
{

constexpr AttrNumber entry_col_key = 3;
constexpr AttrNumber entry_col_order = 4;

/* Passing more entries than these costs more than a descent. */
constexpr int max_steps = 32;

/* A start reads the rest of a page, and so many seeks must pay for that. */
constexpr int seeks_of_start = 8;

void
step(KeyWalk *walk)
{
	const bool found = index_scan_next_entry(&walk->scan, ForwardScanDirection);

	walk->fetched = false;
	walk->key = found ? DatumGetInt64(index_scan_entry(&walk->scan, entry_col_key)) : PG_INT64_MAX;
	walk->order = found ? DatumGetInt64(index_scan_entry(&walk->scan, entry_col_order)) : 0;
}

bool
step_to(KeyWalk *walk, int64 key, int64 from)
{
	walk->floor = key;
	for (int steps = 0; std::tie(walk->key, walk->order) < std::tie(key, from); steps++)
	{
		if (steps == max_steps)
			return false;
		step(walk);
	}
	return true;
}

void
start(KeyWalk *walk, int64 key, int64 tick)
{
	if (walk->starts++ > 0)
		index_scan_close(&walk->scan);
	walk->tick = tick;
	message_scan_open(&walk->scan, walk->messages, MarkedIndex::keyed, nullptr);
	walk->scan.entries = true;
	index_scan_start(&walk->scan, {walk->log_id, walk->priority, {key_from, key}});
	/* unlike other readers of entries, a walk has no use for those that are known to be dead */
	walk->scan.desc->ignore_killed_tuples = true;
	step(walk);
}

} // namespace

bool
key_walk_seek(KeyWalk *walk, int64 key, int64 from, int64 tick)
{
	Assert(tick > 0);
	if (walk->messages == nullptr)
		return false;
	walk->seeks++;
	if (walk->starts > 0 && key >= walk->floor && step_to(walk, key, from))
		return true;
	if (walk->starts > walk->seeks / seeks_of_start + 1)
	{
		walk->messages = nullptr;
		return false;
	}
	start(walk, key, tick);
	return step_to(walk, key, from);
}

bool
key_walk_fetch(KeyWalk *walk, int64 last)
{
	for (; walk->key <= last; step(walk))
	{
		CHECK_FOR_INTERRUPTS();
		/* a second fetch would start in the middle of a HOT chain, find nothing, and have the entry marked as dead */
		walk->fetched = walk->fetched || index_fetch_heap(walk->scan.desc, walk->scan.slot);
		if (walk->fetched)
			return true;
	}
	return false;
}

void
key_walk_pass(KeyWalk *walk)
{
	walk->floor = walk->key + 1;
	step(walk);
}

void
key_walk_close(KeyWalk *walk)
{
	if (walk->starts > 0)
		index_scan_close(&walk->scan);
}

} // namespace queen
