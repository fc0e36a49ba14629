/*
 * rate_rows.h: queen.recent_deliveries, the deliveries that count towards a rate. All functions raise.
 */
#ifndef QUEEN_LIMITS_RATE_ROWS_H
#define QUEEN_LIMITS_RATE_ROWS_H

#include "limits/shared_ledger.h"
#include "server/memory/containers.h"
#include "server/transactions/xact.h"

namespace queen
{

using Deliveries = LocalArray<ledger::StoredDelivery>;

/* The commit of rows frees their unstored entries in the ledger. */
extern const TransactionParticipant rate_rows_participant;

/* The first of more serials than a call has deliveries. */
int64 rate_rows_draw_serials();

/* Store this call's deliveries, which count for so many microseconds. */
void rate_rows_insert(const ledger::ScopeId &scope, const Deliveries &deliveries, int64 interval);

/*
 * The committed and own deliveries of a key, or with no_key all, that were made after a time. They are sorted by serial.
 * Returns false if there are more than most.
 */
bool rate_rows_read(const ledger::ScopeId &scope, int64 key, TimestampTz after, Deliveries *deliveries,
					int64 most = PG_INT32_MAX);

/*
 * Store the deliveries of other transactions, running or rolled back, to free their memory. A background worker does
 * that, since this transaction may roll back, too. Returns false if it could not.
 */
bool rate_rows_store_unstored(const ledger::ScopeId &scope);

/* For the keeper, which does that if no worker can be started. The first function never raises. */
bool rate_rows_store_is_wanted();
void rate_rows_store_wanted();

/* A consumer group has got a new id, under which its deliveries must go on counting. */
void rate_rows_inherit(int64 queue_id, int64 from_group, int64 to_group);

/* Store the deliveries that rolled back, and delete expired rows as sweep_step does. */
bool rate_rows_expire_step(BlockNumber *next);

} // namespace queen

#endif
