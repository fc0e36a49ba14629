/*
 * repair_requests.h: queues whose counts were found to be wrong, and wait for the keeper to repair them.
 *
 * In shared memory of a fixed size. Without preload nothing is reported.
 */
#ifndef QUEEN_WORKQUEUE_COUNTS_REPAIR_REQUESTS_H
#define QUEEN_WORKQUEUE_COUNTS_REPAIR_REQUESTS_H

#include "server/pg.h"

namespace queen
{

/* Called once by _PG_init. */
void repair_requests_init();

/* What has failed on the counts. */
enum class DriftFinder : uint8
{
	commit,		/* QN003 */
	collection, /* QN004 */
};

/* Report a log's counts as wrong, and wake the keeper. Never raises. */
void repair_request_add(Oid install_id, int64 log_id, DriftFinder finder);

/* Does this database have a report? Never raises. */
bool repair_request_pending();

/*
 * The keeper's task: repair the counts of one reported queue. Commit after it. Skips queues that are being repaired,
 * dropped or purged, and returns false if there is no other. Raises; that queue is then retried after the others.
 */
bool repair_request_step();

/* Drop the reports of a database that no longer has a keeper. Never raises. */
void repair_requests_forget(Oid database);

} // namespace queen

#endif
