/*
 * tail_lock.h: a light lock on a partition's cached tail, which is all that most appends need.
 *
 * A heavyweight lock is granted to the next waiter, and is useless until that process gets a CPU. This one goes to
 * whoever asks while it is free, like an LWLock, but its waits can be cancelled and time out.
 *
 * The deadlock detector does not see it. So a process holds one at most, and meanwhile must not run user code, start a
 * subtransaction, or wait for a lock that lasts to the end of a transaction.
 */
#ifndef QUEEN_LOG_SEGMENTS_TAIL_LOCK_H
#define QUEEN_LOG_SEGMENTS_TAIL_LOCK_H

#include "server/function_ref.h"
#include "server/memory/shared_memory.h"
#include "server/pg.h"

namespace queen
{

extern const SharedPart tail_lock_shared_part;

/* Returns false after queen.flush_timeout. Without preload there are no tails, and it succeeds at once. */
bool tail_lock(int64 partition_id);

/* Release the lock or stop waiting for it, if necessary. Every abort calls this. Never raises, allocates or waits. */
void tail_unlock();

/* For assertions: does this process hold this partition's lock (without preload, always), or that of any partition? */
bool holds_tail_lock(int64 partition_id);
bool holds_any_tail_lock();

/* Call visit for each lock in this database for which a process has waited unusually long. holder may be invalid. */
void tail_lock_each_blocking(FunctionRef<void(int64 partition_id, TransactionId holder)> visit);

} // namespace queen

#endif
