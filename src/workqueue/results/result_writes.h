/*
 * result_writes.h: changing results and their groups. docs/reference/results.md has the fields of a write.
 *
 * All functions raise, and wait for the rows that they change.
 */
#ifndef QUEEN_WORKQUEUE_RESULTS_RESULT_WRITES_H
#define QUEEN_WORKQUEUE_RESULTS_RESULT_WRITES_H

#include "workqueue/results/result_rows.h"
#include "workqueue/steps/news.h"

namespace queen
{

/* Apply a JSON array of writes, with the current role's rights. job is the one whose report has them, or is zero. */
void results_write(const char *writes, const JobRef &job);

/* Apply the news of job_results_end. */
void results_end(const JobNews &news);

/* Cancel the results in the headers of a job that a purge or drop deletes. If one is locked, the pulse does it later. */
void results_purge(const pg_uuid_t *tenant, const core::Uuid &id, Datum headers);

} // namespace queen

#endif
