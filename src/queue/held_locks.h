/*
 * held_locks.h: does this process hold one of the locks of server/locks.h? For assertions; never raises or waits.
 */
#ifndef QUEEN_QUEUE_HELD_LOCKS_H
#define QUEEN_QUEUE_HELD_LOCKS_H

#include "server/locks.h"

namespace queen
{

/* In exactly this mode. A template, so that only the call that the server's header declares is compiled. */
template <typename Tag>
bool
holds_lock(const Tag &tag, LOCKMODE mode)
{
	if constexpr (requires { LockHeldByMe(&tag, mode); })
		return LockHeldByMe(&tag, mode);
	else
		return LockHeldByMe(&tag, mode, false);
}

} // namespace queen

#endif
