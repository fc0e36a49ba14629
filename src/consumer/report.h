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
	int count;
	bool has_news; /* an answer is not the one that the worker expects */
};

inline constexpr uint64 all_heartbeats = ~UINT64CONST(0);

/* For reports that name all that a worker holds. A set of them has a bit for each hash of a lease. */
struct Holding
{
	uint64 due;			  /* other heartbeats are answered without a look, unless they carry something */
	bool has_waited_long; /* a delivery that waits to run alone may start beside others */

	/* results */
	int held;	 /* deliveries that it keeps */
	int running; /* of those */
	int waiting; /* to run alone */
	bool starts_alone;
	bool must_answer; /* the worker waits for an answer */
	uint64 locked;
	int64 interval; /* the least that an extended lease needs */
};

/*
 * Apply the reports in a json argument, which may be null, and write their answers. Waits for no row, and raises for no
 * single report. holding may be null.
 */
Reported reports_apply(FunctionCallInfo fcinfo, int argno, const Lessee *worker, bool is_working, JsonWriter *out,
					   Holding *holding);

} // namespace queen

#endif
