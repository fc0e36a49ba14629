/*
 * lease_arrays.h: rows of type queen.message_batch: one for each lease, with its messages in arrays.
 *
 * Raises. No locks. Runs in backends.
 */
#ifndef QUEEN_LOG_POP_LEASE_ARRAYS_H
#define QUEEN_LOG_POP_LEASE_ARRAYS_H

#include "log/segments/messages.h"
#include "message/worker_deliveries.h"

namespace queen
{

/* An array under construction. Elements that are never added are null. */
struct ColumnArray
{
	StringInfoData bytes; /* room for the array's header, then the elements */
	uint8 *present;		  /* the null bitmap */
	int count;			  /* of elements that are not null; the rest is allocated with the first */
};

/* The messages of the current lease. */
struct LeaseRow
{
	int count;
	int64 first_offset;
	TimestampTz first_enqueued_at;
	TimestampTz last_enqueued_at;
	ColumnArray ids;
	ColumnArray messages;
	ColumnArray payloads;
	ColumnArray headers;
	core::Frame *huge; /* the row's only message, not yet in the arrays */
};

struct LeaseArrays
{
	FunctionCallInfo fcinfo;
	WorkerDeliveries *worker; /* gets the rows in place of fcinfo */
	int max_messages;		  /* of a row */
	MemoryContext per_row;
	MemoryContext per_value;
	LeaseRow row;
};

void lease_arrays_open(LeaseArrays *arrays, FunctionCallInfo fcinfo, int max_messages);
void lease_arrays_open(LeaseArrays *arrays, WorkerDeliveries *worker, int max_messages);

/*
 * Add a message to the current row. Returns false if the lease must end before it, because its offset does not follow
 * the previous one or the row is full. The first message of a row is always accepted.
 */
bool lease_arrays_add(LeaseArrays *arrays, int64 offset, TimestampTz enqueued_at, const core::Frame *frame);

/* Return the current row. This raises if its only message is too large to print, so count the delivery first. */
void lease_arrays_put(LeaseArrays *arrays, const MessageOrigin *origin);

void lease_arrays_close(LeaseArrays *arrays);

} // namespace queen

#endif
