/*
 * retention_watch.cpp: a heap of partitions, ordered by when retention is due. See retention_watch.h.
 *
 * Raises. Locks: those of retention.cpp and partition_watch.h. Runs in the keeper, and in sessions of the tests.
 */
#include "upkeep/retention_watch.h"

#include "server/guards.h"
#include "server/result_rows.h"
#include "server/settings.h"
#include "upkeep/partition_watch.h"
#include "upkeep/retention.h"

namespace queen
{

namespace
{

/* Due partitions that one step checks without finding work. */
constexpr int max_checks = 1000;
/* Such a partition is checked again after an eighth of its queue's retention age, within bounds. */
constexpr int64 retry_divisor = 8;
constexpr int64 min_retry = 5 * USECS_PER_SEC;
constexpr int64 max_retry = USECS_PER_HOUR;

constexpr int64 walk_interval = USECS_PER_HOUR;
constexpr int64 walk_share = 100;
constexpr int64 options_interval = 10 * USECS_PER_SEC;

struct WatchedPartition
{
	int64 partition_id;
	int64 queue_id;
	TimestampTz due = DT_NOEND; /* DT_NOEND: not in the heap */
	pairingheap_node node;
	uint32 seen;
};

struct WatchedQueue
{
	int64 queue_id;
	int64 age; /* retention_age() */
};

struct Schedule
{
	LocalHash<WatchedQueue> queues;
	pairingheap heap;
	int64 queued;
	TimestampTz feed_read_at;
	int64 feed_interval;
	bool walk_turn;		   /* the next step continues the walk */
	TimestampTz next_walk; /* unless one is needed sooner */
	TimestampTz options_read_at;
	uint64 generation; /* names_generation() at that time */
	int expiry;		   /* queen.partition_expiry as last seen */
};

constinit PartitionWatch<WatchedPartition> watch = {};
constinit Schedule schedule = {};

/* The server's macro for this does not compile as C++. */
WatchedPartition *
partition_of(const pairingheap_node *node)
{
	return (WatchedPartition *) ((char *) node - offsetof(WatchedPartition, node));
}

/* Reversed, because the heap returns its greatest node first. */
int
compare_due(const pairingheap_node *left, const pairingheap_node *right, void *)
{
	const TimestampTz a = partition_of(left)->due;
	const TimestampTz b = partition_of(right)->due;

	return (a < b) - (a > b);
}

void
set_up()
{
	schedule = {};
	schedule.queues.create("queen watched queues", watch.context);
	schedule.heap.ph_compare = compare_due;
	schedule.next_walk = DT_NOEND;
	schedule.generation = names_generation();
	schedule.expiry = setting_partition_expiry;
}

void
set_due(WatchedPartition *entry, TimestampTz due)
{
	schedule.queued += (due != DT_NOEND) - (entry->due != DT_NOEND);
	if (entry->due != DT_NOEND)
		pairingheap_remove(&schedule.heap, &entry->node);
	entry->due = due;
	if (due != DT_NOEND)
		pairingheap_add(&schedule.heap, &entry->node);
}

TimestampTz
first_due()
{
	return pairingheap_is_empty(&schedule.heap) ? DT_NOEND : partition_of(pairingheap_first(&schedule.heap))->due;
}

void
forget(WatchedPartition *entry)
{
	set_due(entry, DT_NOEND);
	watch.partitions.remove(entry->partition_id);
}

/* Also true if the clock was set back. */
bool
has_elapsed(TimestampTz since, int64 interval, TimestampTz now)
{
	return now - since >= interval || now < since;
}

/* How old a queue's segments may become. No limit for a queue that is gone or not visible yet. */
int64
age_of(int64 queue_id)
{
	QueueTable queues;
	QueueRow row;
	int64 age;

	if (const WatchedQueue *known = schedule.queues.find(queue_id))
		return known->age;
	queue_table_open(&queues, AccessShareLock);
	age = queue_find_by_id(&queues, queue_id, &row) ? retention_age(&row.options) : PG_INT64_MAX;
	queue_table_close(&queues);
	schedule.queues.enter(queue_id)->age = age;
	return age;
}

void
read_feed(TimestampTz now)
{
	if (!has_elapsed(schedule.feed_read_at, schedule.feed_interval, now))
		return;
	schedule.feed_interval = watch.read_feed([&](WatchedPartition *entry, int64 queue_id) {
		const int64 age = age_of(queue_id);
		TimestampTz due;

		entry->queue_id = queue_id;
		/* this matters if the partition was empty; otherwise an older segment has made it due sooner */
		if (age != PG_INT64_MAX && !pg_add_s64_overflow(now, age, &due) && due < entry->due)
			set_due(entry, due);
	});
	schedule.feed_read_at = now;
}

/* A shorter retention makes partitions due that the feed does not name. */
void
read_options(TimestampTz now)
{
	QueueTable queues;

	watch.walk_needed |= schedule.expiry != setting_partition_expiry;
	schedule.expiry = setting_partition_expiry;
	if (schedule.generation == names_generation() || !has_elapsed(schedule.options_read_at, options_interval, now))
		return;
	schedule.generation = names_generation();
	schedule.options_read_at = now;
	queue_table_open(&queues, AccessShareLock);
	schedule.queues.each([&](WatchedQueue *known) {
		QueueRow row;

		if (queue_find_by_id(&queues, known->queue_id, &row))
		{
			watch.walk_needed |= retention_age(&row.options) < known->age;
			known->age = retention_age(&row.options);
		}
		else
			schedule.queues.remove(known->queue_id);
	});
	queue_table_close(&queues);
}

void
walk_page()
{
	Snapshot snapshot = register_latest_snapshot();
	const auto visit = [](WatchedPartition *entry, int64 queue_id, const PartitionRow *partition) {
		entry->queue_id = queue_id;
		set_due(entry, retention_due(partition, age_of(queue_id)));
	};

	if (!watch.walk_page(snapshot, visit))
	{
		watch.end_walk(walk_share, forget);
		schedule.next_walk = GetCurrentTimestamp() + walk_interval;
	}
	UnregisterSnapshot(snapshot);
}

/* Apply retention to a partition that is due. Returns whether there was work. */
bool
check(WatchedPartition *entry, QueueTable *queues, PartitionTable *partitions, TimestampTz now)
{
	const int64 age = age_of(entry->queue_id);
	PartitionRow partition;
	QueueRow queue;
	RetentionRules rules;
	TimestampTz due;

	/* first, so that an error in this partition does not hold up the others */
	set_due(entry, now + Min(Max(age / retry_divisor, min_retry), max_retry));
	if (!partition_find_by_id(partitions, entry->partition_id, &partition) ||
		!queue_find_by_id(queues, entry->queue_id, &queue) || queue.log_id != partition.log_id)
	{
		forget(entry);
		return false;
	}
	rules = retention_rules(&queue.options, now);
	if (retention_step(&queue, &partition, &rules) != RetentionStep::nothing)
	{
		set_due(entry, now);
		return true;
	}
	due = retention_due(&partition, age);
	if (due > now)
		set_due(entry, due);
	return false;
}

/* Check due partitions until one has work. */
void
check_due(TimestampTz now)
{
	QueueTable queues;
	PartitionTable partitions;

	queue_table_open(&queues, AccessShareLock);
	partition_table_open(&partitions, AccessShareLock);
	for (int i = 0; i < max_checks && first_due() <= now; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (check(partition_of(pairingheap_first(&schedule.heap)), &queues, &partitions, now))
			break;
	}
	partition_table_close(&partitions);
	queue_table_close(&queues);
}

} // namespace

int64
retention_watch_step()
{
	const TimestampTz now = GetCurrentTimestamp();
	TimestampTz next;
	bool walks;

	if (!changes_are_shared())
		return USECS_PER_HOUR;
	watch.ensure_started(set_up);
	read_feed(now);
	read_options(now);
	watch.walk_needed |= !watch.walking && now >= schedule.next_walk;
	/* never both in one transaction: a page of the walk takes longer than a partition's lock may be held */
	walks = watch.walk_if_needed(now) && (schedule.walk_turn || first_due() > now);
	schedule.walk_turn = !walks;
	if (walks)
		walk_page();
	else
		check_due(now);

	next = Min(schedule.feed_read_at + schedule.feed_interval, first_due());
	next = Min(next, watch.walk_needed ? watch.walk_not_before : schedule.next_walk);
	return watch.walking || next <= now ? 0 : next - now;
}

void
retention_watch_state(RetentionWatchState *state)
{
	*state = {};
	if (watch.tables != InvalidOid)
		*state = {hash_get_num_entries(watch.partitions.table), schedule.queued, watch.walk, watch.walking};
}

QUEEN_FUNCTION(queen_retention_watch_step)

/* For the tests (test/modules/queen_test declares it): a step in this session, and the state after it. */
Datum
queen_retention_watch_step(PG_FUNCTION_ARGS)
{
	RetentionWatchState state;
	int64 next;

	guard_write("queen_test_retention_watch_step()");
	next = retention_watch_step();
	retention_watch_state(&state);
	return make_row(fcinfo, {next, state.partitions, state.queued, state.walks, state.walking});
}

} // namespace queen
