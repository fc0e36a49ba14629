/*
 * trends.cpp: comparing a collection with the published one. See collector_parts.h.
 *
 * Raises for memory only. Locks: those of published.cpp, and under them those of queue/event_counts.cpp. Runs in the
 * keeper and in backends, also on a standby.
 */
#include "monitor/collector_parts.h"

#include "monitor/published.h"
#include "queue/event_counts.h"

namespace queen
{

namespace
{

/* Rates cover one to two such periods. Unlike a moving average, they reach 0 when the events end. */
constexpr int64 half_window = 30 * USECS_PER_SEC;

struct TrendPass
{
	Oid install_id;
	TimestampTz now;
	TimestampTz before; /* the previous collection, or else the start of the counting */
	bool is_counting;
};

void
add_events(const TrendPass &pass, EventScope scope, int64 queue_id, int64 id, Trend *trend)
{
	core::EventCounts found;

	if (event_counts_find({MyDatabaseId, pass.install_id, scope, queue_id, id}, &found))
		for (int i = 0; i < trend_count; i++)
			trend->counts[i] += found.amounts.of[(int) trend_events[i]];
}

void
add_queue_events(const TrendPass &pass, const QueueState &queue, Trend *trend)
{
	if (queue.kind == QueueKind::log)
		add_events(pass, EventScope::log, queue.queue_id, 0, trend);
	else
		for (int16 priority = priority_low; priority <= priority_high; priority++)
			add_events(pass, EventScope::work, queue.queue_id, priority, trend);
}

/* trend->counts are up to date. */
void
continue_events(const TrendPass &pass, Trend old, Trend *trend)
{
	/* the second condition holds after the clock was set back */
	if (old.watched_since == 0 || old.began[1] > pass.now)
		old.watched_since = old.began[0] = old.began[1] = Min(pass.before, pass.now);

	const bool turns = pass.before - old.began[1] >= half_window;

	trend->watched_since = old.watched_since;
	/* the time that a database has slept must not dilute its first rates */
	trend->began[0] =
		turns && old.amounts[1][trend_added] + old.amounts[1][trend_completed] + old.amounts[1][trend_failed] == 0
			? pass.before - half_window
			: old.began[turns];
	trend->began[1] = turns ? pass.before : old.began[1];
	for (int i = 0; i < trend_count; i++)
	{
		/* a count falls when it is reset */
		const uint64 added = trend->counts[i] - (trend->counts[i] >= old.counts[i] ? old.counts[i] : 0);

		trend->last[i] = added > 0 ? pass.now : Min(old.last[i], pass.now);
		if (i >= trend_rates)
			continue;
		trend->amounts[0][i] = old.amounts[turns][i];
		trend->amounts[1][i] = (turns ? 0 : old.amounts[1][i]) + (float) added;
		trend->rates[i] = (trend->amounts[0][i] + trend->amounts[1][i]) * (float) USECS_PER_SEC /
						  (float) Max(pass.now - trend->began[0], USECS_PER_SEC);
	}
}

/* old and old_gauges are null for a new queue or group. */
void
continue_trend(const TrendPass &pass, const Trend *old, const Gauges *old_gauges, const Gauges &gauges, Trend *trend)
{
	/* an old message that has just come back for a retry has not been ready all the time */
	trend->waiting_since =
		old == nullptr ? gauges.oldest_ready : Max(gauges.oldest_ready, Min(old_gauges->oldest_ready, pass.now));
	trend->holding_since =
		old != nullptr && old_gauges->oldest_in_flight == gauges.oldest_in_flight && gauges.oldest_in_flight != DT_NOEND
			? Min(old->holding_since, pass.now)
			: pass.now;
	trend->lapsed = old == nullptr ? 0 : Min(gauges.lapsed, old_gauges->lapsed);
	if (pass.is_counting)
		continue_events(pass, old != nullptr ? *old : Trend{}, trend);
}

void
continue_queue(const TrendPass &pass, const QueueState *old, QueueState *queue)
{
	add_queue_events(pass, *queue, &queue->trend);
	continue_trend(pass, old != nullptr ? &old->trend : nullptr, old != nullptr ? &old->total : nullptr, queue->total,
				   &queue->trend);
}

} // namespace

void
trends_collect(Collection *collection)
{
	const Oid install_id = own_install_id();
	const TimestampTz counted_since = event_counts_state().since;
	const bool is_counting = counted_since != 0 && !RecoveryInProgress();
	PublishedRows rows = published_open(install_id);
	const TrendPass pass = {install_id, collection->now, rows.now != 0 ? rows.now : counted_since, is_counting};

	for (QueueState &queue : collection->queues)
	{
		const QueueState *old = rows.find(queue.queue_id);

		continue_queue(pass, old, &queue);
		/* a large table of dead letters takes many collections to count */
		if (queue.trend.last[trend_dead] > collection->dead_counted_at)
			queue.new_dead.last = queue.trend.last[trend_dead];
		for (GroupState &group : std::span(collection->groups.items + queue.first_group, (Size) queue.group_count))
		{
			const GroupState *old_group = old != nullptr ? rows.find(*old, group.group_id) : nullptr;

			add_events(pass, EventScope::group, queue.queue_id, group.group_id, &group.trend);
			continue_trend(pass, old_group != nullptr ? &old_group->trend : nullptr,
						   old_group != nullptr ? &old_group->gauges : nullptr, group.gauges, &group.trend);
		}
	}
	published_close(&rows);
}

bool
trend_has_moved(const QueueState &queue, const GroupState *group, TrendEvent event)
{
	const TrendPass pass = {own_install_id()};
	const Trend &collected = group != nullptr ? group->trend : queue.trend;
	Trend current = {};

	if (group != nullptr)
		add_events(pass, EventScope::group, queue.queue_id, group->group_id, &current);
	else
		add_queue_events(pass, queue, &current);
	return current.counts[event] > collected.counts[event];
}

} // namespace queen
