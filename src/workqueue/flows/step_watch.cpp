/*
 * step_watch.cpp: the failures and waits of a SQL handler's call. See step_watch.h.
 *
 * Raises. Locks: the steps that it inserts. Runs in handlers' processes and backends.
 */
#include "workqueue/flows/step_watch.h"

#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/uuids.h"
#include "workqueue/flows/step_way.h"

namespace queen
{

namespace
{

constinit StepWatch *current_watch = nullptr;

/* What code branches on, beside the SQLSTATE and the message. */
constexpr struct
{
	const char *key;
	char *ErrorData::*member;
	int field;
} error_names[] = {{"constraint", &ErrorData::constraint_name, PG_DIAG_CONSTRAINT_NAME},
				   {"schema", &ErrorData::schema_name, PG_DIAG_SCHEMA_NAME},
				   {"table", &ErrorData::table_name, PG_DIAG_TABLE_NAME},
				   {"column", &ErrorData::column_name, PG_DIAG_COLUMN_NAME},
				   {"datatype", &ErrorData::datatype_name, PG_DIAG_DATATYPE_NAME}};

StepWatch::Job *
job_of(StepWatch *watch, const core::Uuid &id)
{
	if (watch->jobs.table == nullptr)
		watch->jobs.create("queen watched jobs", watch->context);
	return watch->jobs.enter(id);
}

StepWatch::Step *
step_of(StepWatch *watch, const JobRef &job, const char *step)
{
	if (watch->steps.table == nullptr)
		watch->steps.create("queen watched steps", watch->context);
	return watch->steps.enter((int64) hash_bytes_extended((const unsigned char *) step, (int) strlen(step),
														  hash_bytes_extended(job.id.bytes, UUID_LEN, 0)));
}

/* A rollback undoes the latest items, and they are dealt with before another is added. */
template <typename Item>
std::span<Item>
undone(const LocalArray<Item> &items)
{
	Item *first = items.end();

	while (first != items.begin() && !TransactionIdIsCurrentTransactionId(first[-1].xid))
		first--;
	return {first, items.end()};
}

/* The last that was raised before its rollback, or null. */
ErrorData *
error_of(const StepWatch::Job *job, const StepWatch::Write &write)
{
	ErrorData *error = nullptr;

	for (const StepWatch::Raised &raised : job->raised)
		if (raised.writes > &write - job->writes.items)
			error = raised.error;
	return error;
}

/* PL/pgSQL discards an error before it rolls back, so it is copied while it is raised. */
void
copy_raised_error(void *arg)
{
	auto *watch = (StepWatch *) arg;
	ErrorData *error = nullptr;

	if (geterrcode() == ERRCODE_SUCCESSFUL_COMPLETION)
		return;

	MemoryContext caller = MemoryContextSwitchTo(watch->context);

	watch->jobs.each([&](StepWatch::Job *job) {
		const std::span gone = undone(job->writes);
		const int standing = job->writes.count - (int) gone.size();

		for (const StepWatch::Write &write : gone)
			if (!write.name.is_failure && watch->counted.is(write.job, write.name.base))
				watch->counted.caught = error_of(job, write);
		if (standing == 0)
			return;
		if (error == nullptr)
			error = CopyErrorData();
		if (error->elevel != ERROR)
			return;
		if (job->raised.count > 0 && job->raised.end()[-1].writes == standing)
			job->raised.count--;
		job->raised.append({standing, error});
	});
	if (error != nullptr && error->elevel != ERROR)
		FreeErrorData(error);
	MemoryContextSwitchTo(caller);
}

StepName
next_failure_of(StepWatch *watch, const JobRef &job, const char *step)
{
	return {step, step_of(watch, job, step)->failures + 1, true};
}

/* The arrays belong to the call, not to the statement that adds to them. */
template <typename T>
void
append_for_call(StepWatch *watch, LocalArray<T> *array, const T &item)
{
	MemoryContext caller = MemoryContextSwitchTo(watch->context);

	array->append(item);
	MemoryContextSwitchTo(caller);
}

void
insert_failure(StepWatch::Write *write)
{
	const ErrorData *error = write->error;
	JobStep step = step_new(write->job, step_name_stored(write->name), StepKind::failure);
	Jsonb *result = nullptr;

	for (const auto &[key, value] : {std::pair<const char *, const char *>{"error", error->message},
									 {"sqlstate", unpack_sql_state(error->sqlerrcode)},
									 {"detail", error->detail},
									 {"hint", error->hint}})
		if (value != nullptr)
			result = jsonb_with_string(result, key, name_from_cstring(value));
	for (const auto &name : error_names)
		if (error->*name.member != nullptr)
			result = jsonb_with_string(result, name.key, name_from_cstring(error->*name.member));
	step.next = tables_await_update() ? nullptr : write->next;
	step.write("failed", JsonbPGetDatum(result));
	step_check_result(step.result);
	(void) step_insert_or_lock(&step);
	write->xid = GetCurrentTransactionId();
}

int
add_saved_names(Jsonb *failure)
{
	for (const auto &name : error_names)
		if (const char *value = jsonb_cstring(failure, name.key))
			(void) err_generic_string(name.field, value);
	return 0;
}

void
raise_if_decided(StepWatch *watch, const StepWatch::Job *job)
{
	if (job != nullptr)
		for (const StepWatch::Write &write : undone(job->writes))
			if (watch->retried == nullptr && write.is_retried)
				watch->retried = error_of(job, write);
	if (watch->strayed != nullptr)
		raise_wrong_state(
			errmsg("%s", watch->strayed),
			errhint(
				"Branch only on what a saved error keeps, put conditions that steps change inside steps, and guard new or removed steps with "
				"queen.had_passed(). Then retry the job."));
	if (watch->retried != nullptr)
		ReThrowError(watch->retried);
}

/* A null step stands for the job's end. */
void
check_way(StepWatch *watch, const JobRef &job, const char *step)
{
	StepWatch::Job *replay = watch->jobs.find(job.id);

	for (; replay != nullptr && replay->reached < replay->owed.count; replay->reached++)
		if (const StepWatch::Owed &owed = replay->owed.items[replay->reached];
			!step_of(watch, job, owed.step)->is_reached)
		{
			watch->strayed = MemoryContextStrdup(
				watch->context,
				psprintf("after the failure of step \"%s\", an earlier run went on to \"%s\", but this one to %s",
						 owed.failed, step_name_shown(owed.step),
						 step != nullptr ? psprintf("\"%s\"", step_name_shown(step)) : "its end"));
			watch->has_refused = true;
			raise_if_decided(watch, nullptr);
		}
}

void
write_again(const JobStep &seen)
{
	JobStep step;

	if (step_lock(seen.job, seen.name, true, &step) == StepLock::missing)
	{
		/* the block has also undone its children, or its signal */
		if (seen.total == 0 && !seen.has_outcome("signalled") && seen.kind != StepKind::needs)
			(void) step_insert(seen);
	}
	else if (step.outcome == nullptr || step.has_outcome(JobStep::unread) || seen.has_outcome("cancelled"))
	{
		step.outcome = seen.outcome;
		step.failure = seen.failure;
		step.created_at = seen.created_at;
		step.written_at = seen.written_at;
		step_update(step);
	}
}

void
restore(StepWatch::Job *job, RunningJob *running)
{
	const std::span gone = undone(job->seen);

	if (gone.empty() || !running_job_lock(running, job->compensates))
		return;
	for (StepWatch::Seen &seen : gone)
	{
		write_again(seen.step);
		seen.xid = GetCurrentTransactionId();
		if (seen.step.has_outcome("cancelled") && job->compensates)
			running_job_begin_compensation(running);
	}
	running_job_note_steps(running);
}

bool
has_written_since_wait(const StepWatch *watch)
{
	/* an EXCEPTION block may have undone the wait */
	if (watch->awaited == nullptr || !TransactionIdIsCurrentTransactionId(watch->awaited_in))
		return false;
	CommandCounterIncrement();
	return GetCurrentCommandId(false) != watch->command_after || watch->count_pushes() != watch->pushes_before;
}

} // namespace

const char *
step_watch_add_job(StepWatch *watch, const JobRef &job)
{
	const LocalArray<JobStep> steps = steps_of_job(job);
	StepWatch::Job *known = job_of(watch, job.id);

	known->has_steps = true;
	known->last = way_end(steps);
	return wait_that_woke(steps);
}

void
step_watch_run(StepWatch *watch, FunctionRef<void()> fn)
{
	ErrorContextCallback callback = {error_context_stack, copy_raised_error, watch};
	StepWatch *outer = std::exchange(current_watch, watch);

	watch->began_at = GetCurrentTimestamp();
	watch->nest_level = GetCurrentTransactionNestLevel();
	PG_TRY();
	{
		error_context_stack = &callback;
		fn();
	}
	PG_FINALLY();
	{
		current_watch = outer;
	}
	PG_END_TRY();
}

void
step_watch_check_wait(StepWatch *watch)
{
	if (watch->has_refused || !has_written_since_wait(watch))
		return;
	watch->has_refused = true;
	ereport(ERROR,
			(errcode(ERRCODE_INVALID_TRANSACTION_STATE),
			 errmsg("the handler of queue \"%s\" has modified data after its job began to wait for \"%s\"",
					watch->queue, step_name_shown(watch->awaited)),
			 errdetail("The call was rolled back."),
			 errhint("RETURN if queen.await_step() or begin_step() says \"waiting\" or \"lost\". If the write is "
					 "meant, make it before the wait, in a step.")));
}

void
step_watch_check_end(StepWatch *watch, const pg_uuid_t *id, const pg_uuid_t *receipt)
{
	StepWatch::Job *job = watch->jobs.find(uuid_from_datum(UUIDPGetDatum(id)));
	RunningJob running = {id, receipt};

	raise_if_decided(watch, job);
	if (job == nullptr || (job->reached == job->owed.count && undone(job->seen).empty()))
		return;
	receipt_reader_open(&running.reader);
	/* it may be waiting, or have a verdict of its own */
	if (running_job_find(&running))
	{
		check_way(watch, running.job, nullptr);
		restore(job, &running);
	}
	receipt_reader_close(&running.reader);
}

void
step_watch_time_out(StepWatch *watch, ErrorData *error)
{
	const StepWatch::Limited &step = watch->limited;

	error->message =
		psprintf("step \"%s\" has exceeded its time limit of %s", step.step, interval_text(step.limits.time));
	error->hint = nullptr;
	if (watch->counted.is(step.job, step.step))
		watch->counted.caught = nullptr;
}

void
step_watch_keep(const StepWatch *watch, const ErrorData *error, const pg_uuid_t *id, const pg_uuid_t *receipt)
{
	const core::Uuid key = uuid_from_datum(UUIDPGetDatum(id));
	const StepWatch::Job *job = watch->jobs.find(key);
	const bool compensates = job != nullptr && job->compensates;
	const StepWatch::Limited &step = watch->counted;
	/* or the step would be out of attempts, and what makes up for it would have none; a plain RAISE passes its error on */
	const bool has_failure = step.is_last && step.caught != nullptr && step.job.id == key &&
							 strcmp(step.caught->message, error->message) != 0;
	RunningJob running = {id, receipt};

	if (!compensates && !has_failure)
		return;
	receipt_reader_open(&running.reader);
	if (running_job_lock(&running, compensates) && (has_failure || (compensates && job->has_met_cancellation)))
	{
		StepWatch::Write failure = {
			.job = step.job, .name = {step.step, step.failure, true}, .error = step.caught, .next = step.next};

		if (has_failure)
			insert_failure(&failure);
		running_job_end_limit(&running);
	}
	receipt_reader_close(&running.reader);
}

bool
step_watch_is_final(const StepWatch *watch, ErrorData *error)
{
	/* a new error may have the same message, such as that of a deadlock */
	const bool is_replayed = error->funcname != nullptr && strcmp(error->funcname, "step_watch_replay") == 0;

	for (const StepWatch::Replayed &failure : watch->replayed)
		if (is_replayed && strcmp(failure.message, error->message) == 0)
		{
			error->hint =
				psprintf("This failure of step \"%s\" is saved. To run the step again, call "
						 "queen.forget_failure() before you retry the job, or use queen dead --retry --forget.",
						 failure.step);
			return true;
		}
	return watch->has_refused;
}

bool
step_watch_is_of_queue(Name queue)
{
	return current_watch != nullptr && strcmp(current_watch->queue, name_to_cstring(queue)) == 0;
}

void
step_watch_reach(const JobRef &job, const char *step)
{
	StepWatch *watch = current_watch;

	if (watch == nullptr)
		return;
	if (const StepWatch::Job *known = watch->jobs.find(job.id); known != nullptr && known->has_steps)
		step_of(watch, job, step)->is_reached = true;
	if (watch->limited.limits.time != 0 && !watch->limited.is(job, step) && watch->limit_time(0))
		watch->limited = {};
}

void
step_watch_check_way(const JobRef &job, const char *step)
{
	if (current_watch != nullptr)
		check_way(current_watch, job, step);
}

bool
step_watch_is_replaying(const JobRef &job)
{
	const StepWatch::Job *known = current_watch != nullptr ? current_watch->jobs.find(job.id) : nullptr;

	return known != nullptr && known->last != nullptr && !step_of(current_watch, job, known->last)->is_reached;
}

bool
step_watch_is_on()
{
	return current_watch != nullptr;
}

const char *
step_watch_limited_step(const JobRef &job)
{
	return current_watch != nullptr && current_watch->counted.job == job ? current_watch->counted.step : nullptr;
}

void
step_watch_limit(const JobRef &job, const char *step, const StepLimits &limits, bool is_last)
{
	StepWatch *watch = current_watch;

	if (watch == nullptr && limits.time != 0)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("the option \"time_limit\" works only in a SQL handler"),
						errhint("A worker must stop its own steps.")));
	if (watch == nullptr || (limits.max_attempts == 0 && limits.time == 0) || !watch->limit_time(limits.time))
		return;
	watch->limited = {job, MemoryContextStrdup(watch->context, step), limits, is_last,
					  next_failure_of(watch, job, step).round};
	if (limits.max_attempts != 0)
		watch->counted = watch->limited;
}

bool
step_watch_compensates(const pg_uuid_t *id, bool asks)
{
	if (current_watch == nullptr || (!asks && current_watch->jobs.table == nullptr))
		return asks;
	return job_of(current_watch, uuid_from_datum(UUIDPGetDatum(id)))->compensates |= asks;
}

void
step_watch_note_cancellation(const JobRef &job)
{
	if (current_watch != nullptr)
		job_of(current_watch, job.id)->has_met_cancellation = true;
}

void
step_watch_ignore_cancellations()
{
	if (current_watch != nullptr)
		current_watch->ignore_cancellations();
}

int32
step_watch_next_failure(const JobRef &job, const char *step)
{
	return current_watch != nullptr ? next_failure_of(current_watch, job, step).round : 1;
}

void
step_watch_note_failure(const JobRef &job, const char *step)
{
	if (current_watch != nullptr)
		step_of(current_watch, job, step)->failures++;
}

void
step_watch_note_seen(const JobStep &step)
{
	StepWatch *watch = current_watch;

	if (watch == nullptr || GetCurrentTransactionNestLevel() <= watch->nest_level)
		return;

	StepWatch::Job *job = job_of(watch, step.job.id);
	MemoryContext caller = MemoryContextSwitchTo(watch->context);
	/* after a look, which restores nothing, it must not hide those that are undone */
	const bool hides = !undone(job->seen).empty();
	JobStep copy = step;

	copy.name = pstrdup(step.name);
	copy.outcome = pstrdup(step.outcome);
	copy.failure = step.failure != nullptr ? pstrdup(step.failure) : nullptr;
	copy.result = step.kind == StepKind::marker && step.result != 0 ? datumCopy(step.result, false, -1) : 0;
	job->seen.append({copy, hides ? InvalidTransactionId : GetCurrentTransactionId()});
	MemoryContextSwitchTo(caller);
}

void
step_watch_restore(RunningJob *running)
{
	if (StepWatch::Job *job = current_watch != nullptr ? current_watch->jobs.find(running->job.id) : nullptr)
		restore(job, running);
}

void
step_watch_go_on(RunningJob *running)
{
	StepWatch *watch = current_watch;

	if (watch == nullptr)
		return;

	StepWatch::Job *job = watch->jobs.find(running->job.id);
	const ErrorData *last_error = nullptr;

	raise_if_decided(watch, job);
	step_watch_reach(running->job, running->step);
	if (job == nullptr)
		return;
	restore(job, running);

	const std::span gone = undone(job->writes);
	int kept = job->writes.count - (int) gone.size();

	for (const StepWatch::Write &old : gone)
	{
		StepWatch::Write write = old;

		if (!write.name.is_failure)
		{
			write.error = error_of(job, old);
			/* a block's steps are undone together, so a replay fails at the first */
			if (std::exchange(last_error, write.error) == write.error || write.error == nullptr)
				continue;
			write.name = next_failure_of(watch, write.job, write.name.base);
			write.next = MemoryContextStrdup(watch->context, running->step);
			step_watch_note_failure(write.job, write.name.base);
		}
		insert_failure(&write);
		running_job_note_steps(running);
		if (watch->counted.is(write.job, write.name.base))
		{
			watch->counted.caught = write.error;
			watch->counted.next = write.next;
			running_job_end_limit(running);
		}
		job->writes.items[kept++] = write;
	}
	job->writes.count = kept;
	job->raised.count = 0;
}

void
step_watch_replay(const JobRef &job, const char *step)
{
	StepWatch *watch = current_watch;
	JobStep saved;

	if (watch == nullptr || !step_look_up(job, step_name_stored(next_failure_of(watch, job, step)), &saved))
		return;

	Jsonb *failure = saved.result != 0 ? DatumGetJsonbP(saved.result) : nullptr;
	const auto text_or = [&](const char *key, const char *otherwise) {
		const char *value = jsonb_cstring(failure, key);

		return value != nullptr ? value : otherwise;
	};
	const char *message = MemoryContextStrdup(watch->context, text_or("error", "the step has failed"));
	const char *given = text_or("sqlstate", "");
	const char *state = strlen(given) == 5 ? given : "P0001";
	const char *detail = jsonb_cstring(failure, "detail");
	const char *hint = jsonb_cstring(failure, "hint");
	const char *failed = MemoryContextStrdup(watch->context, step);

	step_watch_note_failure(job, step);
	append_for_call(watch, &watch->replayed, {failed, message});
	/* only the next step, since a function does not say which later ones are inside others */
	if (saved.next != nullptr && *saved.next != '\0' && job_of(watch, job.id)->has_steps)
		append_for_call(watch, &job_of(watch, job.id)->owed, {MemoryContextStrdup(watch->context, saved.next), failed});
	ereport(ERROR, (errcode(MAKE_SQLSTATE(state[0], state[1], state[2], state[3], state[4])), errmsg("%s", message),
					detail != nullptr ? errdetail("%s", detail) : 0, hint != nullptr ? errhint("%s", hint) : 0,
					add_saved_names(failure)));
}

void
step_watch_note_saved(const JobRef &job, const char *step)
{
	if (StepWatch *watch = current_watch; watch != nullptr && GetCurrentTransactionNestLevel() > watch->nest_level)
		append_for_call(watch, &job_of(watch, job.id)->writes,
						{job,
						 {MemoryContextStrdup(watch->context, step)},
						 GetCurrentTransactionId(),
						 nullptr,
						 watch->counted.is(job, step) && !watch->counted.is_last});
}

void
step_watch_note_look(RunningJob *running, bool is_absent)
{
	const bool is_in_block = current_watch != nullptr && GetCurrentTransactionNestLevel() > current_watch->nest_level;

	if (is_in_block || is_absent)
		step_watch_go_on(running);
	if (!is_in_block)
		return;
	step_watch_replay(running->job, running->step);
	if (is_absent)
		step_watch_note_saved(running->job, running->step);
}

void
step_watch_check_other_wait(const JobStep &step)
{
	if (current_watch != nullptr && step.ended_at() < current_watch->began_at)
		raise_wrong_state(
			errmsg("the wait \"%s\" in option \"also\" has already ended", step_name_shown(step.name)),
			errhint("Read it first, with the option \"wait\": false, and leave it out once it has an outcome."));
}

void
step_watch_note_wait(const char *step, bool must_return)
{
	StepWatch *watch = current_watch;

	if (watch == nullptr)
		return;
	if (watch->unreached != nullptr && strcmp(watch->unreached, step) == 0)
		watch->unreached = nullptr;
	if (!must_return || (watch->awaited != nullptr && TransactionIdIsCurrentTransactionId(watch->awaited_in)))
		return;
	CommandCounterIncrement();
	watch->awaited = MemoryContextStrdup(watch->context, step);
	watch->awaited_in = GetCurrentTransactionId();
	watch->command_after = GetCurrentCommandId(false);
	watch->pushes_before = watch->count_pushes();
}

} // namespace queen
