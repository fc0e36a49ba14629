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
#include "server/pg.h"
#include "server/xact.h"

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

/* The microseconds within which to read again, after a read that advanced the position by this much. */
int64 push_feed_read_interval(uint64 advanced);

/*
 * A counter for all databases, which increases after each commit that has written a cursor. Read it before taking a
 * snapshot: any change that the snapshot misses will increase it later.
 */
uint64 cursor_changes();

/* This transaction writes a cursor. Never raises. */
void cursor_change_note();

extern const TransactionParticipant cursor_changes_participant;

} // namespace queen

#endif
