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

/* A partition has one possible entry, and evicts whatever is there. */
constexpr uint32 entry_count = 8192;

constinit CachedPartition entries[entry_count] = {};
constinit MemoryContext context = nullptr;
constinit uint64 generation_of_entries = 0;

CachedPartition *
entry_of(Oid install_id, int64 partition_id)
{
	return &entries[hash_combine(murmurhash32((uint32) partition_id), install_id) % entry_count];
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
	const CachedPartition *entry = entry_of(install_id, partition_id);

	refresh();
	return entry->partition_id == partition_id && entry->install_id == install_id ? entry->name : nullptr;
}

void
partition_cache_put(Oid install_id, int64 partition_id, const char *name, uint64 generation)
{
	CachedPartition *entry = entry_of(install_id, partition_id);
	char *copy;

	refresh();
	Assert(generation <= generation_of_entries);
	if (generation != generation_of_entries)
		return;
	copy = MemoryContextStrdup(context, name);
	if (entry->partition_id != 0)
		pfree(entry->name);
	*entry = {partition_id, install_id, copy};
}

} // namespace queen
