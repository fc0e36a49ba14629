/*
 * sampler.cpp: a sample at the end of each minute. See sampler.h; README.md says what is known when.
 *
 * Raises. Locks: AccessShareLock on the queues and groups; those of published.cpp, minutes.cpp and queue/event_counts.cpp. The
 * keeper takes samples; backends gather one for the current minute.
 */
#include "monitor/sampler.h"

#include <algorithm>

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

constexpr Event sampled_events[minute_counts] = {Event::added, Event::delivered, Event::completed, Event::rejected,
												 Event::dead};

constexpr int64 sum_of_all = PG_INT64_MIN;

/* The events of a longer time are those of no single minute, and an older collection does not describe one. */
constexpr int64 longest_minute = 90 * USECS_PER_SEC;

/* A full sample comes at least this often, and whenever it adds no more than a quarter to what was written since. */
constexpr int64 full_every = 60;
constexpr int64 full_share = 4;

/* The backlogs that the ring shows after this keeper's last sample. */
struct Written
{
	Oid install_id; /* invalid: they are unknown, so the next sample must be full */
	LocalHash<Series, SeriesKey> backlogs;
	int64 samples; /* since the last full one */
	int64 records;
};

constinit Written written = {};

MinuteRecord *
record_of(Sample *sample, int64 queue_id, uint32 group)
{
	MinuteRecord *record = &sample->series.enter({queue_id, group})->record;

	record->queue_id = queue_id;
	record->group = group;
	return record;
}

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
	MinuteRecord *sum;						   /* if the scope is a sum */
	LocalArray<Member> members;				   /* the collected queues by id, if the scope needs their tenants */
	LocalArray<core::EventCounts> uncollected; /* counts of other queues */

	bool
	wants_counts() const
	{
		return sample->mark.has_counts || scope.spans_gaps;
	}

	bool
	needs_tenants() const
	{
		return scope.queue_id <= 0 && scope.queue_id != sum_of_all;
	}
};

/* Call add(record) for the series in the scope that include a queue. */
template <typename Add>
void
each_series(Gathering *gathering, const Member &member, Add add)
{
	const int64 wanted = gathering->scope.queue_id;

	if (gathering->sum != nullptr)
	{
		if (wanted == sum_of_all || wanted == member.sum_id)
			add(gathering->sum);
		return;
	}
	add(record_of(gathering->sample, member.queue_id, 0));
	if (wanted != 0)
		return;
	add(record_of(gathering->sample, sum_of_all, 0));
	if (member.sum_id != 0)
		add(record_of(gathering->sample, member.sum_id, 0));
}

void
add_backlog(MinuteRecord *record, const Gauges &gauges)
{
	record->oldest = record->backlog == 0 ? gauges.oldest_waiting() : Min(record->oldest, gauges.oldest_waiting());
	record->backlog += gauges.ready + gauges.blocked;
}

void
gather_queue(Gathering *gathering, const PublishedRows &rows, const QueueState &queue, int64 sum_id)
{
	if (!gathering->sample->mark.has_gauges || queue.total.ready + queue.total.blocked == 0)
		return;
	each_series(gathering, {queue.queue_id, sum_id}, [&](MinuteRecord *record) { add_backlog(record, queue.total); });
	for (int i = queue.first_group; gathering->scope.with_groups && i < rows.end_of_groups(queue); i++)
		if (const GroupState &group = rows.group(i); group.gauges.ready + group.gauges.blocked != 0)
			add_backlog(record_of(gathering->sample, queue.queue_id, sample_group_hash(name_from_cstring(group.name))),
						group.gauges);
}

void
gather_gauges(Gathering *gathering)
{
	MinuteMark *mark = &gathering->sample->mark;
	const pg_uuid_t *tenant = nullptr;
	int64 sum_id = 0;
	CollectorRecord collector;

	(void) published_record(mark->install_id, &collector);

	PublishedRows rows = published_open(mark->install_id);

	if (collector.collected_at != 0 && mark->sampled - collector.collected <= longest_minute)
	{
		mark->has_gauges = mark->is_full = true;
		mark->has_groups = collector.left_out_groups == 0;
		mark->collected_at = rows.now;
		if (collector.left_out_queues == 0)
			mark->last_queue = PG_INT64_MAX;
		else if (rows.queue_count > 0)
			mark->last_queue = rows.queue(rows.queue_count - 1).queue_id;
	}
	if (gathering->needs_tenants())
		gathering->members.reserve(rows.queue_count);
	if (gathering->scope.queue_id <= 0)
		rows.each_queue([&](const QueueState &queue) {
			if (gathering->needs_tenants())
			{
				if (tenant == nullptr || memcmp(tenant, &queue.tenant, UUID_LEN) != 0)
					sum_id = sample_sum_id(tenant = &queue.tenant);
				gathering->members.append({queue.queue_id, sum_id});
			}
			gather_queue(gathering, rows, queue, sum_id);
		});
	else if (const QueueState *queue = rows.find(gathering->scope.queue_id))
		gather_queue(gathering, rows, *queue, 0);
	published_close(&rows);
}

void
add_counts(MinuteRecord *record, const core::EventCounts &counts)
{
	for (int i = 0; i < minute_counts; i++)
		record->counts[i] += counts.unsampled[(int) sampled_events[i]];
}

void
add_queue_counts(Gathering *gathering, const core::EventCounts &counts, int64 sum_id)
{
	if (gathering->wants_counts())
		each_series(gathering, {counts.object.queue_id, sum_id},
					[&](MinuteRecord *record) { add_counts(record, counts); });
}

/* Runs under a lock, so it leaves the counts that need a table for later. */
void
gather_object(const core::EventCounts &counts, void *arg)
{
	Gathering *gathering = (Gathering *) arg;
	const bool is_group = counts.object.scope == EventScope::group;
	const LocalArray<Member> &members = gathering->members;
	uint32 changes = 0;

	for (Event event : sampled_events)
		changes |= counts.unsampled[(int) event];
	if (changes == 0 || (is_group && !gathering->scope.with_groups))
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

		if (event_counts_find({MyDatabaseId, sample->mark.install_id, kind, scope.queue_id, id}, &counts))
			gather_object(counts, gathering);
	};

	if (scope.queue_id <= 0)
		event_counts_each(sample->mark.install_id, gather_object, gathering);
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
			add_queue_counts(gathering, counts, queue_find_by_id(queue_id, &queue) ? sample_sum_id(&queue.tenant) : 0);
		else if (!group_find_by_id(counts.object.id, &group))
			continue;
		else if (gathering->wants_counts())
			add_counts(record_of(sample, queue_id, sample_group_hash(name_from_cstring(group.name))), counts);
		sample->counted.append(counts);
	}
}

bool
has_changed(const Series *series, bool has_gauges)
{
	const Series *before = written.backlogs.find(series->key);
	const MinuteRecord &record = series->record;

	for (uint32 count : record.counts)
		if (count != 0)
			return true;
	return has_gauges &&
		   (before == nullptr || before->record.backlog != record.backlog || before->record.oldest != record.oldest);
}

/* The records to store. Leaves out the backlogs that have not changed, unless a full sample is due. */
LocalArray<MinuteRecord>
choose_records(Sample *sample)
{
	MinuteMark *mark = &sample->mark;
	LocalArray<MinuteRecord> changed = {};
	LocalArray<MinuteRecord> standing = {};

	sample->series.each([&](const Series *series) {
		(has_changed(series, mark->has_gauges) ? changed : standing).append(series->record);
	});
	written.samples++;
	written.records += changed.count;
	if (!mark->has_gauges)
		return changed;
	mark->is_full = written.install_id != mark->install_id || written.samples >= full_every ||
					standing.count * full_share <= written.records;
	if (mark->is_full)
	{
		written.samples = written.records = 0;
		for (const MinuteRecord &record : standing)
			changed.append(record);
	}
	else
		written.backlogs.each([&](const Series *before) {
			if (sample->series.find(before->key) == nullptr)
				changed.append({before->record.queue_id, before->record.group});
		});
	/* in case of an error before the sample is stored */
	written.install_id = InvalidOid;
	written.backlogs.destroy();
	written.backlogs.create("queen sampled backlogs", TopMemoryContext);
	sample->series.each([](const Series *series) {
		if (series->record.backlog != 0)
			*written.backlogs.enter(series->key) = *series;
	});
	return changed;
}

void
mark_sampled(void *sample)
{
	for (const core::EventCounts &counts : ((const Sample *) sample)->counted)
		event_counts_mark_sampled(counts);
}

/* Has the database slept from the last sample into another minute, with no event to count? */
bool
has_slept(const MinuteMark &last, TimestampTz quiet_until)
{
	return last.sampled != 0 && minute_of(quiet_until) > last.next_minute &&
		   agenda_here()->quiet_minute == last.next_minute;
}

/* The database may sleep through the end of a minute only if there is nothing to count for it. */
void
foresee_sample(int64 minute)
{
	const auto note = [](const core::EventCounts &counts, void *any) {
		for (Event event : sampled_events)
			*(bool *) any |= counts.object.scope != EventScope::group && counts.unsampled[(int) event] != 0;
	};
	bool has_events = agenda_here()->changed;

	if (!has_events)
		event_counts_each(own_install_id(), note, &has_events);
	agenda_here()->quiet_minute = has_events ? 0 : (int32) minute;
	if (has_events)
		agenda_foresee(Chore::statistics, (minute + 1) * USECS_PER_MINUTE);
}

void
take_sample(const MinuteMark &last)
{
	Sample sample = sample_gather(last, {0, 0, true, last.sampled != 0});
	MinuteMark *mark = &sample.mark;

	if (!mark->is_quiet)
		history_record(sample, last.sampled == 0);
	if (!mark->has_counts)
		sample.series.each([](Series *series) { std::ranges::fill(series->record.counts, 0); });

	LocalArray<MinuteRecord> records = choose_records(&sample);

	records.sort_by(&MinuteRecord::queue_id);
	/* the first sample only opens a minute, which keeps what happened while the keeper was starting */
	if (last.sampled == 0)
	{
		int count = 0;

		for (const core::EventCounts &counts : sample.counted)
			if (minute_of(counts.since) < mark->next_minute)
				sample.counted.items[count++] = counts;
		sample.counted.count = count;
	}
	if (records.count > minutes_room())
	{
		mark->has_counts = mark->has_gauges = mark->is_full = false;
		written.install_id = InvalidOid;
	}
	else
		mark->records = (uint32) records.count;
	minutes_append(*mark, records.items, mark_sampled, &sample);
	if (mark->has_gauges)
		written.install_id = mark->install_id;
}

} // namespace

uint32
sample_group_hash(Name name)
{
	return Max(hash_bytes((const unsigned char *) name.data, name.size), (uint32) 1);
}

int64
sample_sum_id(const pg_uuid_t *tenant)
{
	return tenant == nullptr ? sum_of_all : (int64) hash_bytes_extended(tenant->data, UUID_LEN, 0) | PG_INT64_MIN | 1;
}

Sample
sample_gather(const MinuteMark &last, const SampleScope &scope)
{
	Sample sample = {{MyDatabaseId, own_install_id()}};
	MinuteMark *mark = &sample.mark;
	const TimestampTz quiet_until = agenda_quiet_until();

	mark->is_quiet = has_slept(last, quiet_until);
	mark->sampled = mark->is_quiet ? monotonic_time(quiet_until) : monotonic_now();
	mark->next_minute = (int32) minute_of(mark->is_quiet ? quiet_until : GetCurrentTimestamp());
	mark->has_counts = mark->is_quiet || (last.sampled != 0 && mark->sampled - last.sampled <= longest_minute);
	/* after a gap, the collection describes the present */
	mark->minute = mark->has_counts ? last.next_minute : mark->next_minute;
	sample.series.create("queen sample");

	Gathering gathering = {&sample, scope, scope.queue_id < 0 ? record_of(&sample, scope.queue_id, 0) : nullptr};

	gather_gauges(&gathering);
	if (!mark->is_quiet)
		gather_counts(&gathering);
	return sample;
}

void
sample_quiet_minutes()
{
	static constinit bool is_done = false;

	if (is_done || minutes_room() < 0)
		return;
	if (const MinuteMark last = minutes_last(own_install_id()); has_slept(last, agenda_quiet_until()))
		take_sample(last);
	is_done = true;
}

int64
sample_minute()
{
	if (setting_collect_interval == 0 || minutes_room() < 0)
		return -1;
	sample_quiet_minutes();

	const MinuteMark last = minutes_last(own_install_id());
	const int64 minute = minute_of(GetCurrentTimestamp());

	if (last.sampled == 0 || last.next_minute != minute || monotonic_now() - last.sampled > longest_minute)
		take_sample(last);
	foresee_sample(minute);
	return Min(Max((minute + 1) * USECS_PER_MINUTE - GetCurrentTimestamp(), 0), USECS_PER_MINUTE);
}

} // namespace queen
