/*
 * dedup_lookup.cpp: checking dedup_keys at the push. See dedup_lookup.h.
 *
 * Raises. Locks only tables. Runs in backends.
 */
#include "log/push/dedup_lookup.h"

namespace queen
{

void
dedup_look_up(std::span<KeyLookup> lookups)
{
	const BufferedPartition *open = nullptr;
	DedupReader reader;

	for (KeyLookup &lookup : lookups)
	{
		if (lookup.partition == nullptr)
			continue;
		if (lookup.partition != open)
		{
			if (open != nullptr)
				dedup_reader_close(&reader);
			open = lookup.partition;
			dedup_reader_open(&reader, &open->queue->tenant, open->queue->name, open->name);
		}
		lookup.applies = reader.window > 0;
		lookup.is_error = reader.is_error;
		lookup.taken = lookup.applies && dedup_find(&reader, &lookup.hash, &lookup.owner);
	}
	if (open != nullptr)
		dedup_reader_close(&reader);
}

} // namespace queen
