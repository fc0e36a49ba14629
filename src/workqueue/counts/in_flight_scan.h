/*
 * in_flight_scan.h: scans of the IN_FLIGHT rows of queen.messages, by log_id, priority and visible_at.
 *
 * Each kind of row has an index of its own, so that looking for one kind passes no others. Raises.
 */
#ifndef QUEEN_WORKQUEUE_COUNTS_IN_FLIGHT_SCAN_H
#define QUEEN_WORKQUEUE_COUNTS_IN_FLIGHT_SCAN_H

#include "server/tables/index_scan.h"

namespace queen
{

/* A set of kinds. */
enum InFlightKinds : uint32
{
	in_flight_leased = 1,	 /* it has a receipt, which may have lapsed */
	in_flight_retrying = 2,	 /* its last delivery was rejected */
	in_flight_postponed = 4, /* it was put off, and has no last delivery */
	in_flight_all = 7,
};

/* Like index_scan_open. */
void in_flight_scan_open(IndexScan *scan, Relation messages, uint32 kinds, Snapshot snapshot);

} // namespace queen

#endif
