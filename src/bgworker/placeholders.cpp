/*
 * placeholders.cpp: keeping worker slots. See placeholders.h.
 *
 * The server has no way to reserve a slot but a process. Raises. No locks. Runs in the postmaster, the launcher and placeholders.
 */
#include "bgworker/placeholders.h"

#include <utility>

#include "bgworker/launcher.h"
#include "bgworker/process.h"
#include "server/processes/worker_budget.h"

namespace queen
{

namespace
{

constinit BackgroundWorkerHandle *placeholders[max_placeholders] = {};
constinit int placeholder_count = 0;

bool
register_for_good(BackgroundWorker *worker, BackgroundWorkerHandle **handle)
{
	const MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	const bool registered = RegisterDynamicBackgroundWorker(worker, handle);

	MemoryContextSwitchTo(caller);
	return registered;
}

void
stop_placeholder()
{
	BackgroundWorkerHandle *handle = placeholders[--placeholder_count];

	TerminateBackgroundWorker(handle);
	(void) WaitForBackgroundWorkerShutdown(handle);
	pfree(handle);
	/* that wait may have reset it */
	SetLatch(MyLatch);
}

/* The next launcher would not have their handles. */
void
terminate_placeholders(int, Datum)
{
	for (int i = 0; i < placeholder_count; i++)
		TerminateBackgroundWorker(placeholders[i]);
}

} // namespace

/* A worker that is to start after the recovery has its slot meanwhile. These exit at once. */
void
placeholders_init()
{
	BackgroundWorker worker = launcher_describe("placeholder");

	if (access(STANDBY_SIGNAL_FILE, F_OK) != 0)
		return;
	worker.bgw_flags = BGWORKER_SHMEM_ACCESS;
	worker.bgw_main_arg = BoolGetDatum(true);
	/* or the postmaster would forget them after a crash */
	worker.bgw_restart_time = 1;
	/* on a server with few slots, later libraries may need them for workers of their own */
	for (int i = 0; i < Min(max_placeholders, worker_budget() - 2); i++)
		RegisterBackgroundWorker(&worker);
}

bool
placeholders_keep(int wanted)
{
	static constinit bool has_callback = false;
	BackgroundWorker worker = launcher_describe("placeholder");
	pid_t pid;

	Assert(wanted <= max_placeholders);
	if (!std::exchange(has_callback, true))
		before_shmem_exit(terminate_placeholders, (Datum) 0);
	for (int i = placeholder_count; i-- > 0;)
		if (GetBackgroundWorkerPid(placeholders[i], &pid) == BGWH_STOPPED)
			pfree(std::exchange(placeholders[i], placeholders[--placeholder_count]));
	while (placeholder_count > Max(wanted, 0))
		stop_placeholder();
	worker.bgw_flags = BGWORKER_SHMEM_ACCESS;
	worker.bgw_notify_pid = MyProcPid;
	while (placeholder_count < wanted && register_for_good(&worker, &placeholders[placeholder_count]))
		placeholder_count++;
	return placeholder_count >= wanted;
}

bool
placeholders_register(BackgroundWorker *worker, BackgroundWorkerHandle **handle)
{
	for (; !register_for_good(worker, handle); stop_placeholder())
		if (placeholder_count == 0)
			return false;
	return true;
}

} // namespace queen

void
queen_placeholder_main(Datum is_of_standby)
{
	if (DatumGetBool(is_of_standby))
		return;
	pqsignal(SIGTERM, SignalHandlerForShutdownRequest);
	BackgroundWorkerUnblockSignals();
	for (; !ShutdownRequestPending; ResetLatch(MyLatch))
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH, -1, PG_WAIT_EXTENSION);
}
