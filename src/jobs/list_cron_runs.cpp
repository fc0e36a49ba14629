/*
 * list_cron_runs.cpp: queen.list_cron_runs.
 *
 * Raises. Locks: only tables. Runs in backends, also on a standby.
 */
#include "message/dead_letters.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "timer_store/cron_runs.h"
#include "timers/timers.h"
#include "workqueue/flows/job_finder.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

namespace
{

/* The row of a run learns only of its job's end. Until then, and when a dead job runs again, the job itself tells. */
const char *
outcome_by_job(JobFinder *finder, int64 queue_id, CronRun *run, const char **error)
{
	const TimestampTz now = GetCurrentTimestamp();
	MessageRow row;

	if (run->message_id == core::Uuid{} || !job_is_queued(finder, {queue_id, run->message_id}))
		return run_outcome_name(run->outcome);
	message_row_read(finder->messages.slot, &row);
	*error = slot_cstring(finder->messages.slot, message_col_last_error);
	run->attempts = row.attempts;
	run->finished_at = 0;
	run->started_at = message_is_leased(&row, now) ? DatumGetTimestampTz(row.values[message_col_delivered_at]) : 0;
	return run->started_at != 0 ? "running" : row.attempts > 0 ? "retrying" : "waiting";
}

} // namespace

/* queen.list_cron_runs(queue, timer_key, max_rows, options) returns setof record */
SQL_FUNCTION(queen_list_cron_runs)
{
	const TimerName rule = timer_name_arguments(fcinfo, Right::producer);
	int64 left = max_rows_argument(fcinfo, 2);
	QueueRow queue = {};
	JobFinder finder;

	check_no_options(fcinfo);
	InitMaterializedSRF(fcinfo, 0);
	(void) queue_find(rule.tenant, rule.queue, &queue);
	job_finder_open(&finder);
	for (CronRun &run : cron_runs_read(rule, finder.snapshot))
	{
		const char *error = nullptr;
		const char *outcome = outcome_by_job(&finder, queue.queue_id, &run, &error);
		const bool is_dead = run.message_id != core::Uuid{} && job_is_dead(&finder, {queue.queue_id, run.message_id});
		const Interval duration = {(run.finished_at != 0 ? run.finished_at : GetCurrentTimestamp()) - run.started_at};

		if (left-- <= 0)
			break;
		put_row(fcinfo, {run.due_at, outcome, datum_cell(uuid_to_datum(run.message_id), run.message_id == core::Uuid{}),
						 time_or_null(run.started_at), time_or_null(run.finished_at),
						 datum_cell(IntervalPGetDatum(&duration), run.started_at == 0), run.attempts,
						 null_if(run.skipped == 0, run.skipped),
						 is_dead ? slot_cstring(finder.letters.slot, dead_col_error) : error});
	}
	job_finder_close(&finder);
	return (Datum) 0;
}

} // namespace queen
