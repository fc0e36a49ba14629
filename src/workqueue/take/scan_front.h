/*
 * scan_front.h: keeps scans that run at the same time from stepping over each other's rows. See README.md.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_SCAN_FRONT_H
#define QUEEN_WORKQUEUE_TAKE_SCAN_FRONT_H

#include "workqueue/rows/scan_marks.h"
#include "workqueue/take/key_rotation.h"

namespace queen
{

/* The state of one scan. The caller sets the first five fields. */
struct ScanFront
{
	const MarkedScan *marked;
	const IndexScan *rows;
	int64 queue_id;
	bool may_claim;				 /* it delivers whatever it can lock: no limit may refuse a message */
	const KeyRotation *rotation; /* whose turn it is, in the scan of a single key */

	int64 visited;
	int64 wanted;	 /* at the last row */
	bool contended;	 /* it has met another scan */
	int64 claimed;	 /* index entries in its last claim … */
	int64 claim_end; /* … which are below this key */
};

/*
 * Call for each row before taking it. left is the least key that the scan has left so far, and wanted the number of
 * messages that it still wants. Returns the row's key, or a higher one from which the scan must start again. Raises.
 */
int64 scan_front_visit(ScanFront *front, int64 key, int64 left, int64 wanted);

/* Give back what the scan has claimed but left. Never raises. */
void scan_front_end(const ScanFront *front, int64 left);

} // namespace queen

#endif
