/*
 * in_flight_scan.cpp: scans of the IN_FLIGHT rows of queen.messages. See in_flight_scan.h.
 *
 * Raises. Locks: the indexes, like the table. Runs in backends and workers.
 */
#include "workqueue/counts/in_flight_scan.h"

#include "workqueue/counts/rollup.h"

namespace queen
{

void
in_flight_scan_open(IndexScan *scan, Relation messages, uint32 kinds, Snapshot snapshot)
{
	/* in the order of the bits */
	static constexpr IndexPredicate predicates[] = {
		{.tests = {{counted_col_receipt + 1, IS_NOT_NULL}}},
		{.tests = {{counted_col_receipt + 1, IS_NULL}, {counted_col_delivered_at + 1, IS_NOT_NULL}}},
		{.tests = {{counted_col_delivered_at + 1, IS_NULL}, {counted_col_visible_at + 1, IS_NOT_NULL}}},
	};
	/* a writer takes this lock anyway, and it then needs no second one */
	const LOCKMODE mode = table_is_open_to_write(messages) ? RowExclusiveLock : AccessShareLock;
	Relation indexes[lengthof(predicates)];
	size_t count = 0;

	Assert(kinds != 0 && kinds <= in_flight_all);
	for (size_t i = 0; i < lengthof(predicates); i++)
		if ((kinds & 1 << i) != 0)
			indexes[count++] = open_partial_index(
				messages, {counted_col_log_id + 1, counted_col_priority + 1, counted_col_visible_at + 1}, predicates[i],
				mode);
	index_scan_open_merged(scan, messages, {indexes, count}, mode, snapshot);
}

} // namespace queen
