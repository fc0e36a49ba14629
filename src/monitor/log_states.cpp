/*
 * log_states.cpp: the state of log queues and their groups. See collector_parts.h.
 *
 * It costs a pass over all partitions in memory, and a read of the cursors of those that a group has yet to complete:
 * by seeks if they are few, and else by a pass over all cursors.
 *
 * Raises. Locks: AccessShareLock on tables. Runs in the keeper and in backends, also on a standby.
 */
#include "monitor/collector_parts.h"

#include "log/catalog/groups.h"
#include "log/catalog/push_feed.h"
#include "log/segments/cursors.h"
#include "log/segments/positions.h"
#include "monitor/problem.h"
#include "monitor/published.h"
#include "server/clock.h"
#include "server/processes/agenda.h"
#include "upkeep/partition_watch.h"

namespace queen
{

namespace
{

constexpr int64 walk_share = 20;

/* A message that will be this old at its retry holds up its partition, unless that is a first retry after a moment. */
constexpr int64 long_block = 5 * USECS_PER_MINUTE;
constexpr int64 short_retry = USECS_PER_MINUTE;

/* A seek costs as much as so many cursors in a pass over their table. */
constexpr int64 cursors_per_seek = 16;

/* Nothing reports the commit of a prepared seek. */
constexpr int64 full_pass_interval = 15 * USECS_PER_MINUTE;

struct CachedSeeksKey
{
	int64 partition_id;
	int64 group_id;
};

/* Cached seeks of a group in a partition. */
struct CachedSeeks
{
	CachedSeeksKey key;
	int64 offset;
	TimestampTz next_at; /* when the message after that offset was pushed; 0: unknown */
	bool has_start;
	int64 start; /* where the group begins if it has no cursor */
	uint32 pass; /* the last one that used this */
};

/* With the same inputs, a pass has the same results until a lease or a retry delay ends. */
struct Inputs
{
	uint64 cursors; /* cursor_changes() */
	uint64 seeks;	/* cursor_seeks() */
	uint64 ends;	/* the version of the partitions' ends */
	uint64 names;	/* a hash of all queues and groups, and of where the groups start */

	bool operator==(const Inputs &) const = default;
};

/* What a pass has computed for a log or a group. */
struct Result
{
	int64 id;
	QueueGauges gauges;
	double bytes;
	int64 partitions;
	bool unused;
	Blocks blocks;
	Demand demand;
};

/* Kept from one collection to the next. */
struct Cache
{
	MemoryContext context;
	LocalHash<CachedSeeks, CachedSeeksKey> pairs;
	uint64 cursor_changes; /* before the snapshot, as is the next */
	uint64 cursor_seeks;
	int64 full_pass_due; /* by monotonic_now() */
	/* of the last pass */
	uint32 pass;
	Inputs inputs;
	TimestampTz valid_until;
	LocalArray<Result> logs;
	LocalArray<Result> groups;
};

constinit Cache cache = {};

struct Group
{
	int64 group_id;
	int64 log_id;
	const GroupRow *row;
	GroupState *state;
	uint64 bit;			/* in WatchedPartition.groups; 0 after a queue's first 64 groups, which then cost a seek each */
	const Group *next;	/* of the same queue */
	int64 min_age;		/* of its queue */
	CauseSet was_stuck; /* in the previous collection */
};

struct Log
{
	int64 log_id;
	QueueState *state;
	const Group *groups;
};

struct LogStatePass
{
	Snapshot snapshot;
	TimestampTz now;
	TimestampTz valid_until;
	bool is_full; /* it reads all cursors */
	const LocalHash<WatchedPartition> *partitions;
	LocalHash<Log> logs;
	LocalHash<Group> groups;
	EraHandle cursors;
	LogPositions positions;
};

/* ---- a group in a partition ---- */

CachedSeeks *
pair_of(const Group *group, const WatchedPartition *ends)
{
	CachedSeeks *pair = cache.pairs.enter({ends->partition_id, group->group_id});

	pair->pass = cache.pass;
	return pair;
}

/* When the first message after an offset was pushed; DT_NOEND if there is none. */
TimestampTz
time_after(LogStatePass *pass, const Group *group, const WatchedPartition *ends, int64 offset)
{
	CachedSeeks *pair;

	if (offset >= ends->last)
		return DT_NOEND;
	if (offset + 1 >= ends->last_base)
		return ends->last_at;
	if (offset + 1 == ends->first && ends->first_at != 0)
		return ends->first_at;
	pair = pair_of(group, ends);
	if (pair->next_at == 0 || pair->offset != offset)
	{
		pair->offset = offset;
		if (!log_time_after(&pass->positions, ends->partition_id, offset, pass->snapshot, &pair->next_at))
			pair->next_at = 0;
	}
	return pair->next_at != 0 ? pair->next_at : DT_NOEND;
}

/* A message that was stuck stays so until it is completed, or the problem would come and go with each attempt. */
void
add_if_stuck(LogStatePass *pass, const Group *group, const WatchedPartition *ends, const Cursor *cursor,
			 int64 committed, bool is_leased, bool is_blocked)
{
	const int32 failures = cursor->attempt_offset > committed ? cursor->attempts - is_leased : 0;
	const TimestampTz pushed_at = failures > 0 || is_blocked ? time_after(pass, group, ends, committed) : DT_NOEND;
	const TimestampTz retry_at = is_blocked ? cursor->blocked_until : DT_NOBEGIN;
	Blocks *blocks = &group->state->blocks;

	if (pushed_at == DT_NOEND)
		return;

	const bool waits_long = retry_at >= pushed_at + long_block && (failures > 2 || retry_at > pass->now + short_retry);
	const int64 message[] = {ends->partition_id, committed};
	const uint32 cause = hash_of_cause(message, sizeof(message));
	/* among more than are remembered, a second failure must tell */
	const bool was_stuck = group->was_stuck.has(cause) || (group->was_stuck.overflow != 0 && failures > 1);

	if (failures < many_failures && !waits_long && !was_stuck)
		return;
	if (blocks->stuck.count == 0 || failures > blocks->worst_failures)
	{
		blocks->worst_id = ends->partition_id;
		blocks->worst_failures = failures;
	}
	blocks->stuck.add({1, pushed_at, pushed_at});
	blocks->causes.add(cause);
	if (blocks->stuck.count <= max_errors_read)
		blocks->causes.add(
			hash_of_error(cursor->last_error != nullptr ? text_to_cstring(cursor->last_error) : nullptr));
}

void
add_block(Blocks *blocks, BlockedPartition added)
{
	for (BlockedPartition &kept : blocks->largest)
		if (kept.partition_id == 0 || kept.lag < added.lag)
			std::swap(kept, added);
}

void
add_lag(LogStatePass *pass, const Group *group, WatchedPartition *ends, const Cursor *cursor)
{
	Gauges *gauges = &group->state->gauges;
	/* messages that retention deleted before the group reached them do not count */
	const int64 committed = Max(cursor->committed, ends->first - 1);
	const int64 lag = Max(ends->last - committed, 0);
	const bool leased = cursor->leased && cursor->lease_until > pass->now;
	const bool is_blocked =
		!leased && cursor->blocked && cursor->blocked_until > pass->now && cursor->attempt_offset >= ends->first;
	TimestampTz oldest = time_after(pass, group, ends, committed);

	ends->is_completed &= lag == 0 && !cursor->leased && !cursor->blocked;
	group->state->unused &= !cursor->has_last_lease;
	add_if_stuck(pass, group, ends, cursor, committed, leased, is_blocked);
	if (is_blocked)
	{
		pass->valid_until = Min(pass->valid_until, cursor->blocked_until);
		gauges->blocked += lag;
		gauges->oldest_blocked = Min(gauges->oldest_blocked, oldest);
		return add_block(&group->state->blocks, {ends->partition_id, lag});
	}
	if (leased)
	{
		pass->valid_until = Min(pass->valid_until, cursor->lease_until);
		group->state->demand.running++;
		gauges->in_flight += cursor->batch_count;
		gauges->oldest_in_flight = Min(gauges->oldest_in_flight, oldest);
		oldest = time_after(pass, group, ends, Max(cursor->batch_end, committed));
	}
	if (oldest == DT_NOEND)
		return;
	gauges->ready += leased ? Max(lag - cursor->batch_count, 0) : lag;
	gauges->oldest_ready = Min(gauges->oldest_ready, oldest);
	if (leased)
		return;
	gauges->lapsed += cursor->leased ? Min((int64) cursor->batch_count, lag) : (int64) cursor->blocked;
	if (group->min_age > 0 && oldest + group->min_age > pass->now)
		pass->valid_until = Min(pass->valid_until, oldest + group->min_age);
	else
		group->state->demand.startable++;
}

/* The offset after which a group without a cursor begins. The partition is not empty. */
int64
start_in(LogStatePass *pass, const Group *group, const WatchedPartition *ends)
{
	const PartitionEnds known = {ends->first, ends->last, true, ends->last_at};
	CachedSeeks *pair;

	if (!group->row->has_start || (ends->first_at != 0 && ends->first_at >= group->row->start_at))
		return ends->first - 1;
	if (ends->last_at < group->row->start_at)
		return ends->last;
	/* no later push can change it, because the times in a partition never decrease */
	pair = pair_of(group, ends);
	if (!pair->has_start)
		pair->start = group_start_in(&pass->positions, ends->partition_id, group->row, &known, pass->snapshot, false);
	pair->has_start = true;
	return pair->start;
}

/* ---- the pass ---- */

void
begin_partition(WatchedPartition *ends)
{
	if (std::exchange(ends->pass, cache.pass) == cache.pass)
		return;
	ends->groups = 0;
	ends->is_completed = true;
}

void
add_cursor(LogStatePass *pass, const Datum *values, const bool *nulls)
{
	int64 keys[2];
	Cursor cursor;
	WatchedPartition *ends;
	const Group *group;

	cursor_read_columns(values, nulls, keys, &cursor);
	ends = pass->partitions->find(keys[0]);
	group = pass->groups.find(keys[1]);
	/* it awaits cleanup, or the feed has not named its partition yet */
	if (ends == nullptr || group == nullptr || group->log_id != ends->log_id)
		return;
	begin_partition(ends);
	ends->groups |= group->bit;
	add_lag(pass, group, ends, &cursor);
}

/* Add the group's cursor unless the pass over their table has done so. Returns false if there is none. */
bool
add_cursor_of(LogStatePass *pass, const Group *group, WatchedPartition *ends)
{
	if (pass->is_full && group->bit != 0)
		return (ends->groups & group->bit) != 0;

	const bool found =
		era_seek(&pass->cursors, {ends->partition_id, group->group_id}, pass->snapshot) == EraSeek::found;
	Cursor cursor;

	if (found && !pass->is_full)
	{
		cursor_read(&pass->cursors, &cursor);
		add_lag(pass, group, ends, &cursor);
	}
	era_release_snapshot(&pass->cursors);
	return found;
}

/* Count a partition's messages for its queue, and for the groups that the pass has not counted yet. */
void
add_partition(LogStatePass *pass, WatchedPartition *ends)
{
	const Log *log = pass->logs.find(ends->log_id);
	const int64 messages = Max(ends->last - ends->first + 1, 0);

	CHECK_FOR_INTERRUPTS();
	if (log == nullptr)
		return;

	QueueGauges *gauges = &log->state->gauges[0];

	log->state->partitions++;
	gauges->messages += messages;
	log->state->bytes += ends->bytes_per_message * (double) messages;
	if (log->groups == nullptr && messages > 0)
	{
		gauges->ready += messages;
		if (ends->first_at != 0)
			gauges->oldest_ready = Min(gauges->oldest_ready, ends->first_at);
	}
	if (ends->is_completed && !pass->is_full)
		return;
	begin_partition(ends);
	for (const Group *group = log->groups; group != nullptr && (messages > 0 || !pass->is_full); group = group->next)
	{
		Cursor cursor;

		if (add_cursor_of(pass, group, ends) || messages == 0)
			continue;
		cursor.committed = start_in(pass, group, ends);
		add_lag(pass, group, ends, &cursor);
	}
}

/* A partition stays completed until its end moves, a group appears or starts earlier, or a cursor is put back. */
bool
needs_full_pass(const LogStatePass *pass, const Inputs &inputs)
{
	int64 balance = 0;

	if (!push_feed_exists() || inputs.names != cache.inputs.names || inputs.seeks != cache.inputs.seeks ||
		cache.valid_until == DT_NOBEGIN || monotonic_now() >= cache.full_pass_due || tables_are_subscribed())
		return true;
	pass->partitions->each(
		[&](const WatchedPartition *ends) { balance += ends->is_completed ? -1 : cursors_per_seek; });
	return balance > 0;
}

void
add_to_queue(Gauges *queue, const Gauges &group)
{
	queue->ready = Max(queue->ready, group.ready);
	queue->in_flight += group.in_flight;
	queue->blocked += group.blocked;
	queue->lapsed += group.lapsed;
	queue->oldest_ready = Min(queue->oldest_ready, group.oldest_ready);
	queue->oldest_blocked = Min(queue->oldest_blocked, group.oldest_blocked);
	queue->oldest_in_flight = Min(queue->oldest_in_flight, group.oldest_in_flight);
}

void
recall_stuck(LogStatePass *pass)
{
	PublishedRows rows = published_open(own_install_id());

	for (int i = 0; i < rows.group_count; i++)
		if (Group *group = pass->groups.find(rows.group(i).group_id))
			group->was_stuck = rows.group(i).blocks.causes;
	published_close(&rows);
}

void
run_pass(LogStatePass *pass, Collection *collection)
{
	SegmentTable segments;

	recall_stuck(pass);
	cache.pass++;
	/* in case of an error, which leaves is_completed wrong */
	cache.valid_until = DT_NOBEGIN;
	segment_table_open(&segments);
	era_open_to_read(&pass->cursors, &cursor_table);
	log_positions_open(&pass->positions, &segments, &pass->cursors);
	if (pass->is_full)
	{
		cache.full_pass_due = monotonic_now() + full_pass_interval;
		era_each(&pass->cursors, pass->snapshot, std::bind_front(add_cursor, pass));
	}
	else
		for (const Result &saved : cache.groups)
			if (const Group *group = pass->groups.find(saved.id))
				group->state->unused = saved.unused;
	pass->partitions->each([&](WatchedPartition *ends) { add_partition(pass, ends); });
	log_positions_close(&pass->positions);
	era_close(&pass->cursors);
	segment_table_close(&segments);
	for (const GroupState &group : collection->groups)
		add_to_queue(&collection->queues.items[group.queue].gauges[0], group.gauges);
	cache.pairs.each([](const CachedSeeks *pair) {
		if (pair->pass != cache.pass)
			cache.pairs.remove(pair->key);
	});
}

uint64
add_to_hash(uint64 hash, std::initializer_list<int64> ids)
{
	return hash_bytes_extended((const unsigned char *) ids.begin(), (int) (sizeof(int64) * ids.size()), hash);
}

/* Add the groups to the collection, and index them and the log queues. Returns Inputs.names. */
uint64
list_groups(LogStatePass *pass, Collection *collection)
{
	LocalArray<GroupRow> rows = {};
	uint64 hash = 0;

	groups_each(pass->snapshot, [&](const GroupRow *row) { rows.append(*row); });
	rows.sort_by(&GroupRow::group_id);
	rows.sort_by(&GroupRow::queue_id);
	collection->groups.reserve(rows.count); /* so that they do not move */
	for (int q = 0, g = 0; q < collection->queues.count; q++)
	{
		QueueState *queue = &collection->queues.items[q];
		Log *log;

		queue->first_group = collection->groups.count;
		if (queue->kind != QueueKind::log)
			continue;
		log = pass->logs.enter(queue->log_id);
		log->state = queue;
		hash = add_to_hash(hash, {queue->queue_id, queue->log_id, queue->min_age});
		while (g < rows.count && rows.items[g].queue_id < queue->queue_id)
			g++;
		for (uint64 bit = 1; g < rows.count && rows.items[g].queue_id == queue->queue_id; g++, bit <<= 1)
		{
			const GroupRow *row = &rows.items[g];
			GroupState *state = collection->groups.append({row->group_id, q, row->paused, true});
			Group *group = pass->groups.enter(row->group_id);

			strlcpy(state->name, row->name, sizeof(state->name));
			*group = {row->group_id, queue->log_id, row, state, bit, log->groups, queue->min_age};
			log->groups = group;
			queue->group_count++;
			hash = add_to_hash(hash, {row->group_id, row->queue_id, row->start_at});
		}
	}
	return hash;
}

void
save_results(const LogStatePass *pass, const Collection *collection, Inputs inputs)
{
	cache.logs.count = cache.groups.count = 0;
	pass->logs.each([](const Log *log) {
		cache.logs.append({log->log_id, log->state->gauges[0], log->state->bytes, log->state->partitions});
	});
	for (const GroupState &group : collection->groups)
		cache.groups.append({group.group_id, {group.gauges}, 0, 0, group.unused, group.blocks, group.demand});
	cache.inputs = inputs;
	cache.valid_until = pass->valid_until;
}

void
restore_results(LogStatePass *pass)
{
	for (const Result &saved : cache.logs)
		if (const Log *log = pass->logs.find(saved.id))
		{
			log->state->gauges[0] = saved.gauges;
			log->state->bytes = saved.bytes;
			log->state->partitions = saved.partitions;
		}
	for (const Result &saved : cache.groups)
		if (const Group *group = pass->groups.find(saved.id))
		{
			group->state->gauges = static_cast<const Gauges &>(saved.gauges);
			group->state->unused = saved.unused;
			group->state->blocks = saved.blocks;
			group->state->demand = saved.demand;
		}
}

} // namespace

int64
log_states_read()
{
	if (push_feed_exists())
	{
		cache.cursor_changes = cursor_changes();
		cache.cursor_seeks = cursor_seeks();
	}
	partition_watch_start();
	return partition_watch_read_feed();
}

bool
log_states_walk()
{
	return partition_watch_walk_delay(walk_share) == 0 && partition_watch_walk();
}

void
log_states_collect(Collection *collection, Snapshot snapshot)
{
	LogStatePass pass = {snapshot, collection->now, DT_NOEND};
	Inputs inputs = {cache.cursor_changes, cache.cursor_seeks};

	if (cache.pairs.table == nullptr)
	{
		cache.context = AllocSetContextCreate(TopMemoryContext, "queen log states", ALLOCSET_DEFAULT_SIZES);
		cache.logs.reserve(1, cache.context);
		cache.groups.reserve(1, cache.context);
		cache.pairs.create("queen groups in partitions", cache.context);
	}
	pass.logs.create("queen logs");
	pass.groups.create("queen groups");
	inputs.names = list_groups(&pass, collection);
	pass.partitions = partition_watch_refresh(snapshot, &inputs.ends);
	if (push_feed_exists() && inputs == cache.inputs && pass.now < cache.valid_until)
		restore_results(&pass);
	else
	{
		pass.is_full = needs_full_pass(&pass, inputs);
		run_pass(&pass, collection);
		save_results(&pass, collection, inputs);
	}
	agenda_foresee(Chore::statistics, cache.valid_until);
	pass.groups.destroy();
	pass.logs.destroy();
}

bool
log_states_have_moved()
{
	Snapshot snapshot = register_latest_snapshot();
	uint64 ends;

	(void) partition_watch_refresh(snapshot, &ends);
	UnregisterSnapshot(snapshot);
	return ends != cache.inputs.ends;
}

void
log_states_forget()
{
	if (cache.context != nullptr)
		MemoryContextDelete(cache.context);
	cache = {};
	partition_watch_forget();
}

} // namespace queen
