/*
 * forwarder.cpp: the background worker that forwards a proxy's outbox, and ends moves that were abandoned.
 *
 * Raises. Locks: those of the functions that it calls. The SQL functions also run in backends.
 */
#include "hints.h"
#include "server/clock.h"
#include "shared_news.h"
#include "version_check.h"
#include "worker.h"

namespace queen::cluster
{

namespace
{

/* Moves and failovers change the marks of the nodes, so a cluster at rest is asked about them only rarely. */
bool
is_time_to_settle()
{
	constexpr int64 busy_interval = 2 * USECS_PER_SEC;
	constexpr int64 idle_interval = 30 * USECS_PER_SEC;
	static constinit int64 settled_at = 0;
	static constinit uint32 settled_version = 0;
	const uint32 version = news_nodes_version();
	const int64 now = monotonic_now();

	if (now < settled_at + (version == settled_version && news_has_all_marks() ? idle_interval : busy_interval))
		return false;
	settled_at = now;
	settled_version = version;
	return true;
}

/* The nodes ignore rows that are sent again because their deletion was lost. A round still sees the server's setting. */
void
commit_lazily()
{
	(void) set_config_option("synchronous_commit", "off", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
	worker_commit();
}

} // namespace

extern "C" PGDLLEXPORT void queen_cluster_forwarder_main(Datum arg);

void
queen_cluster_forwarder_main(Datum arg)
{
	constexpr long shortest_sleep_ms = 5;
	constexpr long longest_sleep_ms = 1000;
	long sleep_ms = shortest_sleep_ms;

	worker_start();
	for (;;)
	{
		const uint32 count = hints_count(outbox_channel);
		bool forwarded;

		if (is_time_to_settle())
		{
			(void) worker_query("SELECT queen_proxy.settle_abandoned_moves()");
			commit_lazily();
		}
		forwarded = worker_query("SELECT WHERE queen_cluster.forward_outbox() > 0") > 0;
		commit_lazily();
		/* a push wakes this worker before it commits, so the first sleeps after that are short */
		if (forwarded || hints_sleep(outbox_channel, count, sleep_ms))
			sleep_ms = shortest_sleep_ms;
		else
			sleep_ms = Min(sleep_ms * 2, longest_sleep_ms);
	}
}

/* queen_proxy.flush_wal() returns pg_lsn: flushes up to this transaction's last write, and returns that position */
SQL_FUNCTION(queen_cluster_flush_wal)
{
	check_version();
	if (XactLastRecEnd != InvalidXLogRecPtr)
		XLogFlush(XactLastRecEnd);
	PG_RETURN_UINT64(XactLastRecEnd);
}

/* queen_proxy.wake_forwarder() returns void */
SQL_FUNCTION(queen_cluster_wake_forwarder)
{
	check_version();
	hints_send(outbox_channel, 0);
	PG_RETURN_VOID();
}

} // namespace queen::cluster
