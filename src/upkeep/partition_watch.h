/*
 * partition_watch.h: an entry for each partition, kept up to date in the memory of one process.
 *
 * The push feed names the partitions that have changed. At the start, and whenever the feed has lost something, a walk
 * visits all partitions, a page at a time; an entry that a complete walk has not seen belongs to a partition that is
 * gone. Retention and the collector each have a watch, because either can be turned off and they walk at different
 * rates.
 *
 * Raises. Locks: the feed's while it is read, and AccessShareLock on tables. Works on a standby.
 */
#ifndef QUEEN_UPKEEP_PARTITION_WATCH_H
#define QUEEN_UPKEEP_PARTITION_WATCH_H

#include "log/catalog/partition_walk.h"
#include "log/catalog/push_feed.h"
#include "queue/queues.h"
#include "server/clock.h"
#include "server/containers.h"

namespace queen
{

/* Entry begins with `int64 partition_id` and has a member `uint32 seen`: the number of the last walk that saw it. */
template <typename Entry>
struct PartitionWatch
{
	static constexpr int page_size = 1000;			/* partitions */
	static constexpr int queues_per_partition = 16; /* passing so many queues costs as much as one partition */

	MemoryContext context; /* the user's data may live here, too */
	Oid install_id;		   /* own_install_id() when the watch was started */
	LocalHash<Entry> partitions;
	uint64 feed_position;

	bool walk_needed;
	bool walking;
	uint32 walk; /* its number */
	int64 next_queue;
	int64 next_partition;
	int64 walk_began;	   /* by the monotonic clock, as is the next */
	int64 walk_not_before; /* even if one is needed */

	/* Free the memory. Never raises. */
	void
	forget()
	{
		if (context != nullptr)
			MemoryContextDelete(context);
		*this = {};
	}

	/* Start over on first use, and if the extension was recreated. set_up() then creates the user's data. */
	template <typename SetUp>
	void
	ensure_started(SetUp set_up)
	{
		const Oid current = own_install_id();

		if (install_id == current)
			return;
		forget();
		context = AllocSetContextCreate(TopMemoryContext, "queen partition watch", ALLOCSET_DEFAULT_SIZES);
		partitions.create("queen watched partitions", context);
		/* later pushes are in the feed, and the walk sees earlier ones */
		feed_position = push_feed_exists() ? push_feed_end() : 0;
		walk_needed = true;
		set_up();
		/* last, so that the next call starts over after an error */
		install_id = current;
	}

	/*
	 * Call pushed(entry, queue_id) for each push since the last call. Take snapshots after this. Returns the
	 * microseconds within which to call it again, so that the feed loses nothing.
	 */
	template <typename Pushed>
	int64
	read_feed(Pushed pushed)
	{
		const uint64 from = feed_position;
		core::Change changes[1000];
		uint32 count;

		walk_needed |= !push_feed_exists();
		/* bounded, by about as many changes as the feed holds */
		for (int reads = 0; reads < 64 && push_feed_exists() && feed_position != push_feed_end(); reads++)
		{
			walk_needed |= !push_feed_read(install_id, &feed_position, changes, lengthof(changes), &count);
			for (const core::Change &change : std::span(changes, count))
			{
				if (change.partition_id == 0)
					walk_needed = true;
				else
					pushed(entry_of(change.partition_id), change.queue_id);
			}
		}
		return push_feed_read_interval(feed_position - from);
	}

	Entry *
	entry_of(int64 partition_id)
	{
		Entry *entry = partitions.find(partition_id);

		if (entry == nullptr)
		{
			entry = partitions.enter(partition_id);
			/* the current walk may have passed its place already */
			entry->seen = walk;
		}
		return entry;
	}

	void
	rewind()
	{
		walk++;
		next_queue = next_partition = 0;
	}

	/* Begin a walk if one is needed and allowed. Returns whether one is under way. */
	bool
	walk_if_needed()
	{
		const int64 now = monotonic_now();

		if (!walking && walk_needed && now >= walk_not_before)
		{
			walk_needed = false;
			walking = true;
			walk_began = now;
			rewind();
		}
		return walking;
	}

	/* Call visit(entry, queue_id, partition) for the next page of partitions. Returns false after the last one. */
	template <typename Visit>
	bool
	walk_page(Snapshot snapshot, Visit visit)
	{
		int left = page_size;
		IndexScan queues;

		index_scan_open(&queues, Table::queues, {queue_col_id + 1}, AccessShareLock, snapshot);
		index_scan_start(&queues, {{key_from, next_queue}});
		for (int passed = 1; left > 0 && index_scan_next(&queues); passed++)
		{
			const int64 queue_id = slot_int8(queues.slot, queue_col_id);
			const text *kind = DatumGetTextPP(slot_datum(queues.slot, queue_col_kind));

			CHECK_FOR_INTERRUPTS();
			if (queue_id != next_queue)
				next_partition = 0;
			next_queue = queue_id;
			if (VARSIZE_ANY_EXHDR(kind) == 3 && memcmp(VARDATA_ANY(kind), "log", 3) == 0)
			{
				const PartitionRow *partition;
				PartitionWalk rows;

				partition_walk_open(&rows, slot_int8(queues.slot, queue_col_log_id), next_partition, snapshot);
				for (; left > 0 && (partition = partition_walk_next(&rows)) != nullptr; left--)
				{
					Entry *entry = partitions.enter(partition->partition_id);

					entry->seen = walk;
					visit(entry, queue_id, partition);
					next_partition = partition->partition_id + 1;
				}
				partition_walk_close(&rows);
			}
			/* if the page is full, the next one continues in this queue */
			if (left > 0)
			{
				next_queue++;
				next_partition = 0;
				left -= passed % queues_per_partition == 0;
			}
		}
		index_scan_close(&queues);
		return left == 0;
	}

	/* Call gone(entry) for each entry that the walk has not seen. Walks take about one part in `share` of the time. */
	template <typename Gone>
	void
	end_walk(int64 share, Gone gone)
	{
		const int64 now = monotonic_now();

		partitions.each([&](Entry *entry) {
			if (entry->seen != walk)
				gone(entry);
		});
		if (walking)
			walk_not_before = now + (now - walk_began) * share;
		walking = false;
	}
};

} // namespace queen

#endif
