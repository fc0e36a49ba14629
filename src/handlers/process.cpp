/*
 * process.cpp: the background process that runs one handler, as its role. See README.md.
 *
 * An error outside the function ends the process. Locks: those of round.cpp. Runs in handlers' processes.
 */
#include <csignal>

#include "consumer/list_wait.h"
#include "handlers/round.h"
#include "handlers/watchdog.h"
#include "server/calls/uuids.h"
#include "server/processes/handler_slots.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* An idle process stays for so long, unless its slot is needed. */
constexpr int64 linger_time = 5 * USECS_PER_SEC;

/* A message that comes within this time has flushed the last call's commit with its own. */
constexpr int64 flush_delay = USECS_PER_SEC / 50;

struct Process
{
	HandlerRun run;
	QueueSet *set;
	const char *activity;
	int64 vain_waits; /* in a row, after which nothing could be taken */
};

/* A shutdown must use no attempt. Any other termination does, or a function that causes it would run forever. */
void
on_termination(int, siginfo_t *info, void *)
{
	const int saved_errno = errno;

	if (!proc_exit_inprogress && (info->si_pid == PostmasterPid || my_handler_slot->is_resting))
	{
		my_handler_slot->order = HandlerOrder::break_off;
		watchdog_alert();
	}
	else if (!proc_exit_inprogress)
	{
		ProcDiePending = true;
		InterruptPending = true;
	}
	SetLatch(MyLatch);
	errno = saved_errno;
}

void
connect_as_role()
{
	struct sigaction action = {};

	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	BackgroundWorkerInitializeConnectionByOid(my_handler_slot->database, my_handler_slot->role, 0);
	/* as in the role's own sessions, where they may audit or restrict it */
	StartTransactionCommand();
	process_session_preload_libraries();
	SetConfigOption("role", "none", PGC_USERSET, PGC_S_OVERRIDE);
	CommitTransactionCommand();
	SetConfigOption("application_name", MyBgworkerEntry->bgw_type, PGC_USERSET, PGC_S_OVERRIDE);
	SetConfigOption("default_transaction_isolation", "read committed", PGC_USERSET, PGC_S_OVERRIDE);
	watchdog_start();
	action.sa_sigaction = on_termination;
	action.sa_flags = SA_SIGINFO | SA_RESTART;
	(void) sigaction(SIGTERM, &action, nullptr);
}

bool
find_handler(Process *process)
{
	const HandlerRow *row = &process->run.row;

	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	for (const HandlerRow &other : handlers_read())
	{
		if (other.id != my_handler_slot->handler)
			continue;
		MemoryContextSwitchTo(TopMemoryContext);
		if (!handler_find(&other.tenant, name_from_cstring(other.queue), name_from_cstring(other.group),
						  &process->run.row))
			break;
		process->set = queue_set_create();
		queue_set_add(process->set, &row->tenant, name_from_cstring(row->queue),
					  name_from_cstring(row->is_of_log() ? row->group : "default"),
					  row->is_of_log() ? WantedKind::log : WantedKind::work);
		process->activity = psprintf("queen handler: %s for queue \"%s\"", handler_function_text(row), row->queue);
		/* each round checks that the role may have it */
		SetConfigOption("queen.tenant", uuid_text(&row->tenant), PGC_SUSET, PGC_S_OVERRIDE);
	}
	PopActiveSnapshot();
	CommitTransactionCommand();
	return process->set != nullptr;
}

bool
must_leave()
{
	return my_handler_slot->order != HandlerOrder::none || !setting_handlers;
}

/* The next process would not know that it must take singly. */
bool
owes_progress(const HandlerRun *run)
{
	return run->single_rounds > 0 && run->handled + run->failed == 0 && my_handler_slot->order == HandlerOrder::leave;
}

RoundEnd
run_rounds(Process *process)
{
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	debug_query_string = process->activity;
	pgstat_report_activity(STATE_RUNNING, process->activity);
	if (SPI_connect_ext(SPI_OPT_NONATOMIC) != SPI_OK_CONNECT)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not connect to SPI")));

	const RoundEnd end = handler_rounds(&process->run);

	SPI_finish();
	CommitTransactionCommand();
	pgstat_report_stat(false);
	return end;
}

/* These two return false if no message has come. */
bool
rest(const Process *process, int64 timeout)
{
	ListWait wait = {process->set, "a handler", timeout};

	wait.is_called_off = must_leave;
	list_wait_pace(&wait, process->vain_waits);
	StartTransactionCommand();
	MemoryContextSwitchTo(PortalContext);

	const bool is_ready = list_wait(&wait).count > 0;

	CommitTransactionCommand();
	process->run.flush.settle();
	return is_ready;
}

bool
wait_for_messages(Process *process)
{
	pgstat_report_activity(STATE_IDLE, nullptr);
	my_handler_slot->is_resting = true;

	const bool is_ready = (process->vain_waits == 0 && rest(process, flush_delay)) || rest(process, linger_time);

	my_handler_slot->is_resting = false;
	process->vain_waits++;
	return is_ready;
}

pg_noinline void
serve_handler()
{
	Process process = {{.commits = true}};

	/* SPI keeps what outlasts its commits there */
	PortalContext = AllocSetContextCreate(TopMemoryContext, "queen handler", ALLOCSET_DEFAULT_SIZES);
	if (!find_handler(&process))
		return;
	/* however short its turn is, it gets one round */
	for (bool is_first = true; is_first || !must_leave() || owes_progress(&process.run); is_first = false)
	{
		const RoundEnd end = run_rounds(&process);

		if (is_first)
			handler_note_trouble(nullptr);
		if (end != RoundEnd::idle)
			process.vain_waits = 0;
		if (end == RoundEnd::barred || (end != RoundEnd::more && !wait_for_messages(&process)))
			break;
		MemoryContextSwitchTo(TopMemoryContext);
		MemoryContextReset(PortalContext);
		/* with endless work, it would otherwise outlive the postmaster, and keep the next one from starting */
		(void) WaitLatch(nullptr, WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 0, PG_WAIT_EXTENSION);
		if (ConfigReloadPending)
		{
			ConfigReloadPending = false;
			ProcessConfigFile(PGC_SIGHUP);
		}
	}
	process.run.flush.settle();
}

} // namespace

} // namespace queen

extern "C" PGDLLEXPORT void queen_handler_main(Datum arg);

void
queen_handler_main(Datum)
{
	using namespace queen;
	uint64 key;

	memcpy(&key, MyBgworkerEntry->bgw_extra, sizeof(key));
	if (!handler_slot_claim(key) || my_handler_slot->order == HandlerOrder::break_off || !setting_handlers)
		proc_exit(0);
	connect_as_role();
	PG_TRY();
	{
		serve_handler();
	}
	PG_CATCH();
	{
		HOLD_INTERRUPTS();
		MemoryContextSwitchTo(TopMemoryContext);

		const ErrorData *error = CopyErrorData();

		EmitErrorReport();
		AbortOutOfAnyTransaction();
		FlushErrorState();
		if (error->sqlerrcode != ERRCODE_QUERY_CANCELED)
			handler_note_trouble(error->message);
	}
	PG_END_TRY();
	proc_exit(0);
}
