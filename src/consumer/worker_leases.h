/*
 * worker_leases.h: finding the leases of workers, and ending those that nobody works on. All functions raise.
 */
#ifndef QUEEN_CONSUMER_WORKER_LEASES_H
#define QUEEN_CONSUMER_WORKER_LEASES_H

#include "core/task_schedule.h"
#include "message/delivery_tag.h"
#include "server/memory/containers.h"
#include "server/pg.h"

namespace queen
{

struct WorkerLease
{
	DeliveryTag tag;
	pg_uuid_t lease;
	int64 log_id; /* this and the next two are 0 in a log queue */
	pg_uuid_t job_id;
	TimestampTz since;
	int64 group_id; /* this and the next one are 0 in a work queue */
	int64 partition_id;
};

/* The leases of all workers that have not expired. Those of logs cost a scan of all cursors. */
LocalArray<WorkerLease> worker_leases_read(bool of_logs);

/* Make a lease end by that time. Returns false if its row is locked. */
bool worker_lease_cut(const WorkerLease *lease, const pg_uuid_t *tenant, TimestampTz until);

/* The keeper's task: cut the leases of workers that are gone, and take back those that were never started. */
core::Micros worker_leases_sweep(core::Micros now);

/*
 * worker_deaths.cpp: deciding whether a worker that has vanished is gone, or only cut off. README.md has the rules.
 */

/* Mark in the roster those that are gone, for a sweep. Returns when to call it again, unless the roster has news before. */
TimestampTz worker_deaths_judge();

} // namespace queen

#endif
