/*
 * forwarder.cpp: the background worker that forwards a proxy's outbox, and ends moves that were abandoned.
 *
 * Raises. Locks: those of the functions that it calls. queen_cluster_wake_forwarder runs in backends.
 */
#include "hints.h"
#include "version_check.h"
#include "worker.h"

namespace queen::cluster
{

extern "C" PGDLLEXPORT void queen_cluster_forwarder_main(Datum arg);

void
queen_cluster_forwarder_main(Datum arg)
{
	constexpr long shortest_sleep_ms = 5;
	constexpr long longest_sleep_ms = 1000;
	constexpr int settle_interval_ms = 2000;
	long sleep_ms = shortest_sleep_ms;
	TimestampTz settled_at = 0;

	worker_start();
	for (;;)
	{
		const uint32 count = hints_count(outbox_channel);
		bool forwarded;

		if (TimestampDifferenceExceeds(settled_at, GetCurrentTimestamp(), settle_interval_ms))
		{
			(void) worker_query("SELECT queen_proxy.settle_abandoned_moves()");
			worker_commit();
			settled_at = GetCurrentTimestamp();
		}
		forwarded = worker_query("SELECT WHERE queen_cluster.forward_outbox() > 0") > 0;
		worker_commit();
		/* a push wakes this worker before it commits, so the first sleeps after that are short */
		if (forwarded || hints_sleep(outbox_channel, count, sleep_ms) >= 0)
			sleep_ms = shortest_sleep_ms;
		else
			sleep_ms = Min(sleep_ms * 2, longest_sleep_ms);
	}
}

QUEEN_FUNCTION(queen_cluster_wake_forwarder)

/* queen_proxy.wake_forwarder() returns void */
Datum
queen_cluster_wake_forwarder(PG_FUNCTION_ARGS)
{
	check_version();
	hints_send(outbox_channel, 0);
	PG_RETURN_VOID();
}

} // namespace queen::cluster
