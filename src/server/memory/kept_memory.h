/*
 * kept_memory.h: keeping malloc from returning memory that the next call will need. message/README.md says why and how.
 */
#ifndef QUEEN_SERVER_MEMORY_KEPT_MEMORY_H
#define QUEEN_SERVER_MEMORY_KEPT_MEMORY_H

#include "server/pg.h"

namespace queen
{

/* Let the backend keep this much memory between calls, up to 16 MB. Never raises. */
inline void
keep_memory_for([[maybe_unused]] Size size)
{
#ifdef __GLIBC__
	constexpr Size most = Size{8} << 20;
	static constinit Size largest = Size{128} << 10; /* glibc's initial threshold */

	if (Min(size, most) <= largest)
		return;
	largest = 2 * Min(size, most / 2);
	if (void *block = palloc_extended(largest, MCXT_ALLOC_NO_OOM); block != nullptr)
		pfree(block);
#endif
}

} // namespace queen

#endif
