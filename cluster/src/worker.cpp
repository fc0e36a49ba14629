/*
 * worker.cpp: start and transactions of a proxy's background workers. See worker.h.
 *
 * Raises. Locks: those of the queries. worker_register runs in the postmaster, the rest in workers.
 */
#include "worker.h"

#include "version_check.h"

namespace queen::cluster
{

void
worker_register(const char *type, const char *function, const char *database, int place)
{
	BackgroundWorker worker = {};

	worker.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION;
	worker.bgw_start_time = BgWorkerStart_RecoveryFinished;
	worker.bgw_restart_time = 5;
	worker.bgw_main_arg = Int32GetDatum(place);
	snprintf(worker.bgw_name, sizeof(worker.bgw_name), "%s %s", type, database);
	strlcpy(worker.bgw_type, type, sizeof(worker.bgw_type));
	strlcpy(worker.bgw_library_name, "queen_cluster", sizeof(worker.bgw_library_name));
	strlcpy(worker.bgw_function_name, function, sizeof(worker.bgw_function_name));
	strlcpy(worker.bgw_extra, database, sizeof(worker.bgw_extra));
	RegisterBackgroundWorker(&worker);
}

void
worker_start()
{
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	BackgroundWorkerInitializeConnection(MyBgworkerEntry->bgw_extra, nullptr, 0);
	SetConfigOption("search_path", "pg_catalog, pg_temp", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("default_transaction_isolation", "read committed", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("default_transaction_read_only", "off", PGC_SUSET, PGC_S_OVERRIDE);
	for (const char *name : timeout_settings)
		SetConfigOption(name, "0", PGC_SUSET, PGC_S_OVERRIDE);
}

uint64
worker_query(const char *query)
{
	if (ConfigReloadPending)
	{
		ConfigReloadPending = false;
		ProcessConfigFile(PGC_SIGHUP);
	}
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	(void) SPI_connect();
	PushActiveSnapshot(GetTransactionSnapshot());
	pgstat_report_activity(STATE_RUNNING, query);
	(void) SPI_execute(
		"SELECT set_config('role', pg_get_userbyid(extowner), true) FROM pg_extension WHERE extname = 'queen_cluster'",
		false, 0);
	if (SPI_processed == 0 || log_other_version())
		return 0;
	(void) SPI_execute(query, false, 0);
	return SPI_processed;
}

void
worker_commit()
{
	SPI_finish();
	PopActiveSnapshot();
	CommitTransactionCommand();
	(void) pgstat_report_stat(false);
	pgstat_report_activity(STATE_IDLE, nullptr);
}

} // namespace queen::cluster
