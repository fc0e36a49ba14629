/*
 * process.cpp: the background process that runs the handlers of one role and tenant. See README.md.
 *
 * An error outside the function ends the process. Locks: those of round.cpp. Runs in handlers' processes.
 */
#include <csignal>

#include "handlers/assignments.h"
#include "handlers/watchdog.h"
#include "server/calls/uuids.h"
#include "server/processes/handler_slots.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* An application gets new sessions with each deployment. This bounds whatever else may go stale in ours. */
constexpr int64 process_lifetime = USECS_PER_MINUTE;

/* As the role has it, in milliseconds. Before version 17 there is none. */
constinit int transaction_timeout = 0;

/* An error is then not that of the handler which was served last. */
constinit bool is_between_handlers = false;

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
	/* each round checks that the role may have it */
	SetConfigOption("queen.tenant", uuid_text(&my_handler_slot->tenant), PGC_SUSET, PGC_S_OVERRIDE);
	/* it would end the process, whatever the handler's own limit, and cost the whole batch an attempt */
	if (const char *value = GetConfigOption("transaction_timeout", true, false))
	{
		transaction_timeout = pg_strtoint32(value);
		SetConfigOption("transaction_timeout", "0", PGC_USERSET, PGC_S_OVERRIDE);
	}
	watchdog_start();
	action.sa_sigaction = on_termination;
	action.sa_flags = SA_SIGINFO | SA_RESTART;
	(void) sigaction(SIGTERM, &action, nullptr);
}

int64
role_timeout()
{
	const int least = StatementTimeout == 0 || transaction_timeout == 0 ? Max(StatementTimeout, transaction_timeout)
																		: Min(StatementTimeout, transaction_timeout);

	return (int64) least * 1000;
}

/* The next process would not know that it must take singly. */
bool
owes_progress(const HandlerRun *run)
{
	return run->single_rounds > 0 && run->handled + run->failed == 0 && my_handler_slot->order == HandlerOrder::leave;
}

RoundEnd
run_rounds(Assignment *assignment)
{
	assignment->run.role_timeout = role_timeout();
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	debug_query_string = assignment->activity;
	pgstat_report_activity(STATE_RUNNING, assignment->activity);
	(void) SPI_connect_ext(SPI_OPT_NONATOMIC);

	const RoundEnd end = handler_rounds(&assignment->run);

	SPI_finish();
	CommitTransactionCommand();
	debug_query_string = nullptr;
	pgstat_report_stat(false);
	return end;
}

/* Ask for a successor that begins with this handler. */
void
hand_over(const HandlerRow *row)
{
	my_handler_slot->handler = 0;
	handler_request_post({row->id, my_handler_slot->role, row->tenant, handler_takes_long(row)});
}

void
attend_to_server()
{
	MemoryContextSwitchTo(TopMemoryContext);
	MemoryContextReset(PortalContext);
	/* with endless work, it would otherwise outlive the postmaster, and keep the next one from starting */
	(void) WaitLatch(nullptr, WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 0, PG_WAIT_EXTENSION);
	handler_reload_settings();
}

pg_noinline void
serve_handlers()
{
	const core::Micros retires_at = monotonic_now() + process_lifetime;
	Assignments all = {};

	/* SPI keeps what outlasts its commits there */
	PortalContext = AllocSetContextCreate(TopMemoryContext, "queen handler", ALLOCSET_DEFAULT_SIZES);
	assignments_read(&all);
	while (Assignment *assignment = assignments_next(&all))
	{
		HandlerRun *run = &assignment->run;
		RoundEnd end;

		is_between_handlers = false;
		do
		{
			end = run_rounds(assignment);
			attend_to_server();
		} while (end == RoundEnd::more && owes_progress(run));
		assignments_note_end(&all, assignment, end);
		is_between_handlers = true;
		if (end == RoundEnd::stale)
			hand_over(&run->row);
		/* a new session may also be the cure for trouble */
		if (end == RoundEnd::stale || end == RoundEnd::troubled || handler_must_leave() ||
			monotonic_now() >= retires_at)
			break;
	}
	all.flush.settle();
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
		serve_handlers();
	}
	PG_CATCH();
	{
		HOLD_INTERRUPTS();
		MemoryContextSwitchTo(TopMemoryContext);

		const ErrorData *error = CopyErrorData();

		EmitErrorReport();
		AbortOutOfAnyTransaction();
		FlushErrorState();
		if (error->sqlerrcode != ERRCODE_QUERY_CANCELED && !is_between_handlers)
			handler_note_trouble(error->message);
	}
	PG_END_TRY();
	proc_exit(0);
}
