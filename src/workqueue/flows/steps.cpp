/*
 * steps.cpp: queen.save_step and await_step. README.md has the protocol.
 *
 * Raises. Locks, to the end of the transaction: the job's row, then the step. Runs in backends, at any isolation level.
 */
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "workqueue/end/verdicts.h"
#include "workqueue/end/waiting_jobs.h"
#include "workqueue/flows/job_finder.h"
#include "workqueue/flows/running_job.h"

namespace queen
{

namespace
{

enum Option : int
{
	opt_wait,
	opt_sleep,
	opt_after,
	option_count,
};

constexpr JsonField option_fields[option_count] = {{"wait", BOOLOID}, {"sleep", BOOLOID}, {"after", UUIDOID}};

constexpr int jobs_per_page = 10000;

/* A job whose step another transaction holds looks again after so long, in case that rolls back. */
constexpr int64 busy_step_wait = 5 * USECS_PER_SEC;

void
write_need(JsonWriter *out, JobFinder *finder, const JobLink &link)
{
	const Datum result = fate_is(link.need_end, "completed") ? need_result(finder, link.need) : 0;
	const auto string = [&](const char *key, const char *value) {
		out->raw(key, value != nullptr ? json_string(value) : "null");
	};

	out->open(nullptr, '{');
	string("name", link.need_name);
	string("queue", job_finder_queue_name(finder, link.need.queue_id));
	out->uuid("message_id", &link.need.id);
	string("state", link.need_end != nullptr ? link.need_end : link.dead_since != DT_NOEND ? "dead" : "unfinished");
	out->raw("result", result != 0 ? JsonbToCString(nullptr, &DatumGetJsonbP(result)->root, 0) : "null");
	out->close('}');
}

Datum
page_of_needs(const JobStep &step, NullableDatum after)
{
	MemoryContext per_job = AllocSetContextCreate(CurrentMemoryContext, "queen job", ALLOCSET_DEFAULT_SIZES);
	const core::Uuid first = uuid_or_nil(&after.value, &after.isnull, 0);
	core::Uuid last = {};
	JobFinder finder;
	JsonWriter out;
	IndexScan scan;

	job_finder_open(&finder);
	links_open_by_job(&scan, AccessShareLock, finder.snapshot);
	out.begin();
	out.integer("total", step.total);
	out.integer("ended", step.ended);
	out.integer("completed", step.completed);
	out.open("jobs", '[');

	bool more =
		index_scan_first(&scan, {step.job.queue_id, &step.job.id, name_from_cstring(step.name), {key_above, &first}});

	for (int i = 0; more && i < jobs_per_page && (Size) out.text.len < max_step_result;
		 i++, more = index_scan_next(&scan))
		with_row_context(per_job, [&] {
			const JobLink link = link_read(scan.slot);

			write_need(&out, &finder, link);
			last = link.need.id;
		});
	out.close(']');
	if (more)
		out.uuid("resume_after", &last);
	out.close('}');
	index_scan_close(&scan);
	job_finder_close(&finder);
	MemoryContextDelete(per_job);
	return jsonb_parse(TextDatumGetCString(out.finish()));
}

/* The outcome, or why there is none. A job without needs has met them all. */
const char *
look(RunningJob *running, JobStep *step)
{
	IndexScan scan;

	if (!running_job_find(running))
		return "lost";
	steps_open(&scan, RowExclusiveLock);

	const bool found = step_find(&scan, running->job, running->step, step);

	index_scan_close(&scan);
	if (!found && strcmp(running->step, needs_step) != 0)
		return "absent";
	if (!found)
	{
		*step = step_new(running->job, needs_step, StepKind::needs);
		step->write("ended");
	}
	if (step->outcome == nullptr && step->deadline <= GetCurrentTimestamp() &&
		step_lock(running->job, running->step, false, step) == StepLock::locked && step->outcome == nullptr)
	{
		step->write("timed_out");
		step_update(*step);
	}
	return step->outcome == nullptr || step->dooms_job() ? "pending" : step->outcome;
}

/* The pulse has a step only for a moment. But a sender's transaction may last, and may be waiting for ours. */
bool
lock_briefly(const JobStep &wanted, JobStep *step)
{
	constexpr int nap_ms = 2;

	for (int naps = 0; naps < 1000 / nap_ms; naps++)
	{
		const StepLock lock = step_lock(wanted.job, wanted.name, false, step);

		if (lock == StepLock::locked)
			return true;
		if (lock == StepLock::busy || !step_insert(wanted))
			(void) WaitLatch(nullptr, WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, nap_ms, PG_WAIT_EXTENSION);
	}
	return false;
}

const char *
begin_wait(RunningJob *running, int64 timeout, bool may_be_over)
{
	const JobVerdict verdict = {.end = DeliveryEnd::postpone, .delay = timeout, .awaited_step = running->step};

	if (delivery_give_back(&running->reader, &verdict).status != ReportStatus::done)
		return "lost";
	if (may_be_over)
		job_resume(running->job, running->step);
	return "waiting";
}

const char *
await(RunningJob *running, StepKind kind, TimestampTz deadline, JobStep *step)
{
	JobStep wanted = step_new(running->job, running->step, kind);

	wanted.deadline = deadline;
	if (!running_job_lock(running))
		return "lost";
	if (!lock_briefly(wanted, step))
		return begin_wait(running, busy_step_wait, true);
	if (step->dooms_job())
		return begin_wait(running, endless_wait, true);

	const TimestampTz now = GetCurrentTimestamp();
	/* a deployment may have shortened the timeout, or the clock may have been set back */
	const TimestampTz until = Min(deadline, step->deadline);

	if (step->outcome == nullptr && (until <= now || until != step->deadline))
	{
		step->deadline = until;
		if (until <= now)
			step->write("timed_out");
		step_update(*step);
	}
	if (step->outcome == nullptr)
		return begin_wait(running, until == DT_NOEND ? endless_wait : until - now, false);
	running_job_go_on(running);
	return step->outcome;
}

/* A timeout is often computed from a date, which may have passed. */
TimestampTz
deadline_argument(FunctionCallInfo fcinfo, int argno)
{
	if (PG_ARGISNULL(argno))
		return DT_NOEND;
	return GetCurrentTimestamp() +
		   interval_in_range(PG_GETARG_INTERVAL_P(argno), "timeout", -max_step_timeout, max_step_timeout);
}

} // namespace

QUEEN_FUNCTION(queen_save_step)
QUEEN_FUNCTION(queen_await_step)

/* queen.save_step(message_id, receipt, step, result, options) returns boolean */
Datum
queen_save_step(PG_FUNCTION_ARGS)
{
	const Datum result = PG_ARGISNULL(3) ? 0 : PG_GETARG_DATUM(3);
	RunningJob running;
	bool saved = false;

	running_job_open(&running, fcinfo, "queen.save_step()");
	check_no_options(fcinfo);
	step_check_result(result);
	if (running_job_lock(&running))
	{
		JobStep step = step_new(running.job, running.step, StepKind::saved);

		step.write("saved", result);
		saved = step_insert_or_lock(&step);
		running_job_go_on(&running);
	}
	receipt_reader_close(&running.reader);
	PG_RETURN_BOOL(saved);
}

/* queen.await_step(message_id, receipt, step, timeout, options) returns (outcome, result) */
Datum
queen_await_step(PG_FUNCTION_ARGS)
{
	NullableDatum options[option_count];
	RunningJob running;
	JobStep step = {};
	Datum result = 0;

	running_job_open(&running, fcinfo, "queen.await_step()");
	json_object_read(json_field_jsonb(fcinfo->args[4]), "options", option_fields, options, "option");

	const TimestampTz deadline = deadline_argument(fcinfo, 3);
	const bool sleeps = DatumGetBool(options[opt_sleep].value);
	const bool waits = options[opt_wait].isnull || DatumGetBool(options[opt_wait].value);

	if (sleeps && waits && deadline == DT_NOEND)
		raise_null_argument("the timeout of a sleep");

	const char *outcome = look(&running, &step);

	/* a job that has only had an early signal is yet to be marked */
	if (waits && strcmp(outcome, "lost") != 0 &&
		(outcome != step.outcome || ((running.reader.row.flow & flow_has_steps) == 0 && step.kind != StepKind::needs)))
		outcome = await(&running, sleeps ? StepKind::sleep : StepKind::signal, deadline, &step);
	if (outcome == step.outcome)
		result = step.has_links() ? page_of_needs(step, options[opt_after]) : step.result;

	const Datum row = make_row(fcinfo, {outcome, datum_cell(result, result == 0)});

	receipt_reader_close(&running.reader);
	return row;
}

} // namespace queen
