/*
 * flow_plan.h: the jobs of queen.enqueue_flow, and which of them need which. Raises; opens no table.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_FLOW_PLAN_H
#define QUEEN_WORKQUEUE_FLOWS_FLOW_PLAN_H

#include "server/calls/json_fields.h"
#include "server/memory/containers.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

/* Its value and names point into the argument. The data of a name that it lacks is null. */
struct PlannedJob
{
	JsonbValue value;
	Name queue;
	Name name;
	Name dedup_key;
	int first_need; /* in FlowPlan.needs */
	int need_count;
	bool is_strict;
	bool is_needed;

	PlannedJob *part;	  /* see flow_plan_find_parts */
	bool has_delayed_job; /* in its part, if it stands for that */

	/* for the caller */
	bool is_left_out; /* with all of its part, if it stands for that */
	core::Uuid own_id;
	bool is_duplicate;
	bool is_dropped;
	int64 order;
	JobRef job;
};

struct FlowPlan
{
	LocalArray<PlannedJob> jobs;
	LocalArray<int> needs; /* indexes into jobs */

	std::span<int>
	needs_of(const PlannedJob &job) const
	{
		return {needs.items + job.first_need, (Size) job.need_count};
	}

	/* Run fn, and name the job in its errors. */
	template <typename Fn>
	void
	for_job(const PlannedJob &job, Fn fn) const
	{
		amend_errors(fn, [&](ErrorData *error) {
			error->message = psprintf("jobs[%d]: %s", (int) (&job - jobs.items), error->message);
		});
	}
};

/* With a parent_queue, the jobs are children: all are needed, and that is their default queue. 22023, 54000. */
FlowPlan flow_plan_read(NullableDatum jobs, const char *parent_queue);

/* Point the jobs that needs connect to the same one among them. */
void flow_plan_find_parts(const FlowPlan &plan);

/* Is this value of on_failure "wait"? 22023. */
bool on_failure_is_strict(Name value);

} // namespace queen

#endif
