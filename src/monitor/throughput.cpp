/*
 * throughput.cpp: queen.throughput(), which adds up the samples of minutes.h.
 *
 * Raises. Locks: AccessShareLock on the queues and groups; those of sampler.cpp. Runs in backends, also on a standby.
 */
#include "log/catalog/groups.h"
#include "monitor/sampler.h"
#include "queue/queues.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/rewrites.h"

namespace queen
{

namespace
{

enum ThroughputArgument : int
{
	arg_queue_name,
	arg_group,
	arg_period,
	arg_step,
	arg_until,
	arg_tenant,
};

/* The index of `added`, which a group takes from its queue. */
constexpr int count_added = 0;

/* A minute, or a row of the result. */
struct Totals
{
	int32 counted; /* minutes whose counts are known */
	bool has_gauges;
	int64 counts[minute_counts];
	int64 backlog;
	int64 age;
};

/* A queue that is added up, and its backlog after the samples so far. */
struct Summand
{
	int64 queue_id;
	int64 backlog;
	TimestampTz oldest;
	bool is_listed; /* in Throughput.waiting */
};

struct Throughput
{
	FunctionCallInfo fcinfo;
	const pg_uuid_t *tenant; /* null: all */
	int64 queue_id;			 /* or that of a sum; 0: those in `queues` */
	int64 group_id;
	uint32 group;
	int64 first; /* a minute */
	int64 count;
	Totals *minutes;
	LocalHash<Summand> queues;
	LocalArray<Summand *> waiting; /* includes all that have a backlog; has room for every queue */
	bool has_gauges;			   /* a full sample has been seen */
	MinuteMark mark;
	Totals totals; /* of that mark */
};

/* ---- arguments ---- */

int64
minutes_argument(FunctionCallInfo fcinfo, int argno, const char *what)
{
	int64 length;

	if (PG_ARGISNULL(argno))
		raise_null_argument(what);
	length = interval_in_range(PG_GETARG_INTERVAL_P(argno), what, USECS_PER_MINUTE, USECS_PER_DAY);
	if (length % USECS_PER_MINUTE != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s \"%s\" is not a whole number of minutes", what, interval_text(length))));
	return length / USECS_PER_MINUTE;
}

/* The last minute of the range. */
int64
until_argument(FunctionCallInfo fcinfo)
{
	if (PG_ARGISNULL(arg_until))
		return minute_of(GetCurrentTimestamp());

	const TimestampTz until = PG_GETARG_TIMESTAMPTZ(arg_until);

	if (TIMESTAMP_NOT_FINITE(until) || !IS_VALID_TIMESTAMP(until - 3 * USECS_PER_DAY))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("until \"%s\" is out of range", timestamptz_to_str(until)),
						errhint("Leave it out to end with the current minute.")));
	return minute_of(until - 1);
}

void
choose_queue(Throughput *call)
{
	FunctionCallInfo fcinfo = call->fcinfo;
	const Name name = queue_argument(fcinfo, Right::admin);
	const pg_uuid_t *tenant = call->tenant != nullptr ? call->tenant : setting_tenant();
	QueueRow queue;

	queue_get(tenant, name, &queue);
	call->queue_id = queue.queue_id;
	(void) call->queues.enter(queue.queue_id);
	if (has_argument(fcinfo, arg_group))
	{
		const Name group_name = name_argument(fcinfo, arg_group, "consumer_group");
		GroupRow group;

		queue_check_kind(&queue, QueueKind::log, "Leave out the argument consumer_group.");
		if (!group_find(queue.queue_id, group_name, &group))
			raise_unknown_group(queue.name, group_name);
		call->group_id = group.group_id;
		call->group = sample_group_hash(group_name);
	}
}

void
add_if_visible(const QueueRow *queue, void *arg)
{
	Throughput *call = (Throughput *) arg;

	if ((call->tenant == nullptr || memcmp(&queue->tenant, call->tenant, UUID_LEN) == 0) &&
		may_use_queue(call->fcinfo, Right::admin, name_from_cstring(queue->name)))
		(void) call->queues.enter(queue->queue_id);
}

void
choose_all_queues(Throughput *call)
{
	Snapshot snapshot;

	if (has_argument(call->fcinfo, arg_group))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("consumer_group requires a queue"),
						errhint("Name the queue, or leave out consumer_group to add up all queues.")));
	if (may_use_all_queues(call->fcinfo, Right::admin))
	{
		call->queue_id = sample_sum_id(call->tenant);
		(void) call->queues.enter(call->queue_id);
		return;
	}
	snapshot = register_snapshot_for({Table::queues});
	queues_each(snapshot, add_if_visible, call);
	UnregisterSnapshot(snapshot);
}

/* ---- samples ---- */

void
begin_sample(const MinuteMark &mark, void *arg)
{
	Throughput *call = (Throughput *) arg;

	call->mark = mark;
	call->totals = {mark.has_counts};
	if (!mark.is_full)
		return;
	call->has_gauges = true;
	for (Summand *queue : call->waiting)
		*queue = {queue->queue_id};
	call->waiting.count = 0;
}

void
add_record(const MinuteRecord &record, void *arg)
{
	Throughput *call = (Throughput *) arg;
	Summand *queue;

	if ((record.group != 0 && record.group != call->group) ||
		(call->queue_id != 0 && record.queue_id != call->queue_id) ||
		(queue = call->queues.find(record.queue_id)) == nullptr)
		return;
	if (record.group != call->group)
	{
		call->totals.counts[count_added] += record.counts[count_added];
		return;
	}
	for (int i = 0; i < minute_counts; i++)
		call->totals.counts[i] += record.counts[i];
	if (!call->mark.has_gauges)
		return;
	if (!queue->is_listed)
		call->waiting.items[call->waiting.count++] = queue;
	*queue = {record.queue_id, record.backlog, record.oldest, true};
}

/* If the clock was set back, a repeated minute replaces the earlier one. */
void
end_sample(void *arg)
{
	Throughput *call = (Throughput *) arg;
	const MinuteMark &mark = call->mark;
	Totals *totals = &call->totals;
	TimestampTz oldest = DT_NOEND;

	if (mark.last_minute() < call->first || mark.minute >= call->first + call->count)
		return;
	totals->has_gauges = mark.has_gauges && call->has_gauges && call->queue_id <= mark.last_queue &&
						 (call->group == 0 || mark.has_groups);
	for (const Summand *queue : call->waiting)
	{
		totals->backlog += queue->backlog;
		if (queue->backlog != 0)
			oldest = Min(oldest, queue->oldest);
	}
	for (int64 minute = Max(mark.minute, call->first);
		 minute <= mark.last_minute() && minute < call->first + call->count; minute++)
	{
		const TimestampTz at = mark.is_quiet ? (minute + 1) * USECS_PER_MINUTE : mark.collected_at;

		totals->age = oldest < at ? at - oldest : 0;
		call->minutes[minute - call->first] = *totals;
	}
}

void
add_whole_sample(Throughput *call, const Sample &sample)
{
	begin_sample(sample.mark, call);
	sample.series.each([&](const Series *series) { add_record(series->record, call); });
	end_sample(call);
}

void
read_samples(Throughput *call)
{
	const Oid install_id = own_install_id();
	const MinuteVisitor visitor = {begin_sample, add_record, end_sample, call};
	const SampleScope scope = {call->queue_id, call->group_id, call->group != 0};
	MinuteMark newest;
	Sample first;
	Sample open;

	/* a sample that is taken in between would count the same events again */
	do
	{
		CHECK_FOR_INTERRUPTS();
		newest = minutes_last(install_id);
		first = sample_gather(newest, scope);
		open = first.mark.is_quiet ? sample_gather(first.mark, scope) : first;
	} while (!minutes_read(install_id, newest, call->first, call->first + call->count - 1, call->queue_id, visitor));
	if (first.mark.is_quiet)
		add_whole_sample(call, first);
	add_whole_sample(call, open);
	/* the keeper is about to close the last minute, and will count what has happened since for that one */
	if (open.mark.next_minute == open.mark.minute + 1)
	{
		call->mark.minute++;
		call->totals = {open.mark.has_counts};
		end_sample(call);
	}
}

void
put_step(FunctionCallInfo fcinfo, int64 start, std::span<const Totals> minutes)
{
	Totals sum = {};
	const auto count = [&](int i) { return null_if(sum.counted == 0, sum.counts[i]); };

	for (const Totals &minute : minutes)
	{
		sum.counted += minute.counted;
		for (int i = 0; i < minute_counts; i++)
			sum.counts[i] += minute.counts[i];
		if (!minute.has_gauges)
			continue;
		sum.has_gauges = true;
		sum.backlog = Max(sum.backlog, minute.backlog);
		sum.age = Max(sum.age, minute.age);
	}
	put_row(fcinfo, {start * USECS_PER_MINUTE, count(0), count(1), count(2), count(3), count(4),
					 null_if(!sum.has_gauges, sum.backlog),
					 null_if(!sum.has_gauges, (double) sum.age / (double) USECS_PER_SEC), sum.counted});
}

} // namespace

QUEEN_FUNCTION(queen_throughput)

/* queen.throughput(queue, consumer_group, period, step, until, tenant) returns setof record */
Datum
queen_throughput(PG_FUNCTION_ARGS)
{
	const int64 period = minutes_argument(fcinfo, arg_period, "period");
	const int64 step = minutes_argument(fcinfo, arg_step, "step");
	Throughput call = {fcinfo, statistics_tenant_argument(fcinfo, arg_tenant)};

	call.count = (period + step - 1) / step * step;
	call.first = until_argument(fcinfo) + 1 - call.count;
	call.minutes = (Totals *) palloc0(sizeof(Totals) * (Size) call.count);
	call.queues.create("queen summands");
	if (has_argument(fcinfo, arg_queue_name))
		choose_queue(&call);
	else
		choose_all_queues(&call);
	call.waiting.reserve((int) hash_get_num_entries(call.queues.table));
	read_samples(&call);
	InitMaterializedSRF(fcinfo, 0);
	for (int64 done = 0; done < call.count; done += step)
		put_step(fcinfo, call.first + done, {call.minutes + done, (Size) step});
	return (Datum) 0;
}

} // namespace queen
