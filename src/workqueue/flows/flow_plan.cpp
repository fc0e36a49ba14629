/*
 * flow_plan.cpp: reading and checking the graph of a flow. See flow_plan.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "workqueue/flows/flow_plan.h"

#include "message/arguments.h"

namespace queen
{

namespace
{

constexpr uint32 max_flow_jobs = 1000000;
constexpr uint32 max_flow_needs = 2000000;

constexpr const char *example =
	R"(For example: [{"queue": "q", "name": "a", "message": 1}, {"queue": "q", "needs": ["a"], "message": 2}].)";

[[noreturn]] void
refuse(const char *message, const char *hint = example)
{
	raise_invalid(errmsg("%s", message), errhint("%s", hint));
}

void
check_size(uint32 count, uint32 most, const char *what)
{
	if (count > most)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("a flow cannot have more than %u %s", most, what),
				 errhint("Let each job add a part of them as its children.")));
}

JsonbValue
field_of(const PlannedJob &job, std::string_view name)
{
	JsonbValue field = {jbvNull};

	(void) getKeyJsonValueFromContainer(job.value.val.binary.data, name.data(), (int) name.size(), &field);
	return field;
}

Name
checked_name(const JsonbValue &value, const char *what)
{
	if (value.type != jbvString)
		refuse(psprintf("%s must be a string", what));

	text *copy = cstring_to_text_with_len(value.val.string.val, value.val.string.len);

	(void) name_from_text(copy, what);
	pfree(copy);
	return {value.val.string.val, value.val.string.len};
}

Name
name_field(const PlannedJob &job, const char *name)
{
	const JsonbValue field = field_of(job, name);

	return field.type == jbvNull ? Name{} : checked_name(field, name);
}

void
read_names(PlannedJob *job, const char *parent_queue)
{
	if (job->value.type != jbvBinary || !JsonContainerIsObject(job->value.val.binary.data))
		refuse("a job must be a JSON object");
	job->queue = name_field(*job, "queue");
	if (job->queue.data == nullptr && parent_queue == nullptr)
		refuse("no queue is given");
	if (job->queue.data == nullptr)
		job->queue = name_from_cstring(parent_queue);
	job->name = name_field(*job, "name");
	job->dedup_key = name_field(*job, "dedup_key");
	job->is_needed = parent_queue != nullptr;
}

std::string_view
name_of(const PlannedJob *job)
{
	return name_view(job->name);
}

void
read_needs(FlowPlan *plan, PlannedJob *job, const LocalArray<PlannedJob *> &by_name)
{
	const JsonbValue needs = field_of(*job, "needs");
	const Name on_failure = name_field(*job, "on_failure");

	job->is_strict = on_failure.data == nullptr || on_failure_is_strict(on_failure);
	if (needs.type == jbvNull && on_failure.data != nullptr)
		refuse("on_failure is given without needs",
			   "Set it on the job that waits. For a parent, it is an option of queen.enqueue_children().");
	if (needs.type == jbvNull)
		return;
	if (needs.type != jbvBinary || !JsonContainerIsArray(needs.val.binary.data))
		refuse("needs must be an array of names");
	check_size((uint32) plan->needs.count + JsonContainerSize(needs.val.binary.data), max_flow_needs, "needs");
	job->first_need = plan->needs.count;
	for (uint32 i = 0; JsonbValue *element = getIthJsonbValueFromContainer(needs.val.binary.data, i); i++)
	{
		const Name name = checked_name(*element, "an element of needs");
		PlannedJob **need = std::ranges::lower_bound(by_name, name_view(name), {}, name_of);

		if (need == by_name.end() || name_of(*need) != name_view(name))
			refuse(psprintf("it needs \"%s\", but no job has that name", name_to_cstring(name)),
				   "A job can need only jobs of the same call.");
		(*need)->is_needed = true;
		plan->needs.append((int) (*need - plan->jobs.items));
		pfree(element);
		CHECK_FOR_INTERRUPTS();
	}

	int *first = plan->needs.items + job->first_need;

	std::sort(first, plan->needs.end());
	job->need_count = (int) (std::unique(first, plan->needs.end()) - first);
}

/* A depth-first search without recursion, since a chain may have a million jobs. */
void
refuse_cycles(const FlowPlan &plan)
{
	struct Visit
	{
		int next_need;
		bool is_on_path;
	};
	auto *visits = (Visit *) palloc0(sizeof(Visit) * (Size) plan.jobs.count);
	LocalArray<int> path = {};

	for (int root = 0; root < plan.jobs.count; root++)
		for (path.append(root); path.count > 0;)
		{
			const PlannedJob &job = plan.jobs.items[path.end()[-1]];
			Visit *visit = &visits[path.end()[-1]];

			visit->is_on_path = visit->next_need < job.need_count;
			if (!visit->is_on_path)
			{
				path.count--;
				continue;
			}

			const int need = *path.append(plan.needs_of(job)[(Size) visit->next_need++]);

			if (visits[need].is_on_path)
				refuse(psprintf("the flow has a cycle: job \"%s\" needs \"%s\", which cannot start before it",
								name_to_cstring(job.name), name_to_cstring(plan.jobs.items[need].name)),
					   "Remove one of the needs.");
		}
}

} // namespace

FlowPlan
flow_plan_read(NullableDatum jobs, const char *parent_queue)
{
	Jsonb *array = json_field_jsonb(jobs);
	LocalArray<PlannedJob *> by_name = {};
	FlowPlan plan = {};

	if (array == nullptr)
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("jobs must not be null"),
						errhint("Over no rows, jsonb_agg() is null. Write coalesce(jsonb_agg(...), '[]').")));
	if (!JB_ROOT_IS_ARRAY(array) || JB_ROOT_IS_SCALAR(array))
		refuse("jobs must be a JSON array");
	check_size(JB_ROOT_COUNT(array), max_flow_jobs, "jobs");
	plan.jobs.reserve((int) JB_ROOT_COUNT(array));
	for (JsonbIterator *elements = elements_open(array); plan.jobs.count < (int) JB_ROOT_COUNT(array);)
	{
		PlannedJob *job = plan.jobs.append({elements_next(&elements)});

		plan.for_job(*job, [&] { read_names(job, parent_queue); });
		if (job->name.data != nullptr)
			by_name.append(job);
		CHECK_FOR_INTERRUPTS();
	}
	std::ranges::sort(by_name, {}, name_of);
	if (PlannedJob **twin = std::ranges::adjacent_find(by_name, {}, name_of); twin != by_name.end())
		refuse(psprintf("two jobs are named \"%s\"", name_to_cstring((*twin)->name)),
			   "Names must be unique within a call.");
	for (PlannedJob &job : plan.jobs)
		plan.for_job(job, [&] { read_needs(&plan, &job, by_name); });
	for (const PlannedJob &job : plan.jobs)
		if (job.is_needed && job.dedup_key.data != nullptr)
			plan.for_job(job, [] {
				refuse("a job that others need cannot have a dedup_key",
					   "Put it on their parent, or on the last job of the flow.");
			});
	refuse_cycles(plan);
	return plan;
}

void
flow_plan_find_parts(const FlowPlan &plan)
{
	const auto root_of = [](PlannedJob *job) {
		while (job->part != job)
			job = job->part = job->part->part;
		return job;
	};

	for (PlannedJob &job : plan.jobs)
		job.part = &job;
	for (PlannedJob &job : plan.jobs)
		for (const int need : plan.needs_of(job))
			root_of(&plan.jobs.items[need])->part = root_of(&job);
	for (PlannedJob &job : plan.jobs)
	{
		job.part = root_of(&job);
		job.part->has_delayed_job |=
			field_of(job, "delay").type != jbvNull || field_of(job, "deliver_at").type != jbvNull;
	}
}

bool
on_failure_is_strict(Name value)
{
	if (name_view(value) != "wait" && name_view(value) != "run")
		refuse(psprintf("invalid value \"%s\" for on_failure", name_to_cstring(value)),
			   "Valid values are wait and run.");
	return name_view(value) == "wait";
}

} // namespace queen
