/*
 * load_steps.cpp: queen.load_steps.
 *
 * Raises. Locks: without waiting, the waits that it times out. Runs in backends, at any isolation level.
 */
#include <algorithm>

#include "server/calls/json_fields.h"
#include "server/calls/json_writer.h"
#include "server/memory/row_context.h"
#include "workqueue/flows/running_job.h"
#include "workqueue/steps/step_names.h"

namespace queen
{

namespace
{

void
write_step_name(JsonWriter *out, const char *stored)
{
	const StepName name = step_name_parse(stored);

	out->string("step", name.base);
	out->integer("round", name.round);
}

void
write_loaded_step(JsonWriter *out, const JobStep &step)
{
	const bool is_pending = step.outcome == nullptr || step.dooms_job();

	out->open(nullptr, '{');
	write_step_name(out, step.name);
	out->string("kind", step_kind_name(step.kind));
	out->string("outcome", is_pending ? "pending" : step.outcome);
	if (step.has_links())
		out->flag("large", !is_pending);
	else if (step.result != 0 && (Size) out->text.len + toast_raw_datum_size(step.result) > max_step_result)
		out->flag("large", true);
	else if (step.result != 0)
		out->raw("result", JsonbToCString(nullptr, &DatumGetJsonbP(step.result)->root, 0));
	out->close('}');
}

void
write_steps(JsonWriter *out, const JobRef &job)
{
	MemoryContext per_step = AllocSetContextCreate(CurrentMemoryContext, "queen step", ALLOCSET_DEFAULT_SIZES);
	LocalArray<JobStep> steps = steps_of_job(job);

	for (JobStep &step : steps)
		step_time_out_if_due(&step);
	std::ranges::sort(steps, {}, [](const JobStep &it) { return std::pair(it.ended_at(), it.created_at); });
	out->open("steps", '[');
	for (const JobStep &step : steps)
		with_row_context(per_step, [&] { write_loaded_step(out, step); });
	out->close(']');
	if (const char *wait = wait_that_woke(steps))
	{
		out->open("woken_by", '{');
		write_step_name(out, wait);
		out->close('}');
	}
	MemoryContextDelete(per_step);
}

} // namespace

QUEEN_FUNCTION(queen_load_steps)

/* queen.load_steps(message_id, receipt, options) returns json */
Datum
queen_load_steps(PG_FUNCTION_ARGS)
{
	RunningJob running;
	JsonWriter out;

	running_job_open(&running, fcinfo, "queen.load_steps()", false);
	check_no_options(fcinfo);
	out.begin();
	if (running_job_find(&running))
		write_steps(&out, running.job);
	else
		out.flag("lost", true);
	out.close('}');
	receipt_reader_close(&running.reader);
	return out.finish();
}

} // namespace queen
