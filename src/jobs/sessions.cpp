/*
 * sessions.cpp: the sessions that hold jobs. See sessions.h.
 *
 * Raises. No locks. Runs in backends, also on a standby.
 */
#include "jobs/sessions.h"

#include "workqueue/rows/receipts.h"

namespace queen
{

namespace
{

/* Call visit for each session of this database. The server keeps its copy of them for a transaction, which is too long. */
template <typename Visit>
void
each_session(Visit visit)
{
	pgstat_clear_backend_activity_snapshot();
	for (int i = pgstat_fetch_stat_numbackends(); i > 0; i--)
	{
		const LocalPgBackendStatus *entry = pgstat_get_local_beentry_by_index(i);

		if (entry->backendStatus.st_databaseid == MyDatabaseId)
			visit(&entry->backendStatus, entry->backend_xid);
	}
	pgstat_clear_backend_activity_snapshot();
}

void
read_sessions(Sessions *sessions)
{
	const Oid view = get_relname_relid("pg_stat_activity", get_namespace_oid("pg_catalog", false));
	const bool shows_names = pg_class_aclcheck(view, GetUserId(), ACL_SELECT) == ACLCHECK_OK;
	MemoryContext caller = MemoryContextSwitchTo(sessions->context);

	each_session([&](const PgBackendStatus *status, TransactionId xid) {
		sessions->all.append({status->st_procpid, xid, status->st_proc_start_timestamp,
							  shows_names && status->st_appname[0] != '\0' ? pstrdup(status->st_appname) : nullptr});
	});
	sessions->is_read = true;
	MemoryContextSwitchTo(caller);
}

/* The top-level transaction of another session that has locked or changed the row, if it is still open. */
TransactionId
locker_of(TupleTableSlot *slot)
{
	const auto [xmax, infomask] = row_holder(slot);
	MultiXactMember one = {xmax};
	MultiXactMember *members = &one;
	int count = TransactionIdIsNormal(xmax) ? 1 : 0;

	if ((infomask & HEAP_XMAX_INVALID) != 0)
		return InvalidTransactionId;
	if ((infomask & HEAP_XMAX_IS_MULTI) != 0)
		count = GetMultiXactIdMembers(xmax, &members, false, HEAP_XMAX_IS_LOCKED_ONLY(infomask));
	for (int i = 0; i < count; i++)
		if (!TransactionIdIsCurrentTransactionId(members[i].xid) && TransactionIdIsInProgress(members[i].xid))
			return SubTransGetTopmostTransaction(members[i].xid);
	return InvalidTransactionId;
}

} // namespace

const Session *
session_holding(Sessions *sessions, const Job *job)
{
	const bool running = job->state == JobState::running;
	const Session *found = nullptr;

	if ((!running && !job->held) || RecoveryInProgress())
		return nullptr;
	if (!sessions->is_read)
		read_sessions(sessions);

	const TransactionId locker = !running || job->uncommitted ? locker_of(job->slot) : InvalidTransactionId;

	/* a receipt has only a part of the pid, so prefer a session that is known to have the row */
	for (const Session &session : sessions->all)
		if (TransactionIdIsValid(locker) && session.xid == locker)
			return &session;
	for (const Session &session : sessions->all)
		if (running && session.began <= job->started_at && receipt_is_of(&job->receipt, session.pid))
			found = &session;
	return found;
}

TimestampTz
sessions_oldest_write()
{
	TimestampTz oldest = DT_NOEND;

	if (RecoveryInProgress())
		return DT_NOBEGIN;
	each_session([&](const PgBackendStatus *status, TransactionId xid) {
		/* the start of a transaction is unknown without track_activities */
		const TimestampTz began =
			status->st_xact_start_timestamp != 0 ? status->st_xact_start_timestamp : status->st_proc_start_timestamp;

		if (TransactionIdIsValid(xid) && status->st_procpid != MyProcPid)
			oldest = Min(oldest, began);
	});
	return oldest;
}

} // namespace queen
