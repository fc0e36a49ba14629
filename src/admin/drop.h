/*
 * drop.h: dropping a queue.
 */
#ifndef QUEEN_ADMIN_DROP_H
#define QUEEN_ADMIN_DROP_H

#include "server/calls/errors.h"

namespace queen
{

/*
 * Drop a queue without its timers, rules and handlers, after waiting for its writers. Its messages stay readable until
 * the commit. Returns false if it is missing. Raises.
 */
bool queue_drop(const pg_uuid_t *tenant, Name name);

} // namespace queen

#endif
