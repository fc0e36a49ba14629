/*
 * history_expiry.h: deleting the history of jobs. All functions raise; none waits.
 */
#ifndef QUEEN_UPKEEP_HISTORY_EXPIRY_H
#define QUEEN_UPKEEP_HISTORY_EXPIRY_H

#include "core/types.h"
#include "server/tables/table_access.h"

namespace queen
{

/* Where a pass over one of the two tables continues. Zero it to begin. */
struct HistoryPosition
{
	int64 queue_id;
	bool begun; /* with this queue */
	int state;	/* an index of finished_states */
	TimestampTz finished_at;
	core::Uuid job; /* of attempts */
};

/* Delete finished jobs that were older than their queue's keep_finished at a time. Returns false at the end. */
bool finished_expire_step(HistoryPosition *at, TimestampTz now);

/* Delete the attempts of jobs that are gone, and of queues that keep no history. Returns false at the end. */
bool attempts_expire_step(HistoryPosition *at);

/* Does the snapshot of a scan from attempts_open see the job of its current row in any table? */
bool attempt_has_job(const IndexScan *attempts);

} // namespace queen

#endif
