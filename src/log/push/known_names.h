/*
 * known_names.h: a backend's cache of partition ids by name.
 *
 * Entries are hints, valid as of the last invalidation that this backend has processed; README.md has the rules. The
 * size is fixed, so a new name may evict another. Behind it is the larger cache that all backends share, tail_cache.h.
 */
#ifndef QUEEN_LOG_PUSH_KNOWN_NAMES_H
#define QUEEN_LOG_PUSH_KNOWN_NAMES_H

#include "log/push/push_buffer.h"
#include "server/pg.h"

namespace queen
{

struct KnownName
{
	int64 partition_id;
	int64 queue_id;
	int64 log_id;

	/* the queue's options that a push or a flush needs */
	int compression; /* zstd level, 0 stores */
	int64 dedup_window;
	bool dedup_error;
	bool record_producer;
	bool encrypted;
	uint64 channel; /* to be notified, 0: none */
};

/* Returns false if the partition is not cached. Raises for memory only. */
bool known_name_find(const BufferedPartition *names, KnownName *known);

/* The same for what all partitions of a queue have in common; partition_id is 0. */
bool known_queue_find(BufferedQueue *queue, KnownName *known);

/* Cache values from committed rows. generation is names_generation() before the read. Raises for memory only. */
void known_name_put(const BufferedPartition *names, const KnownName *known, uint64 generation);
void known_queue_put(BufferedQueue *queue, const KnownName *known, uint64 generation);

} // namespace queen

#endif
