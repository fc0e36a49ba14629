/*
 * batch.h: the messages that a handler has taken, and the verdicts on them, for both kinds of queue. All functions raise.
 */
#ifndef QUEEN_HANDLERS_BATCH_H
#define QUEEN_HANDLERS_BATCH_H

#include "handlers/target.h"
#include "message/worker_deliveries.h"

namespace queen
{

struct BatchItem
{
	Datum row;		 /* a queen.delivery or a queen.message */
	Datum message;	 /* its JSON; 0 if it has bytes */
	pg_uuid_t lease; /* or receipt */
	pg_uuid_t id;
	int64 offset;
	int32 attempt;
	bool ends_lease; /* no later item has this lease */
	bool is_needed;	 /* by another job, which gets its result; set by batch_lock */
	bool has_steps;	 /* likewise */
};

using BatchItems = std::span<const BatchItem>;

struct Batch
{
	bool is_of_log;
	Lessee lessee;
	LocalArray<BatchItem> items; /* those of a lease follow each other */
	bool has_more;				 /* even if there are no items */
	bool has_last_attempt;
	bool is_shared;		   /* by calls of one event each; set before the take */
	const GroupRow *group; /* if it is known to be current; saves a search for each lease */
};

/* The items are allocated in the current memory context, and outlast the transaction. */
void batch_take(Batch *batch, const HandlerRow *row, const QueueRow *queue, int32 max_messages);

/* An event of a shared take counts as delivered only with its call, since many are given back unseen. */
void batch_count_delivery(const Batch *batch, const HandlerTarget *target, BatchItems items);

/* Lock the items' rows, waiting if necessary, and return those that are still held. Ends jobs that were cancelled. */
BatchItems batch_lock(const Batch *batch, BatchItems items);

/*
 * Complete locked items, unless the handler has given a verdict of its own. A call may get only a part of a lease; this
 * returns false if its own queen.ack() has completed more than that.
 */
bool batch_complete(const Batch *batch, BatchItems items, Datum result);

/* Lock the items, and report on those that are still held. */
void batch_report(const Batch *batch, BatchItems items, DeliveryEnd end, const char *error, int64 delay);

} // namespace queen

#endif
