/*
 * pace.h: how far consumer groups are from a place in the partitions of captures. All functions raise.
 */
#ifndef QUEEN_CAPTURE_PACE_H
#define QUEEN_CAPTURE_PACE_H

#include "capture/capture.h"
#include "log/catalog/groups.h"

namespace queen
{

/* The id of each partition, followed by an offset in it. */
using LogPlace = LocalArray<int64>;

/* Where those partitions end now. */
LogPlace place_at_end(const QueueRow *queue);

struct Backlog
{
	int64 events;	   /* that the groups have yet to complete up to the place */
	const char *group; /* the slowest; null without any events */
};

Backlog place_backlog(const QueueRow *queue, std::span<const GroupRow> groups, const LogPlace &place);

/* Move a group to the place, except where a consumer is at work: its events might take effect after later ones. */
void place_skip_to(const QueueRow *queue, const GroupRow &group, const LogPlace &place);

/* Wait until all groups have completed what a capture has sent, but at most until a time of monotonic_now(). */
void capture_await_groups(const Capture &capture, int64 deadline);

} // namespace queen

#endif
