/*
 * tail_loader.cpp: filling the tail cache ahead of pushes. See tail_loader.h.
 *
 * It does what an append without a cached tail does (../push/README.md), except for inserting a segment.
 *
 * Raises. Locks: log_segments as for an append, and partitions, both without waiting; their tails, briefly. Runs in the
 * keeper.
 */
#include "log/segments/tail_loader.h"

#include "log/segments/segment_rows.h"
#include "log/segments/starts.h"
#include "queue/queues.h"
#include "server/tables/rewrites.h"
#include "server/transactions/locks.h"

namespace queen
{
namespace
{

/* Lock few partitions at once, since pushes to them wait, and the server's lock table is small. */
constexpr int max_owned = 64;

struct Owned
{
	const PartitionRow *row;
	Tail tail;
};

/* Become the owner of a partition whose tail is not cached. */
bool
try_to_own(Oid install_id, int64 partition_id)
{
	bool owned = false;
	Tail tail;

	if (!lock_try(lock_tag(LockClass::append, partition_id), ExclusiveLock))
		return false;
	if (tail_lock(partition_id))
	{
		owned = !tail_find(install_id, partition_id, &tail);
		tail_unlock();
	}
	if (!owned)
		partition_unlock(partition_id);
	return owned;
}

void
search_tails(const LogPositions *positions, std::span<Owned> partitions)
{
	Snapshot snapshot = register_latest_snapshot();
	const int64 least = partitions[0].row->partition_id;
	KeyMerge starts;
	KeyMerge segments;

	key_merge_open(&starts, positions->starts, positions->starts_index, snapshot, BackwardScanDirection, least);
	key_merge_open(&segments, positions->segments->table, positions->segments->index, nullptr, BackwardScanDirection,
				   least);
	for (Size i = partitions.size(); i-- > 0;)
	{
		const int64 partition_id = partitions[i].row->partition_id;
		Tail *tail = &partitions[i].tail;

		*tail = {0, DT_NOBEGIN};
		if (key_merge_seek(&starts, partition_id))
			*tail = {slot_int8(starts.scan.slot, start_col_log_start),
					 slot_int8(starts.scan.slot, start_col_last_created_at)};
		if (key_merge_seek(&segments, partition_id, tail->base))
			*tail = {slot_int8(segments.scan.slot, segment_col_end_offset) + 1,
					 Max(tail->created_at, slot_int8(segments.scan.slot, segment_col_created_at))};
	}
	key_merge_close(&segments);
	key_merge_close(&starts);
	UnregisterSnapshot(snapshot);
}

} // namespace

void
tails_load(const EndsWalk *walk, int64 queue_id, NamingPermit permit)
{
	const Oid install_id = RelationGetRelid(walk->positions->segments->table);

	/* SQL that inserts segments holds a conflicting lock */
	if (!permit.granted || !ConditionalLockRelationOid(install_id, RowExclusiveLock))
		return;
	/* before any partition is locked */
	lock_tables({Table::queues});
	for (Size next = 0; next < walk->page.size();)
	{
		Owned owned[max_owned];
		TransactionId changer;
		Size count = 0;
		bool alive;

		for (; next < walk->page.size() && count < max_owned; next++)
		{
			const PartitionRow *row = &walk->rows[next];
			const TailRoom room = row->own ? TailRoom::none : tail_room(install_id, row->partition_id);

			if (room == TailRoom::none)
				continue;
			tail_put_name(permit, install_id, row->log_id, name_from_cstring(row->name), row->partition_id);
			if (room == TailRoom::free && try_to_own(install_id, row->partition_id))
				owned[count++].row = row;
		}
		if (count == 0)
			break;
		search_tails(walk->positions, {owned, count});
		alive = queue_log_state(queue_id, walk->log_id, &changer) == LogState::alive;
		for (const Owned &partition : std::span(owned, count))
		{
			if (alive && partition.tail.base != log_start_deleted)
				tail_put_loaded(permit, install_id, partition.row->partition_id, &partition.tail);
			partition_unlock(partition.row->partition_id);
		}
	}
	UnlockRelationOid(install_id, RowExclusiveLock);
}

} // namespace queen
