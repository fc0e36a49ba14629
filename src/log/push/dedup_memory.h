/*
 * dedup_memory.h: the summaries of runs (core/key_summary.h), in queen.dedup_size of shared memory.
 *
 * A summary may be freed at any time, since it can be built again from the runs. It is created and extended only under
 * the exclusive lock of its partition's keys. Without preload there is no memory, and nothing has room.
 */
#ifndef QUEEN_LOG_PUSH_DEDUP_MEMORY_H
#define QUEEN_LOG_PUSH_DEDUP_MEMORY_H

#include "log/push/dedup.h"
#include "server/memory/containers.h"
#include "server/memory/shared_memory.h"

namespace queen
{

extern const SharedPart key_memory_shared_part;

/* What the memory knows about a partition's keys within the window. */
struct KeyCoverage
{
	TimestampTz now; /* the end of that window */
	bool summarized;
	bool complete;	 /* there is no run that the summary does not know … */
	uint64 next_run; /* … or else those from this number on */
	bool has_room;	 /* for more of those */
	bool has_rows;	 /* there may be keys in rows of their own */
};

struct RunCandidate
{
	uint64 run;
	SoughtKey *key;
};

/* Append the known runs that may have these keys. Raises for memory only. */
KeyCoverage key_memory_find(const KeyPartition *partition, std::span<SoughtKey> keys = {},
							LocalArray<RunCandidate> *candidates = nullptr);

/* Should a flush write this many keys as runs? A hint. */
bool key_memory_wants(const KeyPartition *partition, Size count);

/* The partition has no summary for its window: create an empty one. These three return false if there is no room. */
bool key_memory_begin(const KeyPartition *partition, bool has_rows);

/* Add a stored run. They come in the order of their numbers, and the last one may come again. */
bool key_memory_learn(const KeyPartition *partition, uint64 number, const core::RunView &run, TimestampTz pushed_at);

/* Add a new run to a complete summary, before its row is written. */
bool key_memory_append(const KeyPartition *partition, const core::RunView &run, TimestampTz now, uint64 *number);

/* All runs below this number have been added; complete: there are no others. */
void key_memory_advance(const KeyPartition *partition, uint64 next_run, bool complete);

/* Call under the lock of the keys: before writing rows of one key, or after has_rows_beside_runs has found none. */
void key_memory_note_rows(int64 partition_id, bool has_rows);

/* The partition still has keys, and this is its window now. */
void key_memory_note_window(int64 partition_id, int64 window);

/* Free what has expired, in all databases. */
void key_memory_sweep();

/* Free a partition's summary, or all of this database. */
void key_memory_forget(int64 partition_id);
void key_memory_forget_all();

/* For the whole server. */
struct KeyMemoryState
{
	int64 bytes;
	int64 used_bytes;
	int64 partitions;
	TimestampTz full_at; /* when keys last found no room; 0: not in the last five minutes */
};
KeyMemoryState key_memory_state();

} // namespace queen

#endif
