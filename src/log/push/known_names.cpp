/*
 * known_names.cpp: a backend's cache of partition ids by name. See known_names.h.
 *
 * Raises for memory only. Locks: spinlocks of the tail cache. Runs in backends.
 */
#include "log/push/known_names.h"

#include "log/segments/tail_cache.h"
#include "server/tables/relations.h"

namespace queen
{

namespace
{

/* The names follow: the queue's, then the partition's. */
struct KnownNameEntry
{
	uint32 hash;
	Oid install_id;
	pg_uuid_t tenant;
	int queue_size;
	int name_size;
	KnownName known;
};

/* Names whose hashes have the same low bits share a set. */
constexpr uint32 sets = 2048;
constexpr uint32 ways = 4;

constinit KnownNameEntry *entries[sets][ways] = {};
constinit MemoryContext names_context = nullptr;
constinit uint64 generation_of_entries = 0;

KnownNameEntry **
set_of(const BufferedPartition *names)
{
	return entries[names->hash % sets];
}

bool
is_entry(const KnownNameEntry *entry, const BufferedPartition *names)
{
	const BufferedQueue *queue = names->queue;
	const char *text = (const char *) (entry + 1);

	return entry->hash == names->hash && entry->install_id == queue->install_id &&
		   entry->queue_size == queue->name.size && entry->name_size == names->name.size &&
		   memcmp(&entry->tenant, &queue->tenant, UUID_LEN) == 0 &&
		   memcmp(text, queue->name.data, (Size) queue->name.size) == 0 &&
		   memcmp(text + queue->name.size, names->name.data, (Size) names->name.size) == 0;
}

/* Invalidations are rare, so each one empties the whole cache. */
void
refresh()
{
	if (generation_of_entries == names_generation())
		return;
	if (names_context == nullptr)
		names_context = AllocSetContextCreate(TopMemoryContext, "queen known names", ALLOCSET_DEFAULT_SIZES);
	memset(entries, 0, sizeof(entries));
	MemoryContextReset(names_context);
	generation_of_entries = names_generation();
}

/* A queue is cached under the empty name, which no partition has. */
BufferedPartition
names_of_queue(BufferedQueue *queue)
{
	const uint32 hash = hash_combine(hash_bytes(queue->tenant.data, UUID_LEN),
									 hash_bytes((const unsigned char *) queue->name.data, queue->name.size));

	return {queue, {"", 0}, hash};
}

bool
find_entry(const BufferedPartition *names, KnownName *known)
{
	KnownNameEntry *const *set = set_of(names);

	refresh();
	for (uint32 i = 0; i < ways; i++)
		if (set[i] != nullptr && is_entry(set[i], names))
		{
			*known = set[i]->known;
			return true;
		}
	return false;
}

} // namespace

bool
known_name_find(const BufferedPartition *names, KnownName *known)
{
	if (find_entry(names, known))
		return true;
	if (!TailCache::exists() || !known_queue_find(names->queue, known))
		return false;
	known->partition_id = tail_find_name(names->queue->install_id, known->log_id, names->name);
	/* evict nothing: a session with more partitions than fit here would gain nothing by it */
	if (known->partition_id != 0 && set_of(names)[ways - 1] == nullptr)
		known_name_put(names, known, generation_of_entries);
	return known->partition_id != 0;
}

bool
known_queue_find(BufferedQueue *queue, KnownName *known)
{
	const BufferedPartition names = names_of_queue(queue);

	return find_entry(&names, known);
}

void
known_queue_put(BufferedQueue *queue, const KnownName *known, uint64 generation)
{
	const BufferedPartition names = names_of_queue(queue);

	Assert(known->partition_id == 0);
	known_name_put(&names, known, generation);
}

void
known_name_put(const BufferedPartition *names, const KnownName *known, uint64 generation)
{
	static constinit uint32 victim = 0;
	const BufferedQueue *queue = names->queue;
	const Size size = (Size) queue->name.size + (Size) names->name.size;
	KnownNameEntry **set = set_of(names);
	KnownNameEntry *made;
	char *text;
	uint32 way = 0;

	refresh();
	Assert(generation <= generation_of_entries);
	/* rows read before an invalidation may be stale */
	if (generation != generation_of_entries)
		return;
	while (way < ways && set[way] != nullptr && !is_entry(set[way], names))
		way++;
	if (way == ways)
		way = victim++ % ways;
	made = (KnownNameEntry *) MemoryContextAlloc(names_context, sizeof(KnownNameEntry) + size);
	*made = {names->hash, queue->install_id, queue->tenant, queue->name.size, names->name.size, *known};
	text = (char *) (made + 1);
	memcpy(text, queue->name.data, (Size) queue->name.size);
	memcpy(text + queue->name.size, names->name.data, (Size) names->name.size);
	if (set[way] != nullptr)
		pfree(set[way]);
	set[way] = made;
}

} // namespace queen
