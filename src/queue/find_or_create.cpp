/*
 * find_or_create.cpp: waiting for another transaction's row under the same unique key. See find_or_create.h.
 *
 * Raises. Waits for a transaction, bounded. A waiter waits for one transaction id, so a hundred first pushes to a new
 * name wait side by side for the first of them, not in a chain. Runs in backends.
 */
#include "queue/find_or_create.h"

#include "server/transactions/timed_wait.h"

namespace queen
{

Creation
look_for_creation(Relation table, Relation index, IndexKey parent, Name name, bool wait, const char *what)
{
	IndexScan scan;
	bool found;

	index_scan_open_dirty(&scan, table, index);
	while ((found = index_scan_first(&scan, {parent, name})) && TransactionIdIsValid(scan.dirty.xmin) && wait)
		if (!within_flush_timeout([&] { wait_for_row_owner(&scan); }))
			ereport(ERROR, (errcode(errcode_flush_timeout),
							errmsg("%s \"%s\" is being created by a transaction that is still running", what,
								   name_to_cstring(name)),
							errdetail("Waited %d ms for it (queen.flush_timeout).", setting_flush_timeout),
							errhint("Retry the transaction.")));
	index_scan_close(&scan);
	if (!found)
		return Creation::absent;
	return TransactionIdIsValid(scan.dirty.xmin) ? Creation::running : Creation::committed;
}

} // namespace queen
