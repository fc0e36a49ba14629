/*
 * recorder.cpp: writing the history. See recorder.h and README.md.
 *
 * Raises only for a cancel. Locks: the tables of the history and of dismissals; those of workqueue/stats/type_table.cpp
 * and published.cpp. Runs in the keeper.
 */
#include "monitor/recorder.h"

#include <utility>

#include "monitor/dismissals.h"
#include "monitor/history_rows.h"
#include "monitor/published.h"
#include "server/processes/agenda.h"
#include "server/tables/disk_reserve.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/stats/type_table.h"

namespace queen
{

namespace
{

/* A type is compared with so much of its past, and is listed again after a crash if it has run since. */
constexpr int64 recent_past = 7 * USECS_PER_DAY;

/* Its longest run counts for this long, so that one at the end of each month is expected. */
constexpr int64 remembered_past = 35 * USECS_PER_DAY;

/* Rows, in one minute. */
constexpr int64 max_deleted = 50000;

/* How the last row of a series ends. Without a new row, that backlog stands. */
struct SeriesEnd
{
	SeriesKey key;
	int64 backlog;
	TimestampTz oldest;
};

/* Of all series in the table. They are read again after an error. */
constinit LocalHash<SeriesEnd, SeriesKey> series_ends = {};
constinit Oid series_ends_of = InvalidOid;

struct Recording
{
	const Sample *sample;
	IndexScan scan;
	LocalHash<HistoryRow, HistoryKey> rows;

	HistoryRow *
	row_of(const SeriesKey &key)
	{
		return rows.enter({key.queue_id, key.group, sample->mark.minute * USECS_PER_MINUTE});
	}
};

/* A crash or failover has emptied the table of types. */
void
list_type_again(const HistoryRow &row)
{
	const Name type = row.type != nullptr ? name_from_cstring(row.type) : Name{};
	TypeName name = {type_key(own_install_id(), row.key.queue_id, type)};
	const TimestampTz now = GetCurrentTimestamp();
	QueueRow queue;

	if (row.key.start_at < now - recent_past || !queue_find_by_id(row.key.queue_id, &queue))
		return;
	name.tenant = queue.tenant;
	strlcpy(name.queue, queue.name, sizeof(name.queue));
	strlcpy(name.type, row.type != nullptr ? row.type : "", sizeof(name.type));
	type_table_unlock(type_table_lock(name, false, now));
}

/* Two seeks for each series. */
void
read_series_ends(IndexScan *scan, bool lists_types)
{
	series_ends.destroy();
	series_ends.create("queen series", TopMemoryContext);
	for (bool found = index_scan_first(scan, {}, BackwardScanDirection); found;)
	{
		const HistoryRow last = history_read(scan->slot);
		const SeriesKey key = {last.key.queue_id, last.key.series};

		*series_ends.enter(key) = {key, last.amounts[history_last_backlog], last.amounts[history_last_oldest]};
		if (lists_types && key.group < 0)
			list_type_again(last);
		found = index_scan_first(scan, {key.queue_id, {key_below, key.group}}, BackwardScanDirection) ||
				index_scan_first(scan, {{key_below, key.queue_id}}, BackwardScanDirection);
	}
}

struct TypeMinute
{
	TypeName name;
	core::JobTotals totals;
	bool wants_past;
};

void
take_type_minute(TypeStats *stats, void *arg)
{
	auto *taken = (LocalArray<TypeMinute> *) arg;
	core::JobFigures &figures = stats->figures;

	if (taken->count == taken->capacity || (figures.unrecorded == core::JobTotals{} && figures.pace.runs > 0))
		return;
	taken->items[taken->count++] = {stats->name, figures.unrecorded, figures.pace.wants_past(GetCurrentTimestamp())};
	figures.unrecorded = {};
}

void
learn_pace(IndexScan *scan, const TypeKey &key, int64 series)
{
	const TimestampTz now = GetCurrentTimestamp();
	HistoryRow sum = {};
	int64 longest_run = 0;

	index_scan_start(scan, {key.queue_id, series, {key_from, now - remembered_past}});
	while (index_scan_next(scan))
	{
		const HistoryRow row = history_read(scan->slot);

		longest_run = Max(longest_run, row.amounts[history_longest_run]);
		if (row.key.start_at >= now - recent_past)
			sum.add(row);
	}

	core::JobTotals past = {
		.runs = sum.amounts[history_runs], .run_steps = sum.amounts[history_run_steps], .longest_run = longest_run};

	type_table_change(
		key,
		[](TypeStats *stats, void *arg) { stats->figures.pace.learn(*(core::JobTotals *) arg, GetCurrentTimestamp()); },
		&past);
}

Name
name_of_type(const TypeName &name)
{
	return name.type[0] != '\0' ? name_from_cstring(name.type) : Name{};
}

void
add_types(Recording *recording, const LocalArray<TypeMinute> &types)
{
	for (const TypeMinute &type : types)
	{
		if (type.totals == core::JobTotals{})
			continue;

		const int64 queue_id = type.name.key.queue_id;
		HistoryRow *row = recording->row_of({queue_id, history_series_of_type(name_of_type(type.name))});

		row->type = name_of_type(type.name).data;
		row->amounts[history_completed] = type.totals.completed;
		row->amounts[history_failed] = type.totals.failed;
		row->amounts[history_dead] = type.totals.dead;
		row->add(type.totals);
		for (const int64 sum_id : {queue_id, sample_sum_id(nullptr), sample_sum_id(&type.name.tenant)})
			recording->row_of({sum_id, 0})->add(type.totals);
	}
}

/* A series gets a row if it has had events, or if its backlog has changed. */
void
add_series(Recording *recording)
{
	const Sample *sample = recording->sample;

	sample->series.each([&](const Series *series) {
		const MinuteRecord &record = series->record;
		const SeriesEnd *end = series_ends.find(series->key);

		for (int i = 0; i < minute_counts; i++)
			if (record.counts[i] != 0)
				recording->row_of(series->key)->amounts[i] = record.counts[i];
		if (record.backlog != 0 && (end == nullptr || end->backlog != record.backlog || end->oldest != record.oldest))
			(void) recording->row_of(series->key);
	});
	series_ends.each([&](const SeriesEnd *end) {
		const Series *series = sample->series.find(end->key);

		if (sample->mark.has_gauges && end->backlog != 0 && (series == nullptr || series->record.backlog == 0))
			(void) recording->row_of(end->key);
	});
}

void
set_backlog(const Sample *sample, HistoryRow *row)
{
	SeriesEnd *end = series_ends.enter({row->key.queue_id, row->key.series});

	if (const Series *series = sample->series.find(end->key); sample->mark.has_gauges)
		*end = series != nullptr ? SeriesEnd{end->key, series->record.backlog, series->record.oldest}
								 : SeriesEnd{end->key};
	row->amounts[history_backlog] = row->amounts[history_last_backlog] = end->backlog;
	row->amounts[history_last_oldest] = end->oldest;
	if (end->backlog != 0 && end->oldest < sample->mark.collected_at)
		row->amounts[history_age] = sample->mark.collected_at - end->oldest;
}

void
forget_dropped_queues(IndexScan *scan)
{
	LocalArray<SeriesKey> uncollected = {};
	PublishedRows rows = published_open(own_install_id());
	int64 deleted = 0;
	QueueRow queue;

	series_ends.each([&](const SeriesEnd *end) {
		if (end->key.queue_id > 0 && rows.find(end->key.queue_id) == nullptr)
			uncollected.append(end->key);
	});
	published_close(&rows);
	for (const SeriesKey &key : uncollected)
		if (deleted < max_deleted && !queue_find_by_id(key.queue_id, &queue))
		{
			for (index_scan_start(scan, {key.queue_id, key.group}); index_scan_next(scan); deleted++)
				(void) delete_row_unless_locked(scan->table, &scan->slot->tts_tid, scan->snapshot);
			series_ends.remove(key);
		}
	CommandCounterIncrement();
}

void
record_minute(const Sample &sample, bool is_first)
{
	Recording recording = {&sample};
	LocalArray<TypeMinute> types = {};
	TableWriter writer;
	int64 written = 0;

	history_open(&recording.scan, RowExclusiveLock);
	if (std::exchange(series_ends_of, InvalidOid) != sample.mark.install_id)
		read_series_ends(&recording.scan, is_first);
	types.reserve(setting_state_job_types);
	type_table_change(sample.mark.install_id, take_type_minute, &types);
	recording.rows.create("queen minute");
	add_types(&recording, types);
	add_series(&recording);
	history_writer_open(&writer, &recording.scan);
	recording.rows.each([&](HistoryRow *row) {
		row->minutes = 1;
		set_backlog(&sample, row);
		history_write(&recording.scan, &writer, *row);
		written++;
	});
	table_writer_close(&writer);
	index_scan_close(&recording.scan);
	CommandCounterIncrement();
	history_open(&recording.scan, RowExclusiveLock);
	for (const TypeMinute &type : types)
		if (type.wants_past)
			learn_pace(&recording.scan, type.name.key, history_series_of_type(name_of_type(type.name)));
	forget_dropped_queues(&recording.scan);
	index_scan_close(&recording.scan);
	/* Each row moves or goes four times. A database without traffic writes nothing, and so keeps its old rows. */
	if (written > 0)
		history_coarsen(5 * written + 2000, GetCurrentTimestamp());
	series_ends_of = sample.mark.install_id;
}

} // namespace

void
history_record(const Sample &sample, bool is_first)
{
	static constinit bool has_failed = false;

	/* a subscriber gets the publisher's rows, and the last of a disk is for the consumers */
	const bool may_write = !tables_are_subscribed() && !disk_space(InvalidOid).is_low();

	/* or the next minute that is recorded would get all of it */
	if (!may_write || setting_history_days == 0)
		type_table_change(
			sample.mark.install_id, [](TypeStats *stats, void *) { stats->figures.unrecorded = {}; }, nullptr);
	if (!may_write)
		return;

	const ErrorData *error = try_without_waiting([&] {
		dismissals_forget_dropped();
		if (setting_history_days > 0)
			return record_minute(sample, is_first);
		series_ends_of = InvalidOid;
		history_coarsen(max_deleted, GetCurrentTimestamp());
	});

	if (error != nullptr && !has_failed)
		ereport(LOG, (errcode(error->sqlerrcode), errmsg("queen: could not record the history: %s", error->message)));
	has_failed = error != nullptr;
	agenda_excuse_writes();
}

} // namespace queen
