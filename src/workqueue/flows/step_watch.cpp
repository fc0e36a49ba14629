/*
 * step_watch.cpp: the failures and waits of a SQL handler's call. See step_watch.h.
 *
 * Raises. Locks: the steps that it inserts. Runs in handlers' processes and backends.
 */
#include "workqueue/flows/step_watch.h"

#include <algorithm>
#include <utility>

#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "workqueue/flows/running_job.h"

namespace queen
{

namespace
{

constinit StepWatch *current_watch = nullptr;

/* PL/pgSQL discards an error before it rolls back, so it is copied while it is raised. */
void
copy_raised_error(void *arg)
{
	auto *watch = (StepWatch *) arg;
	const auto is_open = [](const StepWatch::Write &write) {
		return !write.name.is_failure && TransactionIdIsCurrentTransactionId(write.xid);
	};

	if (std::ranges::none_of(watch->writes, is_open) || geterrcode() == ERRCODE_SUCCESSFUL_COMPLETION)
		return;

	MemoryContext caller = MemoryContextSwitchTo(watch->context);
	ErrorData *error = CopyErrorData();

	MemoryContextSwitchTo(caller);
	if (error->elevel != ERROR)
		return FreeErrorData(error);
	for (StepWatch::Write &write : watch->writes)
		if (is_open(write))
			write.error = error;
}

StepName
next_failure_of(const StepWatch *watch, const JobRef &job, const char *step)
{
	const auto is_earlier = [&](const StepWatch::Failure &it) { return it.job == job && strcmp(it.step, step) == 0; };

	return {step, (int32) std::ranges::count_if(watch->failures, is_earlier) + 1, true};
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
	step.write("failed", JsonbPGetDatum(result));
	step_check_result(step.result);
	(void) step_insert_or_lock(&step);
	write->xid = GetCurrentTransactionId();
}

const char *
saved_text(Jsonb *failure, const char *key)
{
	const JsonbValue *value = jsonb_member(failure, key);

	return value != nullptr && value->type == jbvString ? pnstrdup(value->val.string.val, (Size) value->val.string.len)
														: nullptr;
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

void
step_watch_run(StepWatch *watch, void (*fn)(void *), void *arg)
{
	ErrorContextCallback callback = {error_context_stack, copy_raised_error, watch};
	StepWatch *outer = std::exchange(current_watch, watch);

	watch->began_at = GetCurrentTimestamp();
	watch->nest_level = GetCurrentTransactionNestLevel();
	PG_TRY();
	{
		error_context_stack = &callback;
		fn(arg);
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
	watch->has_refused = has_written_since_wait(watch);
	if (watch->has_refused)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_TRANSACTION_STATE),
				 errmsg("the handler of queue \"%s\" has modified data after its job began to wait for \"%s\"",
						watch->queue, step_name_shown(watch->awaited)),
				 errdetail("The call was rolled back."),
				 errhint("RETURN if the outcome of queen.await_step() is \"waiting\" or \"lost\". If the write is "
						 "meant, make it before the wait, in a step.")));
}

bool
step_watch_is_final(const StepWatch *watch, ErrorData *error)
{
	/* a new error may have the same message, such as that of a deadlock */
	const bool is_replayed = error->funcname != nullptr && strcmp(error->funcname, "step_watch_replay") == 0;

	for (const StepWatch::Failure &failure : watch->failures)
		if (is_replayed && failure.replayed != nullptr && strcmp(failure.replayed, error->message) == 0)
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
step_watch_go_on(const JobRef &job)
{
	StepWatch *watch = current_watch;
	const ErrorData *last_error = nullptr;
	int kept = 0;

	if (watch == nullptr)
		return;
	for (StepWatch::Write write : watch->writes)
	{
		const bool is_undone = write.job == job && !TransactionIdIsCurrentTransactionId(write.xid);

		if (is_undone && !write.name.is_failure)
		{
			/* a block's steps are undone together, so a replay fails at the first */
			if (std::exchange(last_error, write.error) == write.error || write.error == nullptr)
				continue;
			write.name = next_failure_of(watch, job, write.name.base);
			append_for_call(watch, &watch->failures, {job, write.name.base});
		}
		if (is_undone)
			insert_failure(&write);
		watch->writes.items[kept++] = write;
	}
	watch->writes.count = kept;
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
		const char *value = saved_text(failure, key);

		return value != nullptr ? value : otherwise;
	};
	const char *message = MemoryContextStrdup(watch->context, text_or("error", "the step has failed"));
	const char *given = text_or("sqlstate", "");
	const char *state = strlen(given) == 5 ? given : "P0001";
	const char *detail = saved_text(failure, "detail");
	const char *hint = saved_text(failure, "hint");

	append_for_call(watch, &watch->failures, {job, MemoryContextStrdup(watch->context, step), message});
	ereport(ERROR, (errcode(MAKE_SQLSTATE(state[0], state[1], state[2], state[3], state[4])), errmsg("%s", message),
					detail != nullptr ? errdetail("%s", detail) : 0, hint != nullptr ? errhint("%s", hint) : 0));
}

void
step_watch_note_saved(const JobRef &job, const char *step)
{
	if (StepWatch *watch = current_watch; watch != nullptr && GetCurrentTransactionNestLevel() > watch->nest_level)
		append_for_call(watch, &watch->writes,
						{job, {MemoryContextStrdup(watch->context, step)}, GetCurrentTransactionId()});
}

void
step_watch_note_look(const JobRef &job, const char *step, bool is_absent)
{
	if (current_watch == nullptr || GetCurrentTransactionNestLevel() <= current_watch->nest_level)
		return;
	step_watch_replay(job, step);
	if (is_absent)
		step_watch_note_saved(job, step);
}

void
step_watch_check_other_wait(const JobStep &step)
{
	if (current_watch != nullptr && step.ended_at() < current_watch->began_at)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the wait \"%s\" in option \"also\" has already ended", step_name_shown(step.name)),
				 errhint("Read it first, with the option \"wait\": false, and leave it out once it has an outcome.")));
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
