/*
 * space_truncation.h: cutting the empty end off a heap, a piece at a time.
 */
#ifndef QUEEN_UPKEEP_SPACE_TRUNCATION_H
#define QUEEN_UPKEEP_SPACE_TRUNCATION_H

#include "server/pg.h"

namespace queen
{

enum class ShrinkStep : uint8
{
	no_lock,
	more,
	done,
};

struct Truncation
{
	Oid heap;
	BlockNumber read_ahead_at; /* the heap's size when its last piece was read without a lock */
};

/* Locks the heap exclusively if it is free, so the caller commits at once. Raises. */
ShrinkStep truncation_step(Truncation *truncation);

} // namespace queen

#endif
