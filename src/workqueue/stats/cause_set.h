/*
 * cause_set.h: the causes of a problem, which a dismissal compares. Nothing here raises or allocates.
 */
#ifndef QUEEN_WORKQUEUE_STATS_CAUSE_SET_H
#define QUEEN_WORKQUEUE_STATS_CAUSE_SET_H

#include "message/type_header.h"

namespace queen
{

/* A cause is an error's, with its job type, or whatever else identifies it, such as the id of a job. It is never 0. */
inline uint32
hash_of_cause(const void *bytes, Size size, Name type = {})
{
	const uint32 seed = type.size > 0 ? hash_bytes((const unsigned char *) type.data, type.size) : 0;

	return std::max((uint32) hash_bytes_extended((const unsigned char *) bytes, (int) size, seed), 1U);
}

/* All zero is empty. It keeps the largest hashes, so the order of their arrival does not matter. */
struct CauseSet
{
	uint32 kept[15]; /* falling; 0: free */
	uint32 overflow; /* the sum of the others */

	bool
	has(uint32 cause) const
	{
		return std::ranges::find(kept, cause) != std::end(kept);
	}

	void
	add(uint32 cause)
	{
		if (has(cause))
			return;
		for (uint32 &other : kept)
			if (other < cause)
				std::swap(other, cause);
		overflow += cause;
	}

	void
	add(const CauseSet &more)
	{
		for (const uint32 cause : more.kept)
			add(cause);
		overflow += more.overflow;
	}

	/* An overflow is included only in the very same one. */
	bool
	includes(const CauseSet &part) const
	{
		return (part.overflow == 0 || part.overflow == overflow) &&
			   std::ranges::all_of(part.kept, [&](uint32 cause) { return cause == 0 || has(cause); });
	}
};

} // namespace queen

#endif
