/*
 * leases.h: reading the leases of a queue or group from its table. All functions raise.
 */
#ifndef QUEEN_LIMITS_LEASES_H
#define QUEEN_LIMITS_LEASES_H

#include "limits/shared_ledger.h"
#include "server/memory/containers.h"

namespace queen
{

using Leases = LocalArray<ledger::StoredLease>;

/* One pass over a table. */
struct LeaseSearch
{
	int64 log_id;
	int64 group_id;
	int64 key;		  /* no_key: all */
	TimestampTz from; /* leases that end before this need not be visited */
	Snapshot snapshot;
	TimestampTz now;
	Leases found;
};

/* Call lease_found for each row that the snapshot sees, and that a consumer has or had until its lease ended. */
using ReadLeases = void (*)(LeaseSearch *search);

/* The slot has the row that the snapshot has just returned. */
void lease_found(LeaseSearch *search, TupleTableSlot *slot, int64 id, int64 key, TimestampTz until);

/*
 * The leases that exist whichever running transactions commit, sorted by id. Those that this transaction has ended are
 * among them if asked for.
 */
Leases leases_read(ReadLeases read, int64 log_id, int64 group_id, const ledger::Question &question, bool own_ended);

} // namespace queen

#endif
