/*
 * begin_step.cpp: queen.begin_step and had_passed. README.md has the protocol.
 *
 * Raises. Locks, to the end of the transaction: the job's row, then a step. Runs in backends, at any isolation level.
 */
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/verdicts.h"
#include "workqueue/flows/running_job.h"
#include "workqueue/flows/step_watch.h"
#include "workqueue/rows/job_notes.h"

namespace queen
{

namespace
{

struct Beginning
{
	bool is_cancellable;
	int32 failure;
	StepLimits limits;
};

Beginning
beginning_argument(FunctionCallInfo fcinfo)
{
	constexpr JsonField fields[] = {
		{"cancellable", BOOLOID}, {"failure", INT4OID}, {"max_attempts", INT4OID}, {"time_limit", INTERVALOID}};
	NullableDatum options[std::size(fields)];

	json_object_read(json_field_jsonb(fcinfo->args[3]), "options", fields, options, "option");

	const auto [cancellable, failure, max_attempts, time_limit] = options;

	return {json_option_flag(cancellable),
			json_option_count(failure, "failure", max_steps, 0),
			{json_option_count(max_attempts, "max_attempts", max_attempts_limit, 0),
			 time_limit.isnull
				 ? 0
				 : interval_in_range(DatumGetIntervalP(time_limit.value), "time_limit", 1000, max_step_timeout)}};
}

/* Mostly nothing changes, and a lock would cost the caller a flush. */
bool
needs_lock(const RunningJob *running, const Beginning &beginning)
{
	const ReceiptReader *reader = &running->reader;
	const int16 flow = reader->row.flow;

	return beginning.limits.max_attempts != 0 ||
		   job_note_claim(&reader->messages, reader->scan.slot) != JobClaim::none ||
		   (beginning.is_cancellable && (flow & (flow_compensates | flow_cancelled)) != flow_compensates);
}

/* Without that, each call would give the job back for the one step or the other. */
void
check_has_ended(const JobRef &job, const char *step)
{
	if (!step_has_begun(job, step) && !step_has_begun(job, step_name_stored({step, 1, true})))
		raise_wrong_state(errmsg("step \"%s\" has attempts of its own, but was not saved", step),
						  errhint("Call queen.save_step() for it."));
}

const char *
limit(RunningJob *running, const StepLimits &limits)
{
	const MessageRow *row = &running->reader.row;
	const char *earlier = limits.max_attempts != 0 ? step_watch_limited_step(running->job) : nullptr;

	if (earlier != nullptr)
		check_has_ended(running->job, earlier);
	/* a handler's failure or crash would undo the limit, and the earlier steps with their counts, so commit those first */
	if (limits.max_attempts != 0 && running_job_limit_attempts(running, limits.max_attempts, earlier != nullptr) &&
		step_watch_is_on())
	{
		const JobVerdict at_once = {.end = DeliveryEnd::postpone, .delay = 0};

		(void) delivery_give_back(&running->reader, &at_once);
		return "waiting";
	}

	const bool is_last = limits.max_attempts != 0 && job_is_exhausted(&running->reader.queue, row, row->attempts);

	step_watch_limit(running->job, running->step, limits, is_last);
	return is_last ? "last_attempt" : "begun";
}

const char *
begin(RunningJob *running, const Beginning &beginning)
{
	if (!running_job_find(running) ||
		(needs_lock(running, beginning) && !running_job_lock(running, beginning.is_cancellable)))
		return "lost";

	const JobRef &job = running->job;
	JobStep step;

	step_watch_go_on(running);

	const char *failure = step_name_stored(
		{running->step, beginning.failure != 0 ? beginning.failure : step_watch_next_failure(job, running->step),
		 true});
	bool has_failure = step_look_up(job, failure, &step);
	const bool is_saved = !has_failure && step_look_up(job, running->step, &step);

	if (!has_failure && !is_saved)
		step_watch_check_way(job, running->step);
	if (!has_failure && !is_saved && beginning.is_cancellable && running_job_is_cancelled(running))
	{
		step = step_new(job, failure, StepKind::failure);
		step.next = off_the_way;
		step.write("cancelled");
		has_failure = step_insert_or_lock(&step);
		running_job_begin_compensation(running);
		step_watch_note_seen(step);
	}
	if (has_failure && step.has_outcome("cancelled"))
	{
		step_watch_note_failure(job, running->step);
		return "cancelled";
	}
	if (is_saved)
		return "saved";

	/* a handler gets a saved failure from queen.save_step, if not from here */
	const char *answer = has_failure ? "begun" : limit(running, beginning.limits);

	if (strcmp(answer, "waiting") == 0)
		step_watch_note_wait(running->step, true);
	else
		step_watch_note_look(running, !has_failure);
	return answer;
}

} // namespace

/* queen.begin_step(message_id, receipt, step, options) returns text */
SQL_FUNCTION(queen_begin_step)
{
	RunningJob running;

	running_job_open(&running, fcinfo, "queen.begin_step()");
	step_check_name(running.step);

	const char *answer = begin(&running, beginning_argument(fcinfo));

	receipt_reader_close(&running.reader);
	PG_RETURN_TEXT_P(cstring_to_text(answer));
}

/* queen.had_passed(message_id, receipt, name, options) returns boolean */
SQL_FUNCTION(queen_had_passed)
{
	constexpr JsonField fields[] = {{"replaying", BOOLOID}};
	NullableDatum replaying;
	RunningJob running;
	JsonbValue answer;

	running_job_open(&running, fcinfo, "queen.had_passed()", false);
	json_object_read(json_field_jsonb(fcinfo->args[3]), "options", fields, &replaying, "option");

	const char *name = name_to_cstring(name_argument(fcinfo, 2, "name"));

	if (!running_job_lock(&running))
		raise_receipt_lost(running.message_id);

	JobStep marker = step_new(running.job, step_name_stored({.base = name, .is_marker = true}), StepKind::marker);

	marker.write("saved",
				 jsonb_parse(json_option_flag(replaying, step_watch_is_replaying(running.job)) ? "true" : "false"));
	step_watch_restore(&running);
	(void) step_insert_or_lock(&marker);
	step_watch_note_seen(marker);
	running_job_go_on(&running);
	receipt_reader_close(&running.reader);
	PG_RETURN_BOOL(marker.result != 0 && JsonbExtractScalar(&DatumGetJsonbP(marker.result)->root, &answer) &&
				   answer.type == jbvBool && answer.val.boolean);
}

} // namespace queen
