/*
 * sampler.cpp: a sample at the end of each minute. See sampler.h; README.md says what is known when.
 *
 * Raises. Locks: AccessShareLock on the queues and groups; those of published.cpp and queue/event_counts.cpp. The
 * keeper takes samples; backends gather one for the current minute.
 */
#include "monitor/sampler.h"

#include "log/catalog/groups.h"
#include "monitor/published.h"
#include "monitor/recorder.h"
#include "queue/event_counts.h"
#include "server/clock.h"
#include "server/processes/agenda.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* The events of a longer time are those of no single minute, and an older collection does not describe one. */
constexpr int64 longest_minute = 90 * USECS_PER_SEC;

/* The sum to which a queue belongs, beside that of all. */
struct Member
{
	int64 queue_id;
	int64 sum_id;
};

struct Gathering
{
	Sample *sample;
	SampleScope scope;
	HistoryRow *sum;						   /* if the scope is a sum */
	LocalArray<Member> members;				   /* the collected queues by id, if the scope needs their tenants */
	LocalArray<core::EventCounts> uncollected; /* counts of other queues */

	bool
	needs_tenants() const
	{
		return scope.queue_id <= 0 && scope.queue_id != history_sum_of_all;
	}
};

/* Call add(row) for the series in the scope that include a queue. */
template <typename Add>
void
each_series(Gathering *gathering, const Member &member, Add add)
{
	const int64 wanted = gathering->scope.queue_id;

	if (gathering->sum != nullptr)
	{
		if (wanted == history_sum_of_all || wanted == member.sum_id)
			add(gathering->sum);
		return;
	}
	add(gathering->sample->row_of(member.queue_id, 0));
	if (wanted != 0)
		return;
	add(gathering->sample->row_of(history_sum_of_all, 0));
	if (member.sum_id != 0)
		add(gathering->sample->row_of(member.sum_id, 0));
}

void
add_backlog(HistoryRow *row, const Gauges &gauges, TimestampTz collected_at)
{
	int64 *amounts = row->amounts;

	if (amounts[history_backlog] == 0 || gauges.oldest_waiting() < amounts[history_last_oldest])
		amounts[history_last_oldest] = gauges.oldest_waiting();
	if (amounts[history_last_oldest] < collected_at)
		amounts[history_age] = collected_at - amounts[history_last_oldest];
	amounts[history_last_backlog] = amounts[history_backlog] += gauges.ready + gauges.blocked;
}

void
gather_queue(Gathering *gathering, const PublishedRows &rows, const QueueState &queue, int64 sum_id)
{
	Sample *sample = gathering->sample;
	/* after a sleep, the collection is far younger than the minute */
	const TimestampTz at = Min(rows.now, sample->minute + longest_minute);

	if (!sample->has_gauges || queue.total.ready + queue.total.blocked == 0)
		return;
	each_series(gathering, {queue.queue_id, sum_id}, [&](HistoryRow *row) { add_backlog(row, queue.total, at); });
	for (int i = queue.first_group; gathering->scope.with_groups && i < rows.end_of_groups(queue); i++)
		if (const GroupState &group = rows.group(i); group.gauges.ready + group.gauges.blocked != 0)
			add_backlog(sample->row_of(queue.queue_id, history_series_of_group(name_from_cstring(group.name))),
						group.gauges, at);
}

/* `as_of` is by monotonic_now(). */
void
gather_gauges(Gathering *gathering, int64 as_of)
{
	Sample *sample = gathering->sample;
	const Oid install_id = own_install_id();
	const pg_uuid_t *tenant = nullptr;
	int64 sum_id = 0;
	CollectorRecord collector;

	(void) published_record(install_id, &collector);

	PublishedRows rows = published_open(install_id);

	sample->has_gauges = collector.collected_at != 0 && as_of - collector.collected <= longest_minute;
	sample->has_groups = collector.left_out_groups == 0;
	if (collector.left_out_queues == 0)
		sample->last_queue = PG_INT64_MAX;
	else if (rows.queue_count > 0)
		sample->last_queue = rows.queue(rows.queue_count - 1).queue_id;
	if (gathering->needs_tenants())
		gathering->members.reserve(rows.queue_count);
	if (gathering->scope.queue_id <= 0)
		rows.each_queue([&](const QueueState &queue) {
			if (gathering->needs_tenants())
			{
				if (tenant == nullptr || memcmp(tenant, &queue.tenant, UUID_LEN) != 0)
					sum_id = history_sum_id(tenant = &queue.tenant);
				gathering->members.append({queue.queue_id, sum_id});
			}
			gather_queue(gathering, rows, queue, sum_id);
		});
	else if (const QueueState *queue = rows.find(gathering->scope.queue_id))
		gather_queue(gathering, rows, *queue, 0);
	published_close(&rows);
}

void
add_counts(HistoryRow *row, const core::EventCounts &counts)
{
	static_assert(core::sampled_kinds == history_dead + 1);
	for (Size i = 0; i < core::sampled_kinds; i++)
		row->amounts[i] += counts.unsampled[i];
}

bool
has_unsampled(const core::EventCounts &counts)
{
	return std::ranges::max(counts.unsampled) != 0;
}

void
add_queue_counts(Gathering *gathering, const core::EventCounts &counts, int64 sum_id)
{
	each_series(gathering, {counts.object.queue_id, sum_id}, [&](HistoryRow *row) { add_counts(row, counts); });
}

/* Runs under a lock, so it leaves the counts that need a table for later. */
void
gather_object(Gathering *gathering, const core::EventCounts &counts)
{
	const bool is_group = counts.object.scope == EventScope::group;
	const LocalArray<Member> &members = gathering->members;

	if (!has_unsampled(counts) || (is_group && !gathering->scope.with_groups))
		return;

	const Member *member =
		std::ranges::lower_bound(members.begin(), members.end(), counts.object.queue_id, {}, &Member::queue_id);
	const bool is_member = member != members.end() && member->queue_id == counts.object.queue_id;

	if (is_group || (!is_member && gathering->needs_tenants()))
	{
		gathering->uncollected.append(counts);
		return;
	}
	if (gathering->scope.queue_id == 0)
		gathering->sample->counted.append(counts);
	add_queue_counts(gathering, counts, is_member ? member->sum_id : 0);
}

void
gather_counts(Gathering *gathering)
{
	Sample *sample = gathering->sample;
	const SampleScope &scope = gathering->scope;
	const auto gather_one = [&](EventScope kind, int64 id) {
		core::EventCounts counts;

		if (event_counts_find({MyDatabaseId, own_install_id(), kind, scope.queue_id, id}, &counts))
			gather_object(gathering, counts);
	};

	if (scope.queue_id <= 0)
		event_counts_each(own_install_id(), std::bind_front(gather_object, gathering));
	else
	{
		gather_one(EventScope::log, 0);
		gather_one(EventScope::group, scope.group_id);
		for (int16 priority = priority_low; priority <= priority_high; priority++)
			gather_one(EventScope::work, priority);
	}
	for (const core::EventCounts &counts : gathering->uncollected)
	{
		const int64 queue_id = counts.object.queue_id;
		GroupRow group;
		QueueRow queue;

		if (counts.object.scope != EventScope::group)
			add_queue_counts(gathering, counts, queue_find_by_id(queue_id, &queue) ? history_sum_id(&queue.tenant) : 0);
		else if (group_find_by_id(counts.object.id, &group))
			add_counts(sample->row_of(queue_id, history_series_of_group(name_from_cstring(group.name))), counts);
		else
			continue;
		sample->counted.append(counts);
	}
}

/* ---- the keeper's watch ---- */

Watch
last_watch()
{
	const Agenda *agenda = agenda_here();

	if (agenda == nullptr || agenda->watched_install != own_install_id())
		return {};
	return {agenda->watched_since, agenda->open_minute, agenda->sampled};
}

void
set_watch(const Watch &watch)
{
	Agenda *agenda = agenda_here();

	agenda->watched_since = watch.since;
	agenda->open_minute = watch.minute;
	agenda->sampled = watch.sampled;
	agenda->watched_install = own_install_id();
}

/* If the database has slept into another minute with no event to count, the minute in which that sleep ended. */
Watch
after_sleep(const Watch &watch)
{
	const TimestampTz until = agenda_quiet_until();

	if (watch.minute == 0 || until < watch.minute + USECS_PER_MINUTE || agenda_here()->quiet_minute != watch.minute)
		return watch;
	return {watch.since, start_of_step(until, 1), monotonic_time(until)};
}

/* Open the next minute. If the last one was not recorded, or others were skipped, the watch begins anew. */
void
record_sample(const Sample &sample, const Watch &last, Watch next, bool is_late)
{
	const bool is_first = last.sampled == 0;
	/* While no statistics are collected, no minute is open, so the counts that have piled up are dropped. */
	const TimestampTz since = is_first ? next.minute : last.since != 0 ? last.since : last.minute;
	const bool is_kept = history_is_kept();

	/* Until the commit, the counts are neither in memory nor in the table, so readers wait for it. */
	if (is_kept && sample.counted.count > 0)
		agenda_here()->recording = GetTopTransactionId();

	const bool is_recorded = history_record(sample, is_kept ? since : 0, is_first);

	for (const core::EventCounts &counts : sample.counted)
		event_counts_mark_sampled(counts);
	next.since = !is_kept ? 0 : is_recorded && !is_late ? Min(since, next.minute) : next.minute;
	set_watch(next);
}

/* The database may sleep through the end of a minute only if there is nothing to count for it. */
void
foresee_sample(TimestampTz minute)
{
	bool has_events = agenda_here()->changed;

	if (!has_events)
		event_counts_each(own_install_id(), [&](const core::EventCounts &counts) {
			has_events |= counts.object.scope != EventScope::group && has_unsampled(counts);
		});
	agenda_here()->quiet_minute = has_events ? 0 : minute;
	if (has_events)
		agenda_foresee(Chore::statistics, minute + USECS_PER_MINUTE);
}

} // namespace

bool
Watch::is_late(TimestampTz now) const
{
	return monotonic_now() - sampled > longest_minute || now >= minute + 2 * USECS_PER_MINUTE;
}

Watch
sample_watch()
{
	return after_sleep(last_watch());
}

Sample
sample_gather(TimestampTz minute, const SampleScope &scope)
{
	Sample sample = {minute, true};

	sample.rows.create("queen sample");

	Gathering gathering = {&sample, scope, scope.queue_id < 0 ? sample.row_of(scope.queue_id, 0) : nullptr};

	gather_gauges(&gathering, monotonic_now());
	gather_counts(&gathering);
	return sample;
}

void
sample_quiet_minutes()
{
	static constinit bool is_done = false;
	const Watch last = last_watch();
	const Watch woken = after_sleep(last);

	/* the backlogs may have changed without an event, just before the sleep */
	if (!is_done && woken.minute != last.minute)
	{
		Sample sample = {last.minute};
		Gathering gathering = {&sample, {.with_groups = true}};

		sample.rows.create("queen sample");
		gather_gauges(&gathering, woken.sampled);
		record_sample(sample, last, woken, false);
	}
	is_done = true;
}

int64
sample_minute(bool is_last)
{
	agenda_here()->recording = InvalidTransactionId;
	if (setting_collect_interval == 0)
	{
		set_watch({.sampled = monotonic_now()});
		return -1;
	}
	sample_quiet_minutes();

	const Watch last = last_watch();
	const TimestampTz now = GetCurrentTimestamp();
	const Watch next = {0, start_of_step(now, 1), monotonic_now()};
	const bool is_late = last.is_late(now);

	if (is_last || last.minute != next.minute || is_late || (last.since == 0 && history_is_kept()))
		record_sample(sample_gather(last.minute != 0 ? last.minute : next.minute, {.with_groups = true}), last, next,
					  is_late);
	foresee_sample(next.minute);
	return std::clamp<int64>(next.minute + USECS_PER_MINUTE - GetCurrentTimestamp(), 0, USECS_PER_MINUTE);
}

} // namespace queen
