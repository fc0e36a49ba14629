/*
 * show.cpp: queen.get_job, list_jobs and count_jobs.
 *
 * Raises. Locks: only tables. Runs in backends, also on a standby.
 */

#include "core/uuid7.h"
#include "jobs/choice.h"
#include "jobs/waits.h"
#include "message/arguments.h"
#include "message/headers.h"
#include "message/json_text.h"
#include "message/redriven.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/history.h"
#include "workqueue/put/dedup.h"
#include "workqueue/put/key_holder.h"
#include "workqueue/rows/keys.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

/* The further arguments of list_jobs. */
enum ListArgument : int
{
	arg_message_ids = arg_after_job_choice,
	arg_dedup_key,
	arg_order_by,
	arg_after,
	arg_max_rows,
	arg_max_examined,
};

constexpr int job_attributes = 29;

/* A call that returns rows of type queen.job. */
struct Showing
{
	FunctionCallInfo fcinfo;
	JobReader reader;
	Sessions sessions;
	WaitSurvey waits;
	IndexScan attempts; /* open if there is a queue */
};

void
showing_open(Showing *showing, FunctionCallInfo fcinfo, Name queue)
{
	*showing = {fcinfo};
	InitMaterializedSRF(fcinfo, 0);
	check_result_type(fcinfo, "queen.job", job_attributes);
	job_reader_open(&showing->reader, queue, AccessShareLock);
	job_reader_require_queue(&showing->reader);
	showing->sessions = {CurrentMemoryContext};
	showing->waits = {&showing->reader, CurrentMemoryContext};
	if (showing->reader.has_queue)
		attempts_open(&showing->attempts, showing->reader.snapshot);
}

Datum
showing_close(Showing *showing)
{
	if (showing->reader.has_queue)
		index_scan_close(&showing->attempts);
	job_reader_close(&showing->reader);
	return (Datum) 0;
}

Cell
optional_cell(Datum datum)
{
	return datum_cell(datum, datum == 0);
}

struct Period
{
	TimestampTz from;
	TimestampTz to;
};

/* The job's last attempt, or as much of it as has run. When one failed, only the history knows its end. */
Period
last_attempt(Showing *showing, const Job *job, bool has_history)
{
	IndexScan *scan = &showing->attempts;

	if (job->state == JobState::running || job->state == JobState::completed)
		return {job->started_at, Min(job->finished_at, showing->reader.now)};
	if (has_history && index_scan_first(scan, {showing->reader.queue.queue_id, &job->id}, BackwardScanDirection) &&
		!slot_attisnull(scan->slot, attempt_col_started_at + 1))
	{
		const Period recorded = {slot_int8(scan->slot, attempt_col_started_at),
								 slot_int8(scan->slot, attempt_col_ended_at)};

		if (job->started_at == DT_NOEND || job->started_at == recorded.from)
			return recorded;
	}
	return {job->started_at, DT_NOEND};
}

Cell
duration_cell(Period period)
{
	if (period.from == DT_NOEND || period.to == DT_NOEND)
		return nullptr;
	return datum_cell(DirectFunctionCall2(timestamp_mi, TimestampTzGetDatum(Max(period.to, period.from)),
										  TimestampTzGetDatum(period.from)));
}

void
put_job(Showing *showing, const Job *job, const char *resume_after)
{
	const JobReader *reader = &showing->reader;
	const bool is_finished = job->place == JobPlace::finished;
	const auto of_history = [&](FinishedColumn column) { return is_finished ? slot_cell(job->slot, column) : nullptr; };
	Jsonb *headers = job->headers != 0 ? DatumGetJsonbP(job->headers) : nullptr;
	const Session *holder = session_holding(&showing->sessions, job);
	const JobWait wait = job_wait(&showing->waits, job, holder);
	Datum attempts = 0;

	if (reader->has_queue)
		attempts =
			attempts_as_jsonb(&showing->attempts, reader->queue.queue_id, job->id, is_finished ? job->slot : nullptr);

	const Period attempt = last_attempt(showing, job, attempts != 0);
	const Datum message =
		job->message_text != 0 ? JsonbPGetDatum(json_datum_to_jsonb(job->message_text)) : job->message;

	put_row(showing->fcinfo, {reader->name,
							  (const pg_uuid_t *) job->id.bytes,
							  job_state_name(job->state),
							  optional_cell(message),
							  optional_cell(job->payload),
							  optional_cell(job->headers),
							  priority_text(job->priority),
							  jsonb_cstring(headers, key_header),
							  job->attempts,
							  job_max_attempts(reader->queue.options.max_delivery_attempts, PointerGetDatum(headers)),
							  wait.reason,
							  wait.detail,
							  time_unless_noend(wait.until),
							  time_unless_noend(message_id_minted_at(earlier_ids(job->id, job->headers).first)),
							  time_unless_noend(job->enqueued_at),
							  time_unless_noend(job->run_at),
							  time_unless_noend(attempt.from),
							  time_unless_noend(job->visible_until),
							  time_unless_noend(job->finished_at),
							  time_unless_noend(job->expires_at),
							  duration_cell(attempt),
							  optional_cell(job->last_error),
							  optional_cell(attempts),
							  of_history(finished_col_result),
							  holder != nullptr ? Cell(holder->pid) : nullptr,
							  holder != nullptr ? holder->application_name : nullptr,
							  jsonb_cstring(headers, producer_header),
							  job->timer_key.data != nullptr ? Cell(job->timer_key) : nullptr,
							  resume_after});
}

bool
is_oldest_first(FunctionCallInfo fcinfo)
{
	require_argument(fcinfo, arg_order_by, "order_by");

	const char *given = text_to_cstring(PG_GETARG_TEXT_PP(arg_order_by));

	if (strcmp(given, "newest") != 0 && strcmp(given, "oldest") != 0)
		raise_invalid(errmsg("invalid value \"%s\" for order_by", excerpt(given)),
					  errhint("Valid values are newest and oldest."));
	return strcmp(given, "oldest") == 0;
}

using Ids = LocalArray<core::Uuid>;

/* The argument message_ids, in ascending order and each once. */
Ids
ids_argument(FunctionCallInfo fcinfo)
{
	const Filter filter = filter_arguments(fcinfo, {.message_ids = arg_message_ids});
	Ids ids = {};

	filter.ids.each([&](const ListedId *listed) { ids.append(listed->key); });
	std::sort(ids.begin(), ids.end(), core::uuid7_less);
	return ids;
}

/* The last job that was enqueued with a dedup_key, for as long as the key is remembered. */
Ids
ids_of_dedup_key(const JobReader *reader, Name dedup_key)
{
	const core::Uuid hash = dedup_hash_of(dedup_key);
	Ids ids = {};

	if (reader->has_queue)
		(void) find_row(
			Table::job_keys, {job_key_col_log_id + 1, job_key_col_hash + 1}, AccessShareLock,
			{reader->queue.log_id, &hash}, [&](TupleTableSlot *slot) { ids.append(job_key_read(slot).id); },
			reader->snapshot);
	return ids;
}

/* A page of the jobs with these ids. Its positions have the number of ids that have been examined. */
void
put_page_of_ids(Showing *showing, const JobChoice *choice, ListPage *page, const WalkPosition *after, const Ids &ids)
{
	MemoryContext per_job = AllocSetContextCreate(CurrentMemoryContext, "queen job", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(per_job);
	WalkPosition at = job_walk_end();
	Job job;

	at.key = after != nullptr ? Max(after->key, 0) : 0;
	while (at.key < ids.count && !page->is_full())
	{
		if (!page->may_examine())
		{
			(void) page_stop_early(showing->fcinfo, page, job_position_text(page, choice, at));
			break;
		}
		if (job_find(&showing->reader, ids.items[at.key++], &job) && job_is_chosen(choice, &job))
		{
			put_job(showing, &job, job_position_text(page, choice, at));
			page->rows++;
		}
		MemoryContextReset(per_job);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(per_job);
}

void
put_page(Showing *showing, const JobChoice *choice, ListPage *page, const WalkPosition *after)
{
	JobWalk walk;
	Job job;

	job_walk_open(&walk, &showing->reader, choice, page, after);
	for (; !page->is_full() && job_walk_next(&walk, &job); page->rows++)
	{
		MemoryContext caller = MemoryContextSwitchTo(walk.per_job);

		put_job(showing, &job, job_position_text(page, choice, walk.at));
		MemoryContextSwitchTo(caller);
	}
	if (walk.stopped_early)
		(void) page_stop_early(showing->fcinfo, page, job_position_text(page, choice, walk.at));
	job_walk_close(&walk);
}

} // namespace

/* queen.get_job(queue, message_id uuid) returns setof queen.job */
SQL_FUNCTION(queen_get_job)
{
	const Name queue = queue_argument(fcinfo, Right::producer);
	const core::Uuid id = message_id_argument(fcinfo, 1);
	Showing showing;
	Job job;

	showing_open(&showing, fcinfo, queue);
	if (job_find(&showing.reader, id, &job))
		put_job(&showing, &job, nullptr);
	return showing_close(&showing);
}

/* queen.list_jobs(the arguments of count_jobs, then those of enum ListArgument) returns setof queen.job */
SQL_FUNCTION(queen_list_jobs)
{
	const Name queue = queue_argument(fcinfo, Right::consumer);
	const Name dedup_key = PG_ARGISNULL(arg_dedup_key) ? Name{} : name_argument(fcinfo, arg_dedup_key, "dedup_key");
	ListPage page = page_arguments(fcinfo, arg_max_rows, arg_max_examined);
	JobChoice choice = job_choice_arguments(fcinfo);
	WalkPosition position;
	Showing showing;

	if (dedup_key.data != nullptr && !PG_ARGISNULL(arg_message_ids))
		raise_invalid(errmsg("message_ids cannot be combined with dedup_key"),
					  errhint("A dedup_key selects a single job."));
	choice.oldest_first = is_oldest_first(fcinfo);
	/* neither a search nor a complete list may miss anything */
	choice.may_skip = page.max_rows != no_limit && !choice.filter.is_given && choice.error == nullptr;
	page.selection = selection_hash(fcinfo, arg_after);

	const WalkPosition *after =
		job_position_argument(fcinfo, arg_after, &page, &choice, &position) ? &position : nullptr;

	showing_open(&showing, fcinfo, queue);
	if (dedup_key.data != nullptr)
		put_page_of_ids(&showing, &choice, &page, after, ids_of_dedup_key(&showing.reader, dedup_key));
	else if (!PG_ARGISNULL(arg_message_ids))
		put_page_of_ids(&showing, &choice, &page, after, ids_argument(fcinfo));
	else
		put_page(&showing, &choice, &page, after);
	return showing_close(&showing);
}

/* queen.count_jobs(queue, state, key, containing, headers, matching, vars, error, priority) returns setof (state, count) */
SQL_FUNCTION(queen_count_jobs)
{
	const Name queue = queue_argument(fcinfo, Right::consumer);
	const JobChoice choice = job_choice_arguments(fcinfo);
	int64 counts[job_state_count] = {};
	JobChoice walked = choice;
	JobReader reader;
	JobWalk walk;
	Job job;

	/* only a walk through the ready jobs meets all that await their cleanup */
	if ((choice.states & pending_ends) != 0)
		walked.states |= state_bit(JobState::ready) | state_bit(JobState::retrying);
	InitMaterializedSRF(fcinfo, 0);
	job_reader_open(&reader, queue, AccessShareLock);
	job_reader_require_queue(&reader);
	job_walk_open(&walk, &reader, &walked);
	while (job_walk_next(&walk, &job))
		counts[(int) job.state]++;
	job_walk_close(&walk);
	job_reader_close(&reader);
	for (int state = 0; state < job_state_count; state++)
	{
		const bool is_kept = (JobState) state <= JobState::dead || keeps_history(&reader.queue);

		/* programs that know nothing of flows get the rows that they expect */
		if ((JobState) state == JobState::waiting && counts[state] == 0 && PG_ARGISNULL(1))
			continue;
		if ((choice.states & state_bit((JobState) state)) != 0)
			put_row(fcinfo, {job_state_name((JobState) state), null_if(!is_kept && counts[state] == 0, counts[state])});
	}
	return (Datum) 0;
}

} // namespace queen
