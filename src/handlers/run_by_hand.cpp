/*
 * run_by_hand.cpp: CALL queen.run_handlers().
 *
 * Raises. Locks: those of round.cpp. Commits, unless it is called in a transaction block. Runs in backends.
 */

#include "consumer/test_rights.h"
#include "handlers/call.h"
#include "handlers/round.h"
#include "handlers/watchdog.h"
#include "log/push/flush.h"
#include "server/calls/call_site.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"
#include "server/memory/row_context.h"
#include "server/processes/handler_slots.h"
#include "server/rights/guards.h"
#include "server/settings.h"
#include "server/transactions/test_mode.h"
#include "workqueue/flows/fan_in.h"

namespace queen
{

namespace
{

constinit bool is_running = false;

/* SET ROLE is not enough: the function could undo it, or leave a trap in this session, such as a temporary view. */
Obstacle
obstacle_here(const HandlerRow *row)
{
	const Oid role = get_role_oid(row->role, true);
	HandlerTarget target;

	if (role != GetUserId() || role != GetAuthenticatedUserId())
		return {ERRCODE_INSUFFICIENT_PRIVILEGE, "it belongs to another role than this session",
				"Log in as the role that pg_stat_queen_handlers shows. SET ROLE is not enough."};
	return handler_resolve(row, &target);
}

LocalArray<HandlerRun>
select_handlers(FunctionCallInfo fcinfo, bool commits)
{
	const bool has_queue = has_filter(fcinfo, 0, "queue");
	const Name queue = has_queue ? name_argument(fcinfo, 0, "queue") : Name{};
	const char *group =
		has_filter(fcinfo, 1, "consumer_group") ? name_to_cstring(name_argument(fcinfo, 1, "consumer_group")) : nullptr;
	const char *objects = handler_session_objects();
	LocalArray<HandlerRun> runs = {};

	for (const HandlerRow &row : handlers_read(setting_tenant(), has_queue ? &queue : nullptr))
	{
		if ((group != nullptr && strcmp(group, row.group) != 0) ||
			(!has_queue && !superuser() && get_role_oid(row.role, true) != GetUserId()))
			continue;
		if (const Obstacle obstacle = obstacle_here(&row); obstacle.message == nullptr)
			runs.append({row, commits, objects});
		else
			ereport(WARNING, (errcode(obstacle.sqlstate),
							  errmsg("skipping a handler of queue \"%s\": %s", row.queue, obstacle.message),
							  errhint("%s", obstacle.hint)));
	}
	if (has_queue && runs.count == 0)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("%squeue \"%s\" has no handler that can run here",
							   group != nullptr ? psprintf("group \"%s\" of ", group) : "", name_to_cstring(queue)),
						errhint("pg_stat_queen_handlers lists the handlers and their roles.")));
	return runs;
}

struct BackgroundWork
{
	bool is_busy;
	uint64 batches;
	int blocked_pid;
};

/* The server cannot see a deadlock with this session's polling. */
bool
waits_for_this_session(int pid)
{
	List *pids = lappend_int(NIL, pid);

	for (int i = 0; i < list_length(pids); i++)
	{
		ArrayType *blockers =
			DatumGetArrayTypeP(DirectFunctionCall1(pg_blocking_pids, Int32GetDatum(list_nth_int(pids, i))));

		for (int j = 0; j < ArrayGetNItems(ARR_NDIM(blockers), ARR_DIMS(blockers)); j++)
			pids = list_append_unique_int(pids, ((const int32 *) ARR_DATA_PTR(blockers))[j]);
	}
	return list_member_int(pids, MyProcPid);
}

BackgroundWork
background_work(const LocalArray<HandlerRun> &runs, MemoryContext scratch)
{
	BackgroundWork work = {};

	with_row_context(scratch, [&] {
		for (const HandlerSlot &slot : handler_slots_read(MyDatabaseId))
			if (std::ranges::any_of(runs, [&](const HandlerRun &run) { return run.row.id == slot.handler; }))
			{
				work.batches += slot.batches;
				if (slot.is_resting)
					continue;
				if (slot.pid != 0 && ProcGlobal->allProcs[slot.procno].waitLock != nullptr &&
					waits_for_this_session(slot.pid))
					work.blocked_pid = slot.pid;
				else
					work.is_busy = true;
			}
	});
	return work;
}

/* Handlers may send each other messages, so all must be idle in one pass. */
pg_noinline void
run_until_idle(const LocalArray<HandlerRun> &runs, core::Micros deadline)
{
	MemoryContext scratch = AllocSetContextCreate(CurrentMemoryContext, "queen run_handlers", ALLOCSET_SMALL_SIZES);
	BackgroundWork after = {};

	for (bool more = true; more; more = more && monotonic_now() < deadline)
	{
		const BackgroundWork before = background_work(runs, scratch);

		more = false;
		fan_in_settle();
		for (HandlerRun &run : runs)
		{
			CHECK_FOR_INTERRUPTS();
			if (test_mode.is_on && run.row.is_of_log())
				flush_pushes_for_test(&run.row.tenant, name_from_cstring(run.row.queue));
			more |= handler_rounds(&run) == RoundEnd::more;
		}
		after = background_work(runs, scratch);
		if (!more && (before.is_busy || after.is_busy || after.batches != before.batches))
		{
			more = true;
			(void) WaitLatch(MyLatch, WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 10, PG_WAIT_EXTENSION);
		}
	}
	if (after.blocked_pid != 0)
		ereport(WARNING, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
						  errmsg("handler process %d is waiting for a lock of this session", after.blocked_pid),
						  errhint("It goes on when you commit or roll back.")));
}

void
warn_of_pending_pushes(const LocalArray<HandlerRun> &runs)
{
	for (const HandlerRun &run : runs)
		if (has_unwritten_pushes(&run.row.tenant, name_from_cstring(run.row.queue)))
			ereport(
				WARNING,
				(errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
				 errmsg("what this transaction has pushed to queue \"%s\" was not handled", run.row.queue),
				 errhint(
					 "A push reaches its log at the commit. Commit first, or pass options => '{\"test\": true}'.")));
}

bool
may_test(const LocalArray<HandlerRun> &runs)
{
	LocalArray<TestedQueue> queues = {};

	for (const HandlerRun &run : runs)
		queues.append({&run.row.tenant, name_from_cstring(run.row.queue)});
	return test_is_allowed(queues);
}

void
run_exclusively(const LocalArray<HandlerRun> &runs, core::Micros deadline)
{
	is_running = true;
	watchdog_watch_client();
	PG_TRY();
	{
		run_until_idle(runs, deadline);
	}
	PG_FINALLY();
	{
		is_running = false;
		watchdog_unwatch_client();
	}
	PG_END_TRY();
}

} // namespace

/* CALL queen.run_handlers(queue, consumer_group, options, INOUT handled, INOUT failed) */
SQL_FUNCTION(queen_run_handlers)
{
	constexpr JsonField option_fields[] = {{"max_time", INTERVALOID}, {"test", BOOLOID}};
	const auto *call = (const CallContext *) fcinfo->context;
	const bool commits = call != nullptr && IsA(call, CallContext) && !call->atomic && !IsSubTransaction() &&
						 (MyXactFlags & XACT_FLAGS_PIPELINING) == 0;
	TupleDesc type = result_row_type(fcinfo);
	NullableDatum options[std::size(option_fields)];

	guard_take("queen.run_handlers()");
	if (is_running || my_handler_slot != nullptr)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("a handler cannot call queen.run_handlers()")));
	json_object_read(json_field_jsonb(fcinfo->args[2]), "options", option_fields, options, "option");

	const auto [max_time, test] = options;
	const bool is_test = json_option_flag(test);
	const core::Micros deadline =
		max_time.isnull
			? core::never
			: monotonic_now() + interval_in_range(DatumGetIntervalP(max_time.value), "max_time", 0, USECS_PER_DAY);
	const LocalArray<HandlerRun> runs = select_handlers(fcinfo, commits);

	(void) SPI_connect_ext(commits ? SPI_OPT_NONATOMIC : 0);
	with_test_mode(is_test && may_test(runs), [&] { run_exclusively(runs, deadline); });
	SPI_finish();
	if (!is_test)
		warn_of_pending_pushes(runs);

	int64 handled = 0;
	int64 failed = 0;

	for (const HandlerRun &run : runs)
	{
		run.flush.settle();
		handled += run.handled;
		failed += run.failed;
	}
	return make_row(type, {handled, failed});
}

} // namespace queen
