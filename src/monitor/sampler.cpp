/*
 * sampler.cpp: a sample at the end of each minute. See sampler.h; README.md says what is known when.
 *
 * Raises. Locks: AccessShareLock on the groups; those of published.cpp, minutes.cpp and queue/event_counts.cpp. The
 * keeper takes samples; backends gather one for the current minute.
 */
#include "monitor/sampler.h"

#include "log/catalog/groups.h"
#include "monitor/published.h"
#include "queue/event_counts.h"
#include "server/clock.h"
#include "server/settings.h"

namespace queen
{

namespace
{

constexpr Event sampled_events[minute_counts] = {Event::added, Event::delivered, Event::completed, Event::rejected,
												 Event::dead};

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

void
add_backlog(Sample *sample, int64 queue_id, uint32 group, const Gauges &gauges)
{
	MinuteRecord *record;

	if (gauges.ready + gauges.blocked == 0)
		return;
	record = record_of(sample, queue_id, group);
	record->oldest = record->backlog == 0 ? gauges.oldest_ready : Min(record->oldest, gauges.oldest_ready);
	record->backlog += gauges.ready + gauges.blocked;
}

void
gather_gauges(Sample *sample, bool with_groups)
{
	MinuteMark *mark = &sample->mark;
	CollectorRecord collector;

	(void) published_record(mark->install_id, &collector);
	if (collector.collected_at == 0 || mark->sampled - collector.collected > longest_minute)
		return;

	const Collection state = published_collection(mark->install_id);

	mark->has_gauges = mark->is_full = true;
	mark->has_groups = collector.left_out_groups == 0;
	mark->collected_at = state.now;
	for (const QueueState &queue : state.queues)
	{
		mark->last_queue = Max(mark->last_queue, queue.queue_id);
		for (const Gauges &gauges : queue.gauges)
			add_backlog(sample, queue.queue_id, 0, gauges);
	}
	if (collector.left_out_queues == 0)
		mark->last_queue = PG_INT64_MAX;
	if (with_groups)
		for (const GroupState &group : state.groups)
			add_backlog(sample, state.queues.items[group.queue].queue_id,
						sample_group_hash(name_from_cstring(group.name)), group.gauges);
}

void
gather_counts(Sample *sample, bool with_groups)
{
	for (const core::EventCounts &counts : event_counts_read(sample->mark.install_id))
	{
		const bool is_group = counts.object.scope == EventScope::group;
		bool changed = false;
		MinuteRecord *record;
		GroupRow group;

		for (Event event : sampled_events)
			changed |= counts.unsampled[(int) event] != 0;
		if (!changed || (is_group && !(with_groups && group_find_by_id(counts.object.id, &group))))
			continue;
		sample->counted.append(counts);
		if (!sample->mark.has_counts)
			continue;
		record =
			record_of(sample, counts.object.queue_id, is_group ? sample_group_hash(name_from_cstring(group.name)) : 0);
		for (int i = 0; i < minute_counts; i++)
			record->counts[i] += counts.unsampled[(int) sampled_events[i]];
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

void
take_sample(const MinuteMark &last)
{
	Sample sample = sample_gather(last, true);
	MinuteMark *mark = &sample.mark;
	const LocalArray<MinuteRecord> records = choose_records(&sample);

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

Sample
sample_gather(const MinuteMark &last, bool with_groups)
{
	Sample sample = {{MyDatabaseId, own_install_id()}};
	MinuteMark *mark = &sample.mark;

	mark->sampled = monotonic_now();
	mark->next_minute = (int32) minute_of(GetCurrentTimestamp());
	mark->has_counts = last.sampled != 0 && mark->sampled - last.sampled <= longest_minute;
	/* after a gap, the collection describes the present */
	mark->minute = mark->has_counts ? last.next_minute : mark->next_minute;
	sample.series.create("queen sample");
	gather_gauges(&sample, with_groups);
	gather_counts(&sample, with_groups);
	return sample;
}

int64
sample_minute()
{
	if (setting_collect_interval == 0 || minutes_room() < 0)
		return -1;

	const MinuteMark last = minutes_last(own_install_id());
	const int64 minute = minute_of(GetCurrentTimestamp());

	if (last.sampled == 0 || last.next_minute != minute || monotonic_now() - last.sampled > longest_minute)
		take_sample(last);
	return Min(Max((minute + 1) * USECS_PER_MINUTE - GetCurrentTimestamp(), 0), USECS_PER_MINUTE);
}

} // namespace queen
