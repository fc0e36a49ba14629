/*
 * collector.cpp: collecting the state of all queues, and queen.collect(). README.md describes a collection.
 *
 * Raises. Locks: AccessShareLock on tables, then those of published.cpp. Runs in the keeper and in backends, also on a
 * standby.
 */
#include "monitor/collector.h"

#include <utility>

#include "handlers/handler_rows.h"
#include "limits/admission.h"
#include "monitor/published.h"
#include "monitor/collector_parts.h"
#include "server/clock.h"
#include "server/processes/agenda.h"
#include "server/settings.h"
#include "server/tables/relations.h"

namespace queen
{

namespace
{

/* The keeper's collections use at most one part in so many of a core. Waits for locks or the disk do not count. */
constexpr int64 collect_share = 10;

/* A collection is renewed so often in a row, because some changes are neither reported nor foreseen. */
constexpr int max_renewals = 3;

/* This keeper's last collection. */
struct LastCollection
{
	int64 began;			/* by monotonic_now(); 0: there is none */
	TimestampTz true_until; /* unless the tables change */
	int renewals;
};

constinit LastCollection last_collection = {};

/* Both clocks at the start of a collection. */
struct CollectionStart
{
	int64 at = monotonic_now();
	int64 used = processor_time();
};

int64
rest_after(const CollectionStart &start)
{
	return (processor_time() - start.used) * (collect_share - 1);
}

void
add_queue(Collection *collection, const QueueRow *row)
{
	QueueState *queue = collection->queues.append({row->queue_id, row->log_id, row->tenant, row->kind});
	const ledger::Limits limits = limits_of(row);

	queue->max_attempts = (int16) Min(row->options.max_delivery_attempts, PG_INT16_MAX);
	queue->paused = row->paused;
	queue->limited = limits.count_permits() || limits.count_rates() || limits.overrides.any;
	if (row->kind == QueueKind::log)
	{
		queue->min_age = row->options.delayed_processing;
		queue->delay = queue->min_age + row->options.window_buffer;
	}
	strlcpy(queue->name, row->name, sizeof(queue->name));
}

/* An idle handler has no session to show for it, and the views must not read its table. */
void
mark_handlers(Collection *collection)
{
	for (const HandlerRow &handler : handlers_read())
	{
		QueueRow row;

		if (!queue_find(&handler.tenant, name_from_cstring(handler.queue), &row))
			continue;

		QueueState *queue = std::ranges::lower_bound(collection->queues, row.queue_id, {}, &QueueState::queue_id);

		if (queue == collection->queues.end() || queue->queue_id != row.queue_id)
			continue;
		queue->has_handler = true;
		for (GroupState &group : std::span(collection->groups.items + queue->first_group, (Size) queue->group_count))
			group.has_handler |= strcmp(group.name, handler.group) == 0;
	}
}

void
add_up_priorities(QueueState *queue)
{
	QueueGauges *total = &queue->total;

	for (const QueueGauges &gauges : queue->gauges)
	{
		for (int64 QueueGauges::*count : std::initializer_list<int64 QueueGauges::*>{
				 &QueueGauges::ready, &QueueGauges::in_flight, &QueueGauges::blocked, &QueueGauges::exhausted,
				 &QueueGauges::expired, &QueueGauges::lapsed, &QueueGauges::messages, &QueueGauges::dead,
				 &QueueGauges::timers, &QueueGauges::postponed, &QueueGauges::retrying})
			total->*count += gauges.*count;
		total->oldest_ready = Min(total->oldest_ready, gauges.oldest_ready);
		total->oldest_blocked = Min(total->oldest_blocked, gauges.oldest_blocked);
		total->oldest_in_flight = Min(total->oldest_in_flight, gauges.oldest_in_flight);
	}
}

/* When will another collection show a different trend, although nothing was written? */
void
foresee_trend(const QueueState &queue, const Gauges &gauges, const Trend &trend, TimestampTz now)
{
	if (trend.waiting_since != gauges.oldest_ready || trend.lapsed != gauges.lapsed ||
		trend.at_limit != core::ledger::Refusal::none ||
		std::ranges::any_of(trend.rates, [](float rate) { return rate > 0; }))
		agenda_foresee(Chore::statistics);
	else if (queue.limited && gauges.oldest_ready != DT_NOEND && gauges.oldest_ready > now - late_after)
		agenda_foresee(Chore::statistics, gauges.oldest_ready + late_after);
}

void
foresee_changes(const Collection &collection)
{
	for (const QueueState &queue : collection.queues)
	{
		foresee_trend(queue, queue.total, queue.trend, collection.now);
		if (queue.new_dead.count > 0)
			agenda_foresee(Chore::statistics, queue.new_dead.first + news_period);
		/* only the clean-up knows when the next job expires */
		if (setting_maintain_interval == 0 && queue.kind == QueueKind::work && queue.total.ready > 0)
			agenda_foresee(Chore::statistics);
	}
	for (const GroupState &group : collection.groups)
		foresee_trend(collection.queues.items[group.queue], group.gauges, group.trend, collection.now);
}

/* A large database keeps its keeper when it is idle, and each collection would read all its queues in vain. */
bool
can_renew()
{
	/* the last change may be a second later than used_at */
	return agenda_is_idle() && last_collection.began > agenda_here()->used_at + USECS_PER_SEC &&
		   GetCurrentTimestamp() < last_collection.true_until && last_collection.renewals < max_renewals &&
		   !tables_are_subscribed() && !log_states_have_moved();
}

/*
 * A session leaves no work for later collections, and the keeper need not rest after it. Returns false if some counts
 * are from earlier collections.
 */
bool
run(bool in_session, const CollectionStart &start)
{
	Collection collection = {};
	Snapshot snapshot;
	int64 collected;

	/* lock before the snapshot: TRUNCATE removes messages even for older snapshots, which still see their counts */
	table_close(open_table(Table::messages, AccessShareLock), NoLock);
	/* also before it, so that it sees every push that the feed has named */
	(void) log_states_read();
	while (log_states_walk() || (!in_session && side_counts_step()))
		CHECK_FOR_INTERRUPTS();
	snapshot = register_latest_snapshot();
	/* after it, so that nothing it sees was written in the future */
	collection.now = GetCurrentTimestamp();
	collected = monotonic_now();
	queues_each(snapshot, std::bind_front(add_queue, &collection));
	collection.queues.sort_by(&QueueState::queue_id);
	work_states_collect(&collection, snapshot, in_session);
	log_states_collect(&collection, snapshot);

	const bool is_whole = side_counts_collect(&collection, snapshot, in_session);

	mark_handlers(&collection);
	UnregisterSnapshot(snapshot);
	for (QueueState &queue : collection.queues)
		add_up_priorities(&queue);
	trends_collect(&collection);
	limit_states_collect(&collection);
	demand_collect(&collection);
	foresee_changes(collection);
	publish_collection({own_install_id(), start.at, in_session ? 0 : rest_after(start)}, &collection, collected);
	return is_whole;
}

} // namespace

void
collect(bool (*is_expected)(const ErrorData *error))
{
	const CollectionStart start = {};
	const MemoryContext caller = CurrentMemoryContext;
	const Oid install_id = own_install_id();

	if (can_renew())
	{
		last_collection.renewals++;
		return published_renew();
	}

	/* an error counts as a change, after which the earlier foresight is of no use */
	TimestampTz &foreseen = agenda_foreseen[(int) Chore::statistics];
	const TimestampTz earlier = std::exchange(foreseen, DT_NOEND);

	PG_TRY();
	{
		const bool is_whole = run(false, start);

		last_collection = {start.at, is_whole ? foreseen : DT_NOBEGIN};
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(caller);
		error = CopyErrorData();
		if (!is_expected(error))
			published_failure({install_id, start.at, rest_after(start)}, error);
		FreeErrorData(error);
		PG_RE_THROW();
	}
	PG_END_TRY();
	agenda_foresee(Chore::statistics, earlier);
}

int64
collect_ahead()
{
	const int64 again = log_states_read();

	return log_states_walk() || side_counts_step() ? 0 : again;
}

int64
collect_due()
{
	const int64 interval = (int64) setting_collect_interval * USECS_PER_SEC;
	const bool has_collected = last_collection.began != 0;
	CollectorRecord record;

	if (interval == 0)
		return -1;
	/* without a slot, the result could not be stored */
	if (!published_record(own_install_id(), &record))
		return published_has_slot() ? 0 : interval;
	/* a database can sleep only on what its keeper has seen */
	if (!has_collected && !record.failing)
		return 0;
	if (!has_collected)
		agenda_foresee(Chore::statistics);
	/* also after a failure, and in the next keeper, which has other work too */
	return Max(record.attempted + Max(interval, record.rest) - monotonic_now(), 0);
}

/* queen.collect() returns timestamptz */
SQL_FUNCTION(queen_collect)
{
	const CollectionStart start = {};
	CollectorRecord record;

	PreventCommandIfParallelMode("queen.collect()");
	lock_extension();
	if (TransactionIdIsValid(GetTopTransactionIdIfAny()))
		ereport(ERROR, (errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
						errmsg("cannot execute queen.collect() in a transaction that has modified data"),
						errdetail("Others would see changes that may be rolled back."),
						errhint("Call it in a transaction of its own.")));
	if (!published_has_slot())
		ereport(ERROR,
				(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED), errmsg("too many databases with queue statistics"),
				 errdetail("The system has refused dynamic shared memory for more."),
				 errhint("Make room in /dev/shm.")));
	/* nothing keeps a session's caches up to date, and a failed call may have left some */
	log_states_forget();
	side_counts_forget();
	(void) run(true, start);
	log_states_forget();
	side_counts_forget();
	(void) published_record(own_install_id(), &record);
	PG_RETURN_TIMESTAMPTZ(record.collected_at);
}

} // namespace queen
