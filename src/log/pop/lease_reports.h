/*
 * lease_reports.h: what a worker reports on the lease of a partition. Raises, but never waits for the cursor.
 */
#ifndef QUEEN_LOG_POP_LEASE_REPORTS_H
#define QUEEN_LOG_POP_LEASE_REPORTS_H

#include "log/pop/leases.h"
#include "message/worker_deliveries.h"

namespace queen
{

struct LeaseReport
{
	const pg_uuid_t *lease;
	DeliveryEnd end;
	int64 offset; /* of the message that it is about; -1: all for complete, and otherwise the first */
	text *error;  /* may be null */
	int64 delay;
	DeliveryPhase phase;
};

/*
 * The messages before the offset are complete. Unless the lease is extended, those after it are given back. Call
 * lease_close after the last report.
 */
ReportAnswer lease_report(HeldLease *held, const LeaseReport *report, const Lessee *worker);

} // namespace queen

#endif
