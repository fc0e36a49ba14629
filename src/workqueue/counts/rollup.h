/*
 * rollup.h: a transaction's changes to the message counts of work queues. README.md has the protocol.
 *
 * Code that changes a row of queen.messages notes the change here. The sums are written when the transaction commits.
 */
#ifndef QUEEN_WORKQUEUE_COUNTS_ROLLUP_H
#define QUEEN_WORKQUEUE_COUNTS_ROLLUP_H

#include "server/function_ref.h"
#include "server/pg.h"
#include "server/transactions/xact.h"

namespace queen
{

extern const TransactionParticipant rollup_participant;

/* The columns of queen.messages, from 0, that counting needs. A message is in flight if it has a visible_at. */
inline constexpr int counted_col_log_id = 1;
inline constexpr int counted_col_order = 2;
inline constexpr int counted_col_visible_at = 5;
inline constexpr int counted_col_delivered_at = 6;
inline constexpr int counted_col_receipt = 7;
inline constexpr int counted_col_priority = 8;
inline constexpr int counted_col_shard = 9;
inline constexpr int counted_col_state = 11;

/* The counts of a shard, or a change to them. */
struct ShardCounts
{
	int64 log_id;
	int16 priority;
	int16 shard;
	int64 ready;
	int64 in_flight;
};

/* Note a change. install_id is own_install_id(). Raises for memory only. */
void rollup_note(Oid install_id, const ShardCounts &change);

/* Call after noting: writes the notes at once if this transaction has already flushed. Raises as a commit does. */
void rollup_settle();

/* Read the counts that this subtransaction has noted changes of, to meet damage now rather than at the commit. Raises. */
void rollup_probe();

/*
 * Call fn for this transaction's unwritten notes and for the stored counts. Together they describe the messages that
 * the snapshot sees. fn may add notes. Raises.
 */
void rollup_each(Oid install_id, Snapshot snapshot, FunctionRef<void(const ShardCounts *counts)> fn);

/* What a row of queen.messages contributes to the counts. */
ShardCounts counts_of_message(TupleTableSlot *slot);

/* Shards are locked in the order of this key. */
inline std::tuple<int64, int16, int16>
shard_key(const ShardCounts &counts)
{
	return {counts.log_id, counts.priority, counts.shard};
}

} // namespace queen

#endif
