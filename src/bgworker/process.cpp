/*
 * process.cpp: starting a worker. See process.h.
 *
 * An error before the loop starts ends the process. Locks: the registry's. Runs in workers.
 */
#include "bgworker/process.h"

#include "bgworker/handover.h"
#include "server/tables/relations.h"

namespace queen
{

namespace
{

[[noreturn]] void
leave()
{
	registry_set_state(WorkerState::leaving);
	proc_exit(0);
}

bool
has_extension()
{
	bool has;

	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	has = OidIsValid(get_extension_oid("queen", true));
	agenda_here()->schema = get_namespace_oid("queen", true);
	CommitTransactionCommand();
	return has;
}

} // namespace

void
worker_main(WorkerKind kind, std::span<const Task> tasks)
{
	Launch launch;
	uint64 looks;

	memcpy(&launch, MyBgworkerEntry->bgw_extra, sizeof(launch));
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	/* the launch was abandoned, or the registry that recorded it no longer exists */
	if (!registry_exists() || !registry_claim(&launch))
		proc_exit(0);
	if (registry_must_leave())
		leave();
	BackgroundWorkerUnblockSignals();
	BackgroundWorkerInitializeConnectionByOid(launch.database, InvalidOid, 0);
	if (registry_must_leave())
		leave();
	pgstat_report_appname(MyBgworkerEntry->bgw_type);
	loop_pin_settings();
	looks = registry_looks();
	if (!has_extension())
	{
		registry_say_no_extension(looks);
		leave();
	}
	registry_set_state(WorkerState::running);
	handover_begin(kind);
	loop_run(kind, tasks, looks);
}

} // namespace queen
