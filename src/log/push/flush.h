/*
 * flush.h: writing the push buffer, in PRE_COMMIT.
 */
#ifndef QUEEN_LOG_PUSH_FLUSH_H
#define QUEEN_LOG_PUSH_FLUSH_H

#include "server/transactions/xact.h"

namespace queen
{

/* Transaction callbacks, registered by module.cpp. */
extern const TransactionParticipant push_participant;

/* Write the buffer now: new names, then keys, then segments. Raises. */
void flush_pushes();

} // namespace queen

#endif
