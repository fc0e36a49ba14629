/*
 * flush.h: writing the push buffer, in PRE_COMMIT.
 */
#ifndef QUEEN_LOG_PUSH_FLUSH_H
#define QUEEN_LOG_PUSH_FLUSH_H

#include "server/calls/errors.h"
#include "server/transactions/xact.h"

namespace queen
{

/* Transaction callbacks, registered by module.cpp. */
extern const TransactionParticipant push_participant;

/* Write the buffer now: new names, then keys, then segments. Raises. */
void flush_pushes();

/* Does the buffer hold pushes to this log that are still to be written? If they have spilled, it may. */
bool has_unwritten_pushes(const pg_uuid_t *tenant, Name queue);

/* Wait until no other transaction tests this log, and keep others waiting until ours ends. Raises. */
void lock_log_for_test(const pg_uuid_t *tenant, Name queue);

/* Write what has been pushed to one log, under that lock. A rollback to a savepoint puts it back into the buffer. Raises. */
void flush_pushes_for_test(const pg_uuid_t *tenant, Name queue);

} // namespace queen

#endif
