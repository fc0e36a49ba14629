/*
 * bare_keys.h: finding a job of the type "name" that holds "key" by the dedup_key "name:key". All functions raise.
 *
 * Django and Rails put the name of a job's type before its key. Before 2.0 they stored the bare key, as old producers
 * still do during a deployment. Only its hash is kept, so the update cannot rewrite it.
 */
#ifndef QUEEN_JOBS_BARE_KEYS_H
#define QUEEN_JOBS_BARE_KEYS_H

#include "workqueue/put/key_holder.h"

namespace queen
{

/* Find the bare key's row, without a lock. type is that of a new job; a signal has none, so any prefix may be the name. */
bool bare_key_find(const QueueRow *queue, Name dedup_key, Name type, JobKey *found);

} // namespace queen

#endif
