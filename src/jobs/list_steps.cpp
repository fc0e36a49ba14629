/*
 * list_steps.cpp: queen.list_steps.
 *
 * Raises. Locks: only tables. Runs in backends, also on a standby.
 */
#include <array>

#include "jobs/reader.h"
#include "message/paging.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/rights.h"
#include "workqueue/flows/job_finder.h"
#include "workqueue/steps/step_names.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

enum StepsOption : int
{
	steps_opt_step,
	steps_opt_only,
	steps_opt_max_rows,
	steps_opt_after,
	steps_option_count,
};

constexpr JsonField steps_option_fields[steps_option_count] = {
	{"step", TEXTOID}, {"only", TEXTOID}, {"max_rows", INT4OID}, {"after", TEXTOID}};

/* The first three are the parts of the list, in their order. */
enum Only : int
{
	only_steps,
	only_jobs,
	only_dependents,
	only_unfinished,
	only_dead,
	only_strict,
	only_all,
};

constexpr std::string_view only_words[only_all] = {"steps", "jobs", "dependents", "unfinished", "dead", "strict"};

using IdHalves = std::array<int64, 2>;

/* The state of a call. */
struct StepList
{
	FunctionCallInfo fcinfo;
	const char *step; /* null: all */
	Only only;
	int32 rows_left;
	int64 after[3]; /* the part; then the number of steps, or an id */
	const char *after_step;
	JobRef job;
	const char *awaited;
	JobReader reader; /* it is pointed at the queue of each job in turn */
	JobFinder finder;
	MemoryContext per_row;

	core::Uuid
	after_id(Only part) const
	{
		return after[0] == part ? std::bit_cast<core::Uuid>(IdHalves{after[1], after[2]}) : core::Uuid{};
	}
};

void
read_options(StepList *list)
{
	LOCAL_FCINFO(options, steps_option_count);

	InitFunctionCallInfoData(*options, list->fcinfo->flinfo, steps_option_count, InvalidOid, nullptr, nullptr);
	json_object_read(json_field_jsonb(list->fcinfo->args[2]), "options", steps_option_fields, options->args, "option");
	if (has_argument(options, steps_opt_step))
		list->step = name_to_cstring(name_argument(options, steps_opt_step, "step"));
	list->rows_left = json_option_count(options->args[steps_opt_max_rows], "max_rows", PG_INT32_MAX, PG_INT32_MAX);
	(void) position_argument(options, steps_opt_after, 'f', list->after, &list->after_step);
	list->only = only_all;
	if (!has_argument(options, steps_opt_only))
		return;

	const char *word = name_to_cstring(name_argument(options, steps_opt_only, "only"));

	list->only = (Only) (std::ranges::find(only_words, word) - only_words);
	if (list->only == only_all)
		raise_invalid(errmsg("invalid value \"%s\" for option \"only\"", excerpt(word)),
					  errhint("Valid values are steps, jobs, unfinished, dead, dependents, and strict."));
}

void
put_step(StepList *list, const JobStep &step, int number)
{
	const char *state = step.outcome != nullptr					? step.shown_outcome()
						: strcmp(step.name, list->awaited) == 0 ? "waiting"
																: "pending";
	const auto count = [&](int32 value) { return null_if(!step.has_links(), value); };

	put_row(list->fcinfo,
			{step_name_shown(step.name), step_kind_name(step.kind), state, datum_cell(step.result, step.result == 0),
			 count(step.total), count(step.ended), count(step.completed), nullptr, nullptr, nullptr, step.created_at,
			 time_unless_noend(step.written_at),
			 null_if(step.kind == StepKind::needs || step.outcome != nullptr, time_unless_noend(step.deadline)),
			 position_text('f', {only_steps, number, 0}, step_name_shown(step.name))});
	list->rows_left--;
}

void
put_steps(StepList *list)
{
	IndexScan *scan = &list->finder.steps;
	LocalArray<JobStep> steps = {};

	for (index_scan_start(scan, {list->job.queue_id, &list->job.id}); index_scan_next(scan);)
		if (const JobStep step = step_read(scan->slot);
			step.kind != StepKind::end &&
			(list->step == nullptr || strcmp(step_name_parse(step.name).base, list->step) == 0 ||
			 strcmp(step_name_shown(step.name), list->step) == 0))
			steps.append(step);
	steps.sort_by(&JobStep::created_at);
	for (int64 i = Max(list->after[1], 0); i < steps.count && list->rows_left > 0; i++)
		with_row_context(list->per_row, [&] { put_step(list, steps.items[i], (int) i + 1); });
}

const char *
state_of(StepList *list, const JobRef &ref)
{
	const QueueRow *queue = job_finder_queue(&list->finder, ref.queue_id);
	Job job;

	if (queue == nullptr)
		return "dropped";
	list->reader.queue = *queue;
	list->reader.name = name_from_cstring(queue->name);
	return job_find(&list->reader, ref.id, &job) ? job_state_name(job.state) : "absent";
}

void
put_linked(StepList *list, const JobLink &link, Only part, const char *state, const JobStep &end = {})
{
	const JobRef &job = part == only_jobs ? link.need : link.job;
	const IdHalves id = std::bit_cast<IdHalves>(job.id);

	put_row(list->fcinfo,
			{link.step, part == only_jobs ? "job" : "dependent", state, datum_cell(end.result, end.result == 0),
			 nullptr, nullptr, nullptr, null_if(part != only_jobs, link.need_name),
			 job_finder_queue_name(&list->finder, job.queue_id), (const pg_uuid_t *) job.id.bytes, nullptr,
			 time_unless_noend(end.written_at), nullptr, position_text('f', {part, id[0], id[1]}, link.step)});
	list->rows_left--;
}

void
put_need(StepList *list, const JobLink &link)
{
	const bool is_counted = link.need_end != nullptr && !link.is_late();
	const char *state = is_counted ? link.need_end : nullptr;
	JobStep end = {};

	if (list->only == only_dead && !link.is_late() && !fate_is(link.state(), "dead"))
		return;
	if (state == nullptr)
		state = need_fate(&list->finder, link.need);
	if (list->only == only_unfinished && (is_counted || (state != nullptr && !fate_is(state, "dead"))))
		return;
	if (list->only == only_dead && !fate_is(state, "dead"))
		return;
	if (state != nullptr && !fate_is(state, "dead"))
		(void) step_find(&list->finder.steps, link.need, end_step, &end);
	put_linked(list, link, only_jobs, state != nullptr ? state : state_of(list, link.need), end);
}

void
put_needs(StepList *list)
{
	const Name step = name_from_cstring(list->step != nullptr		  ? list->step
										: list->after[0] == only_jobs ? list->after_step
																	  : "");
	const core::Uuid after = list->after_id(only_jobs);
	IndexScan scan;
	const auto put_range = [&](IndexKeys keys) {
		for (index_scan_start(&scan, keys); list->rows_left > 0 && index_scan_next(&scan);)
			with_row_context(list->per_row, [&] { put_need(list, link_read(scan.slot)); });
	};

	links_open_by_job(&scan, AccessShareLock, list->finder.snapshot);
	put_range({list->job.queue_id, &list->job.id, step, {key_above, &after}});
	if (list->step == nullptr)
		put_range({list->job.queue_id, &list->job.id, {key_above, step}});
	index_scan_close(&scan);
}

void
put_dependents(StepList *list)
{
	const core::Uuid after = list->after_id(only_dependents);
	IndexScan scan;

	links_open_by_need(&scan, AccessShareLock, list->finder.snapshot);
	for (index_scan_start(&scan, {list->job.queue_id, &list->job.id, {key_above, &after}});
		 list->rows_left > 0 && index_scan_next(&scan);)
		with_row_context(list->per_row, [&] {
			const JobLink link = link_read(scan.slot);

			if (link.is_strict || list->only != only_strict)
				put_linked(list, link, only_dependents, state_of(list, link.job));
		});
	index_scan_close(&scan);
}

} // namespace

/* queen.list_steps(queue, message_id, options) returns setof record */
SQL_FUNCTION(queen_list_steps)
{
	const Name queue = queue_argument(fcinfo, Right::producer);
	const core::Uuid id = message_id_argument(fcinfo, 1);
	StepList list = {fcinfo};
	Job job;

	read_options(&list);
	InitMaterializedSRF(fcinfo, 0);
	job_reader_open(&list.reader, queue, AccessShareLock);
	job_reader_require_queue(&list.reader);
	job_finder_open(&list.finder);
	list.per_row = AllocSetContextCreate(CurrentMemoryContext, "queen step", ALLOCSET_DEFAULT_SIZES);
	if (job_find(&list.reader, id, &job))
	{
		list.job = {list.reader.queue.queue_id, id};
		list.awaited =
			job.state == JobState::waiting ? TextDatumGetCString(job.row.values[message_col_awaited_step]) : "";
		if (list.after[0] <= only_steps && (list.only == only_steps || list.only == only_all))
			put_steps(&list);

		const bool wants_dependents = list.only == only_dependents || list.only == only_strict;

		if (list.after[0] <= only_jobs && list.only != only_steps && !wants_dependents)
			put_needs(&list);
		if (wants_dependents || (list.only == only_all && list.step == nullptr))
			put_dependents(&list);
	}
	job_finder_close(&list.finder);
	job_reader_close(&list.reader);
	MemoryContextDelete(list.per_row);
	return (Datum) 0;
}

} // namespace queen
