/*
 * evict.h: keeps workers out of a database that has to be empty.
 */
#ifndef QUEEN_BGWORKER_EVICT_H
#define QUEEN_BGWORKER_EVICT_H

#include "server/pg.h"

namespace queen
{

/*
 * Keep workers from starting in a database until this transaction ends, and wait up to ten seconds for the running ones
 * to exit. Raises when cancelled.
 */
void evict_workers(Oid database);

/* For the launcher: try to lock a database against eviction. On success, call end_launching promptly. */
bool may_launch(Oid database);
void end_launching(Oid database);

} // namespace queen

#endif
