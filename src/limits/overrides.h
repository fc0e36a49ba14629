/*
 * overrides.h: queen.key_limits, the limits that single keys of a work queue have in the place of the queue's.
 *
 * All functions raise, unless they say otherwise.
 */
#ifndef QUEEN_LIMITS_OVERRIDES_H
#define QUEEN_LIMITS_OVERRIDES_H

#include "limits/shared_ledger.h"
#include "queue/queues.h"

namespace queen
{

/* Columns of queen.key_limits, from 0. */
enum KeyLimitColumn : int
{
	key_limit_col_queue_id,
	key_limit_col_key_hash,
	key_limit_col_changed_at,
	key_limit_col_rate_interval,
	key_limit_col_max_in_flight,
	key_limit_col_rate_limit,
	key_limit_col_key,
	key_limit_cols,
};

/* What the queue's row says of its overrides, so that a queue without any never reads the table. */
ledger::Overrides overrides_of(const QueueRow *queue);

ledger::Override override_from_slot(TupleTableSlot *slot);

/* These read with the latest snapshot: a key's override, the first one from a key on, and the next key that is held. */
ledger::Override override_find(int64 queue_id, int64 key);
ledger::NextOverride override_from(int64 queue_id, int64 key);
int64 next_held_key(int64 queue_id, int64 after);

/* Replace a key's override; no_override removes it. The caller has locked the queue's row. */
void override_store(QueueRow *queue, int64 key, Name name, const ledger::Override &own);

/* Remove a key's override, waiting for the queue's row. Returns false if there is none. */
bool override_remove(const pg_uuid_t *tenant, Name queue, int64 key);

/* For a queue whose row this transaction has deleted. */
void overrides_delete_all(const QueueRow *queue);

/* SQL writes the table. */
void overrides_note_all();

/* Has this transaction changed any? Never raises. */
bool overrides_are_changed();

/* Report the transaction's changes to the ledger, before waiters are woken. Never raises. */
void overrides_ended(bool committed);

} // namespace queen

#endif
