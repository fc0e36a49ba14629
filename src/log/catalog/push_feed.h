/*
 * push_feed.h: which partitions have been pushed to, for processes that cache something about each partition.
 *
 * In shared memory of a fixed size: it needs preload, and is empty after a crash. A reader keeps its own position, and
 * takes its snapshot after reading, so that it sees the pushes. The exception is a prepared transaction: its pushes are
 * listed when it is prepared, and nothing reports its commit. A reader that finds a running transaction in a partition
 * must check again later.
 */
#ifndef QUEEN_LOG_CATALOG_PUSH_FEED_H
#define QUEEN_LOG_CATALOG_PUSH_FEED_H

#include "core/feed.h"
#include "server/memory/containers.h"
#include "server/pg.h"
#include "server/transactions/xact.h"

namespace queen
{

/* Called once by _PG_init. */
void push_feed_init();

/* Does the feed exist? If not, do not call the functions that read or write it. */
bool push_feed_exists();

/* Called after a transaction has ended. Never raises or allocates, and holds the lock for a bounded time. */
void push_feed_append(const core::Change *changes, uint32 count);

/* A reader's first position. Take it before reading all partitions. */
uint64 push_feed_end();

/*
 * Read up to `room` changes of this database's tables (own_install_id()), and advance the position. More may follow until
 * it equals push_feed_end(). Returns false if changes were lost: the position is then at the end, and the caller must
 * read all partitions.
 */
bool push_feed_read(Oid install_id, uint64 *position, core::Change *out, uint32 room, uint32 *count);

/* The microseconds within which to read again, after a read that advanced the position by this much in that time. */
int64 push_feed_read_interval(uint64 advanced, int64 elapsed);

/* The following three are for a single call that looks at one queue. They raise, and need no feed. */
struct FeedMark
{
	int64 epoch; /* changes when segments appear that the feed does not list; 0: it lists none */
	int64 position;
};

FeedMark push_feed_mark();

/* Add the partitions of a queue's pushes that have been listed since a mark. Returns false if some are not known. */
bool push_feed_since(FeedMark mark, int64 queue_id, LocalArray<int64> *partition_ids);

/*
 * Find a time before `before` after which the feed lists every push, reading little more than that takes, and the
 * partitions of a queue's pushes since then. Returns false if there is no such time.
 */
bool push_feed_recent(int64 queue_id, TimestampTz before, TimestampTz *complete_after,
					  LocalArray<int64> *partition_ids);

/* This transaction writes segments by SQL. Never raises. */
void push_feed_note_unlisted();

/*
 * A counter for all databases, which increases after each commit that has written a cursor. Read it before taking a
 * snapshot: any change that the snapshot misses will increase it later.
 */
uint64 cursor_changes();

/* This transaction writes a cursor. Never raises. */
void cursor_change_note();

/* The same two, for changes that may put a cursor back. */
uint64 cursor_seeks();
void cursor_seek_note();

extern const TransactionParticipant cursor_changes_participant;

} // namespace queen

#endif
