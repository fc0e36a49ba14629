/*
 * views.cpp: the functions behind the views of queues, groups, events and the collector, and their resets.
 *
 * A row lists its values in the order of the SQL function's columns. Add columns at the end, because the library also
 * serves the last release's functions until the update.
 *
 * Raises. Locks: those of published.cpp and queue/event_counts.cpp. Runs in backends, also on a standby.
 */
#include "log/catalog/groups.h"
#include "monitor/attendance.h"
#include "monitor/published.h"
#include "queue/event_counts.h"
#include "server/calls/call_site.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/relations.h"
#include "workqueue/stats/type_table.h"

namespace queen
{

namespace
{

/* In seconds; 0 if there is no such message. */
double
age(TimestampTz since, TimestampTz until)
{
	return since == DT_NOEND ? 0 : (double) Max(until - since, 0) / (double) USECS_PER_SEC;
}

double
milliseconds(int64 microseconds)
{
	return (double) microseconds / 1000.0;
}

/* The event counts of an object as columns. Without shared memory `since` is 0, and they are null. */
struct EventCells : core::EventCounts
{
	Cell
	operator[](Event event) const
	{
		/* the views count every job that was acknowledged, so that their counters add up to those that were added */
		const uint64 given_up = event == Event::completed ? amounts.of[(int) Event::given_up] : 0;

		return null_if(since == 0, count_cell(amounts.of[(int) event] + given_up));
	}
};

EventCells
events_of(const EventCountsState &state, const core::EventObject &object)
{
	EventCells events = {};

	/* it has had no events since the server started, or since the last eviction, which may have been its own */
	if (!event_counts_find(object, &events))
		events.since = Max(state.since, state.last_evicted);
	return events;
}

} // namespace

/* queen_internal.stat_queue_states() returns setof record */
SQL_FUNCTION(queen_stat_queues)
{
	check_released_right(fcinfo);

	const Oid install_id = own_install_id();
	const EventCountsState counting = event_counts_state();
	Collection state = published_collection(install_id);

	attendance_count(&state);
	InitMaterializedSRF(fcinfo, 0);
	for (const QueueState &queue : state.queues)
	{
		const bool work = queue.kind == QueueKind::work;
		const EventScope scope = work ? EventScope::work : EventScope::log;

		CHECK_FOR_INTERRUPTS();
		for (int16 priority = work ? priority_high : priority_low; priority >= priority_low; priority--)
		{
			const QueueGauges &gauges = queue.gauges[priority - priority_low];
			const EventCells events =
				events_of(counting, {MyDatabaseId, install_id, scope, queue.queue_id, work ? priority : 0});

			put_row(fcinfo, {&queue.tenant,
							 queue.name,
							 queue.queue_id,
							 work ? "work" : "log",
							 queue.paused,
							 work ? priority_text(priority) : nullptr,
							 gauges.ready,
							 gauges.in_flight,
							 gauges.blocked,
							 gauges.exhausted,
							 gauges.expired,
							 age(gauges.oldest_waiting(), state.now),
							 age(gauges.oldest_in_flight, state.now),
							 gauges.messages,
							 gauges.dead,
							 gauges.timers,
							 null_if(work, (int64) queue.bytes),
							 state.now,
							 events[Event::added],
							 events[Event::bytes],
							 events[Event::delivered],
							 events[Event::redelivered],
							 events[Event::completed],
							 events[Event::rejected],
							 events[Event::dead],
							 events[Event::expired],
							 time_or_null(events.since),
							 gauges.lapsed,
							 null_if(!work, gauges.timers + gauges.postponed),
							 null_if(!work, gauges.running()),
							 null_if(!work, gauges.retrying),
							 events[Event::cancelled],
							 events[Event::cancelled_early],
							 events[Event::replaced],
							 events[Event::discarded],
							 null_if(queue.consumers == consumers_unknown, queue.consumers)});
		}
	}
	return keep_visible_statistics(fcinfo);
}

/* queen.stat_group_states(queue) returns setof record */
SQL_FUNCTION(queen_stat_groups)
{
	check_released_right(fcinfo);

	const Oid install_id = own_install_id();
	const EventCountsState counting = event_counts_state();
	QueueRow only = {};

	if (has_argument(fcinfo, 0))
		queue_get(setting_tenant(), queue_argument(fcinfo, Right::admin), &only);

	Collection state = published_collection(install_id, only.queue_id);

	attendance_count(&state);
	InitMaterializedSRF(fcinfo, 0);
	for (const GroupState &group : state.groups)
	{
		const QueueState &queue = state.queues.items[group.queue];
		const Gauges &gauges = group.gauges;
		const EventCells events =
			events_of(counting, {MyDatabaseId, install_id, EventScope::group, queue.queue_id, group.group_id});
		GroupRow row = {};

		/* Whoever has just paused a group looks at its queue next, and must not wait for a collection. */
		const bool is_current = only.queue_id != 0 && group_find_by_id(group.group_id, &row);

		CHECK_FOR_INTERRUPTS();
		put_row(fcinfo, {&queue.tenant,
						 queue.name,
						 group.name,
						 queue.queue_id,
						 group.group_id,
						 is_current ? only.paused || row.paused : queue.paused || group.paused,
						 gauges.ready,
						 gauges.in_flight,
						 gauges.blocked,
						 age(gauges.oldest_waiting(), state.now),
						 age(gauges.oldest_in_flight, state.now),
						 state.now,
						 events[Event::delivered],
						 events[Event::redelivered],
						 events[Event::completed],
						 events[Event::rejected],
						 events[Event::dead],
						 time_or_null(events.since),
						 group.unused,
						 null_if(group.consumers == consumers_unknown, group.consumers)});
	}
	return keep_visible_statistics(fcinfo);
}

/* queen_internal.stat_collector() returns record */
SQL_FUNCTION(queen_stat_collector)
{
	CollectorRecord record;

	(void) published_record(own_install_id(), &record);
	return make_row(fcinfo, {record.attempts, record.failures, time_or_null(record.last_attempt),
							 time_or_null(record.collected_at),
							 null_if(record.collected_at == 0, age(record.collected, monotonic_now())),
							 null_if(record.last_attempt == 0, milliseconds(record.last_took)),
							 milliseconds(record.longest), milliseconds(record.total), record.queues,
							 record.left_out_queues, record.left_out_groups, time_or_null(record.last_failure),
							 null_if(record.last_failure == 0, unpack_sql_state(record.last_sqlstate)),
							 null_if(record.last_failure == 0, record.last_message), time_or_null(record.stats_reset)});
}

/* queen.reset_collector_stats() returns void */
SQL_FUNCTION(queen_reset_collector)
{
	published_reset_counts();
	PG_RETURN_VOID();
}

/* queen_internal.stat_events() returns setof record */
SQL_FUNCTION(queen_stat_events)
{
	LocalArray<core::EventCounts> all = {};

	event_counts_each(own_install_id(), [&](const core::EventCounts &counts) { all.append(counts); });
	InitMaterializedSRF(fcinfo, 0);
	for (const core::EventCounts &counts : all)
	{
		const core::EventObject &object = counts.object;
		const EventCells events = {counts};

		put_row(fcinfo,
				{object.queue_id, null_if(object.scope != EventScope::group, object.id),
				 object.scope == EventScope::work ? priority_text((int16) object.id) : nullptr, events[Event::added],
				 events[Event::bytes], events[Event::delivered], events[Event::redelivered], events[Event::completed],
				 events[Event::rejected], events[Event::dead], events[Event::expired], events.since});
	}
	return (Datum) 0;
}

/* queen_internal.stat_events_memory() returns record; null without shared memory */
SQL_FUNCTION(queen_stat_events_memory)
{
	const EventCountsState state = event_counts_state();

	if (state.slots == 0)
		PG_RETURN_NULL();
	return make_row(
		fcinfo, {state.slots, state.used, state.evicted, time_or_null(state.last_evicted), state.lost, state.since});
}

/* queen.reset_state_stats(queue text) returns timestamptz */
SQL_FUNCTION(queen_reset_state_stats)
{
	const TimestampTz now = GetCurrentTimestamp();
	QueueRow queue = {};

	if (has_filter(fcinfo, 0, "queue"))
		queue_get(setting_tenant(), name_argument(fcinfo, 0, "queue"), &queue);
	type_table_forget(own_install_id(), queue.queue_id, Forget::figures);
	if (!event_counts_reset(own_install_id(), queue.queue_id, now))
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(now);
}

} // namespace queen
