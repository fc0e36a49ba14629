/*
 * published.cpp: the state of queues in shared memory. See published.h; README.md says how databases share it.
 *
 * Raises for memory only. Locks: one LWLock, exclusive while a collection is copied in. Laid out in the postmaster;
 * written by keepers and by queen.collect().
 */
#include "monitor/published.h"

#include "server/calls/clipping.h"
#include "server/clock.h"
#include "server/processes/agenda.h"
#include "server/settings.h"
#include "server/sizes.h"

namespace queen
{

namespace
{

/* The rows of one database. Those of all databases lie side by side, without gaps. */
struct RowRange
{
	int first;
	int count;
};

/* A free slot is all zero. */
struct PublishedSlot
{
	Oid database;
	Oid install_id;
	RowRange queues;
	RowRange groups;
	CollectorRecord record;
};

/* The reserved slots and rows follow it. */
struct PublishedShared
{
	LWLockPadded lock;
	ArrayExtents slots;
	ArrayExtents queues;
	ArrayExtents groups;
	int slot_count; /* including those that were freed */
	int queue_count;
	int group_count;
};

constexpr int reserved_slots = 64;

constinit PublishedShared *published_memory = nullptr;
constinit bool is_private = false; /* it is this session's own, and needs no lock */
constinit GrowingArray<PublishedSlot> slots = {};
constinit GrowingArray<QueueState> queue_rows = {};
constinit GrowingArray<GroupState> group_rows = {};

/* The settings count in steps of 64. */
int
rows_for(int setting)
{
	return (int) TYPEALIGN(64, setting);
}

Size
measure_published()
{
	return sizeof(PublishedShared) + sizeof(PublishedSlot) * reserved_slots +
		   sizeof(QueueState) * (Size) rows_for(size_reserved(&setting_state_queues)) +
		   sizeof(GroupState) * (Size) rows_for(size_reserved(&setting_state_groups));
}

/* Does not touch the rows, so unused ones take no physical memory. */
void
lay_out_published(void *at)
{
	auto *shared = (PublishedShared *) memset(at, 0, sizeof(PublishedShared));
	char *next = shared->slots.lay_out((char *) (shared + 1), sizeof(PublishedSlot), reserved_slots, PG_INT32_MAX);

	next = shared->queues.lay_out(next, sizeof(QueueState), rows_for(size_reserved(&setting_state_queues)),
								  rows_for(setting_state_queues));
	(void) shared->groups.lay_out(next, sizeof(GroupState), rows_for(size_reserved(&setting_state_groups)),
								  rows_for(setting_state_groups));
	if (!is_private)
		LWLockInitialize(&shared->lock.lock, LWLockNewTrancheId("queen_state"));
}

void
attach(void *at)
{
	published_memory = (PublishedShared *) at;
	slots.attach(&published_memory->slots);
	queue_rows.attach(&published_memory->queues);
	group_rows.attach(&published_memory->groups);
}

void
unlock()
{
	if (!is_private)
		LWLockRelease(&published_memory->lock.lock);
}

/* Afterwards, all slots and rows in use are mapped. */
void
lock(LWLockMode mode)
{
	while (!is_private)
	{
		(void) LWLockAcquire(&published_memory->lock.lock, mode);
		if (!slots.is_behind() && !queue_rows.is_behind() && !group_rows.is_behind())
			return;
		unlock();
		slots.catch_up();
		queue_rows.catch_up();
		group_rows.catch_up();
	}
}

/* A process mostly asks for its own database, so the search begins where the last one ended. */
PublishedSlot *
find(Oid database)
{
	static constinit int at = 0;

	Assert(is_private || LWLockHeldByMe(&published_memory->lock.lock));
	for (int left = published_memory->slot_count; left > 0; left--, at = (at + 1) % published_memory->slot_count)
		if (slots[at].database == database)
			return &slots[at];
	return nullptr;
}

/* Call use(slot) under the lock, if the database has a slot. */
template <typename Use>
void
with_slot(Oid database, LWLockMode mode, Use use)
{
	if (published_memory == nullptr)
		return;
	lock(mode);
	if (PublishedSlot *slot = find(database))
		use(slot);
	unlock();
}

/*
 * Replace a database's rows with as many as fit. If their number changes they move to the end, so that the databases
 * that do not change come to rest at the front.
 */
template <typename Row>
void
replace_rows(const GrowingArray<Row> &rows, int *used, PublishedSlot *slot, RowRange PublishedSlot::*member,
			 const Row *from = nullptr, int count = 0)
{
	const RowRange old = slot->*member;

	Assert(is_private || LWLockHeldByMeInMode(&published_memory->lock.lock, LW_EXCLUSIVE));
	count = Min(count, rows.capacity - *used + old.count);
	if (count != old.count)
	{
		*used -= old.count;
		for (int i = old.first; old.count > 0 && i < *used; i++)
			rows[i] = rows[i + old.count];
		for (int i = 0; i < published_memory->slot_count; i++)
			if ((slots[i].*member).first > old.first)
				(slots[i].*member).first -= old.count;
		slot->*member = {*used, count};
		*used += count;
	}
	for (int i = 0; i < count; i++)
		rows[(slot->*member).first + i] = from[i];
}

void
free_slot(PublishedSlot *slot)
{
	replace_rows(queue_rows, &published_memory->queue_count, slot, &PublishedSlot::queues);
	replace_rows(group_rows, &published_memory->group_count, slot, &PublishedSlot::groups);
	*slot = {};
}

/* Take the lock, and return this database's slot; null if none is free. */
PublishedSlot *
lock_and_enter(Oid install_id)
{
	PublishedSlot *slot;

	if (published_memory == nullptr)
	{
		void *own = MemoryContextAllocHuge(TopMemoryContext, measure_published());

		is_private = true;
		lay_out_published(own);
		attach(own);
	}
	lock(LW_EXCLUSIVE);
	slot = find(MyDatabaseId);
	if (slot == nullptr)
		slot = find(InvalidOid);
	if (slot == nullptr && published_memory->slot_count < slots.capacity)
		*(slot = &slots[published_memory->slot_count++]) = {};
	/* it is free, or the extension was recreated */
	if (slot != nullptr && slot->install_id != install_id)
	{
		free_slot(slot);
		*slot = {MyDatabaseId, install_id};
	}
	return slot;
}

/* The same, with room for a collection as far as the settings and the system allow. */
PublishedSlot *
lock_with_room(Oid install_id, const Collection *collection)
{
	ArrayMapping *growable[] = {&slots, &queue_rows, &group_rows};

	for (;;)
	{
		PublishedSlot *slot = lock_and_enter(install_id);
		const PublishedSlot own = slot != nullptr ? *slot : PublishedSlot{};
		const int needed[] = {published_memory->slot_count + (slot == nullptr),
							  published_memory->queue_count - own.queues.count + collection->queues.count,
							  published_memory->group_count - own.groups.count + collection->groups.count};
		Size i = 0;

		while (i < lengthof(needed) && (growable[i] == nullptr || needed[i] <= growable[i]->capacity))
			i++;
		if (i == lengthof(needed))
			return slot;
		unlock();
		if (!growable[i]->grow())
			growable[i] = nullptr;
	}
}

void
count_attempt(CollectorRecord *record, const CollectorAttempt &attempt, bool failed)
{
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

/* A collection stays true while its database sleeps, so it is shown as that much younger. */
int64
time_slept(const CollectorRecord &record)
{
	const TimestampTz until = agenda_quiet_until();

	return record.collected_at != 0 && until > record.collected_at ? until - record.collected_at : 0;
}

} // namespace

constinit const SharedPart published_shared_part = {"queen state",	  0, lay_out_published, attach, published_forget,
													measure_published};

void
publish_collection(const CollectorAttempt &attempt, const Collection *collection, int64 collected)
{
	PublishedSlot *slot = lock_with_room(attempt.install_id, collection);

	if (slot != nullptr && slot->record.collected <= collected)
	{
		int group_count = collection->groups.count;

		replace_rows(queue_rows, &published_memory->queue_count, slot, &PublishedSlot::queues, collection->queues.items,
					 collection->queues.count);
		/* the groups of queues that were left out come last */
		while (group_count > 0 && collection->groups.items[group_count - 1].queue >= slot->queues.count)
			group_count--;
		replace_rows(group_rows, &published_memory->group_count, slot, &PublishedSlot::groups, collection->groups.items,
					 group_count);
		slot->record.collected = collected;
		slot->record.collected_at = collection->now;
		slot->record.queues = slot->queues.count;
		slot->record.left_out_queues = collection->queues.count - slot->queues.count;
		slot->record.left_out_groups = collection->groups.count - slot->groups.count;
	}
	if (slot != nullptr)
		count_attempt(&slot->record, attempt, false);
	unlock();
}

void
published_renew()
{
	with_slot(MyDatabaseId, LW_EXCLUSIVE, [](PublishedSlot *slot) {
		slot->record.attempted = slot->record.collected = monotonic_now();
		slot->record.collected_at = GetCurrentTimestamp();
	});
}

void
published_failure(const CollectorAttempt &attempt, const ErrorData *error)
{
	if (PublishedSlot *slot = lock_and_enter(attempt.install_id))
	{
		CollectorRecord *record = &slot->record;
		const char *message = error->message != nullptr ? error->message : "";
		const int size = clipped_length(message, (int) strlen(message), (int) sizeof(record->last_message) - 2);

		count_attempt(record, attempt, true);
		record->failures++;
		record->last_failure = record->last_attempt;
		record->last_sqlstate = error->sqlerrcode;
		strlcpy(record->last_message, message, (Size) size + 1);
	}
	unlock();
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

	if (published_memory == nullptr)
		return rows;
	lock(LW_SHARED);

	const PublishedSlot *slot = find(MyDatabaseId);

	if (slot == nullptr || slot->install_id != install_id)
		return rows;
	return {slot->record.collected_at + time_slept(slot->record),
			slot->queues.count,
			slot->groups.count,
			slot->queues.first,
			slot->groups.first,
			&queue_rows,
			&group_rows};
}

void
published_close(PublishedRows *rows)
{
	if (published_memory != nullptr)
		unlock();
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
	with_slot(MyDatabaseId, LW_SHARED, [&](const PublishedSlot *slot) {
		if (slot->install_id == install_id)
			*record = slot->record;
	});

	const int64 slept = time_slept(*record);

	record->collected_at += slept;
	record->collected += slept;
	return record->attempted != 0;
}

bool
published_has_slot()
{
	bool found;

	if (published_memory == nullptr)
		return true;
	lock(LW_SHARED);
	found =
		published_memory->slot_count < slots.capacity || find(MyDatabaseId) != nullptr || find(InvalidOid) != nullptr;
	unlock();
	return found || slots.grow();
}

bool
published_lacks_memory()
{
	return queue_rows.was_refused() || group_rows.was_refused();
}

void
published_reset_counts()
{
	with_slot(MyDatabaseId, LW_EXCLUSIVE, [](PublishedSlot *slot) {
		slot->record.attempts = slot->record.failures = 0;
		slot->record.longest = slot->record.total = 0;
		slot->record.stats_reset = GetCurrentTimestamp();
	});
}

void
published_forget(Oid database)
{
	with_slot(database, LW_EXCLUSIVE, free_slot);
}

} // namespace queen
