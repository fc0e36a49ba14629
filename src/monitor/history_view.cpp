/*
 * history_view.cpp: queen.throughput and queen.stat_history, which show the same history in different steps.
 *
 * Raises. Locks: AccessShareLock on the queues and groups; those of history_range.cpp. Runs in backends, also on a standby.
 */
#include "log/catalog/groups.h"
#include "message/job_type.h"
#include "monitor/history_range.h"
#include "queue/queues.h"
#include "server/calls/json_fields.h"
#include "server/calls/json_writer.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "workqueue/stats/type_table.h"

namespace queen
{

namespace
{

/* The two functions differ in their third and fourth. */
enum HistoryArgument : int
{
	history_arg_queue,
	history_arg_group,
	history_arg_type,
	history_arg_period,
	history_arg_until,
	history_arg_tenant,
	throughput_arg_period = history_arg_type,
	throughput_arg_step = history_arg_period,
};

/* queen.stat_history has steps of so many minutes for periods that begin within this time. */
constexpr struct
{
	int64 minutes;
	int64 within;
} history_steps[] = {{1, USECS_PER_HOUR}, {15, USECS_PER_DAY}, {60, 7 * USECS_PER_DAY}};

struct HistoryCall
{
	FunctionCallInfo fcinfo;
	const pg_uuid_t *tenant; /* null: all */
	HistoryRange range;
};

void
add_if_visible(HistoryCall *call, const QueueRow *queue)
{
	if ((call->tenant == nullptr || memcmp(&queue->tenant, call->tenant, UUID_LEN) == 0) &&
		may_use_queue(call->fcinfo, Right::admin, name_from_cstring(queue->name)))
		(void) call->range.queues.enter(queue->queue_id);
}

void
choose_all_queues(HistoryCall *call)
{
	if (may_use_all_queues(call->fcinfo, Right::admin))
	{
		call->range.scope.queue_id = history_sum_id(call->tenant);
		return (void) call->range.queues.enter(call->range.scope.queue_id);
	}

	queues_each(nullptr, std::bind_front(add_if_visible, call));
}

void
choose_series(HistoryCall *call, bool has_type)
{
	FunctionCallInfo fcinfo = call->fcinfo;
	HistoryRange *range = &call->range;
	const bool has_group = has_argument(fcinfo, history_arg_group);
	QueueRow queue;
	GroupRow group;

	range->queues.create("queen summands");
	if (!has_argument(fcinfo, history_arg_queue))
	{
		if (has_group)
			raise_invalid(errmsg("consumer_group requires a queue"),
						  errhint("Name the queue, or leave out consumer_group to add up all queues."));
		if (has_type)
			raise_invalid(errmsg("type requires a queue"));
		return choose_all_queues(call);
	}

	const Name queue_name = queue_argument(fcinfo, Right::admin);

	queue_get(call->tenant != nullptr ? call->tenant : setting_tenant(), queue_name, &queue);
	range->scope.queue_id = queue.queue_id;
	(void) range->queues.enter(queue.queue_id);
	if (has_group)
	{
		const Name name = name_argument(fcinfo, history_arg_group, "consumer_group");

		queue_check_kind(&queue, QueueKind::log, "Leave out the argument consumer_group.");
		if (!group_find(queue.queue_id, name, &group))
			raise_unknown_group(queue.name, name);
		range->scope = {queue.queue_id, group.group_id, true};
		range->series = history_series_of_group(name);
	}
	if (has_type)
	{
		const NullableDatum type = fcinfo->args[history_arg_type];

		queue_check_kind(&queue, QueueKind::work, "Leave out the argument type.");
		range->series = history_series_of_type(
			type_key(InvalidOid, 0, varlena_bytes(type.value).empty() ? Name{} : type_argument(type)));
	}
}

int64
length_argument(FunctionCallInfo fcinfo, int argno, const char *what, int64 max_days)
{
	return interval_argument(fcinfo, argno, what, USECS_PER_MINUTE, max_days * USECS_PER_DAY);
}

int64
minutes_argument(FunctionCallInfo fcinfo, int argno, const char *what)
{
	const int64 length = length_argument(fcinfo, argno, what, 1);

	if (length % USECS_PER_MINUTE != 0)
		raise_invalid(errmsg("%s \"%s\" is not a whole number of minutes", what, interval_text(length)));
	return length / USECS_PER_MINUTE;
}

/* The last moment of the period, which must lie between those. */
TimestampTz
until_argument(FunctionCallInfo fcinfo, TimestampTz earliest, TimestampTz latest)
{
	if (PG_ARGISNULL(history_arg_until))
		return GetCurrentTimestamp();

	const TimestampTz until = PG_GETARG_TIMESTAMPTZ(history_arg_until);

	if (until < earliest || until > latest)
		raise_invalid(errmsg("until \"%s\" is out of range", timestamptz_to_str(until)),
					  errhint("Leave it out to end with the present."));
	return until - 1;
}

/* The shortest steps that every series still has at the beginning of the period. */
int64
step_for(int64 period, TimestampTz last, TimestampTz now)
{
	/* a caller's "now" is a moment old, and the first step begins later than the period */
	for (const auto &step : history_steps)
		if (period <= step.within && last - period >= now - step.within - USECS_PER_MINUTE)
			return step.minutes;
	return 24 * 60;
}

Cell
seconds_of(int64 time, int64 count)
{
	return count == 0 ? Cell(nullptr) : (double) time / (double) count / USECS_PER_SEC;
}

void
put_throughput(const HistoryCall &call, std::span<const HistoryStep> minutes)
{
	HistoryRow sum = {};
	int32 known = 0;

	for (const HistoryStep &minute : minutes)
		if (minute.is_known)
		{
			sum.add(minute.sum);
			known++;
		}

	const auto count = [&](HistoryAmount what) { return null_if(known == 0, sum.amounts[what]); };
	const bool has_backlog = known > 0 && call.range.has_backlog;

	put_row(call.fcinfo,
			{minutes[0].sum.key.start_at, count(history_added), count(history_delivered), count(history_completed),
			 count(history_failed), count(history_dead), null_if(!has_backlog, sum.amounts[history_backlog]),
			 seconds_of(sum.amounts[history_age], has_backlog), known});
}

void
put_history(const HistoryCall &call, const HistoryStep &step)
{
	const int64 *amounts = step.sum.amounts;
	const bool is_type = call.range.series < 0;
	const bool has_backlog = step.is_known && !is_type && call.range.has_backlog;
	const auto count = [&](HistoryAmount what, bool applies = true) {
		return null_if(!step.is_known || !applies, amounts[what]);
	};

	put_row(call.fcinfo, {step.sum.key.start_at, count(history_added, !is_type), count(history_delivered, !is_type),
						  count(history_completed), count(history_failed), count(history_dead),
						  count(history_backlog, has_backlog), seconds_of(amounts[history_age], has_backlog),
						  step.sum.minutes, seconds_of(amounts[history_wait_time], amounts[history_waits]),
						  seconds_of(amounts[history_run_time], amounts[history_runs]),
						  seconds_of(amounts[history_longest_run], amounts[history_runs] > 0)});
}

} // namespace

/* queen.throughput(queue, consumer_group, period, step, until, tenant) returns setof record */
SQL_FUNCTION(queen_throughput)
{
	const int64 period = minutes_argument(fcinfo, throughput_arg_period, "period");
	const int64 step = minutes_argument(fcinfo, throughput_arg_step, "step");
	HistoryCall call = {fcinfo, statistics_tenant_argument(fcinfo, history_arg_tenant)};
	const TimestampTz last = until_argument(fcinfo, MIN_TIMESTAMP + 3 * USECS_PER_DAY, END_TIMESTAMP);

	choose_series(&call, false);

	const std::span<HistoryStep> minutes = history_steps_until(&call.range, last, 1, (period + step - 1) / step * step);

	InitMaterializedSRF(fcinfo, 0);
	for (Size done = 0; done < minutes.size(); done += (Size) step)
		put_throughput(call, minutes.subspan(done, (Size) step));
	return (Datum) 0;
}

/* queen.stat_history(queue, consumer_group, type, period, until, tenant, options) returns setof record */
SQL_FUNCTION(queen_stat_history)
{
	HistoryCall call = {fcinfo, statistics_tenant_argument(fcinfo, history_arg_tenant), {.with_types = true}};

	check_no_options(fcinfo);

	const TimestampTz now = GetCurrentTimestamp();
	const int64 period = length_argument(fcinfo, history_arg_period, "period", max_history_days);
	const TimestampTz last = until_argument(fcinfo, now - max_history_days * USECS_PER_DAY, now + USECS_PER_DAY);
	const int64 minutes = step_for(period, last, now);
	const int64 count = (period - 1) / (minutes * USECS_PER_MINUTE) + 1;

	choose_series(&call, has_argument(fcinfo, history_arg_type));
	InitMaterializedSRF(fcinfo, 0);
	for (const HistoryStep &step : history_steps_until(&call.range, last, minutes, count))
		put_history(call, step);
	return (Datum) 0;
}

} // namespace queen
