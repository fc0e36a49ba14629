/*
 * await_step.cpp: queen.await_step. README.md has the protocol.
 *
 * Raises. Locks, to the end of the transaction: the job's row, then the steps. Runs in backends, at any isolation level.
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
#include "workqueue/flows/step_watch.h"

namespace queen
{

namespace
{

enum Option : int
{
	opt_wait,
	opt_sleep,
	opt_after,
	opt_round,
	opt_failure,
	opt_also,
	opt_wake_on,
	opt_cancellable,
	option_count,
};

constexpr JsonField await_fields[option_count] = {{"wait", BOOLOID},	{"sleep", BOOLOID},		 {"after", UUIDOID},
												  {"round", INT4OID},	{"failure", INT4OID},	 {"also", JSONBOID},
												  {"wake_on", TEXTOID}, {"cancellable", BOOLOID}};

/* What a call waits for. */
struct Wait
{
	const char *step; /* as it is stored */
	StepKind kind;
	TimestampTz deadline;
	bool is_cancellable;
};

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
	string("state", link.state());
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
	if (!running_job_find(running))
		return "lost";

	const bool found = step_look_up(running->job, running->step, step);

	if (!found && strcmp(running->step, needs_step) != 0)
		return "absent";
	if (!found)
	{
		*step = step_new(running->job, needs_step, StepKind::needs);
		step->write("ended");
	}
	step_time_out_if_due(step);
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

/* Lock a wait's step, which is added if necessary, and bring its deadline up to date. Returns false if it is busy. */
bool
open_wait(RunningJob *running, const Wait &wait, JobStep *step)
{
	JobStep wanted = step_new(running->job, wait.step, wait.kind);

	wanted.deadline = wait.deadline;
	if (!lock_briefly(wanted, step))
		return false;

	const TimestampTz now = GetCurrentTimestamp();
	/* a deployment may have shortened the timeout, or the clock may have been set back */
	const TimestampTz until = Min(wait.deadline, step->deadline);

	if (wait.is_cancellable && (step->outcome == nullptr || step->dooms_job()) && running_job_is_cancelled(running))
	{
		step->outcome = step->failure = nullptr;
		step->write("cancelled");
		step_update(*step);
		running_job_begin_compensation(running);
	}
	else if (step->outcome == nullptr && !step->dooms_job() && (until <= now || until != step->deadline))
	{
		step->deadline = until;
		if (until <= now)
			step->write("timed_out");
		step_update(*step);
	}
	return true;
}

/* The first wait decides whether the delivery goes on, and gets step. The job's row names the one that times out first. */
const char *
await(RunningJob *running, const LocalArray<Wait> &waits, bool wakes_on_any, JobStep *step)
{
	JobVerdict verdict = {.end = DeliveryEnd::postpone, .wakes_on_any = wakes_on_any || waits.count > 1};
	LocalArray<const char *> maybe_over = {};
	TimestampTz earliest = DT_NOEND;
	const char *doomed = nullptr;
	bool goes_on = false;

	if (!running_job_lock(running, std::ranges::any_of(waits, &Wait::is_cancellable)))
		return "lost";
	for (const Wait &wait : waits)
	{
		JobStep other;
		JobStep *opened = &wait == waits.items ? step : &other;
		const bool is_open = open_wait(running, wait, opened);
		const bool is_pending = is_open && opened->outcome == nullptr && !opened->dooms_job();
		const TimestampTz until = is_pending ? opened->deadline
								  : is_open	 ? DT_NOEND
											 : GetCurrentTimestamp() + busy_step_wait;

		goes_on |= opened == step && is_open && !is_pending && !step->dooms_job();
		if (is_open && opened->dooms_job())
			doomed = wait.step;
		else if (is_open && opened != step && !goes_on)
			step_watch_check_other_wait(other);
		if (!is_pending)
			maybe_over.append(wait.step);
		if (opened == step || until < earliest)
		{
			earliest = until;
			verdict.awaited_step = wait.step;
		}
	}
	if (goes_on)
	{
		running_job_go_on(running);
		return step->outcome;
	}
	step_watch_check_way(running->job, running->step);
	if (doomed != nullptr)
		verdict.awaited_step = doomed;
	verdict.delay = doomed != nullptr || earliest == DT_NOEND ? endless_wait : Max(earliest - GetCurrentTimestamp(), 1);
	if (delivery_give_back(&running->reader, &verdict).status != ReportStatus::done)
		return "lost";
	for (const char *name : maybe_over)
		job_resume(running->job, name);
	return "waiting";
}

void
mark_as_read(JobStep *signal)
{
	JobStep step;

	if (!lock_briefly(*signal, &step) || !step.has_outcome(JobStep::unread))
		return;
	step.outcome = step.shown_outcome();
	if (!step.is_reached())
		step.created_at = GetCurrentTimestamp();
	step_update(step);
	*signal = step;
}

/* A timeout is often computed from a date, which may have passed. */
Wait
wait_of(const char *step, NullableDatum timeout, NullableDatum sleep, NullableDatum round, NullableDatum cancellable,
		bool waits)
{
	Wait wait = {step_name_stored({step, json_option_count(round, "round", max_steps, 1)}),
				 json_option_flag(sleep) ? StepKind::sleep : StepKind::signal, DT_NOEND, json_option_flag(cancellable)};

	if (!timeout.isnull)
		wait.deadline = GetCurrentTimestamp() + interval_in_range(DatumGetIntervalP(timeout.value), "timeout",
																  -max_step_timeout, max_step_timeout);
	else if (wait.kind == StepKind::sleep && waits)
		raise_null_argument("the timeout of a sleep");
	return wait;
}

void
add_other_waits(LocalArray<Wait> *waits, Jsonb *also)
{
	constexpr JsonField fields[] = {
		{"step", TEXTOID}, {"timeout", INTERVALOID}, {"sleep", BOOLOID}, {"round", INT4OID}, {"cancellable", BOOLOID}};

	for (Jsonb *object : json_array_read(also, "also"))
	{
		NullableDatum values[std::size(fields)];

		json_object_read(object, "an element of also", fields, values);

		const auto [step, timeout, sleep, round, cancellable] = values;
		const Wait wait =
			wait_of(name_to_cstring(json_field_name(step, "step")), timeout, sleep, round, cancellable, true);

		/* a job that runs has no needs to wait for */
		if (strcmp(wait.step, needs_step) != 0)
			waits->append(wait);
	}
}

} // namespace

/* queen.await_step(message_id, receipt, step, timeout, options) returns (outcome, result) */
SQL_FUNCTION(queen_await_step)
{
	NullableDatum options[option_count];
	LocalArray<Wait> all = {};
	RunningJob running;
	JobStep step = {};
	Datum result = 0;

	running_job_open(&running, fcinfo, "queen.await_step()");
	json_object_read(json_field_jsonb(fcinfo->args[4]), "options", await_fields, options, "option");

	const int32 failure = json_option_count(options[opt_failure], "failure", max_steps, 0);
	const bool waits = json_option_flag(options[opt_wait], true) && failure == 0;
	const bool wakes_on_any = json_option_choice(options[opt_wake_on], "wake_on", {"any", "step"}) == 0;

	all.append(wait_of(running.step, fcinfo->args[3], options[opt_sleep], options[opt_round], options[opt_cancellable],
					   waits));
	add_other_waits(&all, json_field_jsonb(options[opt_also]));
	running.step = failure > 0 ? step_name_stored({running.step, failure, true}) : all.items[0].step;

	if (waits && step_watch_is_on() && running_job_find(&running))
		step_watch_go_on(&running);

	const char *outcome = look(&running, &step);
	const bool is_written = outcome == step.outcome;
	/* a job that has only had an early signal is yet to be marked */
	const int16 marks = flow_has_steps | (all.items[0].is_cancellable ? flow_compensates : 0);
	const bool lacks_mark = step.kind != StepKind::needs && (running.reader.row.flow & marks) != marks;

	if (strcmp(outcome, "lost") != 0)
		for (const Wait &wait : all)
			step_watch_reach(running.job, wait.step);
	if (waits && strcmp(outcome, "lost") != 0 &&
		(!is_written || lacks_mark || (all.count > 1 && step.kind != StepKind::needs)))
		outcome = await(&running, all, wakes_on_any, &step);
	/* a later round is that of a wait */
	else if (!waits && failure == 0 && strcmp(outcome, "lost") != 0 && step_name_parse(running.step).round == 1)
		step_watch_note_look(&running, strcmp(outcome, "absent") == 0);

	const bool has_ended = outcome == step.outcome;

	if (has_ended)
		result = step.has_links() ? page_of_needs(step, options[opt_after]) : step.result;
	if (has_ended && step.has_outcome(JobStep::unread))
		mark_as_read(&step);
	if (has_ended && step.kind != StepKind::saved && step.kind != StepKind::failure)
		step_watch_note_seen(step);

	const Datum row = make_row(fcinfo, {has_ended ? step.shown_outcome() : outcome, datum_cell(result, result == 0)});

	receipt_reader_close(&running.reader);
	step_watch_note_wait(running.step, waits && !has_ended);
	return row;
}

} // namespace queen
