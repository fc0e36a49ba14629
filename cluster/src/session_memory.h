/*
 * session_memory.h: what a session of a proxy remembers about the nodes. sql/30_map.sql explains the topics.
 */
#ifndef QUEEN_CLUSTER_SESSION_MEMORY_H
#define QUEEN_CLUSTER_SESSION_MEMORY_H

#include "server/pg.h"

namespace queen::cluster
{

enum class Topic
{
	owner,
	epoch,
	away_until,
	map_read_at,
	next_node,
	introduced,
	least_epoch,
	silent_until,
	has_version,
	skipped_in,
	logged_at,
	streak,
	taken_at,
	refusal,
	count,
};

/* These never raise. */
int64 recall(Topic topic, int index, int64 otherwise);
void remember(Topic topic, int index, int64 value);

/* The clock of the topics, as queen_proxy.milliseconds shows it. */
int64 milliseconds_now();

} // namespace queen::cluster

#endif
