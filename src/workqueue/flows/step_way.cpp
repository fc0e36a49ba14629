/*
 * step_way.cpp: see step_way.h.
 *
 * Raises for memory only. No locks. Runs in backends and handlers' processes.
 */
#include "workqueue/flows/step_way.h"

#include "workqueue/steps/step_names.h"

namespace queen
{

namespace
{

bool
is_on_the_way(const JobStep &step)
{
	return step.next == nullptr || strcmp(step.next, off_the_way) != 0;
}

} // namespace

LocalArray<const char *>
way_after(const LocalArray<JobStep> &steps, const JobStep *failure)
{
	LocalArray<const char *> way = {};

	if (failure->kind != StepKind::failure || !is_on_the_way(*failure))
		return way;
	if (failure->next != nullptr)
		way.append(failure->next);
	for (const JobStep *step = failure + 1; step != steps.end(); step++)
	{
		if (step->kind == StepKind::failure && is_on_the_way(*step))
			break;
		/* code that polls skips its earlier waits */
		if ((step->kind != StepKind::saved && step->kind != StepKind::children) || !is_on_the_way(*step))
			continue;
		/* 1.4 did not mark the steps inside others, but saved those before the outer one */
		if (failure->next == nullptr)
			way.count = 0;
		if (way.count == 0 || strcmp(way.items[0], step->name) != 0)
			way.append(step->name);
	}
	return way;
}

const char *
way_end(const LocalArray<JobStep> &steps)
{
	const JobStep *last = nullptr;

	for (const JobStep &step : steps)
		if (step.is_reached() && (last == nullptr || step.created_at >= last->created_at))
			last = &step;
	if (last == nullptr || last->kind != StepKind::failure)
		return last != nullptr ? last->name : nullptr;
	return last->next != nullptr && is_on_the_way(*last) ? last->next : step_name_parse(last->name).base;
}

} // namespace queen
