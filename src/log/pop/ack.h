/*
 * ack.h: completing leases, for queen.ack_all and the argument "ack" of queen.pop.
 */
#ifndef QUEEN_LOG_POP_ACK_H
#define QUEEN_LOG_POP_ACK_H

#include "core/lease_token.h"
#include "server/memory/containers.h"

namespace queen
{

/* Complete the leases in an array argument, and append their tokens to *completed. Returns the messages. Raises. */
int64 ack_leases(FunctionCallInfo fcinfo, int argno, const char *what, LocalArray<core::LeaseToken> *completed);

} // namespace queen

#endif
