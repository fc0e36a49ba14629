/*
 * report.h: a worker's reports on its deliveries, of both kinds of queue. docs/reference/writing-a-worker.md has their fields.
 */
#ifndef QUEEN_CONSUMER_REPORT_H
#define QUEEN_CONSUMER_REPORT_H

#include "core/lease_token.h"
#include "message/worker_deliveries.h"
#include "server/memory/containers.h"

namespace queen
{

/* What a take in the same transaction cannot learn from shared memory. */
struct Reported
{
	LocalArray<int64> queues;			 /* in which deliveries have ended, sorted */
	LocalArray<core::LeaseToken> leases; /* of partitions, that have ended */
	bool has_news;						 /* an answer is not the one that the worker expects */
};

/*
 * Apply the reports in a json argument, which may be null, and write their answers. Waits for no row, and raises for no
 * single report.
 */
Reported reports_apply(FunctionCallInfo fcinfo, int argno, const Lessee *worker, bool is_working, JsonWriter *out);

} // namespace queen

#endif
