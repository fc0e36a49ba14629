/*
 * failed_deliveries.h: deliveries whose transaction rolled back: how many, and when the next may be. A rollback leaves
 * no trace in the cursor, so shared memory counts it until the next claim has written it there and committed.
 *
 * The cache has a fixed size, needs preloading, and is empty after a crash. A failure that gets no entry is not
 * counted, which allows one delivery too many; pg_stat_queen_aborted shows how often. README.md has the rules of
 * eviction.
 */
#ifndef QUEEN_MESSAGE_FAILED_DELIVERIES_H
#define QUEEN_MESSAGE_FAILED_DELIVERIES_H

#include "server/function_ref.h"
#include "server/memory/containers.h"
#include "server/memory/shared_cache.h"
#include "server/pg.h"
#include "server/transactions/xact.h"

namespace queen
{

extern const TransactionParticipant failed_delivery_participant;

/* What is known of the message that a cursor delivers next, or of a work queue's message. */
struct FailedHead
{
	int64 head;
	int64 delivered_to;		/* messages after head, up to here, were delivered once more than the cursor says */
	TimestampTz not_before; /* the next delivery of head */
	TimestampTz failed_at;
	int32 aborted;	 /* deliveries of head */
	uint16 reserved; /* deliveries in open transactions, which prevent eviction */
};

/* Called once by _PG_init. */
void failed_delivery_init();

/*
 * Count the failed deliveries of a cursor's head. own: this transaction wrote the cursor, so the failures that it added
 * to the row then are left out.
 */
int32 failed_delivery_count(const CacheKey *cursor, int64 head, bool own, FailedHead *found);

/*
 * Is that count still right, and is no other session about to change it? Only once the row is locked is the answer final.
 * If it is no, leave the message and look again after failed_delivery_settling.
 */
bool failed_delivery_is_settled(const CacheKey *cursor, int64 head, bool own, int32 count);

inline constexpr int64 failed_delivery_settling = 10'000; /* microseconds */

/* The head whose failures are counted for a cursor, or -1. */
int64 failed_delivery_head(const CacheKey *cursor);

/* Call fn for each cursor of this installation with a head whose delivery has rolled back. No lock is held meanwhile. */
void failed_delivery_each(Oid install_id, FunctionRef<void(int64 partition_id, int64 group_id, int64 head)> fn);

/*
 * Did this transaction's last claim of the cursor bury a message because of failures counted here? Then it must deliver
 * no more: another failure would roll the burial back, and so on forever.
 */
bool failed_delivery_buried(Oid install_id, int64 partition_id, int64 group_id);

/*
 * Note that this transaction wrote the result of failed_delivery_count into the cursor, and delivered from head to
 * delivered_to (nothing, if that is below head). delay is the time from a rollback to the next delivery.
 */
void failed_delivery_note(Oid install_id, int64 partition_id, int64 group_id, int64 head, int64 delivered_to,
						  int32 written, int64 delay);

/*
 * The counterparts of _count, _is_settled, _note and _buried for a work queue's message, which has no batch. If it has failures,
 * *not_before is the end of the retry delay. delivered is false for a burial, which stops only its own log.
 */
int32 failed_delivery_message(Oid install_id, int64 log_id, int64 order, bool own, TimestampTz *not_before);
bool failed_delivery_message_is_settled(Oid install_id, int64 log_id, int64 order, bool own, int32 count);
void failed_delivery_message_note(Oid install_id, int64 log_id, int64 order, bool delivered, int32 written,
								  int64 delay);
bool failed_delivery_message_buried(Oid install_id, int64 log_id);

struct FailedMessage
{
	int64 log_id;
	int64 order;
};

/* All messages of work queues with failures that are counted here. */
LocalArray<FailedMessage> failed_delivery_messages(Oid install_id);

/* The error about to be raised is queen's fault: do not count the rollback against any message. */
void failed_delivery_excuse();

/* No consumer sees the deliveries of the current subtransaction before they commit, so no rollback counts against them. */
void failed_delivery_excuse_subtransaction();

/* End the delay after a cursor's last failure, whether or not this transaction commits. */
void failed_delivery_end_delay(Oid install_id, int64 partition_id, int64 group_id);

/* Forget a cursor's failures after a seek. */
void failed_delivery_forget(Oid install_id, int64 partition_id, int64 group_id);

} // namespace queen

#endif
