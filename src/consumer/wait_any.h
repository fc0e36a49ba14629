/*
 * wait_any.h: what the checks for a proxy share with queen.wait_any().
 */
#ifndef QUEEN_CONSUMER_WAIT_ANY_H
#define QUEEN_CONSUMER_WAIT_ANY_H

#include "server/pg.h"

namespace queen
{

/*
 * Returns a call of queen.wait_any() with the first two arguments of this one, so that the caller's grants for that
 * apply. Asks for the next hints of its queues. Raises.
 */
FunctionCallInfo wait_any_for_proxy(FunctionCallInfo fcinfo);

} // namespace queen

#endif
