/*
 * replay_range.h: what a cursor knows of the replay that it is in. See replay.h.
 */
#ifndef QUEEN_LOG_SEGMENTS_REPLAY_RANGE_H
#define QUEEN_LOG_SEGMENTS_REPLAY_RANGE_H

#include "server/pg.h"

namespace queen
{

/* The replay's first claim will find its end. */
inline constexpr int64 replay_end_unknown = PG_INT64_MAX;

/* The replay is over once `committed` has reached `to`. */
struct ReplayRange
{
	int64 from = 0;
	int64 to = -1;
	int64 next_letter = 0; /* the group has no dead letter from before the replay between `committed` and this offset */
};

} // namespace queen

#endif
