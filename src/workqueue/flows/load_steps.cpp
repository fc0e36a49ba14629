/*
 * load_steps.cpp: queen.load_steps.
 *
 * Raises. Locks: without waiting, the waits that it times out. Runs in backends, at any isolation level.
 */

#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/json_writer.h"
#include "server/memory/row_context.h"
#include "workqueue/flows/running_job.h"
#include "workqueue/flows/step_way.h"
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
write_reference(JsonWriter *out, const char *key, const char *stored)
{
	if (stored == nullptr)
		return;
	out->open(key, '{');
	write_step_name(out, stored);
	out->close('}');
}

void
write_way(JsonWriter *out, const LocalArray<const char *> &way)
{
	if (way.count == 0)
		return;
	out->open("then", '[');
	for (const char *name : way)
		write_reference(out, nullptr, name);
	out->close(']');
}

void
write_markers(JsonWriter *out, const LocalArray<JobStep> &steps)
{
	Jsonb *passed = nullptr;

	for (const JobStep &step : steps)
		if (step.kind == StepKind::marker && step.result != 0)
			passed = jsonb_with(passed, step_name_parse(step.name).base,
								JsonbToCString(nullptr, &DatumGetJsonbP(step.result)->root, 0));
	if (passed != nullptr)
		out->raw("passed", JsonbToCString(nullptr, &passed->root, 0));
}

void
write_loaded_step(JsonWriter *out, const LocalArray<JobStep> &steps, const JobStep &step)
{
	const bool is_pending = step.outcome == nullptr || step.dooms_job();

	out->open(nullptr, '{');
	write_step_name(out, step.name);
	out->string("kind", step_kind_name(step.kind));
	out->string("outcome", is_pending ? "pending" : step.shown_outcome());
	write_way(out, way_after(steps, &step));
	/* only queen.await_step notes that a signal was read */
	if (step.has_links() || step.has_outcome(JobStep::unread))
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
		if (step.kind != StepKind::marker)
			with_row_context(per_step, [&] { write_loaded_step(out, steps, step); });
	out->close(']');
	write_reference(out, "woken_by", wait_that_woke(steps));
	write_reference(out, "last", way_end(steps));
	write_markers(out, steps);
	MemoryContextDelete(per_step);
}

} // namespace

/* queen.load_steps(message_id, receipt, options) returns json */
SQL_FUNCTION(queen_load_steps)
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
