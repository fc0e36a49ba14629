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

/* A partition is left alone for an eighth of its queue's retention age, within bounds. */
constexpr int64 pause_divisor = 8;
constexpr int64 min_pause = 5 * USECS_PER_SEC;
constexpr int64 max_pause = 5 * USECS_PER_MINUTE; /* after a deletion or an error */
constexpr int64 max_held_pause = USECS_PER_HOUR;

/* The partitions that become due within this time share transactions. */
constexpr int64 gather_time = USECS_PER_SEC;

/* After a wait for a lock has timed out, there is no other of its kind for this long. */
constexpr int64 brief_wait_interval = 500 * 1000;
constexpr int64 long_wait_interval = USECS_PER_MINUTE;

/* Retries slow down to this, because an open purge may lock very many partitions. */
constexpr int64 max_locked_pause = 30 * USECS_PER_SEC;
constexpr int64 warning_interval = USECS_PER_MINUTE;
constexpr int64 behind_after = 10 * USECS_PER_MINUTE;

constexpr int64 walk_interval = USECS_PER_HOUR;
constexpr int64 walk_share = 100;
constexpr int64 urgent_walk_share = 1;
constexpr int64 options_interval = 10 * USECS_PER_SEC;

struct WatchedQueue
{
	int64 queue_id;
	int64 age;			  /* retention_age() */
	int64 tenant;		  /* a hash */
	RetentionRules rules; /* at the time 0 */
};

/* The partitions of a step, in their order in the line. They are kept until the next, which knows whether it has committed. */
struct WatchBatch
{
	WatchedPartition *entries[retention_batch_size]; /* null: gone */
	int count;
	TimestampTz alone_since; /* the pending_since of one that goes alone; else 0 */
	bool has_ended;
	TransactionId xid;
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
	WatchBatch batch;
	int batch_size;
	dlist_head pending;			 /* the oldest pending_since first */
	TimestampTz inherited_since; /* the last keeper's oldest pending_since, until the first walk has ended */
	TimestampTz checked_at;		 /* the last batch */
	TimestampTz brief_timeout_at;
	TimestampTz long_timeout_at;
	TimestampTz warned_at;
	int64 urgent_walk; /* the number of the walk that is to apply a shorter option */
	TimestampTz feed_read_at;
	int64 feed_interval;
	bool walk_turn; /* the next step continues the walk */
	TimestampTz options_read_at;
	uint64 generation; /* names_generation() at that time */
	int expiry;		   /* queen.partition_expiry as last seen */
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
	schedule.batch_size = retention_batch_size;
	dlist_init(&schedule.pending);
	if (const Agenda *agenda = agenda_here())
		schedule.inherited_since = agenda->retention_due_since;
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

WatchedPartition *
pending_of(dlist_node *node)
{
	return (WatchedPartition *) ((char *) node - offsetof(WatchedPartition, pending));
}

/* Only the oldest matters, so the list need not be in exact order. */
void
begin_pending(WatchedPartition *entry, TimestampTz since)
{
	dlist_head *list = &schedule.pending;

	if (entry->pending_since != 0)
		return;
	entry->pending_since = since;
	if (!dlist_is_empty(list) && since < pending_of(dlist_head_node(list))->pending_since)
		dlist_push_head(list, &entry->pending);
	else
		dlist_push_tail(list, &entry->pending);
}

void
end_pending(WatchedPartition *entry)
{
	if (entry->pending_since != 0)
		dlist_delete(&entry->pending);
	entry->pending_since = 0;
	entry->is_busy = false;
}

void
publish_pending()
{
	TimestampTz since = schedule.inherited_since;

	if (!dlist_is_empty(&schedule.pending))
		since = pending_of(dlist_head_node(&schedule.pending))->pending_since;
	if (Agenda *agenda = agenda_here())
		agenda->retention_due_since = since;
}

void
on_gone(WatchedPartition *entry)
{
	set_due(entry, DT_NOEND);
	end_pending(entry);
	std::ranges::replace(schedule.batch.entries, entry, nullptr);
}

/* Also true if the clock was set back. */
bool
has_elapsed(TimestampTz since, int64 interval, TimestampTz now)
{
	return now - since >= interval || now < since;
}

/* A queue that is gone, or not visible yet, has no limit of age. */
WatchedQueue *
queue_of(int64 queue_id)
{
	WatchedQueue queue = {queue_id, PG_INT64_MAX, 0, {DT_NOBEGIN, DT_NOBEGIN, DT_NOBEGIN}};
	QueueRow row;

	if (WatchedQueue *known = schedule.queues.find(queue_id))
		return known;
	if (queue_find_by_id(queue_id, &row))
		queue = {queue_id, retention_age(&row.options), (int64) hash_bytes_extended(row.tenant.data, UUID_LEN, 0),
				 retention_rules(&row.options, 0)};
	return &(*schedule.queues.enter(queue_id) = queue);
}

/*
 * Is any partition due? Those that have become due join the line, each after the others of its tenant. They are sorted, so
 * that a step's partitions have one queue, and are near each other in the indexes.
 */
bool
any_is_due(TimestampTz now)
{
	struct Arrival
	{
		int64 queue_id;
		int64 partition_id;
		WatchedPartition *entry;
		WatchedTenant *tenant;
	};
	LocalArray<Arrival> arrivals = {};

	/* The due ones are the top of the heap. They stay in it as long as anything can raise. */
	const auto add_due = [&](const pairingheap_node *node) {
		for (; node != nullptr; node = node->next_sibling)
			if (WatchedPartition *entry = partition_of(node); entry->due <= now)
				arrivals.append({entry->queue_id, entry->partition_id, entry,
								 schedule.tenants.enter(queue_of(entry->queue_id)->tenant)});
	};

	add_due(schedule.heap.ph_root);
	for (int i = 0; i < arrivals.count; i++)
		add_due(arrivals.items[i].entry->node.first_child);
	while (first_due() <= now)
		set_due(partition_of(pairingheap_first(&schedule.heap)), DT_NOEND);
	std::ranges::sort(arrivals, {}, [](const Arrival &it) { return std::pair(it.queue_id, it.partition_id); });
	for (const Arrival &it : arrivals)
	{
		it.tenant->round = Max(it.tenant->round, schedule.round) + 1;
		set_due(it.entry, it.tenant->round, true);
		begin_pending(it.entry, schedule.inherited_since != 0 ? schedule.inherited_since : now);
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
	/* the push came after the previous read of the feed */
	entry->is_busy |= entry->goes_alone && entry->pending_since <= schedule.feed_read_at;
}

void
on_walked(WatchedPartition *entry, TimestampTz used_at)
{
	const bool empty = entry->last < entry->first;

	/* a retry keeps its time, unless that is from a clock that was ahead */
	if (entry->in_line || (entry->pending_since != 0 && entry->due <= GetCurrentTimestamp() + max_pause))
		return;
	end_pending(entry);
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
note_options(WatchedQueue *known, const QueueOptions *options)
{
	const RetentionRules rules = retention_rules(options, 0);

	if (rules.old > known->rules.old || rules.completed > known->rules.completed || rules.idle > known->rules.idle)
	{
		partition_watch_need_walk();
		schedule.urgent_walk = partition_watch_state().walks + 1;
	}
	known->rules = rules;
	known->age = retention_age(options);
}

int64
walk_delay()
{
	return partition_watch_walk_delay(partition_watch_state().walks < schedule.urgent_walk ? urgent_walk_share
																						   : walk_share);
}

void
read_options(TimestampTz now)
{
	if (schedule.expiry != setting_partition_expiry)
		partition_watch_need_walk();
	schedule.expiry = setting_partition_expiry;
	if (schedule.generation == names_generation() || !has_elapsed(schedule.options_read_at, options_interval, now))
		return;
	schedule.generation = names_generation();
	schedule.options_read_at = now;
	schedule.queues.each([&](WatchedQueue *known) {
		QueueRow row;

		if (queue_find_by_id(known->queue_id, &row))
			note_options(known, &row.options);
		else
			schedule.queues.remove(known->queue_id);
	});
}

TimestampTz
after_pause(const WatchedPartition *entry, TimestampTz now, int64 longest)
{
	return now + Min(Max(queue_of(entry->queue_id)->age / pause_divisor, min_pause), longest);
}

/* If the last step has failed, try its partitions one by one, so that a damaged one does not hold up the others. */
void
close_batch(TimestampTz now)
{
	WatchBatch &batch = schedule.batch;
	/* if the clean-up was switched off for long, the server may have forgotten the transaction */
	const bool is_known = TransactionIdIsValid(batch.xid) && !has_elapsed(schedule.checked_at, walk_interval, now);
	const bool has_failed = !batch.has_ended || (is_known && TransactionIdDidAbort(batch.xid));

	for (WatchedPartition *entry : batch.entries)
		if (entry != nullptr && has_failed)
		{
			set_due(entry, batch.alone_since != 0 ? after_pause(entry, now, max_pause) : now);
			agenda_foresee(Chore::punctual, entry->due);
			begin_pending(entry, batch.alone_since != 0 ? batch.alone_since : now);
			entry->goes_alone = true;
		}
	batch = {};
}

void
reschedule(WatchedPartition *entry, const QueueRow *queue, const RetentionVisit &visit, TimestampTz now)
{
	const bool went_alone = entry->goes_alone;
	TimestampTz due = Max(visit.due, now + 1);

	entry->goes_alone = visit.outcome == RetentionOutcome::locked;
	switch (visit.outcome)
	{
		case RetentionOutcome::not_reached:
			return;
		case RetentionOutcome::gone:
			partition_watch_remove(entry);
			return;
		case RetentionOutcome::locked:
			due = now + std::clamp<int64>((now - entry->pending_since) / pause_divisor, gather_time, max_locked_pause);
			set_due(entry, went_alone ? due : now);
			agenda_foresee(Chore::statistics);
			if (now - entry->pending_since >= warning_interval &&
				has_elapsed(schedule.warned_at, warning_interval, now))
			{
				schedule.warned_at = now;
				retention_warn_locked(queue, entry->partition_id, "It has been due for more than a minute.");
			}
			return;
		case RetentionOutcome::more:
			partition_watch_touch(entry);
			set_due(entry, now);
			return;
		case RetentionOutcome::done:
			partition_watch_touch(entry);
			due = std::max(due, after_pause(entry, now, max_pause));
			break;
		case RetentionOutcome::nothing:
			break;
	}
	end_pending(entry);
	agenda_foresee(Chore::punctual, due);
	set_due(entry, visit.is_held ? std::min(due, after_pause(entry, now, max_held_pause)) : due);
	/* whatever else lets go of it writes the tables, which wakes the database */
	if (visit.is_held && queue->options.group_expiry != option_off)
		agenda_foresee(Chore::clean_up, now + queue->options.group_expiry / pause_divisor);
}

/* Large pushes may follow each other so closely that only a place in the lock's queue, however long, gets us a turn. */
RetentionWait
wait_for(const WatchedPartition *entry, TimestampTz now)
{
	if (!entry->goes_alone)
		return RetentionWait::never;
	if (entry->is_busy && has_elapsed(schedule.long_timeout_at, long_wait_interval, now))
		return RetentionWait::flush_timeout;
	return has_elapsed(schedule.brief_timeout_at, brief_wait_interval, now) ? RetentionWait::briefly
																			: RetentionWait::never;
}

/* Apply retention to the batch's partitions of one queue. Returns how many were reached. */
int
check_queue(int64 queue_id, PartitionTable *partitions, TimestampTz now)
{
	WatchedPartition *entries[retention_batch_size];
	RetentionVisit visits[retention_batch_size];
	QueueRow queue;
	const bool exists = queue_find_by_id(queue_id, &queue);
	Size count = 0;
	int reached = 0;

	for (WatchedPartition *entry : schedule.batch.entries)
	{
		if (entry == nullptr || entry->queue_id != queue_id)
			continue;
		/* the feed does not say which log a new partition belongs to */
		if (PartitionRow row; entry->log_id == 0 && partition_find_by_id(partitions, entry->partition_id, &row))
			entry->log_id = row.log_id;
		if (exists && entry->log_id == queue.log_id)
			entries[count++] = entry;
		else
		{
			partition_watch_remove(entry);
			reached++;
		}
	}
	if (count == 0)
		return reached;
	note_options(queue_of(queue_id), &queue.options);
	std::ranges::sort(entries, entries + count, {}, &WatchedPartition::partition_id);
	for (Size i = 0; i < count; i++)
		visits[i] = {entries[i]->partition_id, is_from_future(Max(entries[i]->first_at, entries[i]->last_at), now)};

	const RetentionWait wait = wait_for(entries[0], now);
	const RetentionRules rules = retention_rules(&queue.options, now);

	(void) retention_step(&queue, &rules, {visits, count}, wait);
	if (wait != RetentionWait::never && visits[0].outcome == RetentionOutcome::locked)
	{
		(wait == RetentionWait::briefly ? schedule.brief_timeout_at : schedule.long_timeout_at) = GetCurrentTimestamp();
		entries[0]->is_busy = false;
	}
	for (Size i = 0; i < count; i++)
	{
		reached += visits[i].outcome != RetentionOutcome::not_reached;
		reschedule(entries[i], &queue, visits[i], now);
	}
	return reached;
}

/* Copy the head of the line. A partition keeps its place until it has been reached. */
void
open_batch()
{
	WatchBatch &batch = schedule.batch;

	while (batch.count < schedule.batch_size && !pairingheap_is_empty(&schedule.line))
	{
		WatchedPartition *entry = partition_of(pairingheap_first(&schedule.line));

		if (batch.count > 0 && (entry->goes_alone || batch.entries[0]->goes_alone))
			break;
		batch.entries[batch.count++] = partition_of(pairingheap_remove_first(&schedule.line));
	}
	for (int i = batch.count; i-- > 0;)
	{
		pairingheap_add(&schedule.line, &batch.entries[i]->node);
		schedule.round = batch.entries[i]->due;
	}
}

void
check_batch(TimestampTz now)
{
	WatchBatch &batch = schedule.batch;
	const int64 end = monotonic_now() + retention_step_time;
	LocalArray<int64> checked = {};
	PartitionTable partitions;
	int reached = 0;

	partition_table_open(&partitions, AccessShareLock);
	open_batch();
	batch.alone_since = batch.entries[0]->goes_alone ? batch.entries[0]->pending_since : 0;
	schedule.checked_at = now;
	for (const WatchedPartition *entry : batch.entries)
		if (entry != nullptr && std::ranges::count(checked, entry->queue_id) == 0 &&
			(reached == 0 || monotonic_now() < end))
			reached += check_queue(*checked.append(entry->queue_id), &partitions, now);
	partition_table_close(&partitions);
	/* where a few partitions fill a step, the others would be locked and read in vain */
	schedule.batch_size =
		std::clamp(2 * (reached < batch.count ? reached : schedule.batch_size), 2, retention_batch_size);
	batch.xid = GetTopTransactionIdIfAny();
	batch.has_ended = true;
}

} // namespace

int64
retention_watch_step()
{
	TimestampTz now = GetCurrentTimestamp();
	WatchState state;
	int64 delay;
	bool is_due;
	bool walks;

	if (!push_feed_exists())
		return USECS_PER_HOUR;
	partition_watch_start(&listener);
	close_batch(now);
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
	is_due = any_is_due(now);
	/* also before the work, which may fail or wait for a table */
	publish_pending();
	/* never both in one transaction: a page of the walk takes longer than a partition's lock may be held */
	walks = walk_delay() == 0 && (schedule.walk_turn || !is_due);
	schedule.walk_turn = !walks;
	if (walks)
	{
		(void) partition_watch_walk();
		now = GetCurrentTimestamp();
	}
	else if (is_due)
		check_batch(now);
	/* it may fail once more, at the commit, and then is still behind */
	if (schedule.batch.alone_since != 0 && TransactionIdIsValid(schedule.batch.xid))
		return 0;
	is_due = any_is_due(now);
	if (partition_watch_state().walked_at != 0)
		schedule.inherited_since = 0;
	publish_pending();
	if (is_due)
		return 0;

	delay = walk_delay();
	if (delay != 0 && delay != PG_INT64_MAX)
		agenda_foresee(Chore::statistics);
	/* the feed is read far more often than a walk falls due */
	delay = std::min({delay, schedule.feed_read_at + schedule.feed_interval - now,
					  Max(first_due(), Min(schedule.checked_at, now) + gather_time) - now});
	return Max(delay, 0);
}

TimestampTz
retention_behind_since()
{
	const Agenda *agenda = agenda_here();
	const TimestampTz since = agenda != nullptr ? agenda->retention_due_since.load() : 0;

	return since <= GetCurrentTimestamp() - behind_after ? since : 0;
}

void
retention_watch_state(RetentionWatchState *state)
{
	const WatchState watch = partition_watch_state();

	*state = {watch.partitions, watch.partitions > 0 ? schedule.queued : 0, watch.walks, watch.walking};
}

} // namespace queen
