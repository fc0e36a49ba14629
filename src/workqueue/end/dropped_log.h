/*
 * dropped_log.h: deleting the jobs of a dropped or purged log. All functions raise, and wait for no row.
 */
#ifndef QUEEN_WORKQUEUE_END_DROPPED_LOG_H
#define QUEEN_WORKQUEUE_END_DROPPED_LOG_H

#include "core/types.h"
#include "server/tables/step_budget.h"

namespace queen
{

struct DetachedLog
{
	int64 log_id;
	const pg_uuid_t *tenant; /* null if version 1.0 has dropped it */
	TimestampTz dropped_at;
};

/* Delete its messages, as far as the budget allows. Returns true if none are left. */
bool messages_delete_log(const DetachedLog &log, StepBudget *budget);

/* For the purge itself: of the log's first 10,000 jobs, delete those that list results, and call cancel for each. */
void messages_delete_with_results(const pg_uuid_t *tenant, int64 log_id,
								  void (*cancel)(const pg_uuid_t *tenant, const core::Uuid &id, Datum headers));

} // namespace queen

#endif
