/*
 * tail_cache.h: where partitions end, in shared memory, which saves an append the search for the newest segment.
 *
 * The size is fixed, so entries may be evicted; without preload there are none. A cached tail is read, advanced and
 * forgotten under its tail lock, and a missing one is added under the partition's lock. That ensures that it is never
 * below the newest segment or log_start. Nothing here raises, allocates or waits.
 */
#ifndef QUEEN_LOG_SEGMENTS_TAIL_CACHE_H
#define QUEEN_LOG_SEGMENTS_TAIL_CACHE_H

#include "server/shared_cache.h"
#include "log/segments/partition_lock.h"
#include "log/segments/tail_lock.h"

namespace queen
{

/* Where the next segment goes. */
struct Tail
{
	int64 base;
	TimestampTz created_at; /* of the segment before it, or the newest that was deleted */
};

/* 1.5 MB: the tails of some 30,000 partitions */
using TailCache = SharedCache<Tail, 8192, 4>;

/* install_id is own_install_id(). */
inline bool
tail_find(Oid install_id, int64 partition_id, Tail *tail)
{
	Assert(holds_tail_lock(partition_id));
	return TailCache::find({install_id, partition_id, 0}, [&](const auto &entry) { *tail = entry.value; });
}

inline void
tail_put(Oid install_id, int64 partition_id, const Tail *tail)
{
	Assert(holds_tail_lock(partition_id) || holds_partition_lock(partition_id));
	TailCache::insert({install_id, partition_id, 0}, [&](auto &entry, uint64) { entry.value = *tail; });
}

inline void
tail_forget(Oid install_id, int64 partition_id)
{
	Assert(holds_tail_lock(partition_id));
	TailCache::find({install_id, partition_id, 0}, [](auto &entry) { entry = {}; });
}

} // namespace queen

#endif
