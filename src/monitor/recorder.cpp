/*
 * recorder.cpp: writing the history. See recorder.h and README.md.
 *
 * Raises only for a cancel. Locks: the tables of the history and of dismissals; those of workqueue/stats/type_table.cpp
 * and published.cpp. Runs in the keeper.
 */
#include "monitor/recorder.h"

#include "monitor/dismissals.h"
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

struct SeriesKey
{
	int64 queue_id;
	int64 series;
};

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
		if (lists_types && key.series < 0)
			list_type_again(last);
		found = index_scan_first(scan, {key.queue_id, {key_below, key.series}}, BackwardScanDirection) ||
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
take_type_minute(LocalArray<TypeMinute> *taken, TypeStats *stats)
{
	core::JobFigures &figures = stats->figures;

	if (taken->count == taken->capacity || (figures.unrecorded == core::JobTotals{} && figures.pace.runs > 0))
		return;
	taken->items[taken->count++] = {stats->name, figures.unrecorded, figures.pace.wants_past(GetCurrentTimestamp())};
	figures.unrecorded = {};
}

void
learn_pace(IndexScan *scan, const TypeKey &key)
{
	const TimestampTz now = GetCurrentTimestamp();
	HistoryRow sum = {};
	int64 longest_run = 0;

	index_scan_start(scan, {key.queue_id, history_series_of_type(key), {key_from, now - remembered_past}});
	while (index_scan_next(scan))
	{
		const HistoryRow row = history_read(scan->slot);

		longest_run = Max(longest_run, row.amounts[history_longest_run]);
		if (row.key.start_at >= now - recent_past)
			sum.add(row);
	}

	core::JobTotals past = {
		.runs = sum.amounts[history_runs], .run_steps = sum.amounts[history_run_steps], .longest_run = longest_run};

	type_table_change(key, [&](TypeStats *stats) { stats->figures.pace.learn(past, GetCurrentTimestamp()); });
}

void
add_type(Sample *sample, const TypeMinute &type)
{
	const int64 queue_id = type.name.key.queue_id;

	if (type.totals == core::JobTotals{})
		return;

	HistoryRow *row = sample->row_of(queue_id, history_series_of_type(type.name.key));

	row->type = type.name.type[0] != '\0' ? type.name.type : nullptr;
	row->add(type.totals);
	for (const int64 sum_id : {queue_id, history_sum_of_all, history_sum_id(&type.name.tenant)})
		sample->row_of(sum_id, 0)->add(type.totals);
}

/* A series gets a row if it has had events, or if its backlog has changed. Returns how many did. */
int64
write_rows(Sample *sample, IndexScan *scan, TimestampTz since)
{
	TableWriter writer;
	int64 written = 0;

	series_ends.each([&](const SeriesEnd *end) {
		if (end->backlog != 0)
			(void) sample->row_of(end->key.queue_id, end->key.series);
	});
	history_writer_open(&writer, scan);
	sample->rows.each([&](HistoryRow *row) {
		SeriesEnd *end = series_ends.enter({row->key.queue_id, row->key.series});
		int64 *amounts = row->amounts;

		if (!sample->knows_backlog(row->key.queue_id, row->key.series))
		{
			amounts[history_backlog] = amounts[history_last_backlog] = end->backlog;
			amounts[history_last_oldest] = end->oldest;
		}
		if (amounts[history_last_backlog] == end->backlog && amounts[history_last_oldest] == end->oldest &&
			std::all_of(amounts, amounts + history_longest_run, [](int64 amount) { return amount == 0; }))
			return;
		if (written++ == 0)
			history_write_gap(scan, &writer, since);
		*end = {end->key, amounts[history_last_backlog], amounts[history_last_oldest]};
		row->minutes = 1;
		history_write(scan, &writer, *row);
	});
	table_writer_close(&writer);
	return written;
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
			for (index_scan_start(scan, {key.queue_id, key.series}); index_scan_next(scan); deleted++)
				(void) delete_row_unless_locked(scan->table, &scan->slot->tts_tid, scan->snapshot);
			series_ends.remove(key);
		}
	CommandCounterIncrement();
}

void
record_minute(Sample *sample, TimestampTz since, bool is_first)
{
	LocalArray<TypeMinute> types = {};
	IndexScan scan;

	history_open(&scan, RowExclusiveLock);
	if (std::exchange(series_ends_of, InvalidOid) != own_install_id())
		read_series_ends(&scan, is_first);
	if (sample->has_counts)
	{
		types.reserve(setting_state_job_types);
		type_table_change(own_install_id(), std::bind_front(take_type_minute, &types));
	}
	for (const TypeMinute &type : types)
		add_type(sample, type);

	const int64 written = write_rows(sample, &scan, since);

	index_scan_close(&scan);
	CommandCounterIncrement();
	history_open(&scan, RowExclusiveLock);
	for (const TypeMinute &type : types)
		if (type.wants_past)
			learn_pace(&scan, type.name.key);
	forget_dropped_queues(&scan);
	index_scan_close(&scan);
	/* Each row moves or goes up to four times. A database without traffic writes nothing, and so keeps its old rows. */
	if (written > 0)
		history_coarsen(5 * written + 2000, GetCurrentTimestamp());
	series_ends_of = own_install_id();
}

/* A subscriber gets the publisher's rows, and the last of a disk is for the consumers. */
bool
may_write()
{
	return !tables_are_subscribed() && !disk_space(InvalidOid).is_low();
}

} // namespace

bool
history_is_kept()
{
	return setting_history_days > 0 && may_write();
}

bool
history_record(Sample sample, TimestampTz since, bool is_first)
{
	static constinit bool has_failed = false;

	if (since != 0 || may_write())
	{
		const ErrorData *error = try_without_waiting([&] {
			dismissals_forget_dropped();
			if (since != 0)
				return record_minute(&sample, since, is_first);
			series_ends_of = InvalidOid;
			if (setting_history_days == 0)
				history_coarsen(max_deleted, GetCurrentTimestamp());
		});

		if (error != nullptr && !has_failed)
			ereport(LOG,
					(errcode(error->sqlerrcode), errmsg("queen: could not record the history: %s", error->message)));
		has_failed = error != nullptr;
		agenda_excuse_writes();
	}
	if (since != 0 && !has_failed)
		return true;
	/* The queues' counts are lost, so those of their types go too. */
	type_table_change(own_install_id(), [](TypeStats *stats) { stats->figures.unrecorded = {}; });
	return false;
}

} // namespace queen
