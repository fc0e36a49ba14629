/*
 * list_causes.cpp: queen.list_job_causes.
 *
 * Raises. Locks: only tables. Runs in backends, also on a standby.
 */
#include "jobs/choice.h"
#include "message/causes.h"
#include "message/job_type.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/rights.h"

namespace queen
{

namespace
{

enum CausesArgument : int
{
	causes_arg_state = 1,
	causes_arg_type,
	causes_arg_max_rows,
	causes_arg_options,
};

enum Option : int
{
	opt_after,
	opt_max_examined,
	opt_untyped,
	option_count,
};

constexpr JsonField option_fields[option_count] = {{"after", TEXTOID}, {"max_examined", INT4OID}, {"untyped", BOOLOID}};

Cell
finite_cell(TimestampTz at)
{
	return null_if(TIMESTAMP_NOT_FINITE(at), at);
}

void
count_failures(JobWalk *walk, Name wanted, bool only_untyped, CauseCounts *counts)
{
	Job job;

	while (job_walk_next(walk, &job))
	{
		if (!job_has_cause(&job))
			continue;

		MemoryContext caller = MemoryContextSwitchTo(walk->per_job);
		const Name type = job_type_of(&job);

		MemoryContextSwitchTo(caller);
		if ((wanted.data != nullptr && !is_same_type(type, wanted)) || (only_untyped && type.data != nullptr))
			continue;

		/* a job's row does not say when its attempt ended */
		CauseGroup failure =
			single_failure(job.last_error, type, job.finished_at != DT_NOEND ? job.finished_at : job.started_at);

		failure.next_run_at = job.run_at;
		failure.example_id = job.id;
		counts->add(failure);
	}
}

void
put_group(FunctionCallInfo fcinfo, JobReader *reader, const CauseGroup *group)
{
	Job example;
	const Datum error = job_find(reader, group->example_id, &example) ? example.last_error : 0;

	put_row(fcinfo, {null_if(group->key.type[0] == '\0', group->key.type),
					 null_if(group->key.cause[0] == '\0', group->key.cause), group->count, finite_cell(group->first_at),
					 finite_cell(group->last_at), finite_cell(group->next_run_at),
					 (const pg_uuid_t *) group->example_id.bytes, datum_cell(error, error == 0)});
}

} // namespace

/* queen.list_job_causes(queue, state, type, max_rows, options) returns setof record */
SQL_FUNCTION(queen_list_job_causes)
{
	const Name queue = queue_argument(fcinfo, Right::consumer);
	const JobChoice choice = {.states = job_states_argument(fcinfo, causes_arg_state)};
	const Name type = type_argument(fcinfo->args[causes_arg_type]);
	ListPage page = page_of(max_rows_argument(fcinfo, causes_arg_max_rows));
	LOCAL_FCINFO(options, option_count);
	CauseCounts counts = {};
	WalkPosition position;
	JobReader reader;
	JobWalk walk;

	InitFunctionCallInfoData(*options, fcinfo->flinfo, option_count, InvalidOid, nullptr, nullptr);
	json_object_read(json_field_jsonb(fcinfo->args[causes_arg_options]), "options", option_fields, options->args,
					 "option");
	if (has_argument(options, opt_max_examined))
		page.max_examined = count_argument(options, opt_max_examined, "max_examined", 1, PG_INT32_MAX);
	page.selection = selection_hash(fcinfo, causes_arg_max_rows);

	const bool resumes = job_position_argument(options, opt_after, &page, &choice, &position);

	InitMaterializedSRF(fcinfo, 0);
	job_reader_open(&reader, queue, AccessShareLock,
					"queen.list_dead_causes() groups the dead letters of a log queue.");
	job_reader_require_queue(&reader);
	job_walk_open(&walk, &reader, &choice, &page, resumes ? &position : nullptr);
	count_failures(&walk, type, has_argument(options, opt_untyped) && DatumGetBool(options->args[opt_untyped].value),
				   &counts);
	for (const CauseGroup *group : counts.ranked(page.max_rows))
		with_row_context(walk.per_job, [&] { put_group(fcinfo, &reader, group); });
	if (walk.stopped_early)
		(void) page_stop_early(fcinfo, &page, job_position_text(&page, &choice, walk.at), "option");
	job_walk_close(&walk);
	job_reader_close(&reader);
	return (Datum) 0;
}

} // namespace queen
