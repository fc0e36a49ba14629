/*
 * local_cache.h: a small cache of one process. An id has one possible entry, and evicts whatever is there. Never raises.
 */
#ifndef QUEEN_SERVER_MEMORY_LOCAL_CACHE_H
#define QUEEN_SERVER_MEMORY_LOCAL_CACHE_H

#include "server/pg.h"

namespace queen
{

/* All zero is an empty cache. A value is found only with the same tag, which is the rest of its key. */
template <typename Value, uint32 size, typename Tag = Oid>
struct LocalCache
{
	struct Entry
	{
		uint64 id;
		Tag tag;
		Value value;
	} entries[size];

	/* The id and the tag must not both be zero. */
	Value *
	find(uint64 id, const Tag &tag = {})
	{
		Entry &entry = entries[id % size];

		return entry.id == id && entry.tag == tag ? &entry.value : nullptr;
	}

	/* Find the value, or add one that is zero. */
	Value &
	enter(uint64 id, const Tag &tag = {})
	{
		if (find(id, tag) == nullptr)
			entries[id % size] = {id, tag, {}};
		return entries[id % size].value;
	}
};

} // namespace queen

#endif
