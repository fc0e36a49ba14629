/*
 * rate_rows.h: queen.recent_deliveries, which carries rate limits over a restart or failover. All functions raise.
 */
#ifndef QUEEN_LIMITS_RATE_ROWS_H
#define QUEEN_LIMITS_RATE_ROWS_H

#include "limits/shared_ledger.h"
#include "server/containers.h"

namespace queen
{

using Deliveries = LocalArray<ledger::StoredDelivery>;

/* Store deliveries that count for this many microseconds. A work queue has group 0. */
void rate_rows_insert(int64 queue_id, int64 group_id, const Deliveries &deliveries, int64 interval);

Deliveries rate_rows_read(int64 queue_id, int64 group_id);

/* Delete expired rows, as sweep_step does. */
bool rate_rows_expire_step(BlockNumber *next);

} // namespace queen

#endif
