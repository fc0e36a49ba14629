/*
 * leases.cpp: finding the messages that consumers have. See leases.h.
 *
 * Raises. Locks: AccessShareLock on queen.messages. Runs in backends.
 */
#include "workqueue/rows/leases.h"

#include "workqueue/counts/in_flight_scan.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

namespace
{

/* A rejected message is hidden, too, but has no receipt. */
void
read_rows(LeaseSearch *search, IndexScan *scan)
{
	while (index_scan_next(scan))
	{
		MessageRow row;

		message_row_read(scan->slot, &row);
		if (!row.nulls[message_col_receipt])
			lease_found(search, scan->slot, row.order, row.key_hash, row.visible_at);
		/* no lease ends this late, and there may be millions of jobs that were put off */
		else if (row.visible_at > search->now + max_visibility)
			return;
	}
}

} // namespace

void
read_work_leases(LeaseSearch *search)
{
	Relation table = open_table(Table::messages, AccessShareLock);
	const bool by_key = search->key != ledger::no_key;
	IndexScan scan;

	if (by_key)
		message_key_scan_open(&scan, table, search->snapshot);
	else
		in_flight_scan_open(&scan, table, in_flight_leased, search->snapshot);
	for (int64 value = by_key ? search->key : priority_low; value <= (by_key ? search->key : priority_high); value++)
	{
		index_scan_start(&scan, {search->log_id, value, {key_from, search->from}});
		read_rows(search, &scan);
	}
	index_scan_close(&scan);
	table_close(table, NoLock);
}

} // namespace queen
