/*
 * worker_calls.cpp: queen.worker_report, queen.worker_take and CALL queen.worker_wait().
 *
 * Raises. Locks: see report.cpp and take.cpp. The procedure commits before it sleeps. Runs in backends.
 */

#include "consumer/list_wait.h"
#include "consumer/own_commits.h"
#include "consumer/pace.h"
#include "consumer/queue_list.h"
#include "log/pop/dispatch.h"
#include "queue/consumers.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/memory/kept_memory.h"
#include "server/processes/agenda.h"
#include "server/rights/guards.h"
#include "workqueue/flows/fan_in.h"

namespace queen
{

namespace
{

/* Of worker_take and worker_wait. */
enum Argument : int
{
	arg_queues = 1,
	arg_slots = 3,
	arg_reports,
	arg_timeout,
};

enum Option : int
{
	option_backend_pid,
	option_state,
	option_wake,
	option_unanswered,
	option_witness,
	option_take, /* this and the following ones are not for worker_report */
	option_batch_size,
	option_max_messages,
	option_in_order,
	option_any_kind,
	option_inline,
	option_bare_type,
	option_normalized,
	option_limits,
	option_ahead,
	option_test,
	option_seen, /* this and the following ones are only for worker_wait */
	option_pace_ms,
	option_may_block,
	option_look,
	option_burst,
	option_count,
};

constexpr JsonField option_fields[option_count] = {
	{"backend_pid", INT8OID}, {"state", TEXTOID},	 {"wake", BOOLOID},		  {"unanswered", JSONBOID},
	{"witness", TEXTOID},	  {"take", INT8OID},	 {"batch_size", INT4OID}, {"max_messages", INT4OID},
	{"in_order", BOOLOID},	  {"any_kind", BOOLOID}, {"inline", BOOLOID},	  {"bare_type", BOOLOID},
	{"normalized", BOOLOID},  {"limits", JSONBOID},	 {"ahead", INT4OID},	  {"test", BOOLOID},
	{"seen", INT8OID},		  {"pace_ms", INT4OID},	 {"may_block", BOOLOID},  {"look", BOOLOID},
	{"burst", BOOLOID}};

/* A wait that keeps something from going on lasts only this long: a pooler's other clients, or a declaration. */
constexpr int64 short_wait = USECS_PER_SEC;

/* A take that follows the call within this time is hardly more likely to meet a blocked worker than one at its start. */
constexpr int64 prompt_take = 10'000;

constexpr int32 default_pace_ms = 25;
constexpr int32 max_pace_ms = 1000;

/* The state of a call. */
struct WorkerCall
{
	WorkerCallKind kind;
	NullableDatum options[option_count];
	RosterEntry worker;
	bool is_new;
	bool pooled;
	bool is_last;
	bool has_own_transaction;
	Lessee lessee;
	JsonWriter out;
	QueueList *list;
	WorkerTake take;
	SharedFlush flush;
	bool is_paced;	   /* its reports state all that the worker holds */
	bool follows_loss; /* the call before it has had no answer */
	bool has_no_room;  /* as the worker says, for all queues or one */
	bool may_be_ready; /* it has not looked, or not taken what it found */
	bool is_last_look; /* of a burst, which holds nothing and has had nothing to report */
	Pace pace;
};

bool
flag_option(const WorkerCall *call, Option option)
{
	return DatumGetBool(call->options[option].value);
}

/* Of type integer or bigint. */
int64
number_option(const WorkerCall *call, Option option, int64 least, int64 most, int64 otherwise)
{
	const NullableDatum given = call->options[option];
	const int64 number =
		option_fields[option].type == INT8OID ? DatumGetInt64(given.value) : DatumGetInt32(given.value);

	if (given.isnull)
		return otherwise;
	if (number < least || number > most)
		raise_invalid(errmsg("option \"%s\" must be between %lld and %lld, not %lld", option_fields[option].name,
							 (long long) least, (long long) most, (long long) number));
	return number;
}

/* A tag has room for 31 bits, which a busy worker uses up within weeks. */
uint32
stored_take(int64 take)
{
	return take == 0 ? 0 : (uint32) ((take - 1) % PG_INT32_MAX + 1);
}

int32
count_option(const WorkerCall *call, Option option, int32 most, int32 otherwise)
{
	return json_option_count(call->options[option], option_fields[option].name, most, otherwise);
}

/* The position of the option's value among the words. */
int
word_option(const WorkerCall *call, Option option, std::initializer_list<std::string_view> words, const char *hint)
{
	const auto *word = std::ranges::find(words, varlena_bytes(call->options[option].value));

	if (word == words.end())
		raise_invalid(errmsg("invalid value \"%s\" for option \"%s\"",
							 excerpt(TextDatumGetCString(call->options[option].value)), option_fields[option].name),
					  errhint("Valid values are %s.", hint));
	return (int) (word - words.begin());
}

/* Read the first so many options, and note the call in the roster. */
void
begin(WorkerCall *call, FunctionCallInfo fcinfo, int options_argno, int options)
{
	json_object_read(PG_ARGISNULL(options_argno) ? nullptr : PG_GETARG_JSONB_P(options_argno), "options",
					 std::span(option_fields, (Size) options), call->options, "option");

	const NullableDatum pid = call->options[option_backend_pid];
	WorkerNews news = {PG_ARGISNULL(0) ? nullptr : PG_GETARG_UUID_P(0), call->kind,
					   pid.isnull ? 0 : (int32) DatumGetInt64(pid.value), WorkerStage::working,
					   DatumGetBool(call->options[option_wake].value)};

	if (!call->options[option_state].isnull)
		news.stage = (WorkerStage) word_option(call, option_state, {"working", "stopping", "stopped"},
											   R"("working", "stopping", and "stopped")");
	if (!call->options[option_witness].isnull)
		news.kind = word_option(call, option_witness, {"alive", "gone"}, R"("alive" and "gone")") == 0
						? WorkerCallKind::witness_alive
						: WorkerCallKind::witness_gone;
	for (Jsonb *take : json_array_read(json_field_jsonb(call->options[option_unanswered]), "unanswered"))
		/* of many in a row, only the first can have reached the server */
		if (news.unanswered.count < (int) lengthof(call->worker.unanswered))
			news.unanswered.append((uint32) pg_strtoint32(json_excerpt(take)));
	if (options > option_seen && !call->options[option_seen].isnull)
	{
		const int64 seen = number_option(call, option_seen, 0, PG_INT64_MAX - 1, 0);

		if (call->options[option_take].isnull)
			raise_null_argument("take");
		call->is_paced = news.is_paced = true;
		news.may_block = flag_option(call, option_may_block);
		/* the calls after that one have taken nothing, like this one */
		call->follows_loss = number_option(call, option_take, seen + 1, PG_INT64_MAX, 0) > seen + 1;
		if (call->follows_loss)
			news.unanswered.append(stored_take(seen + 1));
	}
	for (int option = option_seen; option < options && !call->is_paced; option++)
		if (!call->options[option].isnull)
			raise_invalid(errmsg("option \"%s\" needs the option \"seen\"", option_fields[option].name));
	news.is_mere_wake = news.wake && options == option_take && PG_ARGISNULL(1);
	/* the sweep that follows a goodbye would lock the rows of its reports, so finish notes it */
	call->is_last = news.id != nullptr && news.stage == WorkerStage::stopped;
	news.stage = Min(news.stage, WorkerStage::stopping);
	if (news.id != nullptr)
	{
		call->worker = roster_enter(&news, &call->is_new);
		consumer_note_worker(call->worker.key);
	}
	call->pooled = news.backend_pid != 0 && news.backend_pid != MyProcPid;
	call->lessee = {call->worker.key, 0, news.id != nullptr && agenda_is_served()};
	call->out.begin();
}

/*
 * After a stalled commit, the worker repeats its reports. It takes their answer "lost" for final, which that is only once
 * the standby has the commit.
 */
Reported
apply_reports(WorkerCall *call, FunctionCallInfo fcinfo, int argno)
{
	const Reported reported = reports_apply(fcinfo, argno, &call->lessee, call->worker.stage == WorkerStage::working,
											&call->out, call->is_paced ? &call->pace.holding : nullptr);

	if (reported.has_news && call->worker.stalled_at > GetCurrentTimestamp() - 5 * USECS_PER_MINUTE)
		commit_as_if_written();
	return reported;
}

/* Check the arguments of a take, and apply the reports. */
void
begin_take(WorkerCall *call, FunctionCallInfo fcinfo, int options_argno, int options)
{
	WorkerTake *take = &call->take;
	/* a copy, since the executor sets constant arguments only once for many calls */
	NullableDatum lists[] = {fcinfo->args[arg_queues], fcinfo->args[arg_queues + 1]};

	take->slots = count_argument(fcinfo, arg_slots, "slots", 0, max_dequeue_messages);
	begin(call, fcinfo, options_argno, options);
	if (flag_option(call, option_test) && !PG_ARGISNULL(0))
		raise_invalid(errmsg("option \"test\" needs a null worker"));
	take->ahead = number_option(call, option_ahead, 0, max_dequeue_messages, 0);
	take->max_messages = count_option(call, option_max_messages, max_pop_messages, max_pop_messages);
	take->limits.read(json_field_jsonb(call->options[option_limits]),
					  count_option(call, option_batch_size, max_pop_messages, 1));
	take->in_order = flag_option(call, option_in_order);
	take->deliveries = {&call->lessee, &call->out, flag_option(call, option_inline),
						flag_option(call, option_bare_type), flag_option(call, option_normalized)};
	call->has_no_room = take->ahead == 0 && (take->slots == 0 || take->limits.leave_out_full(&lists[0], &lists[1]));
	call->lessee.take = stored_take(number_option(call, option_take, 1, PG_INT64_MAX, 0));

	/* a sweep would take these deliveries back */
	const bool is_given_up =
		call->lessee.take != 0 && std::ranges::count(call->worker.unanswered, call->lessee.take) > 0;

	if (is_given_up)
		call->lessee.take = 0;
	/* a test helper's deliveries do not outlast their transaction */
	if (take->slots + take->ahead > 0 && !PG_ARGISNULL(0))
	{
		call->lessee.server_run = server_run_text();
		call->lessee.timeline = timeline_mark();
	}
	call->list = queue_list_open(
		fcinfo, flag_option(call, option_any_kind) ? ListUse::worker_of_any_kind : ListUse::worker, lists);
	take->set = call->list->set;
	if (call->is_paced)
	{
		call->lessee.called_at = GetCurrentTimestamp();
		call->may_be_ready = call->follows_loss || is_given_up;
		call->pace.begin(call->worker, call->pooled, call->follows_loss);
		take->is_careful = call->pace.times.careful_until > call->lessee.called_at;
		take->deliveries.pace = 1000 * number_option(call, option_pace_ms, 0, max_pace_ms, default_pace_ms);
		take->deliveries.heartbeat = max_heartbeat_interval;
	}
	take->reported = apply_reports(call, fcinfo, arg_reports);
	if (call->is_paced)
		call->pace.note_reports();
	if (call->worker.stage != WorkerStage::working || call->may_be_ready || call->pace.is_alone())
		take->slots = take->ahead = 0;
	call->out.open("deliveries", '[');
}

/* A timer has created the queue since the declaration. */
bool
awaits_conversion(const SetMember *member)
{
	QueueRow queue;

	return member->problem == MemberProblem::wrong_kind && queue_find(member->tenant, member->queue, &queue) &&
		   queue_guessed_messages(&queue) >= 0;
}

bool
is_due_to_declare(const WorkerCall *call)
{
	const RosterEntry *worker = &call->worker;
	const TimestampTz now = GetCurrentTimestamp();
	bool is_due = worker->declare_at != 0 && worker->declare_at <= now;

	/* the queue was created after the declaration */
	for (const QueueKind kind : {QueueKind::log, QueueKind::work})
		is_due |= call->take.lacks_defaults[(int) kind] && worker->profile.has_defaults[(int) kind];
	if (call->list != nullptr)
		for (const SetMember &member : call->list->set->members)
			is_due |= member.problem == MemberProblem::no_group || awaits_conversion(&member);
	return is_due;
}

void
write_member(JsonWriter *out, const SetMember *member)
{
	out->open(nullptr, '{');
	out->string("queue", {member->queue.data, (Size) member->queue.size});
	if (member->wanted != WantedKind::work)
		out->string("group", {member->group.data, (Size) member->group.size});
}

void
write_problem(JsonWriter *out, const SetMember *member)
{
	const char *queue = name_to_cstring(member->queue);
	ErrorData error = {};

	if (member->problem == MemberProblem::no_group)
	{
		error.sqlerrcode = ERRCODE_UNDEFINED_OBJECT;
		error.message = psprintf("queue \"%s\" has no consumer group \"%s\"", queue, name_to_cstring(member->group));
	}
	else if (member->problem == MemberProblem::wrong_kind)
	{
		error.sqlerrcode = ERRCODE_WRONG_OBJECT_TYPE;
		error.message =
			psprintf("queue \"%s\" is a %s queue", queue, member->wanted == WantedKind::log ? "work" : "log");
	}
	else
	{
		error.sqlerrcode = ERRCODE_INSUFFICIENT_PRIVILEGE;
		error.message = psprintf("permission denied for queue \"%s\"", queue);
	}
	write_member(out, member);
	out->error(&error);
	out->close('}');
}

Datum
finish(WorkerCall *call)
{
	if (const WorkerNews goodbye = {&call->worker.id, call->kind, 0, WorkerStage::stopped}; call->is_last)
		(void) roster_enter(&goodbye, &call->is_new);
	call->out.flag("declare",
				   is_due_to_declare(call) &&
					   (!call->is_paced || std::abs(GetCurrentTimestamp() - call->worker.declared_at) > short_wait));
	call->out.flag("pooled", call->pooled);
	call->out.flag("needs_witness", call->pooled && call->lessee.is_watched && !call->worker.is_punctual &&
										call->worker.gone_at == 0 && !call->worker.has_witness());
	call->out.close('}');
	if (call->list != nullptr)
		queue_list_close(call->list);
	keep_memory_for(Size{8} * (Size) call->out.text.len);
	return call->out.finish();
}

void
finish_take(WorkerCall *call)
{
	const WorkerTake *take = &call->take;

	call->out.close(']');
	if (call->is_paced)
	{
		const bool is_spent = take->deliveries.count == 0 && !call->may_be_ready && !worker_take_left_more(take);

		call->out.flag("more", take->is_full || take->has_full_queue || call->has_no_room || call->pace.is_alone());
		call->out.flag("alone", call->pace.is_alone());
		call->out.flag("is_ready", call->may_be_ready || worker_take_left_more(take));
		call->out.flag("drained", is_spent && call->is_last_look && take->failures.count == 0);
		call->out.integer("again_ms", call->pace.finish(call->worker.key, *take, call->may_be_ready) / 1000);
	}
	else
		call->out.flag("more", worker_take_left_more(take));
	call->out.open("problems", '[');
	for (const SetMember &member : call->list->set->members)
		if (member.problem != MemberProblem::none)
			write_problem(&call->out, &member);
	for (const TakeFailure &failure : take->failures)
	{
		const ErrorData error = {.sqlerrcode = failure.sqlerrcode,
								 .message = psprintf("could not take from queue \"%s\": %s",
													 name_to_cstring(failure.member->queue), failure.message)};

		write_member(&call->out, failure.member);
		call->out.error(&error);
		call->out.close('}');
	}
	call->out.close(']');
	if (call->take.deliveries.log_messages > 0 && !call->worker.uses_logs)
		roster_change(call->worker.key, [](RosterEntry *entry) { entry->uses_logs = true; });
}

int64
bounded_timeout(const WorkerCall *call, int64 timeout)
{
	if (call->is_new || call->is_last || call->worker.stage == WorkerStage::stopped || call->may_be_ready)
		return 0;
	if (call->is_paced)
		timeout = call->pace.bound(timeout,
								   (flag_option(call, option_burst) && !call->has_no_room) ||
									   (call->worker.stage != WorkerStage::working && call->take.reported.count > 0));
	if (call->is_paced ? call->pace.holding.must_answer : call->take.reported.has_news)
		return 0;
	/* without a roster, the worker cannot end its wait */
	if (call->pooled || call->worker.first_call == 0 || is_due_to_declare(call))
		timeout = Min(timeout, short_wait);
	else if (call->worker.declare_at != 0)
		timeout = Min(timeout, Max(call->worker.declare_at - GetCurrentTimestamp(), short_wait));
	return StatementTimeout > 0 ? Min(timeout, (int64) StatementTimeout * 1000 / 2) : timeout;
}

/* Commit, and sleep until the timeout or a wake. */
void
sleep_on_no_queues(ListWait wait, int64 timeout)
{
	wait.set = queue_set_create();
	wait.timeout = timeout;
	(void) list_wait(&wait);
	MemoryContextDelete(wait.set->memory);
}

/* Begin the next transaction after a sleep. Returns false if the call must take nothing. */
bool
resume(WorkerCall *call, FunctionCallInfo fcinfo, Oid install_id)
{
	guard_take("queen.worker_wait()");
	roster_note_transaction();
	/* the worker has yet to declare itself to an extension that was created again, and a right may have been revoked */
	if (own_install_id() != install_id || !may_execute(fcinfo->flinfo->fn_oid))
		return false;
	queue_list_check_rights(fcinfo, call->list);
	/* the keeper may have started, and the standbys changed */
	call->lessee.is_watched = agenda_is_served();
	call->lessee.timeline = timeline_mark();
	return true;
}

/* Returns the members that are ready, if the call takes nothing. */
LocalArray<const SetMember *>
wait_and_take(WorkerCall *call, FunctionCallInfo fcinfo, int64 timeout)
{
	const int64 deadline = monotonic_now() + timeout;
	const Oid install_id = own_install_id();
	WorkerTake *take = &call->take;
	ListWait wait = {
		take->set, "queen.worker_wait()", timeout, false, 0, timeout > 0 ? roster_wait_is_called_off : nullptr};

	/* what a calling procedure has written must be durable once it is committed, even if the wait then fails */
	if (call->has_own_transaction)
		wait.flush = &call->flush;
	if (take->slots + take->ahead == 0 && !call->is_paced)
		return list_wait(&wait);
	/* a full worker must not draw the wakes that others could use */
	if (take->slots + take->ahead == 0)
	{
		if (timeout > 0)
			sleep_on_no_queues(wait, timeout);
		return {};
	}

	/* a handler may have blocked the worker during a sleep, which would strand the deliveries */
	const auto may_be_blocked = [&] {
		return call->pace.holding.running > 0 && flag_option(call, option_may_block) &&
			   GetCurrentTimestamp() > call->lessee.called_at + prompt_take;
	};

	if (const int64 rest = Min(call->pace.times.rest_until - GetCurrentTimestamp(), timeout); rest > 1000)
	{
		sleep_on_no_queues(wait, rest);
		call->may_be_ready = may_be_blocked();
		if (call->may_be_ready || !resume(call, fcinfo, install_id))
			return {};
	}
	for (int64 vain = 0;; vain++)
	{
		if (!flag_option(call, option_look))
		{
			PushActiveSnapshot(GetTransactionSnapshot());
			worker_take(take);
			PopActiveSnapshot();
		}
		wait.timeout = Max(deadline - monotonic_now(), 0);
		if (!flag_option(call, option_look) &&
			(take->deliveries.count > 0 || take->failures.count > 0 || worker_take_left_more(take) ||
			 wait.timeout == 0 || (timeout > short_wait && is_due_to_declare(call))))
			return {};
		list_wait_pace(&wait, vain + call->pace.times.vain_looks);

		const LocalArray<const SetMember *> ready = list_wait(&wait);

		if (ready.count == 0)
			call->pace.times.vain_looks = 0;
		if (ready.count == 0 || ready.items[0]->problem != MemberProblem::none)
			return {};
		pfree(ready.items);
		call->may_be_ready = flag_option(call, option_look) || roster_wait_is_called_off() || may_be_blocked();
		if (call->may_be_ready || !resume(call, fcinfo, install_id))
			return {};
	}
}

} // namespace

/* queen.worker_report(worker, reports, options) returns json */
SQL_FUNCTION(queen_worker_report)
{
	WorkerCall call = {};

	guard_write("queen.worker_report()");
	begin(&call, fcinfo, 2, option_take);
	(void) apply_reports(&call, fcinfo, 1);
	return finish(&call);
}

/* queen.worker_take(worker, queues, consumer_groups, slots, reports, options) returns json */
SQL_FUNCTION(queen_worker_take)
{
	WorkerCall call = {};

	guard_take("queen.worker_take()", "queen.worker_report() and queen.complete()");
	begin_take(&call, fcinfo, arg_reports + 1, option_seen);
	/* a test helper stops when it gets nothing */
	if (PG_ARGISNULL(0))
		fan_in_settle();
	if (flag_option(&call, option_test))
		worker_take_for_test(&call.take);
	else
		worker_take(&call.take);
	finish_take(&call);
	return finish(&call);
}

/* CALL queen.worker_wait(worker, queues, consumer_groups, slots, reports, timeout, options, INOUT result) */
SQL_FUNCTION(queen_worker_wait)
{
	WorkerCall call = {WorkerCallKind::wait};

	guard_procedure(fcinfo, "queen.worker_wait()", "It commits before it sleeps: CALL it on its own.");
	guard_take("queen.worker_wait()", "queen.worker_report() and queen.complete()");
	if (PG_ARGISNULL(0) || PG_ARGISNULL(arg_timeout))
		raise_null_argument(PG_ARGISNULL(0) ? "worker" : "timeout");

	const int64 wanted = interval_argument(fcinfo, arg_timeout, "timeout", 0, max_wait);
	TupleDesc type = result_row_type(fcinfo);

	call.has_own_transaction = !TransactionIdIsValid(GetTopTransactionIdIfAny());
	begin_take(&call, fcinfo, arg_timeout + 1, option_count);
	call.is_last_look = flag_option(&call, option_burst) && call.take.reported.count == 0 && call.take.slots > 0 &&
						!call.has_no_room && !flag_option(&call, option_look);
	/* the jobs that need those of the burst would become ready only after it */
	if (call.is_last_look)
		fan_in_settle();
	call.is_last_look &= !TransactionIdIsValid(GetTopTransactionIdIfAny());
	/* a mere look, on another connection, does not end the worker's wait */
	if (wanted > 0)
		roster_wait_begin();
	PG_TRY();
	{
		[&]() pg_noinline {
			const LocalArray<const SetMember *> ready = wait_and_take(&call, fcinfo, bounded_timeout(&call, wanted));

			finish_take(&call);
			call.out.open("ready", '[');
			for (const SetMember *member : ready)
				if (member->problem == MemberProblem::none)
				{
					write_member(&call.out, member);
					call.out.close('}');
				}
			call.out.close(']');
		}();
	}
	PG_CATCH();
	{
		roster_wait_end();
		/* the worker repeats its reports, and takes their answer "lost" for final */
		XLogFlush(call.flush.owed);
		PG_RE_THROW();
	}
	PG_END_TRY();
	roster_wait_end();
	call.flush.settle();
	return make_row(type, {datum_cell(finish(&call))});
}

} // namespace queen
