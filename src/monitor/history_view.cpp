/*
 * history_view.cpp: queen.stat_history.
 *
 * Raises. Locks: AccessShareLock on the queues, groups and history. Runs in backends, also on a standby.
 */
#include "log/catalog/groups.h"
#include "message/job_type.h"
#include "monitor/history_rows.h"
#include "monitor/sampler.h"
#include "queue/queues.h"
#include "server/calls/json_fields.h"
#include "server/calls/json_writer.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/rewrites.h"

namespace queen
{

namespace
{

enum HistoryArgument : int
{
	history_arg_queue,
	history_arg_group,
	history_arg_type,
	history_arg_period,
	history_arg_until,
	history_arg_tenant,
};

struct HistoryCall
{
	FunctionCallInfo fcinfo;
	const pg_uuid_t *tenant; /* null: all */
	LocalArray<int64> queue_ids;
	int64 series;
	TimestampTz first;
	int64 step;
	std::span<HistoryRow> steps;
	TimestampTz known_from = DT_NOEND;
};

void
choose_series(HistoryCall *call)
{
	FunctionCallInfo fcinfo = call->fcinfo;
	const bool has_group = has_argument(fcinfo, history_arg_group);
	const bool has_type = has_argument(fcinfo, history_arg_type);
	QueueRow queue;
	GroupRow group;

	if (!has_argument(fcinfo, history_arg_queue))
	{
		if (has_group || has_type)
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("%s requires a queue", has_group ? "consumer_group" : "type")));
		if (may_use_all_queues(fcinfo, Right::admin))
			return (void) call->queue_ids.append(sample_sum_id(call->tenant));

		Snapshot snapshot = register_snapshot_for({Table::queues});

		queues_each(
			snapshot,
			[](const QueueRow *row, void *arg) {
				auto *of = (HistoryCall *) arg;

				if ((of->tenant == nullptr || memcmp(&row->tenant, of->tenant, UUID_LEN) == 0) &&
					may_use_queue(of->fcinfo, Right::admin, name_from_cstring(row->name)))
					of->queue_ids.append(row->queue_id);
			},
			call);
		return UnregisterSnapshot(snapshot);
	}
	queue_get(call->tenant != nullptr ? call->tenant : setting_tenant(), queue_argument(fcinfo, Right::admin), &queue);
	call->queue_ids.append(queue.queue_id);
	if (has_group)
	{
		const Name name = name_argument(fcinfo, history_arg_group, "consumer_group");

		queue_check_kind(&queue, QueueKind::log, "Leave out the argument consumer_group.");
		if (!group_find(queue.queue_id, name, &group))
			raise_unknown_group(queue.name, name);
		call->series = sample_group_hash(name);
	}
	if (has_type)
	{
		const NullableDatum type = fcinfo->args[history_arg_type];

		queue_check_kind(&queue, QueueKind::work, "Leave out the argument type.");
		call->series = history_series_of_type(varlena_bytes(type.value).empty() ? Name{} : type_argument(type));
	}
}

/* The shortest steps that the beginning of the period is still kept in. */
void
choose_steps(HistoryCall *call)
{
	FunctionCallInfo fcinfo = call->fcinfo;
	const TimestampTz now = GetCurrentTimestamp();
	const TimestampTz until = PG_ARGISNULL(history_arg_until) ? now : PG_GETARG_TIMESTAMPTZ(history_arg_until);
	const HistoryTier *tier = history_tiers;

	if (PG_ARGISNULL(history_arg_period))
		raise_null_argument("period");

	const int64 period = interval_in_range(PG_GETARG_INTERVAL_P(history_arg_period), "period", USECS_PER_MINUTE,
										   max_history_days * USECS_PER_DAY);

	if (until < now - max_history_days * USECS_PER_DAY || until > now + USECS_PER_DAY)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("until \"%s\" is out of range", timestamptz_to_str(until)),
						errhint("Leave it out to end with the present.")));
	/* a caller's "now" is a moment old, and the first step begins later than the period */
	while (tier->kept != 0 && (period > tier->kept || until - period < now - tier->kept - USECS_PER_MINUTE))
		tier++;
	call->step = tier->minutes * USECS_PER_MINUTE;

	const auto count = (Size) ((period + call->step - 1) / call->step);

	call->first = ((until - 1) / call->step + 1 - (int64) count) * call->step;
	call->steps = {(HistoryRow *) palloc0(sizeof(HistoryRow) * count), count};
}

void
add_stored(HistoryCall *call, IndexScan *scan, int64 queue_id, int64 series, bool only_added)
{
	const TimestampTz now = GetCurrentTimestamp();
	HistoryRow standing = {};
	HistoryRow next = {};
	const auto fetch = [&] { return index_scan_next(scan) && (next = history_read(scan->slot), true); };

	if (index_scan_first(scan, {queue_id, series, {key_below, call->first}}, BackwardScanDirection))
		standing = history_read(scan->slot);
	index_scan_start(scan, {queue_id, series, {key_from, call->first}});

	bool has_next = fetch();

	call->known_from = Min(call->known_from, standing.minutes != 0 ? DT_NOBEGIN
											 : has_next			   ? next.key.start_at
																   : DT_NOEND);
	for (HistoryRow &total : call->steps)
	{
		const TimestampTz start = call->first + (&total - call->steps.data()) * call->step;
		HistoryRow own = {};

		CHECK_FOR_INTERRUPTS();
		if (!has_next || next.key.start_at > start)
			own.amounts[history_backlog] = standing.amounts[history_last_backlog];
		for (; has_next && next.key.start_at < start + call->step; has_next = fetch())
			own.add(standing = next);
		if (const TimestampTz end = Min(start + call->step, now);
			standing.amounts[history_last_backlog] != 0 && standing.amounts[history_last_oldest] < end)
			own.amounts[history_age] = Max(own.amounts[history_age], end - standing.amounts[history_last_oldest]);
		if (only_added)
			total.amounts[history_added] += own.amounts[history_added];
		else
		{
			own.amounts[history_backlog] += total.amounts[history_backlog];
			total.add(own);
		}
	}
}

void
put_history_step(const HistoryCall *call, TimestampTz start, const int64 *amounts)
{
	const bool is_known = start + call->step > call->known_from;
	const bool is_type = call->series < 0;
	const auto count = [&](HistoryAmount what, bool applies = true) {
		return null_if(!is_known || !applies, amounts[what]);
	};
	const auto seconds = [&](HistoryAmount what, int64 of) {
		return of == 0 ? Cell(nullptr) : (double) amounts[what] / (double) of / USECS_PER_SEC;
	};

	put_row(call->fcinfo,
			{start, count(history_added, !is_type), count(history_delivered, !is_type), count(history_completed),
			 count(history_failed), count(history_dead), count(history_backlog, !is_type),
			 seconds(history_age, is_known && !is_type), call->step / USECS_PER_MINUTE,
			 seconds(history_wait_time, amounts[history_waits]), seconds(history_run_time, amounts[history_runs]),
			 seconds(history_longest_run, amounts[history_runs] > 0)});
}

} // namespace

QUEEN_FUNCTION(queen_stat_history)

/* queen.stat_history(queue, consumer_group, type, period, until, tenant, options) returns setof record */
Datum
queen_stat_history(PG_FUNCTION_ARGS)
{
	HistoryCall call = {fcinfo, statistics_tenant_argument(fcinfo, history_arg_tenant)};
	IndexScan scan;

	check_no_options(fcinfo);
	choose_steps(&call);
	choose_series(&call);
	history_open(&scan, AccessShareLock);
	for (const int64 queue_id : call.queue_ids)
	{
		add_stored(&call, &scan, queue_id, call.series, false);
		if (call.series > 0)
			add_stored(&call, &scan, queue_id, 0, true);
	}
	index_scan_close(&scan);
	InitMaterializedSRF(fcinfo, 0);
	for (const HistoryRow &step : call.steps)
		put_history_step(&call, call.first + (&step - call.steps.data()) * call.step, step.amounts);
	return (Datum) 0;
}

} // namespace queen
