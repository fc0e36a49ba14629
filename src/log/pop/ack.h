/*
 * ack.h: completing, extending, releasing and failing leases. All functions raise.
 */
#ifndef QUEEN_LOG_POP_ACK_H
#define QUEEN_LOG_POP_ACK_H

#include "core/lease_token.h"
#include "log/pop/leases.h"
#include "server/memory/containers.h"

namespace queen
{

struct Acknowledged
{
	int64 messages;
	LocalArray<core::LeaseToken> undrained; /* the leases that more messages may follow */
};

/* Complete the leases in an array argument. */
Acknowledged ack_leases(FunctionCallInfo fcinfo, int argno, const char *what);

/* Each of the following writes a lease that is held. For a second write, the lease must be found again. */

/* Complete the messages up to an offset; returns how many. goes_on: the caller will also complete those that were deleted since. */
int64 lease_acknowledge(HeldLease *held, int64 up_to, bool goes_on = false);

/* Returns false if the lease has expired and lost its permit under max_in_flight. queue is zero if it was dropped. */
bool lease_move_end(HeldLease *held, const QueueRow *queue, TimestampTz until);

/* Undo the delivery. The partition waits for the delay, for a reason that may be null. */
void lease_release(HeldLease *held, int64 delay = 0, text *reason = nullptr);

struct NackArguments
{
	bool first; /* no offset given */
	int64 offset;
	bool own_delay;
	int64 delay;
	text *error; /* may be null */
	bool dead;
};

enum class NackOutcome
{
	retry,
	dead,
	gone, /* erased, or deleted by retention */
};

/* A message has failed: the lease ends. */
NackOutcome lease_fail(HeldLease *held, const pg_uuid_t *lease, const NackArguments *args);

} // namespace queen

#endif
