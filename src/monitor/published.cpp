/*
 * published.cpp: the state of queues in shared memory. See published.h; README.md says how databases share it.
 *
 * Raises for memory only. Locks: two LWLocks. A collector holds `filling` while it writes chunks that are not shown
 * yet, and also `showing` for the swap. Readers share `showing` while they read. Laid out in the postmaster; written
 * by keepers and by queen.collect().
 */
#include "monitor/published.h"

#include "server/clock.h"
#include "server/memory/shared_memory.h"
#include "server/settings.h"

namespace queen
{

namespace
{

constexpr int chunk_rows = published_chunk_rows;

int
chunks_for(int rows)
{
	return (rows + chunk_rows - 1) / chunk_rows;
}

/* Rows in a list of chunks. */
struct Chain
{
	int first;
	int rows;
};

/* Twice as many chunks as may be shown, because a collection is written while the last one is still in use. */
template <typename Row>
struct RowPool
{
	int quota; /* chunks that may be shown, less those in use */
	int first_free;
	int *next; /* of each chunk; all processes map the memory at the same address */
	Row *rows;

	static Size
	size_for(int max_rows)
	{
		return MAXALIGN((sizeof(Row) * chunk_rows + sizeof(int)) * 2 * (Size) chunks_for(max_rows));
	}

	/* Does not touch the rows, so unused ones take no physical memory. */
	void
	lay_out(char *at, int max_rows)
	{
		quota = chunks_for(max_rows);
		rows = (Row *) at;
		next = (int *) (rows + 2 * quota * chunk_rows);
		for (int i = 0; i < 2 * quota; i++)
			next[i] = i + 1;
	}

	/* Store as many rows as will be within the quota once `replaced` is released. */
	Chain
	store(const Row *from, int count, Chain replaced)
	{
		const Chain chain = {first_free, Min(count, (quota + chunks_for(replaced.rows)) * chunk_rows)};

		for (int done = 0; done < chain.rows; done += chunk_rows)
		{
			memcpy(rows + first_free * chunk_rows, from + done, sizeof(Row) * Min(chain.rows - done, chunk_rows));
			first_free = next[first_free];
			quota--;
		}
		return chain;
	}

	void
	list(Chain chain, LocalArray<const Row *> *chunks) const
	{
		chunks->reserve(chunks_for(chain.rows));
		for (int done = 0, chunk = chain.first; done < chain.rows; done += chunk_rows, chunk = next[chunk])
			chunks->append(rows + chunk * chunk_rows);
	}

	void
	release(Chain chain)
	{
		for (int i = 0; i < chunks_for(chain.rows); i++)
		{
			const int chunk = chain.first;

			chain.first = next[chunk];
			next[chunk] = first_free;
			first_free = chunk;
			quota++;
		}
	}
};

/* A free slot is all zero. */
struct PublishedSlot
{
	Oid database;
	Oid install_id;
	Chain queues;
	Chain groups;
	CollectorRecord record;
};

/* The pools' chunks follow it. */
struct PublishedShared
{
	LWLockPadded showing;
	LWLockPadded filling;
	RowPool<QueueState> queues;
	RowPool<GroupState> groups;
	PublishedSlot slots[published_max_databases];
};

constinit PublishedShared *memory = nullptr;
constinit bool is_private = false; /* it is this session's own, and needs no locks */

Size
measure()
{
	return MAXALIGN(sizeof(PublishedShared)) + RowPool<QueueState>::size_for(setting_state_queues) +
		   RowPool<GroupState>::size_for(setting_state_groups);
}

void
lay_out(void *at)
{
	char *chunks = (char *) at + MAXALIGN(sizeof(PublishedShared));

	memory = (PublishedShared *) memset(at, 0, sizeof(PublishedShared));
	memory->queues.lay_out(chunks, setting_state_queues);
	memory->groups.lay_out(chunks + RowPool<QueueState>::size_for(setting_state_queues), setting_state_groups);
	if (!is_private)
	{
		const int tranche = LWLockNewTrancheId("queen_state");

		LWLockInitialize(&memory->showing.lock, tranche);
		LWLockInitialize(&memory->filling.lock, tranche);
	}
}

void
lock(LWLockPadded *padded, LWLockMode mode)
{
	if (!is_private)
		(void) LWLockAcquire(&padded->lock, mode);
}

void
unlock(LWLockPadded *padded)
{
	if (!is_private)
		LWLockRelease(&padded->lock);
}

[[maybe_unused]] bool
is_exclusive(LWLockPadded *padded)
{
	return is_private || LWLockHeldByMeInMode(&padded->lock, LW_EXCLUSIVE);
}

void
lock_both()
{
	Assert(is_private || !LWLockHeldByMe(&memory->showing.lock));
	lock(&memory->filling, LW_EXCLUSIVE);
	lock(&memory->showing, LW_EXCLUSIVE);
}

void
unlock_both()
{
	unlock(&memory->showing);
	unlock(&memory->filling);
}

PublishedSlot *
find(Oid database)
{
	Assert(is_private || LWLockHeldByMe(&memory->showing.lock));
	for (PublishedSlot &slot : memory->slots)
		if (slot.database == database)
			return &slot;
	return nullptr;
}

/* Call use(slot) under `showing`, if this database has a slot. */
template <typename Use>
void
with_own_slot(LWLockMode mode, Use use)
{
	if (memory == nullptr)
		return;
	lock(&memory->showing, mode);
	if (PublishedSlot *slot = find(MyDatabaseId))
		use(slot);
	unlock(&memory->showing);
}

void
release_rows(const PublishedSlot *slot)
{
	Assert(is_exclusive(&memory->filling) && is_exclusive(&memory->showing));
	memory->queues.release(slot->queues);
	memory->groups.release(slot->groups);
	Assert(memory->queues.quota >= 0 && memory->groups.quota >= 0);
}

/* Take both locks, and return this database's slot; null if none is free. */
PublishedSlot *
lock_and_enter(Oid install_id)
{
	PublishedSlot *slot;

	if (memory == nullptr)
	{
		is_private = true;
		lay_out(MemoryContextAllocHuge(TopMemoryContext, measure()));
	}
	lock_both();
	slot = find(MyDatabaseId);
	if (slot == nullptr)
		slot = find(InvalidOid);
	/* it is free, or the extension was recreated */
	if (slot != nullptr && slot->install_id != install_id)
	{
		release_rows(slot);
		*slot = {MyDatabaseId, install_id};
	}
	return slot;
}

void
count_attempt(CollectorRecord *record, const CollectorAttempt &attempt, bool failed)
{
	Assert(is_exclusive(&memory->showing));
	record->attempts++;
	record->attempted = monotonic_now();
	record->failing = failed;
	record->last_attempt = GetCurrentTimestamp();
	record->rest = attempt.rest;
	record->last_took = record->attempted - attempt.began;
	record->longest = Max(record->longest, record->last_took);
	record->total += record->last_took;
}

/* The first index from `low` on that is not before the sought one; `high` if there is none. */
template <typename IsBefore>
int
bisect(int low, int high, IsBefore is_before)
{
	while (low < high)
	{
		const int middle = low + (high - low) / 2;

		if (is_before(middle))
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

void
copy_queue(const PublishedRows &rows, const QueueState &queue, Collection *copy)
{
	QueueState *added = copy->queues.append(queue);

	added->first_group = copy->groups.count;
	for (int i = queue.first_group; i < rows.end_of_groups(queue); i++)
		copy->groups.append(rows.group(i))->queue = copy->queues.count - 1;
}

} // namespace

void
published_init()
{
	static constinit SharedPart part = {"queen state", 0, lay_out, attach_to<memory>, published_forget, measure};

	shared_memory_join(&part);
}

void
publish_collection(const CollectorAttempt &attempt, const Collection *collection, int64 collected)
{
	PublishedSlot *slot = lock_and_enter(attempt.install_id);

	if (slot != nullptr && slot->record.collected <= collected)
	{
		int group_count = collection->groups.count;
		Chain queues;
		Chain groups;

		unlock(&memory->showing);
		queues = memory->queues.store(collection->queues.items, collection->queues.count, slot->queues);
		/* the groups of queues that were left out come last */
		while (group_count > 0 && collection->groups.items[group_count - 1].queue >= queues.rows)
			group_count--;
		groups = memory->groups.store(collection->groups.items, group_count, slot->groups);

		lock(&memory->showing, LW_EXCLUSIVE);
		release_rows(slot);
		slot->queues = queues;
		slot->groups = groups;
		slot->record.collected = collected;
		slot->record.collected_at = collection->now;
		slot->record.queues = queues.rows;
		slot->record.left_out_queues = collection->queues.count - queues.rows;
		slot->record.left_out_groups = collection->groups.count - groups.rows;
	}
	if (slot != nullptr)
		count_attempt(&slot->record, attempt, false);
	unlock_both();
}

void
published_failure(const CollectorAttempt &attempt, const ErrorData *error)
{
	if (PublishedSlot *slot = lock_and_enter(attempt.install_id))
	{
		CollectorRecord *record = &slot->record;
		const char *message = error->message != nullptr ? error->message : "";
		const int size = pg_mbcliplen(message, (int) strlen(message), (int) sizeof(record->last_message) - 2);

		count_attempt(record, attempt, true);
		record->failures++;
		record->last_failure = record->last_attempt;
		record->last_sqlstate = error->sqlerrcode;
		strlcpy(record->last_message, message, (Size) size + 1);
	}
	unlock_both();
}

const QueueState *
PublishedRows::find(int64 queue_id) const
{
	const int at = bisect(0, queue_count, [&](int i) { return queue(i).queue_id < queue_id; });

	return at < queue_count && queue(at).queue_id == queue_id ? &queue(at) : nullptr;
}

const GroupState *
PublishedRows::find(const QueueState &of, int64 group_id) const
{
	const int at = bisect(of.first_group, end_of_groups(of), [&](int i) { return group(i).group_id < group_id; });

	return at < end_of_groups(of) && group(at).group_id == group_id ? &group(at) : nullptr;
}

PublishedRows
published_open(Oid install_id)
{
	PublishedRows rows = {};

	if (memory == nullptr)
		return rows;
	lock(&memory->showing, LW_SHARED);

	const PublishedSlot *slot = find(MyDatabaseId);

	if (slot == nullptr || slot->install_id != install_id)
		return rows;
	rows = {slot->record.collected_at, slot->queues.rows, slot->groups.rows};
	/* allocates under the lock: if that fails, nothing has changed and the abort releases the lock */
	memory->queues.list(slot->queues, &rows.queue_chunks);
	memory->groups.list(slot->groups, &rows.group_chunks);
	return rows;
}

void
published_close(PublishedRows *rows)
{
	if (memory != nullptr)
		unlock(&memory->showing);
	if (rows->queue_chunks.items != nullptr)
	{
		pfree(rows->queue_chunks.items);
		pfree(rows->group_chunks.items);
	}
	*rows = {};
}

Collection
published_collection(Oid install_id, int64 queue_id)
{
	PublishedRows rows = published_open(install_id);
	Collection copy = {rows.now};

	if (queue_id == 0)
	{
		copy.queues.reserve(rows.queue_count);
		copy.groups.reserve(rows.group_count);
		for (int i = 0; i < rows.queue_count; i++)
			copy_queue(rows, rows.queue(i), &copy);
	}
	else if (const QueueState *queue = rows.find(queue_id))
		copy_queue(rows, *queue, &copy);
	published_close(&rows);
	return copy;
}

bool
published_queue(const QueueRow *queue, QueueState *state, TimestampTz *collected_at)
{
	PublishedRows rows = published_open(own_install_id());
	const QueueState *found = rows.find(queue->queue_id);
	const bool is_current = found != nullptr && found->log_id == queue->log_id;

	*state = is_current ? *found : QueueState{};
	*collected_at = rows.now;
	published_close(&rows);
	return is_current;
}

bool
published_record(Oid install_id, CollectorRecord *record)
{
	*record = {};
	with_own_slot(LW_SHARED, [&](const PublishedSlot *slot) {
		if (slot->install_id == install_id)
			*record = slot->record;
	});
	return record->attempted != 0;
}

bool
published_has_slot()
{
	bool found;

	if (memory == nullptr)
		return true;
	lock(&memory->showing, LW_SHARED);
	found = find(MyDatabaseId) != nullptr || find(InvalidOid) != nullptr;
	unlock(&memory->showing);
	return found;
}

void
published_reset_counts()
{
	with_own_slot(LW_EXCLUSIVE, [](PublishedSlot *slot) {
		slot->record.attempts = slot->record.failures = 0;
		slot->record.longest = slot->record.total = 0;
		slot->record.stats_reset = GetCurrentTimestamp();
	});
}

void
published_forget(Oid database)
{
	if (memory == nullptr)
		return;
	lock_both();
	if (PublishedSlot *slot = find(database))
	{
		release_rows(slot);
		*slot = {};
	}
	unlock_both();
}

} // namespace queen
