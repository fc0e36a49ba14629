/*
 * history_range.cpp: reading steps of the history. See history_range.h; README.md says what is known when.
 *
 * Raises. Locks: AccessShareLock on the history; those of sampler.cpp and workqueue/stats/type_table.cpp. Waits for the
 * keeper while that records a minute. Runs in backends, also on a standby.
 */
#include "monitor/history_range.h"

#include "server/processes/agenda.h"
#include "workqueue/stats/type_table.h"

namespace queen
{

namespace
{

struct Reading
{
	HistoryRange *range;
	std::span<HistoryStep> steps;
	Watch watch;
	TimestampTz now;
	IndexScan scan;
	Sample open;			  /* the minute under way; empty if the history is not being recorded */
	TimestampTz known_until;  /* no backlog stands beyond this */
	TimestampTz merged_until; /* longer rows than the steps reach up to here */
};

/* Mark the steps that overlap this time. */
void
mark_known(Reading *reading, TimestampTz from, TimestampTz until)
{
	if (from >= until)
		return;
	for (auto step = std::ranges::upper_bound(reading->steps, from, {}, [](const auto &of) { return of.sum.end_at(); });
		 step != reading->steps.end() && step->sum.key.start_at < until; ++step)
		step->is_known = true;
}

/* A minute without a row had no events, unless it lies in a gap, or nobody has watched it since the last row. */
void
find_known_steps(Reading *reading)
{
	IndexScan *scan = &reading->scan;
	const Watch &watch = reading->watch;
	const TimestampTz kept_from = history_kept_from(reading->now);
	const TimestampTz recorded_until = history_recorded_until(scan);
	TimestampTz from = recorded_until;

	if (index_scan_first(scan, {history_sum_of_all, int64{0}}))
		from = history_read(scan->slot).key.start_at;
	if (index_scan_first(scan, {int64{0}, int64{0}}))
		from = std::min(from, history_read(scan->slot).key.start_at);
	from = std::max(from, kept_from);
	index_scan_start(scan, {int64{0}, int64{0}, {key_from, reading->steps[0].sum.key.start_at}});
	while (index_scan_next(scan))
	{
		const HistoryRow gap = history_read(scan->slot);

		mark_known(reading, from, gap.key.start_at - gap.amounts[history_age]);
		from = std::max(from, gap.key.start_at);
	}
	mark_known(reading, from, reading->known_until = std::min(recorded_until, reading->now));
	if (watch.since == 0)
		return;
	reading->known_until = watch.is_late(reading->now) ? watch.minute + USECS_PER_MINUTE : reading->now + 1;
	mark_known(reading, std::max(watch.since, kept_from), reading->known_until);
}

/* The backlog with which a row ends stands from there up to this time. */
void
add_standing(HistoryRow *step, const HistoryRow &last, TimestampTz until)
{
	if (last.amounts[history_last_backlog] == 0 || Max(last.end_at(), step->key.start_at) >= until)
		return;
	step->amounts[history_backlog] = Max(step->amounts[history_backlog], last.amounts[history_last_backlog]);
	if (last.amounts[history_last_oldest] < until)
		step->amounts[history_age] = Max(step->amounts[history_age], until - last.amounts[history_last_oldest]);
}

/* Just after a minute has ended, the keeper has yet to close it. The next one then has its backlog and no events. */
void
add_open_minute(const Reading &reading, const HistoryRow &open, HistoryRow *step)
{
	if (step->end_at() <= open.key.start_at || step->key.start_at >= reading.known_until)
		return;
	if (step->key.start_at <= open.key.start_at)
		return step->add(open);
	step->amounts[history_backlog] = open.amounts[history_backlog];
	step->amounts[history_age] = open.amounts[history_age];
}

/* Call add(total, own) for each step. */
template <typename Add>
void
add_series(Reading *reading, int64 queue_id, int64 series, Add add)
{
	IndexScan *scan = &reading->scan;
	const TimestampTz first = reading->steps[0].sum.key.start_at;
	const HistoryRow *open = reading->open.rows.find({queue_id, series, reading->open.minute});
	const TimestampTz stands_until =
		reading->open.knows_backlog(queue_id, series) ? reading->open.minute : reading->known_until;
	HistoryRow last = {};
	HistoryRow next = {};
	const auto fetch = [&] { return index_scan_next(scan) && (next = history_read(scan->slot), true); };

	CHECK_FOR_INTERRUPTS();
	if (index_scan_first(scan, {queue_id, series, {key_below, first}}, BackwardScanDirection))
		last = history_read(scan->slot);
	index_scan_start(scan, {queue_id, series, {key_from, first}});

	bool has_next = fetch();

	for (HistoryStep &step : reading->steps)
	{
		HistoryRow own = {step.sum.key, step.sum.minutes};

		for (; has_next && next.key.start_at < own.end_at(); has_next = fetch())
		{
			/* the first part of a merged row may have come at any time in it */
			add_standing(&own, last, next.key.start_at + (next.minutes > 1));
			own.add(last = next);
			step.is_known = true;
		}
		if (last.minutes > own.minutes && last.end_at() > own.key.start_at)
			reading->merged_until = Max(reading->merged_until, last.end_at());
		add_standing(&own, last, Min(own.end_at(), stands_until));
		if (open != nullptr)
			add_open_minute(*reading, *open, &own);
		add(&step.sum, &own);
	}
}

void
add_open_type(const HistoryRange &range, HistoryRow *sum, const TypeStats *stats)
{
	const TypeName &name = stats->name;

	if (stats->figures.unrecorded == core::JobTotals{} ||
		(range.series != 0 && range.series != history_series_of_type(name.key)))
		return;
	if (range.queues.find(name.key.queue_id) != nullptr || range.scope.queue_id == history_sum_of_all ||
		range.scope.queue_id == history_sum_id(&name.tenant))
		sum->add(stats->figures.unrecorded);
}

void
add_open_types(Reading *reading)
{
	HistoryRow sum = {{0, reading->range->series}};

	type_table_change(own_install_id(), [&](TypeStats *stats) { add_open_type(*reading->range, &sum, stats); });
	for (HistoryStep &step : reading->steps)
		if (step.sum.key.start_at == start_of_step(reading->watch.minute, step.sum.minutes))
			step.sum.add(sum);
}

void
read_steps(Reading *reading)
{
	HistoryRange *range = reading->range;
	const bool is_open = reading->watch.since != 0 && reading->watch.minute < reading->steps.back().sum.end_at();

	history_open(&reading->scan, AccessShareLock);
	find_known_steps(reading);
	if (is_open)
		reading->open = sample_gather(reading->watch.minute, range->scope);
	range->has_backlog = !reading->open.has_gauges || reading->open.knows_backlog(range->scope.queue_id, range->series);
	range->queues.each([&](const HistoryQueue *queue) {
		add_series(reading, queue->queue_id, range->series, [](HistoryRow *total, HistoryRow *own) {
			own->amounts[history_backlog] += total->amounts[history_backlog];
			total->add(*own);
		});
		if (range->series > 0)
			add_series(reading, queue->queue_id, 0, [](HistoryRow *total, const HistoryRow *own) {
				total->amounts[history_added] += own->amounts[history_added];
			});
	});
	index_scan_close(&reading->scan);
	if (is_open && range->with_types)
		add_open_types(reading);
	for (HistoryStep &step : reading->steps)
		if (step.sum.key.start_at < reading->merged_until)
			step = {{step.sum.key, step.sum.minutes}};
}

TransactionId
recording_transaction()
{
	return agenda_here() != nullptr ? agenda_here()->recording.load() : InvalidTransactionId;
}

} // namespace

std::span<HistoryStep>
history_steps_until(HistoryRange *range, TimestampTz last, int64 minutes, int64 count)
{
	const std::span<HistoryStep> steps = {(HistoryStep *) palloc(sizeof(HistoryStep) * (Size) count), (Size) count};
	const TimestampTz last_start = start_of_step(last, minutes);

	/* If the keeper records a minute meanwhile, its events may have been read twice, or not at all. */
	for (;;)
	{
		const TransactionId recording = recording_transaction();

		if (TransactionIdIsValid(recording))
			XactLockTableWait(recording, nullptr, nullptr, XLTW_None);

		Reading reading = {range, steps, sample_watch(), GetCurrentTimestamp()};

		reading.merged_until = DT_NOBEGIN;
		for (int64 i = 0; i < count; i++)
			steps[(Size) i] = {{{0, 0, last_start - (count - 1 - i) * minutes * USECS_PER_MINUTE}, minutes}};
		read_steps(&reading);
		if (recording_transaction() == recording && sample_watch().minute == reading.watch.minute)
			return steps;
	}
}

} // namespace queen
