/*
 * partition_cache.cpp: a backend's cache of partition names. See partition_cache.h.
 *
 * Raises for memory only. No locks. Runs in backends.
 */
#include "log/catalog/partition_cache.h"

#include "server/tables/relations.h"

namespace queen
{

namespace
{

struct CachedPartition
{
	int64 partition_id; /* 0: none */
	Oid install_id;
	char *name;
};

/*
 * A partition belongs to one set, in which it evicts the oldest entry. Pops go round the partitions, so two that
 * competed for a single entry would both miss every time.
 */
constexpr uint32 set_count = 2048;
constexpr uint32 set_size = 4;

constinit CachedPartition entries[set_count][set_size] = {};
constinit MemoryContext context = nullptr;
constinit uint64 generation_of_entries = 0;

std::span<CachedPartition>
set_of(Oid install_id, int64 partition_id)
{
	return entries[hash_combine(murmurhash32((uint32) partition_id), install_id) % set_count];
}

void
refresh()
{
	if (context != nullptr && generation_of_entries == names_generation())
		return;
	if (context == nullptr)
		context = AllocSetContextCreate(TopMemoryContext, "queen known partitions", ALLOCSET_DEFAULT_SIZES);
	memset(entries, 0, sizeof(entries));
	MemoryContextReset(context);
	generation_of_entries = names_generation();
}

} // namespace

const char *
partition_cache_find(Oid install_id, int64 partition_id)
{
	refresh();
	for (const CachedPartition &entry : set_of(install_id, partition_id))
		if (entry.partition_id == partition_id && entry.install_id == install_id)
			return entry.name;
	return nullptr;
}

void
partition_cache_put(Oid install_id, int64 partition_id, const char *name, uint64 generation)
{
	const std::span<CachedPartition> set = set_of(install_id, partition_id);
	char *copy;

	refresh();
	Assert(generation <= generation_of_entries);
	if (generation != generation_of_entries)
		return;
	copy = MemoryContextStrdup(context, name);
	if (set.back().partition_id != 0)
		pfree(set.back().name);
	memmove(&set[1], set.data(), (set_size - 1) * sizeof(CachedPartition));
	set.front() = {partition_id, install_id, copy};
}

} // namespace queen
