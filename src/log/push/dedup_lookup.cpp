/*
 * dedup_lookup.cpp: checking dedup_keys at the push. See dedup_lookup.h.
 *
 * Raises. Locks: a partition's keys, while it summarizes their runs. Runs in backends.
 */
#include "log/push/dedup_lookup.h"

#include "log/catalog/partitions.h"
#include "log/push/dedup_runs.h"
#include "log/push/known_names.h"
#include "queue/queues.h"

namespace queen
{

namespace
{

/* Bounds the memory of a call, and the time for which a summary is locked. */
constexpr Size max_at_once = 4096;

/* Finds partitions that the backend has not cached. */
struct Catalog
{
	bool open;
	bool has_queue;
	QueueRow queue;
	PartitionTable partitions;
};

/* The options of the queue, or those that a new one will have. partition_id is 0 if there is no such partition. */
KnownName
resolve(Catalog *catalog, const BufferedPartition *names)
{
	KnownName known = {};
	PartitionRow row;

	if (known_name_find(names, &known))
		return known;
	if (!catalog->open)
	{
		catalog->queue.options = {};
		catalog->has_queue = queue_find(&names->queue->tenant, names->queue->name, &catalog->queue);
		partition_table_open(&catalog->partitions, AccessShareLock);
		catalog->open = true;
	}
	known.dedup_window = catalog->queue.options.dedup_window;
	known.dedup_error = catalog->queue.options.dedup == OnDuplicate::error;
	if (catalog->has_queue && partition_find(&catalog->partitions, catalog->queue.log_id, names->name, &row))
	{
		known.partition_id = row.partition_id;
		known.log_id = row.log_id;
	}
	return known;
}

void
find_owners(DedupTable *dedup, KeyPartition *partition, std::span<SoughtKey> keys)
{
	KeyCoverage coverage;

	if (runs_find(dedup, partition, keys, true, &coverage) == RunSearch::behind)
	{
		DedupTable dirty;

		dedup_open(&dirty, DedupUse::inspect);
		(void) runs_summarize(&dirty, partition);
		dedup_unlock(partition);
		dedup_close(&dirty);
		(void) runs_find(dedup, partition, keys, false, &coverage);
	}
	if (coverage.has_rows)
		(void) dedup_find(dedup, partition, keys, coverage.now);
}

/* keys are those of one partition; their numbers are positions in lookups. */
void
look_up_partition(DedupTable *dedup, Catalog *catalog, std::span<SoughtKey> keys, std::span<KeyLookup> lookups)
{
	const BufferedPartition *names = lookups[keys[0].number].partition;
	const KnownName known = resolve(catalog, names);
	KeyPartition partition = {known.partition_id, known.log_id, known.dedup_window,
							  names->queue->name, names->name,	NoLock};

	if (partition.id != 0 && partition.window > 0)
		find_owners(dedup, &partition, keys);
	else if (partition.id != 0) /* only keys with windows of their own count, and no run has those */
		(void) dedup_find(dedup, &partition, keys, GetCurrentTimestamp());
	for (const SoughtKey &key : keys)
	{
		KeyLookup *lookup = &lookups[key.number];

		lookup->applies = partition.window > 0 || lookup->key.window_ms > 0;
		lookup->is_error = known.dedup_error;
		lookup->taken = key.taken;
		lookup->owner = key.owner;
	}
}

} // namespace

void
dedup_look_up(std::span<KeyLookup> lookups)
{
	Catalog catalog;
	DedupTable dedup;
	SoughtKey *keys;

	if (std::ranges::none_of(lookups, &KeyLookup::partition))
		return;
	catalog.open = false;
	keys = (SoughtKey *) palloc(sizeof(SoughtKey) * Min(lookups.size(), max_at_once));
	/* see a window that was changed, or a queue that was purged, since this transaction's last push */
	AcceptInvalidationMessages();
	dedup_open(&dedup, DedupUse::read);
	for (Size next = 0; next < lookups.size();)
	{
		SoughtKey *end = keys;

		for (; next < lookups.size() && end < keys + max_at_once; next++)
			if (lookups[next].partition != nullptr)
				*end++ = {{lookups[next].key.hash, {}}, next, (int) lookups[next].partition->number};
		if (!std::ranges::is_sorted(keys, end, {}, &SoughtKey::group))
			std::ranges::sort(keys, end, {}, &SoughtKey::group);
		for (SoughtKey *first = keys, *after; first != end; first = after)
		{
			after = std::find_if(first, end, [&](const SoughtKey &key) { return key.group != first->group; });
			look_up_partition(&dedup, &catalog, {first, after}, lookups);
		}
	}
	dedup_close(&dedup);
	if (catalog.open)
		partition_table_close(&catalog.partitions);
	pfree(keys);
}

} // namespace queen
