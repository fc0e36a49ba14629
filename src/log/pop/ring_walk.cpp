/*
 * ring_walk.cpp: refilling rings from the tables. See ring_walk.h.
 *
 * Raises; the rings then still owe the walk, and the next session resumes it at the last page. Locks: those of the
 * tables and of the hot-list's pool. No snapshot is held for longer than a page.
 *
 * It errs toward reporting a partition: whenever any segment, committed or not, follows the group's cursor, regardless
 * of leases and options, and whenever this transaction wrote the cursor and may roll back.
 */
#include "log/pop/ring_walk.h"

#include "hotlist/sweep.h"
#include "log/catalog/partitions.h"
#include "log/segments/cursors.h"
#include "log/segments/ends_walk.h"
#include "log/segments/log_reader.h"
#include "log/segments/segment_rows.h"
#include "log/segments/segment_times.h"
#include "server/clock.h"

namespace queen
{
namespace hot = core::hotlist;

namespace
{
constexpr int page_size = 512;
/* Rings of one queue that one walk serves. */
constexpr int max_tickets = 64;
/* Give up after this many candidates did not fit. */
constexpr int64 max_dropped = 64;

/* A ring that the walk refills. */
struct WalkedRing
{
	hot::Ticket ticket;
	GroupRow group;
	uint64 repairs;
	int64 dropped;
	int64 first_dropped; /* partition id */
};

/* Where a partition ends, including uncommitted segments. */
struct TailLook
{
	bool any;
	bool settled; /* the newest segment is committed */
	int64 end;
	TimestampTz pushed_at;
};

struct Walk
{
	WalkedRing rings[max_tickets];
	int ring_count;
	PartitionTable partitions;
	SegmentTable segments;
	EraHandle cursors;
	PartitionRow rows[page_size];
	TailLook ends[page_size];
	MemoryContext page;
	Snapshot snapshot; /* of the page */
	IndexScan tails;
};

/* The segment that a dirty scan has found. */
TailLook
tail_in(const IndexScan *scan)
{
	/* in one go: each further call costs as much as several columns */
	slot_getallattrs(scan->slot);
	return {true, dirty_row_owner(&scan->dirty, scan->slot) == RowOwner::committed,
			slot_int8(scan->slot, segment_col_end_offset), segment_time(scan->slot)};
}

TailLook
look_at_tail(Walk *walk, int64 partition_id)
{
	return index_scan_first(&walk->tails, {partition_id}, BackwardScanDirection) ? tail_in(&walk->tails) : TailLook{};
}

void
look_at_tails(Walk *walk, int count)
{
	KeyMerge segments;

	key_merge_open(&segments, walk->segments.table, walk->segments.index, nullptr, BackwardScanDirection,
				   walk->rows[0].partition_id);
	for (int i = count - 1; i >= 0; i--)
		walk->ends[i] = key_merge_seek(&segments, walk->rows[i].partition_id) ? tail_in(&segments.scan) : TailLook{};
	key_merge_close(&segments);
}

/* A group that starts after a partition's end needs it only if a cursor is being created there, by a seek. */
void
look_for_new_cursors(Walk *walk, const GroupRow *group, int count, const bool *has_cursor, bool *pending)
{
	IndexScan table;
	KeyMerge identities;

	era_identity_scan_open(&table, &walk->cursors, true);
	key_merge_open(&identities, table.table, table.index, nullptr, ForwardScanDirection,
				   walk->rows[count - 1].partition_id);
	for (int i = 0; i < count; i++)
		if (walk->ends[i].any && !has_cursor[i] && !pending[i])
			pending[i] = key_merge_seek(&identities, walk->rows[i].partition_id, group->group_id, group->group_id);
	key_merge_close(&identities);
	index_scan_close(&table);
}

/* is_pending for a whole page. */
void
find_pending(Walk *walk, const GroupRow *group, int count, bool *pending)
{
	bool has_cursor[page_size] = {};

	for (int i = 0; i < count; i++)
	{
		const TailLook *tail = &walk->ends[i];

		pending[i] = tail->any && (!group->has_start || tail->pushed_at >= group->start_at || !tail->settled);
	}
	page_cursors_read(&walk->cursors, std::span(walk->rows, (Size) count), group->group_id, walk->snapshot,
					  [&](Size i, TupleTableSlot *slot) {
						  const TailLook *tail = &walk->ends[i];

						  has_cursor[i] = true;
						  pending[i] =
							  tail->any && (tail->end > cursor_committed(slot) || !tail->settled || row_is_own(slot));
					  });
	if (group->has_start)
		look_for_new_cursors(walk, group, count, has_cursor, pending);
}

/* Is there anything for the group? *settled is false if that depends on a running transaction. */
bool
is_pending(Walk *walk, const GroupRow *group, int64 partition_id, const TailLook *tail, bool *settled)
{
	bool pending = true;

	*settled = tail->settled;
	if (!tail->any)
		return false;
	switch (era_seek(&walk->cursors, {partition_id, group->group_id}, walk->snapshot))
	{
		case EraSeek::found:
		{
			Cursor cursor;

			cursor_read(&walk->cursors, &cursor);
			pending = tail->end > cursor.committed;
			if (row_is_own(walk->cursors.scan.slot))
				*settled = false;
			pending |= !*settled;
			break;
		}
		case EraSeek::absent:
			pending = !group->has_start || tail->pushed_at >= group->start_at || !tail->settled;
			break;
		default:
			*settled = false;
			break;
	}
	era_release_snapshot(&walk->cursors);
	return pending;
}

/* Have the writers of the newest segment and of the cursor finished telling the rings of their commits? */
bool
all_is_told(Walk *walk, const GroupRow *group, int64 partition_id)
{
	bool told = true;

	(void) look_at_tail(walk, partition_id);
	if (!TupIsNull(walk->tails.slot))
		told = transaction_has_ended(row_inserter(walk->tails.slot));
	if (told && era_seek(&walk->cursors, {partition_id, group->group_id}, walk->snapshot) == EraSeek::found)
		told = transaction_has_ended(row_inserter(walk->cursors.scan.slot));
	era_release_snapshot(&walk->cursors);
	return told;
}

/*
 * A ring that owes nothing lacks a pending partition. Either a transaction was between its commit and its callback, or
 * our snapshot is old, or the ring has lost the partition, which is a bug. Check again with a new snapshot.
 */
bool
is_lost(Walk *walk, const WalkedRing *walked, int64 partition_id, const TailLook *before)
{
	const Snapshot page = walk->snapshot;
	TailLook tail;
	bool settled;
	bool lost;

	/* a transaction releases its lock after its COMMIT callbacks */
	if (!all_is_told(walk, &walked->group, partition_id))
		return false;
	walk->snapshot = register_latest_snapshot();
	tail = look_at_tail(walk, partition_id);
	lost = is_pending(walk, &walked->group, partition_id, &tail, &settled) && settled && tail.end == before->end &&
		   !hot::holds(hotlist(), walked->ticket.ring, partition_id);
	UnregisterSnapshot(walk->snapshot);
	walk->snapshot = page;
	return lost;
}

void
name_to_ring(Walk *walk, WalkedRing *walked, int64 partition_id, const TailLook *tail)
{
	bool settled;

	if (walked->ticket.settled && !hot::holds(hotlist(), walked->ticket.ring, partition_id) &&
		is_pending(walk, &walked->group, partition_id, tail, &settled) && settled &&
		is_lost(walk, walked, partition_id, tail))
	{
		walked->repairs++;
		ereport(LOG, (errmsg("queen: the hot-list had lost partition %lld of consumer group \"%s\"",
							 (long long) partition_id, walked->group.name),
					  errhint("It was found by the reseed walk. Please report this with the server's log.")));
	}
	if (hot::reseed_row(hotlist(), &walked->ticket, partition_id, monotonic_now(), hotlist_owner_alive) ==
		hot::Reseeded::full)
	{
		if (walked->dropped++ == 0)
			walked->first_dropped = partition_id;
	}
}

/* The page has only ids. Most partitions are not pending, so this spares their rows. */
void
keep_visible(Walk *walk, int count, bool *pending)
{
	KeyMerge rows;

	key_merge_open(&rows, walk->partitions.table, walk->partitions.by_id, walk->snapshot, ForwardScanDirection,
				   walk->rows[count - 1].partition_id);
	for (int i = 0; i < count; i++)
		pending[i] = pending[i] && key_merge_seek(&rows, walk->rows[i].partition_id);
	key_merge_close(&rows);
}

void
name_page_to_rings(Walk *walk, int count)
{
	look_at_tails(walk, count);
	for (int r = 0; r < walk->ring_count; r++)
	{
		bool pending[page_size];

		find_pending(walk, &walk->rings[r].group, count, pending);
		keep_visible(walk, count, pending);
		for (int i = 0; i < count; i++)
			if (pending[i])
				name_to_ring(walk, &walk->rings[r], walk->rows[i].partition_id, &walk->ends[i]);
	}
}

/* Have all rings dropped too many candidates to continue? */
bool
is_full(const Walk *walk)
{
	for (int i = 0; i < walk->ring_count; i++)
		if (walk->rings[i].dropped < max_dropped)
			return false;
	return true;
}

/* Walk the partitions with first <= id <= last; false when it stopped because nothing fits. */
bool
walk_range(Walk *walk, int64 log_id, int64 first, int64 last)
{
	int count = page_size;

	while (count == page_size && first <= last)
	{
		MemoryContext caller;

		CHECK_FOR_INTERRUPTS();
		MemoryContextReset(walk->page);
		caller = MemoryContextSwitchTo(walk->page);
		walk->snapshot = register_latest_snapshot();
		count = partition_page_of_ids(&walk->partitions, log_id, first, last, walk->snapshot, walk->rows, page_size);
		if (count > 0)
		{
			name_page_to_rings(walk, count);
			first = walk->rows[count - 1].partition_id + 1;
		}
		UnregisterSnapshot(walk->snapshot);
		MemoryContextSwitchTo(caller);
		if (is_full(walk))
			return false;
		for (int r = 0; r < walk->ring_count; r++)
			hot::reseed_reached(hotlist(), walk->rings[r].ticket, first);
	}
	return true;
}

bool
add_ring(Walk *walk, const GroupRow *group, hot::RingRef ring)
{
	WalkedRing *walked = &walk->rings[walk->ring_count];

	Assert(walk->ring_count < max_tickets);
	*walked = {};
	walked->group = *group;
	if (!hot::reseed_begin(hotlist(), ring, monotonic_now(), hotlist_owner(), hotlist_owner_alive, &walked->ticket))
		return false;
	walk->ring_count++;
	return true;
}

/* Walk what is left of the first ring's round, which begins and ends at a partition id; false as above. */
bool
walk_round(Walk *walk, int64 log_id)
{
	const int64 begin = walk->rings[0].ticket.resume_at;
	const int64 reached = walk->rings[0].ticket.reached;

	if (reached != 0 && reached < begin)
		return walk_range(walk, log_id, reached, begin - 1);
	return walk_range(walk, log_id, Max(begin, reached), PG_INT64_MAX) &&
		   (begin == 0 || walk_range(walk, log_id, 0, begin - 1));
}

/* Add the queue's other rings that owe a walk. Only for a walk that starts at the beginning. */
void
add_other_rings(Walk *walk, const QueueRow *queue, int64 own_group)
{
	Snapshot snapshot = register_latest_snapshot();
	const hot::Micros interval = hotlist_floor();
	int count;
	const GroupRow *groups = group_list(queue->queue_id, snapshot, &count);

	UnregisterSnapshot(snapshot);
	for (int i = 0; i < count && walk->ring_count < max_tickets; i++)
	{
		hot::RingRef ring;

		if (groups[i].group_id == own_group ||
			!hot::ring_find(hotlist(), hotlist_ring_key(own_install_id(), queue->queue_id, groups[i].group_id), &ring))
			continue;
		switch (hot::owes(hotlist(), ring, monotonic_now(), interval))
		{
			case hot::Owes::walk:
			case hot::Owes::floor:
				/* this round is complete, so forget any partial one */
				if (add_ring(walk, &groups[i], ring))
					walk->rings[walk->ring_count - 1].ticket.resume_at = 0;
				break;
			default:
				break;
		}
	}
}

} // namespace

bool
ring_walk(const QueueRow *queue, const GroupRow *group, const ServedRing *served)
{
	MemoryContext context = AllocSetContextCreate(CurrentMemoryContext, "queen ring walk", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(context);
	Walk *walk = (Walk *) palloc0(sizeof(Walk));
	bool all;

	if (!add_ring(walk, group, served->ring))
	{
		MemoryContextSwitchTo(caller);
		MemoryContextDelete(context);
		return false;
	}
	/* the rings exist, so later commits tell them; all our snapshots are taken after this point */
	if (walk->rings[0].ticket.resume_at == 0 && walk->rings[0].ticket.reached == 0)
		add_other_rings(walk, queue, group->group_id);

	walk->page = AllocSetContextCreate(context, "queen ring walk page", ALLOCSET_DEFAULT_SIZES);
	partition_table_open(&walk->partitions, AccessShareLock);
	segment_table_open(&walk->segments);
	index_scan_open_dirty(&walk->tails, walk->segments.table, walk->segments.index);
	era_open_to_read(&walk->cursors, &cursor_table);
	all = walk_round(walk, queue->log_id);
	era_close(&walk->cursors);
	index_scan_close(&walk->tails);
	segment_table_close(&walk->segments);
	partition_table_close(&walk->partitions);
	for (int i = 0; i < walk->ring_count; i++)
	{
		const WalkedRing *walked = &walk->rings[i];
		const bool whole = all && walked->dropped == 0;

		hot::reseed_end(hotlist(), walked->ticket, whole, whole ? 0 : walked->first_dropped, walked->repairs,
						monotonic_now(), hotlist_listener());
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
	return true;
}

} // namespace queen
