/*
 * few_cursors.cpp: choosing a bounded number of a queue's cursors. See few_cursors.h.
 *
 * Raises. Locks: AccessShareLock on the groups and partitions; those of published.cpp. Runs in backends, also on a
 * standby.
 */
#include "monitor/few_cursors.h"

#include "log/catalog/groups.h"
#include "log/catalog/partition_walk.h"
#include "monitor/published.h"

namespace queen
{

bool
few_cursors_list(const QueueRow *queue, Snapshot snapshot, LocalArray<CursorKey> *keys)
{
	constexpr int most = 1000;
	int group_count;
	const GroupRow *groups = group_list(queue->queue_id, snapshot, &group_count);
	QueueState state;
	TimestampTz collected_at;
	PartitionWalk walk;

	/* the collection spares a large queue the walk */
	if (published_queue(queue, &state, &collected_at) && state.partitions * group_count > most)
		return false;
	partition_walk_open(&walk, queue->log_id, 0, snapshot);
	while (const PartitionRow *partition =
			   group_count > 0 && keys->count <= most ? partition_walk_next(&walk) : nullptr)
		for (const GroupRow &group : std::span(groups, (Size) group_count))
			keys->append({partition->partition_id, group.group_id});
	partition_walk_close(&walk);
	if (keys->count <= most)
		return true;
	keys->count = 0;
	return false;
}

LocalArray<CursorKey>
few_cursors_blocked(const QueueRow *queue)
{
	const Collection state = published_collection(own_install_id(), queue->queue_id);
	LocalArray<CursorKey> keys = {};

	for (Size rank = 0; rank < lengthof(Blocks{}.largest); rank++)
		for (const GroupState &group : state.groups)
			if (group.blocks.largest[rank].partition_id != 0)
				keys.append({group.blocks.largest[rank].partition_id, group.group_id});
	return keys;
}

} // namespace queen
