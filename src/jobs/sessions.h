/*
 * sessions.h: the sessions that hold jobs, as pg_stat_activity knows them. All functions raise, and wait for nobody.
 */
#ifndef QUEEN_JOBS_SESSIONS_H
#define QUEEN_JOBS_SESSIONS_H

#include "jobs/reader.h"
#include "server/memory/containers.h"

namespace queen
{

struct Session
{
	int pid;
	TransactionId xid;
	TimestampTz began;
	const char *application_name; /* null if it has none, or the caller may not read pg_stat_activity */
};

/* This database's sessions, read when they are first needed. */
struct Sessions
{
	MemoryContext context;
	bool is_read;
	LocalArray<Session> all;
};

/*
 * The session that runs a job, or whose open transaction has locked it. Null if there is none, as on a standby or after
 * it has ended.
 */
const Session *session_holding(Sessions *sessions, const Job *job);

/* No other open transaction that has written began before this time. DT_NOEND if there is none. */
TimestampTz sessions_oldest_write();

} // namespace queen

#endif
