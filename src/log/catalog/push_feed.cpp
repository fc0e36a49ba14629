/*
 * push_feed.cpp: which partitions have been pushed to. See push_feed.h.
 *
 * Raises only at server start and in the test function. Locks: one LWLock, held for at most max_per_lock appends or
 * feed_max_scanned reads. Laid out in the postmaster; runs in backends.
 */
#include "log/catalog/push_feed.h"

#include "server/relations.h"
#include "server/shared_memory.h"

namespace queen
{

namespace
{

/* The feed follows it in memory. */
struct PushFeedHeader
{
	LWLockPadded lock;
	/* in its own cache line, because every commit that writes a cursor increments it */
	union
	{
		pg_atomic_uint64 cursor_changes;
		char line[PG_CACHE_LINE_SIZE];
	};
};

/* 1.6 MB. Reading once a second keeps up with 65,536 changes a second. */
constexpr uint32 capacity = 65536;
constexpr uint32 max_per_lock = 256;
constexpr int64 min_read_interval = 50 * 1000;
constexpr int64 max_read_interval = 10 * USECS_PER_SEC;

constinit PushFeedHeader *head = nullptr;
constinit bool cursor_written = false; /* by this transaction */

core::Feed *
feed_of(PushFeedHeader *h)
{
	return (core::Feed *) ((char *) h + MAXALIGN(sizeof(PushFeedHeader)));
}

void
lay_out(void *memory)
{
	PushFeedHeader *h = (PushFeedHeader *) CACHELINEALIGN(memory);

	LWLockInitialize(&h->lock.lock, LWLockNewTrancheId("queen_changes"));
	pg_atomic_init_u64(&h->cursor_changes, 0);
	(void) core::feed_lay_out(feed_of(h), capacity);
}

void
attach(void *memory)
{
	head = (PushFeedHeader *) CACHELINEALIGN(memory);
}

void
ended(bool committed)
{
	if (cursor_written && committed && head != nullptr)
		(void) pg_atomic_fetch_add_u64(&head->cursor_changes, 1);
	cursor_written = false;
}

} // namespace

const TransactionParticipant cursor_changes_participant = {.ended = ended};

void
push_feed_init()
{
	static constinit SharedPart part = {"queen changes", 0, lay_out, attach, nullptr, nullptr};

	part.size = PG_CACHE_LINE_SIZE + MAXALIGN(sizeof(PushFeedHeader)) + core::feed_size(capacity);
	shared_memory_join(&part);
}

bool
push_feed_exists()
{
	return head != nullptr;
}

void
push_feed_append(const core::Change *changes, uint32 count)
{
	while (count > 0)
	{
		const uint32 batch = Min(count, max_per_lock);

		LWLockAcquire(&head->lock.lock, LW_EXCLUSIVE);
		core::feed_append(*feed_of(head), {changes, batch});
		LWLockRelease(&head->lock.lock);
		changes += batch;
		count -= batch;
	}
}

uint64
push_feed_end()
{
	return core::feed_end(*feed_of(head));
}

bool
push_feed_read(Oid install_id, uint64 *position, core::Change *out, uint32 room, uint32 *count)
{
	core::FeedRead read = {};

	if (*position != push_feed_end())
	{
		LWLockAcquire(&head->lock.lock, LW_SHARED);
		read = core::feed_read(*feed_of(head), MyDatabaseId, install_id, *position, {out, room});
		LWLockRelease(&head->lock.lock);
	}
	*count = read.count;
	return !read.overrun;
}

int64
push_feed_read_interval(uint64 advanced)
{
	/* aim at a quarter of the feed between two reads */
	const int64 interval = (int64) ((uint64) max_read_interval * (capacity / 4) / Max(advanced, 1));

	return Max(Min(interval, max_read_interval), min_read_interval);
}

uint64
cursor_changes()
{
	return pg_atomic_read_u64(&head->cursor_changes);
}

void
cursor_change_note()
{
	cursor_written = true;
}

} // namespace queen
