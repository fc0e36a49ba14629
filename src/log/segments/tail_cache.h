/*
 * tail_cache.h: where partitions end and what they are called, in shared memory. That saves a push the searches for
 * the partition's row and for its newest segment, and a pop those for the name and for further segments.
 *
 * queen.partition_cache_size fixes the size, so entries may be evicted; without preload there are none. A cached tail
 * is used, advanced and forgotten under its tail lock, and a missing one is added by the partition's owner. That
 * ensures that it is never below the newest segment or log_start. A name counts only while its tail is cached, which
 * proves that the partition has not been deleted. Unless noted, nothing here raises, allocates or waits.
 */
#ifndef QUEEN_LOG_SEGMENTS_TAIL_CACHE_H
#define QUEEN_LOG_SEGMENTS_TAIL_CACHE_H

#include "log/segments/partition_lock.h"
#include "log/segments/tail_lock.h"
#include "server/calls/errors.h"

namespace queen
{

inline constexpr int64 no_tail = -1;

/* Where the next segment goes. */
struct Tail
{
	int64 base;
	TimestampTz created_at; /* of the segment before it, or the newest that was deleted */
};

struct TailCache
{
	/* Called once by _PG_init. */
	static void init(const char *name);
	static bool exists();

	/* Were more partitions pushed to in the last five minutes than fit? */
	static bool is_crowded();

	/* SQL is about to write the tables: forget all of this database, and grant no permit until it ends. May raise. */
	static void forget();
};

/* install_id is own_install_id(). */
bool tail_find(Oid install_id, int64 partition_id, Tail *tail);
void tail_put(Oid install_id, int64 partition_id, const Tail *tail);
void tail_forget(Oid install_id, int64 partition_id);

/*
 * The next offset, or no_tail. It may be too high after a rollback. Needs no tail lock: an append that has yet to advance
 * the tail has yet to tell the hot-list, too, like one that begins after this call.
 */
int64 tail_peek(Oid install_id, int64 partition_id);

/* Set the tail, which may be no_tail, of a partition that this transaction creates. No other can append to it. */
void tail_put_new(Oid install_id, int64 partition_id, Tail tail);

/* Take this before reading the rows whose names are to be cached. */
struct NamingPermit
{
	bool granted;
	uint32 epoch;
};

/* May raise for memory. */
NamingPermit tail_naming_permit();

/* Cache the name of a committed partition. */
void tail_put_name(NamingPermit permit, Oid install_id, int64 log_id, Name name, int64 partition_id);

/* Like tail_put, for a partition that has been named. Does nothing if SQL has written the tables since the permit. */
void tail_put_loaded(NamingPermit permit, Oid install_id, int64 partition_id, const Tail *tail);

enum class TailRoom
{
	none, /* caching the partition would evict the tail of another */
	free, /* its tail is not cached */
	cached,
};

/* Only a hint, since it needs no tail lock. */
TailRoom tail_room(Oid install_id, int64 partition_id);

/* The id of the partition with this name, or 0. */
int64 tail_find_name(Oid install_id, int64 log_id, Name name);

/* A copy of the partition's name, or null. May raise for memory. */
const char *tail_name_of(Oid install_id, int64 log_id, int64 partition_id);

} // namespace queen

#endif
