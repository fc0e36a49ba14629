/*
 * push_feed.cpp: which partitions have been pushed to. See push_feed.h.
 *
 * Raises only at server start and in the test function. Locks: one LWLock, held for at most max_per_lock appends or
 * feed_max_scanned reads. Laid out in the postmaster; runs in backends.
 */
#include "log/catalog/push_feed.h"

#include "server/memory/shared_memory.h"
#include "server/tables/relations.h"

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
	pg_atomic_uint64 cursor_seeks;
	int64 epoch;
	/* the time of the epoch's first change: a standby may have replayed segments until then */
	TimestampTz began;
};

/* 2 MB. Reading once a second keeps up with 65,536 changes a second. */
constexpr uint32 capacity = 65536;
constexpr uint32 max_per_lock = 256;
constexpr int64 min_read_interval = 50 * 1000;
constexpr int64 max_read_interval = 10 * USECS_PER_SEC;

constinit PushFeedHeader *head = nullptr;
constinit bool cursor_written = false; /* by this transaction */
constinit bool cursor_sought = false;
constinit bool unlisted_written = false;

core::Feed *
feed_of(PushFeedHeader *h)
{
	return (core::Feed *) ((char *) h + MAXALIGN(sizeof(PushFeedHeader)));
}

void
lay_out_feed(void *memory)
{
	PushFeedHeader *h = (PushFeedHeader *) CACHELINEALIGN(memory);

	LWLockInitialize(&h->lock.lock, LWLockNewTrancheId("queen_changes"));
	pg_atomic_init_u64(&h->cursor_changes, 0);
	pg_atomic_init_u64(&h->cursor_seeks, 0);
	h->epoch = GetCurrentTimestamp();
	h->began = DT_NOEND;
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
	if (cursor_sought && committed && head != nullptr)
		(void) pg_atomic_fetch_add_u64(&head->cursor_seeks, 1);
	if (cursor_written && committed && head != nullptr)
		(void) pg_atomic_fetch_add_u64(&head->cursor_changes, 1);
	cursor_written = cursor_sought = false;
	/* also unless it has committed, since it may have been prepared */
	if (unlisted_written && head != nullptr)
	{
		LWLockAcquire(&head->lock.lock, LW_EXCLUSIVE);
		head->epoch++;
		head->began = DT_NOEND;
		LWLockRelease(&head->lock.lock);
	}
	unlisted_written = false;
}

/* Neither replay nor the apply worker of a subscription lists what it writes. */
bool
lists_all_commits()
{
	CatCList *subscribed;
	bool result;

	if (head == nullptr || RecoveryInProgress())
		return false;
	subscribed = SearchSysCacheList1(SUBSCRIPTIONRELMAP, ObjectIdGetDatum(own_install_id()));
	result = subscribed->n_members == 0;
	ReleaseSysCacheList(subscribed);
	return result;
}

/* What a reader of one queue has not learnt. */
struct Unknown
{
	int64 epoch;
	bool is_any;	   /* changes were lost, or did not name their partitions */
	TimestampTz until; /* all later segments belong to the changes that it has read */
};

/* Add the partitions of a queue's pushes from a position on, or from the oldest that is left. */
Unknown
read_queue(std::uint64_t position, int64 queue_id, LocalArray<int64> *partition_ids)
{
	const Oid install_id = own_install_id();
	const core::Feed *feed = feed_of(head);
	const uint64 end = push_feed_end();
	Unknown unknown = {0, position > end, DT_NOBEGIN};
	core::Change changes[max_per_lock];
	bool is_first = true;

	do
	{
		core::FeedRead read;
		uint64 oldest;

		LWLockAcquire(&head->lock.lock, LW_SHARED);
		oldest = push_feed_end() - Min(push_feed_end(), capacity);
		unknown.is_any |= position < oldest;
		if (is_first || position < oldest)
			unknown.until = Max(unknown.until, core::feed_newest_before(*feed, Min(position, end)));
		is_first = false;
		position = Max(position, oldest);
		read = core::feed_read(*feed, MyDatabaseId, install_id, position, changes);
		unknown.epoch = head->epoch;
		unknown.until = Max(unknown.until, head->began);
		LWLockRelease(&head->lock.lock);
		for (const core::Change &change : std::span(changes, read.count))
			if (change.queue_id == queue_id && change.partition_id != 0)
				partition_ids->append(change.partition_id);
			else if (change.queue_id == queue_id)
				unknown = {unknown.epoch, true, Max(unknown.until, change.newest)};
	} while (position < end);
	return unknown;
}

} // namespace

const TransactionParticipant cursor_changes_participant = {.ended = ended};

void
push_feed_init()
{
	static constinit SharedPart part = {"queen changes", 0, lay_out_feed, attach, nullptr, nullptr};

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
		if (head->began == DT_NOEND)
			head->began = GetCurrentTimestamp();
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
	std::uint64_t next = *position;

	if (next != push_feed_end())
	{
		LWLockAcquire(&head->lock.lock, LW_SHARED);
		read = core::feed_read(*feed_of(head), MyDatabaseId, install_id, next, {out, room});
		LWLockRelease(&head->lock.lock);
	}
	*position = next;
	*count = read.count;
	return !read.overrun;
}

int64
push_feed_read_interval(uint64 advanced, int64 elapsed)
{
	/* aim at a quarter of the feed between two reads; a quiet moment says little about the rate */
	const int64 interval = (int64) ((uint64) Min(elapsed, max_read_interval) * (capacity / 4) / Max(advanced, 256));

	return Max(Min(interval, max_read_interval), min_read_interval);
}

FeedMark
push_feed_mark()
{
	FeedMark mark = {};

	if (lists_all_commits())
	{
		LWLockAcquire(&head->lock.lock, LW_SHARED);
		mark = {head->epoch, (int64) push_feed_end()};
		LWLockRelease(&head->lock.lock);
	}
	return mark;
}

bool
push_feed_since(FeedMark mark, int64 queue_id, LocalArray<int64> *partition_ids)
{
	if (!lists_all_commits())
		return false;

	const Unknown unknown = read_queue((uint64) mark.position, queue_id, partition_ids);

	return unknown.epoch == mark.epoch && !unknown.is_any;
}

bool
push_feed_recent(int64 queue_id, TimestampTz before, TimestampTz *complete_after, LocalArray<int64> *partition_ids)
{
	if (!lists_all_commits())
		return false;
	for (uint64 count = 64; count <= capacity; count *= 4)
	{
		const uint64 end = push_feed_end();

		partition_ids->count = 0;
		*complete_after = read_queue(end - Min(end, count), queue_id, partition_ids).until;
		if (*complete_after < before)
			return true;
	}
	return false;
}

void
push_feed_note_unlisted()
{
	unlisted_written = true;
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

uint64
cursor_seeks()
{
	return pg_atomic_read_u64(&head->cursor_seeks);
}

void
cursor_seek_note()
{
	cursor_written = cursor_sought = true;
}

} // namespace queen
