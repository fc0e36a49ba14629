/*
 * priorities.h: the priorities of work queues, as they are stored and shown.
 */
#ifndef QUEEN_QUEUE_PRIORITIES_H
#define QUEEN_QUEUE_PRIORITIES_H

#include "server/pg.h"

namespace queen
{

inline constexpr int16 priority_low = 1;
inline constexpr int16 priority_medium = 2;
inline constexpr int16 priority_high = 3;
inline constexpr int priority_count = 3;

inline const char *
priority_text(int16 priority)
{
	return priority == priority_high ? "high" : priority == priority_medium ? "medium" : "low";
}

} // namespace queen

#endif
