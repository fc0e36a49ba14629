/*
 * one_shot_worker.cpp: a background worker for one transaction. See one_shot_worker.h.
 *
 * Raises. No locks. Runs in backends and in that worker.
 */
#include "server/processes/one_shot_worker.h"

namespace queen
{

bool
one_shot_run(const char *type, const char *name, const char *function, const void *request, Size size, Oid database)
{
	BackgroundWorkerHandle *handle;
	BackgroundWorker worker = {};

	Assert(size <= one_shot_request_size);
	strlcpy(worker.bgw_name, name, sizeof(worker.bgw_name));
	strlcpy(worker.bgw_type, type, sizeof(worker.bgw_type));
	strlcpy(worker.bgw_library_name, "queen", sizeof(worker.bgw_library_name));
	strlcpy(worker.bgw_function_name, function, sizeof(worker.bgw_function_name));
	worker.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION;
	worker.bgw_start_time = BgWorkerStart_RecoveryFinished;
	worker.bgw_restart_time = BGW_NEVER_RESTART;
	worker.bgw_main_arg = ObjectIdGetDatum(database);
	worker.bgw_notify_pid = MyProcPid;
	memcpy(worker.bgw_extra, request, size);
	if (!RegisterDynamicBackgroundWorker(&worker, &handle))
		return false;
	(void) WaitForBackgroundWorkerShutdown(handle);
	return true;
}

const void *
one_shot_begin()
{
	/* override the settings of the database and the role, like the workers of src/bgworker */
	const auto pin = [](const char *name, const char *value) {
		SetConfigOption(name, value, PGC_SUSET, PGC_S_OVERRIDE);
	};

	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	BackgroundWorkerInitializeConnectionByOid(DatumGetObjectId(MyBgworkerEntry->bgw_main_arg), InvalidOid, 0);
	pin("search_path", "pg_catalog, pg_temp");
	pin("default_transaction_isolation", "read committed");
	pin("default_transaction_read_only", "off");
	/* the requester's later commit flushes this one too */
	pin("synchronous_commit", "off");
	/* the requester may have locked the table, and is waiting for this process to exit */
	pin("lock_timeout", "1s");
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	return MyBgworkerEntry->bgw_extra;
}

void
one_shot_end()
{
	PopActiveSnapshot();
	CommitTransactionCommand();
	proc_exit(0);
}

} // namespace queen
