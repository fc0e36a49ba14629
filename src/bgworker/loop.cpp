/*
 * loop.cpp: runs tasks, catches their errors and sleeps. See loop.h; core/task_schedule decides what runs when.
 *
 * Never raises. Locks: the registry's; the extension's first object, for a task that needs the tables. Runs in the
 * launcher and in workers.
 */
#include "bgworker/loop.h"

#include "bgworker/handover.h"
#include "server/calls/clipping.h"
#include "server/clock.h"
#include "server/processes/loading.h"
#include "server/settings.h"
#include "server/tables/damage.h"
#include "server/tables/relations.h"
#include "server/transactions/caught_error.h"
#include "upkeep/partition_watch.h"
#include "workqueue/flows/fan_in.h"

namespace queen
{

namespace
{

/* delay of a deferred task; a dropping transaction also wakes us when it ends */
constexpr core::Micros busy_retry = USECS_PER_SEC;

/* a pulse whose next task is closer does not count as resting */
constexpr core::Micros pulse_rest = 10 * 1000;

/* reading so many costs several times as much as starting a process */
constexpr int64 many_partitions = 5000;

struct Loop
{
	WorkerKind kind;
	std::span<const Task> tasks;
	core::Schedule schedule;
	core::ScheduledTask scheduled[max_tasks];
	MemoryContext own;
	MemoryContext per_run;
	uint64 looks;
	uint64 rung;
	uint32 wait_event;
	uint32 troubled; /* a bit for each task whose last run failed or was deferred */
	bool has_rested;
	bool has_written; /* the last step */
	int64 work_time;  /* the processor time of the first round that the next keeper will not spend again */
};

constinit Loop loop = {};

enum class TaskOutcome
{
	done,
	deferred, /* a session may be dropping the extension, or is loading its tables; or the turn is over */
	gone,	  /* there is no extension */
	failed,
};

struct TaskResult
{
	core::Micros next; /* if done: when to run again */
	int sqlstate;	   /* if failed, as is message */
	char message[sizeof(TaskRecord::last_message)];
};

[[noreturn]] void
leave_loop()
{
	registry_set_state(WorkerState::leaving);
	proc_exit(0);
}

[[noreturn]] void
leave_without_extension(uint64 looks)
{
	registry_say_no_extension(looks);
	leave_loop();
}

core::Micros
until(core::Micros at, core::Micros now)
{
	return at == core::never ? core::never : Max(at - now, 0);
}

/* ---- a task ---- */

/* Call a task in the transaction that it needs. May raise. */
TaskOutcome
run_step(const Task *task, core::Micros *next)
{
	const core::Micros now = monotonic_now();

	Assert(!IsTransactionOrTransactionBlock());
	if (task->attends && !handover_enter_task())
	{
		*next = core::never;
		return TaskOutcome::done;
	}
	if (task->needs != TaskNeeds::nothing)
	{
		SetCurrentStatementStartTimestamp();
		StartTransactionCommand();
	}
	if (task->needs == TaskNeeds::tables)
	{
		const ExtensionLock locked = try_lock_extension();

		if (locked != ExtensionLock::locked || !loading_hold_off())
		{
			CommitTransactionCommand();
			return locked == ExtensionLock::missing ? TaskOutcome::gone : TaskOutcome::deferred;
		}
	}
	MemoryContextSwitchTo(loop.per_run);
	*next = task->run(now);
	loop.has_written = TransactionIdIsValid(GetTopTransactionIdIfAny());
	if (task->needs != TaskNeeds::nothing)
		CommitTransactionCommand();
	return TaskOutcome::done;
}

/* Log and record a task's error, and release everything that the task held. */
TaskOutcome
recover(TaskResult *result)
{
	constexpr Size size = sizeof(TaskResult::message);
	char *message = result->message;
	ErrorData *error;

	HOLD_INTERRUPTS();
	MemoryContextSwitchTo(loop.own);
	error = copy_caught_error();
	result->sqlstate = error->sqlerrcode;
	strlcpy(message, error->message != nullptr ? error->message : "", size);
	message[clipped_length(message, (int) strlen(message), (int) size - 2)] = '\0';

	const bool makes_way = loop_is_making_way(error);

	FreeErrorData(error);
	if (!makes_way)
		EmitErrorReport();
	AbortCurrentTransaction();
	LWLockReleaseAll();
	(void) ConditionVariableCancelSleep();
	pgstat_report_wait_end();
	MemoryContextSwitchTo(loop.own);
	FlushErrorState();
	RESUME_INTERRUPTS();
	return makes_way ? TaskOutcome::deferred : TaskOutcome::failed;
}

/* CONTEXT of what a task logs. */
void
add_context(void *arg)
{
	errcontext("queen %s: %s", worker_name(loop.kind), (const char *) arg);
}

/* Run a task, catching its errors. */
TaskOutcome
attempt(const Task *task, TaskResult *result)
{
	volatile TaskOutcome outcome = TaskOutcome::done;
	char activity[NAMEDATALEN * 2];

	(void) snprintf(activity, sizeof(activity), "queen %s: %s", worker_name(loop.kind), task->name);
	pgstat_report_activity(STATE_RUNNING, activity);
	registry_set_step(monotonic_now());
	PG_TRY();
	{
		ErrorContextCallback context = {error_context_stack, add_context, const_cast<char *>(task->name)};

		error_context_stack = &context;
		outcome = run_step(task, &result->next);
		error_context_stack = context.previous;
	}
	PG_CATCH();
	{
		outcome = recover(result);
	}
	PG_END_TRY();
	registry_set_step(0);
	handover_leave_task();
	MemoryContextSwitchTo(loop.own);
	MemoryContextReset(loop.per_run);
	pgstat_report_activity(STATE_IDLE, nullptr);
	return outcome;
}

void
run_task(uint32 number)
{
	const TimestampTz began = GetCurrentTimestamp();
	const core::Micros began_at = monotonic_now();
	const uint64 looks = registry_looks();
	const int64 used = loop.has_rested ? 0 : processor_time();
	TaskResult result = {};
	const TaskOutcome outcome = attempt(&loop.tasks[number], &result);
	const core::Micros now = monotonic_now();

	if (!loop.has_rested && (loop.has_written || loop.tasks[number].attends))
		loop.work_time += processor_time() - used;
	switch (outcome)
	{
		case TaskOutcome::done:
			core::schedule_ran(&loop.schedule, number, result.next, now);
			registry_task_ran((int) number, began, now - began_at, until(loop.scheduled[number].due, now));
			break;
		case TaskOutcome::deferred:
			core::schedule_deferred(&loop.schedule, number, now + busy_retry);
			registry_task_next((int) number, busy_retry);
			break;
		case TaskOutcome::gone:
			leave_without_extension(looks);
		case TaskOutcome::failed:
			core::schedule_failed(&loop.schedule, number, now);
			registry_task_failed((int) number, began, now - began_at, until(loop.scheduled[number].due, now),
								 result.sqlstate, result.message);
			break;
	}
	loop.troubled &= ~(1U << number);
	if (outcome != TaskOutcome::done && loop.kind != WorkerKind::launcher)
	{
		/* the database does not sleep on work that is undone, nor take the error out of the view */
		loop.troubled |= 1U << number;
		agenda_note_change(agenda_here());
		agenda_here()->used_at = Max(loop.scheduled[number].due, agenda_here()->used_at.load());
	}
	pgstat_report_stat(false);
	/* a new process would only meet the same page */
	if (outcome == TaskOutcome::failed && damage_note(result.sqlstate))
		return;
	if (outcome == TaskOutcome::failed && loop.tasks[number].ends)
	{
		ereport(LOG, (errmsg("queen %s is exiting after an error in task \"%s\"", worker_name(loop.kind),
							 loop.tasks[number].name),
					  errhint("The launcher starts a new one.")));
		proc_exit(1);
	}
	if (core::schedule_is_hopeless(loop.schedule))
	{
		ereport(LOG, (errmsg("queen %s is exiting after %u consecutive errors", worker_name(loop.kind),
							 loop.schedule.errors_in_row),
					  errhint("The launcher starts a new one.")));
		proc_exit(1);
	}
}

/* ---- between tasks ---- */

/* If asked to, check that the extension still exists. */
void
look_for_extension()
{
	const uint64 looks = registry_looks();
	const Task look = {"looking for the extension", TaskNeeds::tables, false, nullptr,
					   [](core::Micros) { return core::never; }};
	TaskResult result;

	if (looks != loop.looks && attempt(&look, &result) == TaskOutcome::gone)
		leave_without_extension(looks);
	/* if the check was deferred, the dropping transaction asks again when it ends */
	loop.looks = looks;
}

void
ring_tasks(bool all)
{
	const bool begins_to_attend = handover_stand_in();
	const core::Micros now = monotonic_now();

	for (uint32 i = 0; i < loop.tasks.size(); i++)
	{
		const Task &task = loop.tasks[i];

		if (all || (task.attends && begins_to_attend) ||
			(task.on_wake != nullptr && (!task.attends || agenda_attends()) && task.on_wake()))
			core::schedule_ring(&loop.schedule, i, now);
	}
}

/* Run the pulse's tasks that are due, out of turn. A lock wait may have reset the latch that was set for them. */
void
attend()
{
	const uint32 last = loop.schedule.last;

	for (uint32 i = 0; i < loop.tasks.size() && loop.tasks[i].attends && agenda_attends(); i++)
	{
		if (loop.tasks[i].on_wake())
			core::schedule_ring(&loop.schedule, i, monotonic_now());
		if (loop.scheduled[i].due <= monotonic_now())
			run_task(i);
	}
	loop.schedule.last = last;
}

/* What a keeper does for the pulse does not count, because any process can go on with that. */
bool
is_busy()
{
	const bool is_pulse = loop.kind == WorkerKind::pulse;
	const core::Micros until = monotonic_now() + (is_pulse ? pulse_rest : 0);

	for (uint32 i = 0; i < loop.tasks.size(); i++)
		if (loop.tasks[i].attends == is_pulse && loop.scheduled[i].due <= until)
			return true;
	return is_pulse && (MyLatch->is_set || (loop.troubled == 0 && handover_is_notifying()));
}

bool
is_troubled(bool in_pulse_task)
{
	for (uint32 i = 0; i < loop.tasks.size(); i++)
		if (loop.tasks[i].attends == in_pulse_task && (loop.troubled & (1U << i)) != 0)
			return true;
	return false;
}

/* The launcher waits for the end of the first round, and finds out about later ones by itself. */
void
report_pace()
{
	const bool busy = is_busy();

	if (loop.kind == WorkerKind::keeper && !busy)
		agenda_here()->is_large = partition_watch_state().partitions >= many_partitions;
	registry_set_busy(busy);
	if (busy || loop.has_rested)
		return;
	loop.has_rested = true;
	if (loop.kind == WorkerKind::keeper)
		agenda_here()->round_cost = processor_time() - loop.work_time;
	agenda_wake_launcher();
}

/* Has a backend asked for the keeper since the last call? */
bool
take_request()
{
	TimestampTz now = DT_NOBEGIN;

	return loop.kind == WorkerKind::keeper &&
		   agenda_here()->due[(int) loop.kind].compare_exchange_strong(now, DT_NOEND);
}

void
handle_messages()
{
	loop.rung = registry_rung();
	if (registry_must_leave())
		leave_loop();
	look_for_extension();
	ring_tasks(false);
	if (!registry_turn_is_over())
		return;
	/* however short the turn was, it gets something done */
	if (!is_troubled(true))
		attend();
	handover_end({is_busy(), is_troubled(loop.kind == WorkerKind::pulse), is_troubled(true)});
	leave_loop();
}

[[noreturn]] void
finish_and_exit()
{
	TaskResult result;

	ProcDiePending = false;
	/* No second signal would end a wait, and a prepared transaction keeps its locks through a shutdown. */
	SetConfigOption("lock_timeout", "1s", PGC_SUSET, PGC_S_OVERRIDE);
	for (Task task : loop.tasks)
	{
		task.run = task.run_at_exit;
		if (task.run != nullptr)
			(void) attempt(&task, &result);
	}
	proc_exit(1);
}

/* Sleep until a task is due or the latch is set, then handle signals and messages. */
void
sleep_until_due()
{
	/* a lock wait in a task may have reset the latch that a message set */
	const bool told = take_request() || registry_rung() != loop.rung || ConfigReloadPending;
	const core::Micros in = told ? 0 : until(core::schedule_sleep_until(loop.schedule), monotonic_now());
	const int flags = WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | (in == core::never ? 0 : WL_TIMEOUT);
	/* round up, because waking a fraction of a millisecond early would waste an iteration */
	const long timeout = in == core::never ? -1L : (long) Min((in + 999) / 1000, (core::Micros) INT_MAX);
	int events;

	/* a sleeping process holds no transaction, snapshot or LWLock */
	Assert(!IsTransactionOrTransactionBlock() && !ActiveSnapshotSet());
	Assert(InterruptHoldoffCount == 0);
	if (timeout != 0)
		pgstat_report_stat(true);
	events = WaitLatch(MyLatch, flags, timeout, loop.wait_event);
	if ((events & WL_LATCH_SET) != 0)
		ResetLatch(MyLatch);
	/* there is nothing to cancel, and a requested exit needs no log message */
	QueryCancelPending = false;
	if (ProcDiePending)
		finish_and_exit();
	CHECK_FOR_INTERRUPTS();
	if (ConfigReloadPending)
	{
		ConfigReloadPending = false;
		ProcessConfigFile(PGC_SIGHUP);
		ring_tasks(true);
		/* what this keeper has foreseen may depend on the old settings */
		if (loop.kind == WorkerKind::keeper)
			agenda_foresee(Chore::statistics);
	}
	if ((events & WL_LATCH_SET) != 0 || told)
		handle_messages();
}

} // namespace

void
loop_run(WorkerKind kind, std::span<const Task> tasks, uint64 looks)
{
	static constinit uint32 known_wait_event = 0;
	static const char *const wait_events[] = {"QueenKeeperMain", "QueenPulseMain", "QueenCompactorMain",
											  "QueenLauncherMain"};

	Assert(tasks.size() <= max_tasks);
	loop.kind = kind;
	loop.tasks = tasks;
	loop.own = AllocSetContextCreate(TopMemoryContext, "queen loop", ALLOCSET_DEFAULT_SIZES);
	loop.per_run = AllocSetContextCreate(loop.own, "queen task", ALLOCSET_DEFAULT_SIZES);
	loop.looks = looks;
	loop.wait_event = named_wait_event(wait_events[(int) kind], &known_wait_event);
	MemoryContextSwitchTo(loop.own);
	core::schedule_begin(&loop.schedule, {loop.scheduled, tasks.size()}, monotonic_now());
	for (size_t i = 0; i < tasks.size(); i++)
		registry_name_task((int) i, tasks[i].name);
	pgstat_report_activity(STATE_IDLE, nullptr);
	handle_messages();
	for (;;)
	{
		const uint32 task = core::schedule_next(loop.schedule, monotonic_now());

		if (task < tasks.size())
		{
			report_pace();
			run_task(task);
			if (!tasks[task].attends)
				attend();
			/* a lock wait may have reset the latch, and nobody sets it twice for the same news */
			if (agenda_attends() && !is_troubled(true) && fan_in_has_news())
				SetLatch(MyLatch);
		}
		report_pace();
		sleep_until_due();
	}
}

bool
loop_is_making_way(const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_QUERY_CANCELED && registry_turn_is_over();
}

void
loop_pin_settings()
{
	SetConfigOption("search_path", "pg_catalog, pg_temp", PGC_SUSET, PGC_S_OVERRIDE);
	for (const char *timeout : timeout_settings)
		SetConfigOption(timeout, "0", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("default_transaction_isolation", "read committed", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("default_transaction_read_only", "off", PGC_SUSET, PGC_S_OVERRIDE);
	/* whatever a user was allowed to schedule must be pushed */
	SetConfigOption("temp_file_limit", "-1", PGC_SUSET, PGC_S_OVERRIDE);
	/*
	 * Clean-up that is lost in a crash is repeated. A lost firing restores the timer and removes its message. A session
	 * that has acknowledged that message, or committed anything else since, has flushed the firing's commit with its
	 * own.
	 */
	SetConfigOption("synchronous_commit", "off", PGC_SUSET, PGC_S_OVERRIDE);
}

} // namespace queen
