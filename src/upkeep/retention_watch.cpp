/*
 * retention_watch.cpp: a heap of partitions, ordered by when retention is due. See retention_watch.h.
 *
 * Raises. Locks: those of retention.cpp and partition_watch.h. Runs in the keeper, and in sessions of the tests.
 */
#include "upkeep/retention_watch.h"

#include "log/catalog/push_feed.h"
#include "server/clock_steps.h"
#include "server/processes/agenda.h"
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

struct WatchedQueue
{
	int64 queue_id;
	int64 age;	  /* retention_age() */
	int64 tenant; /* a hash */
};

struct WatchedTenant
{
	int64 tenant;
	int64 round; /* of its last partition in the line */
};

/*
 * A partition whose `due` is not DT_NOEND is in the heap. If in_line is set, it is in the line instead, and `due` is the
 * number of its round.
 */
struct RetentionSchedule
{
	LocalHash<WatchedQueue> queues;
	LocalHash<WatchedTenant> tenants;
	pairingheap heap;
	pairingheap line; /* partitions that are due: one of each tenant in a round */
	int64 round;
	int64 queued;
	TimestampTz feed_read_at;
	int64 feed_interval;
	bool walk_turn; /* the next step continues the walk */
	TimestampTz options_read_at;
	uint64 generation;	/* names_generation() at that time */
	int expiry;			/* queen.partition_expiry as last seen */
	bool is_before_1_3; /* the tables, likewise; undated segments wait for the update */
};

constinit RetentionSchedule schedule = {};
constinit ClockWatch clock_watch = {};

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
set_up(MemoryContext context)
{
	schedule = {};
	schedule.queues.create("queen watched queues", context);
	schedule.tenants.create("queen watched tenants", context);
	schedule.heap.ph_compare = schedule.line.ph_compare = compare_due;
	schedule.generation = names_generation();
	schedule.expiry = setting_partition_expiry;
}

void
set_due(WatchedPartition *entry, TimestampTz due, bool in_line = false)
{
	schedule.queued += (due != DT_NOEND) - (entry->due != DT_NOEND);
	if (entry->due != DT_NOEND)
		pairingheap_remove(entry->in_line ? &schedule.line : &schedule.heap, &entry->node);
	entry->due = due;
	entry->in_line = in_line;
	if (due != DT_NOEND)
		pairingheap_add(entry->in_line ? &schedule.line : &schedule.heap, &entry->node);
}

TimestampTz
first_due()
{
	return pairingheap_is_empty(&schedule.heap) ? DT_NOEND : partition_of(pairingheap_first(&schedule.heap))->due;
}

void
on_gone(WatchedPartition *entry)
{
	set_due(entry, DT_NOEND);
}

/* Also true if the clock was set back. */
bool
has_elapsed(TimestampTz since, int64 interval, TimestampTz now)
{
	return now - since >= interval || now < since;
}

/* A queue that is gone, or not visible yet, has no limit of age. */
const WatchedQueue *
queue_of(int64 queue_id)
{
	WatchedQueue queue = {queue_id, PG_INT64_MAX, 0};
	QueueRow row;

	if (const WatchedQueue *known = schedule.queues.find(queue_id))
		return known;
	if (queue_find_by_id(queue_id, &row))
		queue = {queue_id, retention_age(&row.options), (int64) hash_bytes_extended(row.tenant.data, UUID_LEN, 0)};
	return &(*schedule.queues.enter(queue_id) = queue);
}

/* Is any partition due? Those that have become due join the line, each after the others of its tenant. */
bool
any_is_due(TimestampTz now)
{
	while (first_due() <= now)
	{
		WatchedPartition *entry = partition_of(pairingheap_first(&schedule.heap));
		WatchedTenant *tenant = schedule.tenants.enter(queue_of(entry->queue_id)->tenant);

		tenant->round = Max(tenant->round, schedule.round) + 1;
		set_due(entry, tenant->round, true);
	}
	return !pairingheap_is_empty(&schedule.line);
}

void
on_pushed(WatchedPartition *entry)
{
	const int64 age = queue_of(entry->queue_id)->age;
	const TimestampTz due = retention_due_since(false, GetCurrentTimestamp(), age);

	/* this matters if the partition was empty; otherwise an older segment has made it due sooner */
	if (due < entry->due)
		set_due(entry, due);
}

void
on_walked(WatchedPartition *entry, TimestampTz used_at)
{
	const bool empty = entry->last < entry->first;

	if (entry->in_line)
		return;
	/* only a step can tell how old undated segments are */
	if (const TimestampTz now = GetCurrentTimestamp();
		!empty && is_from_future(Max(entry->first_at, entry->last_at), now))
		set_due(entry, now);
	else
		set_due(entry, retention_due_since(empty, empty ? used_at : entry->first_at, queue_of(entry->queue_id)->age));
	/* one that is due already will be checked in this round */
	if (entry->due > GetCurrentTimestamp())
		agenda_foresee(Chore::punctual, entry->due);
}

constexpr WatchListener listener = {set_up, on_pushed, on_walked, on_gone};

/* A shorter retention makes partitions due that the feed does not name. */
void
read_options(TimestampTz now)
{
	QueueTable queues;

	if (schedule.expiry != setting_partition_expiry || (schedule.is_before_1_3 && !tables_are_before_1_3()))
		partition_watch_need_walk();
	schedule.is_before_1_3 = tables_are_before_1_3();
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
			if (retention_age(&row.options) < known->age)
				partition_watch_need_walk();
			known->age = retention_age(&row.options);
		}
		else
			schedule.queues.remove(known->queue_id);
	});
	queue_table_close(&queues);
}

/* Apply retention to a partition that is due. Returns whether there was work. */
bool
check(WatchedPartition *entry, QueueTable *queues, PartitionTable *partitions, TimestampTz now)
{
	const int64 age = queue_of(entry->queue_id)->age;
	PartitionRow partition;
	QueueRow queue;
	RetentionRules rules;
	TimestampTz due;

	/* first, so that an error in this partition does not hold up the others */
	set_due(entry, now + Min(Max(age / retry_divisor, min_retry), max_retry));
	if (!partition_find_by_id(partitions, entry->partition_id, &partition) ||
		!queue_find_by_id(queues, entry->queue_id, &queue) || queue.log_id != partition.log_id)
	{
		partition_watch_remove(entry);
		return false;
	}
	rules = retention_rules(&queue.options, now);
	if (retention_step(&queue, &partition, &rules) != RetentionStep::nothing)
	{
		partition_watch_touch(entry);
		set_due(entry, now);
		return true;
	}
	due = retention_due(&partition, age);
	if (due > now)
		set_due(entry, due);
	else
	{
		/* unless a consumer goes on, only its age or the expiry of a group can free the partition's first segment */
		const QueueOptions &options = queue.options;

		due = retention_due(&partition, options.retention == option_off ? PG_INT64_MAX : options.retention);
		if (options.group_expiry != option_off)
			due = Min(due, now + options.group_expiry / retry_divisor);
	}
	agenda_foresee(due == entry->due ? Chore::punctual : Chore::clean_up, due);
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
	for (int i = 0; i < max_checks && any_is_due(now); i++)
	{
		WatchedPartition *entry = partition_of(pairingheap_first(&schedule.line));

		schedule.round = entry->due;
		CHECK_FOR_INTERRUPTS();
		if (check(entry, &queues, &partitions, now))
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
	WatchState state;
	int64 delay;
	bool walks;

	if (!push_feed_exists())
		return USECS_PER_HOUR;
	partition_watch_start(&listener);
	if (has_elapsed(schedule.feed_read_at, schedule.feed_interval, now))
	{
		schedule.feed_interval = partition_watch_read_feed();
		schedule.feed_read_at = now;
	}
	read_options(now);
	state = partition_watch_state();
	/* the times in the heap may come from a clock that was ahead */
	if (clock_watch.step() < 0 || (!state.walking && now - state.walked_at >= walk_interval))
		partition_watch_need_walk();
	/* never both in one transaction: a page of the walk takes longer than a partition's lock may be held */
	walks = partition_watch_walk_delay(walk_share) == 0 && (schedule.walk_turn || !any_is_due(now));
	schedule.walk_turn = !walks;
	if (walks)
		(void) partition_watch_walk();
	else
		check_due(now);

	if (any_is_due(now))
		return 0;
	if (const int64 walk_delay = partition_watch_walk_delay(walk_share); walk_delay != 0 && walk_delay != PG_INT64_MAX)
		agenda_foresee(Chore::statistics);
	/* the feed is read far more often than a walk falls due */
	delay = Min(schedule.feed_read_at + schedule.feed_interval, first_due()) - now;
	return Max(Min(delay, partition_watch_walk_delay(walk_share)), 0);
}

void
retention_watch_state(RetentionWatchState *state)
{
	const WatchState watch = partition_watch_state();

	*state = {watch.partitions, watch.partitions > 0 ? schedule.queued : 0, watch.walks, watch.walking};
}

} // namespace queen
