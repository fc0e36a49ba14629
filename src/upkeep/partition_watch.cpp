/*
 * partition_watch.cpp: an entry for each partition. See partition_watch.h.
 *
 * Raises. Locks: the feed's while it is read, and AccessShareLock on tables; those of tail_loader.cpp. Runs in the
 * keeper, and in a backend during queen.collect().
 */
#include "upkeep/partition_watch.h"

#include "log/catalog/push_feed.h"
#include "log/segments/tail_loader.h"
#include "queue/queues.h"
#include "server/clock.h"
#include "server/tables/damage.h"

namespace queen
{

namespace
{

constexpr int page_size = 1000;			 /* partitions */
constexpr int queues_per_partition = 16; /* passing so many queues costs as much as one partition */

struct Watch
{
	MemoryContext context;
	Oid install_id; /* own_install_id() when the watch was started */
	const WatchListener *listener;
	LocalHash<WatchedPartition> partitions;
	LocalArray<int64> stale_ids; /* may also list partitions that have been read since */
	uint64 feed_position;
	int64 feed_read_at; /* by the monotonic clock */

	/* A round over all partitions is a walk, or else advances by a page with each refresh. */
	uint32 round;
	int64 next_queue;
	int64 next_partition;

	bool walk_needed;
	bool walking;
	int64 walks;
	int64 walk_began; /* by the monotonic clock, as is the next */
	int64 walk_ended;
	TimestampTz walked_at;

	bool fills;			 /* this walk fills the tail cache */
	NamingPermit filled; /* at the beginning of the last one that did */
};

constinit Watch own_watch = {};
constinit uint64 changes = 0;

/*
 * Neighbouring ids get neighbouring buckets. Tables are read roughly by id, and entries are allocated in that order, so a
 * pass over very many partitions then moves through memory instead of missing the processor's cache for each.
 */
uint32
hash_partition_id(const void *key, Size)
{
	const uint64 id = *(const uint64 *) key;

	return murmurhash32((uint32) (id >> 8)) + (uint32) (id & 255);
}

struct Tables
{
	SegmentTable segments;
	LogPositions positions;
	EndsWalk walk;
};

void
tables_open(Tables *tables, Snapshot snapshot)
{
	segment_table_open(&tables->segments);
	log_positions_open(&tables->positions, &tables->segments, nullptr);
	ends_walk_open(&tables->walk, &tables->positions, 0, snapshot, EndsDetail::statistics);
}

void
tables_close(Tables *tables)
{
	ends_walk_close(&tables->walk);
	log_positions_close(&tables->positions);
	segment_table_close(&tables->segments);
}

void
set_ends(WatchedPartition *entry, const PageEnds *ends)
{
	changes += ends->first != entry->first || ends->last != entry->last;
	entry->is_completed &= ends->last == entry->last;
	entry->stale = false;
	entry->first = ends->first;
	entry->first_at = ends->first_at;
	entry->last = ends->last;
	if (!ends->any)
		return;
	entry->last_base = ends->last_base;
	entry->last_at = ends->newest_at;
	entry->bytes_per_message = (double) ends->last_size / (double) (ends->last - ends->last_base + 1);
}

/* Visit up to `most` of a queue's partitions. Returns how many there were. */
int
read_partitions(EndsWalk *walk, int64 queue_id, int64 log_id, int most, NamingPermit permit)
{
	int count = 0;

	ends_walk_move(walk, log_id, own_watch.next_partition);
	while (count < most && ends_walk_next(walk, most - count))
	{
		tails_load(walk, queue_id, permit);
		for (Size i = 0; i < walk->page.size(); i++, count++)
		{
			const PageEnds *ends = &walk->page[i];
			WatchedPartition *entry = own_watch.partitions.enter(ends->partition_id);

			entry->seen = own_watch.round;
			entry->queue_id = queue_id;
			entry->log_id = log_id;
			set_ends(entry, ends);
			if (own_watch.walking && own_watch.listener != nullptr)
				own_watch.listener->walked(entry, Max(walk->rows[i].created_at, ends->deleted_until));
			own_watch.next_partition = ends->partition_id + 1;
		}
	}
	return count;
}

void
begin_round()
{
	own_watch.round++;
	own_watch.next_queue = own_watch.next_partition = 0;
}

void
end_round()
{
	own_watch.stale_ids.count = 0;
	/* the list had each stale entry, so this needs no memory */
	own_watch.partitions.each([](WatchedPartition *entry) {
		if (entry->seen != own_watch.round)
			partition_watch_remove(entry);
		else if (entry->stale)
			own_watch.stale_ids.append(entry->partition_id);
	});
	if (own_watch.walking)
	{
		own_watch.walk_ended = monotonic_now();
		own_watch.walked_at = GetCurrentTimestamp();
	}
	own_watch.walking = false;
	begin_round();
}

/* Visit so many of the round's next partitions. */
void
read_next(EndsWalk *walk, int left, NamingPermit permit)
{
	IndexScan queues;

	index_scan_open(&queues, Table::queues, {queue_col_id + 1}, AccessShareLock, walk->snapshot);
	index_scan_start(&queues, {{key_from, own_watch.next_queue}});
	for (int passed = 1; left > 0 && index_scan_next(&queues); passed++)
	{
		const int64 queue_id = slot_int8(queues.slot, queue_col_id);
		const text *kind = DatumGetTextPP(slot_datum(queues.slot, queue_col_kind));

		if (queue_id != own_watch.next_queue)
			own_watch.next_partition = 0;
		own_watch.next_queue = queue_id;
		if (VARSIZE_ANY_EXHDR(kind) == 3 && memcmp(VARDATA_ANY(kind), "log", 3) == 0)
			left -= read_partitions(walk, queue_id, slot_int8(queues.slot, queue_col_log_id), left, permit);
		/* if the page is full, the next one continues in this queue */
		if (left > 0)
		{
			own_watch.next_queue++;
			own_watch.next_partition = 0;
			left -= passed % queues_per_partition == 0;
		}
	}
	index_scan_close(&queues);
	if (left > 0)
		end_round();
}

/* After damage, the page's partitions are read one by one, and those that need the damaged rows are left out. */
void
read_page(Snapshot snapshot, NamingPermit permit)
{
	const uint32 round = own_watch.round;
	Tables tables;
	const auto read = [&](int count) {
		tables.walk.log_id = 0;
		return unless_damaged([&] {
			tables_open(&tables, snapshot);
			read_next(&tables.walk, count, permit);
			tables_close(&tables);
		});
	};

	if (read(page_size))
		return;
	for (int i = 0; i < page_size && own_watch.round == round; i++)
	{
		if (read(1))
			continue;
		/* it has not even got to a queue */
		if (tables.walk.log_id == 0)
			return end_round();
		/* without a list of the queue's partitions, all are left out */
		own_watch.next_queue += tables.walk.next == own_watch.next_partition;
		own_watch.next_partition = tables.walk.next == own_watch.next_partition ? 0 : tables.walk.next;
	}
}

/* Read those of these partitions that are still stale. There are at most a page of ids, in ascending order. */
void
read_stale(EndsWalk *walk, std::span<const int64> ids)
{
	WatchedPartition *entries[ends_walk_page_size];
	PageEnds *page = walk->page.data();
	Size count = 0;
	KeyMerge rows;

	key_merge_open(&rows, walk->partitions.table, walk->partitions.by_id, walk->snapshot, ForwardScanDirection,
				   ids.back());
	for (const int64 partition_id : ids)
	{
		WatchedPartition *entry = own_watch.partitions.find(partition_id);

		if (entry == nullptr || !entry->stale)
			continue;
		/* the feed does not say which log a new partition belongs to */
		if (entry->log_id == 0 && key_merge_seek(&rows, partition_id))
			entry->log_id = partition_log_of_slot(rows.scan.slot);
		if (entry->log_id == 0)
		{
			partition_watch_remove(entry);
			continue;
		}
		page[count] = {{entry->first}, partition_id};
		page[count].first_at = entry->first_at;
		entries[count++] = entry;
	}
	key_merge_close(&rows);
	page_ends_read(walk->positions, {page, count}, walk->snapshot, EndsDetail::statistics);
	for (Size i = 0; i < count; i++)
		set_ends(entries[i], &page[i]);
}

} // namespace

void
partition_watch_start(const WatchListener *listener)
{
	const Oid current = own_install_id();

	if (own_watch.install_id != current)
	{
		partition_watch_forget();
		own_watch.context = AllocSetContextCreate(TopMemoryContext, "queen partition watch", ALLOCSET_DEFAULT_SIZES);
		own_watch.partitions.create("queen watched partitions", own_watch.context, hash_partition_id);
		own_watch.stale_ids.reserve(1024, own_watch.context);
		/* later pushes are in the feed, and the walk sees earlier ones */
		own_watch.feed_position = push_feed_exists() ? push_feed_end() : 0;
		own_watch.walk_needed = true;
		changes++;
		/* last, so that the next call starts over after an error */
		own_watch.install_id = current;
	}
	if (listener != nullptr && own_watch.listener != listener)
	{
		listener->start(own_watch.context);
		own_watch.listener = listener;
		own_watch.walk_needed = true;
		own_watch.walking = false;
		own_watch.walk_began = own_watch.walk_ended = 0;
	}
}

int64
partition_watch_read_feed()
{
	const uint64 from = own_watch.feed_position;
	const int64 elapsed = monotonic_now() - own_watch.feed_read_at;
	const bool walk_was_needed = own_watch.walk_needed;
	bool whole = push_feed_exists();
	core::Change listed[1000];
	uint32 count;

	/* in case of an error on the way */
	own_watch.walk_needed = true;
	/* bounded, by about as many changes as the feed holds */
	for (int reads = 0; reads < 64 && push_feed_exists() && own_watch.feed_position != push_feed_end(); reads++)
	{
		whole &= push_feed_read(own_watch.install_id, &own_watch.feed_position, listed, lengthof(listed), &count);
		for (const core::Change &change : std::span(listed, count))
		{
			whole &= change.partition_id != 0;
			if (change.partition_id == 0)
				continue;

			WatchedPartition *entry = own_watch.partitions.enter(change.partition_id);

			/* the current round may have passed the place of a new one already */
			if (entry->log_id == 0)
				entry->seen = own_watch.round;
			entry->queue_id = change.queue_id;
			partition_watch_touch(entry);
			if (own_watch.listener != nullptr)
				own_watch.listener->pushed(entry);
		}
	}
	own_watch.walk_needed = walk_was_needed || !whole;
	own_watch.feed_read_at += elapsed;
	return push_feed_read_interval(own_watch.feed_position - from, elapsed);
}

void
partition_watch_need_walk()
{
	own_watch.walk_needed = true;
}

int64
partition_watch_walk_delay(int64 share)
{
	if (own_watch.walking)
		return 0;
	if (!own_watch.walk_needed)
		return PG_INT64_MAX;
	return Max(own_watch.walk_ended + (own_watch.walk_ended - own_watch.walk_began) * share - monotonic_now(), 0);
}

bool
partition_watch_walk()
{
	/* only retention listens, so this is the keeper of a primary */
	const bool may_fill = own_watch.listener != nullptr && (own_watch.fills || !own_watch.walking);
	const NamingPermit permit = may_fill ? tail_naming_permit() : NamingPermit{};
	Snapshot snapshot = register_latest_snapshot();

	if (!own_watch.walking)
	{
		own_watch.walk_needed = false;
		own_watch.walking = true;
		own_watch.walks++;
		own_watch.walk_began = monotonic_now();
		/* only once after the cache was emptied: a tool that copies rows without triggers would outdate the tails */
		own_watch.fills = !own_watch.filled.granted || own_watch.filled.epoch != permit.epoch;
		own_watch.filled = permit;
		begin_round();
	}
	read_page(snapshot, own_watch.fills ? permit : NamingPermit{});
	UnregisterSnapshot(snapshot);
	return own_watch.walking;
}

const LocalHash<WatchedPartition> *
partition_watch_refresh(Snapshot snapshot, uint64 *version)
{
	LocalArray<int64> *ids = &own_watch.stale_ids;
	const auto read = [&](std::span<const int64> page) {
		return unless_damaged([&] {
			Tables tables;

			tables_open(&tables, snapshot);
			read_stale(&tables.walk, page);
			tables_close(&tables);
		});
	};

	std::sort(ids->begin(), ids->end());
	ids->count = (int) (std::unique(ids->begin(), ids->end()) - ids->begin());
	while (ids->count > 0)
	{
		const int count = Min(ids->count, ends_walk_page_size);
		const std::span<const int64> page(ids->end() - count, (Size) count);

		CHECK_FOR_INTERRUPTS();
		if (!read(page))
			for (const int64 &id : page)
				if (WatchedPartition *entry = read({&id, 1}) ? nullptr : own_watch.partitions.find(id))
					partition_watch_remove(entry);
		ids->count -= count;
	}
	if (!own_watch.walking)
		read_page(snapshot, {});
	*version = changes;
	return &own_watch.partitions;
}

void
partition_watch_touch(WatchedPartition *entry)
{
	if (!entry->stale)
		own_watch.stale_ids.append(entry->partition_id);
	entry->stale = true;
}

void
partition_watch_remove(WatchedPartition *entry)
{
	if (own_watch.listener != nullptr)
		own_watch.listener->gone(entry);
	own_watch.partitions.remove(entry->partition_id);
	changes++;
}

WatchState
partition_watch_state()
{
	if (own_watch.install_id == InvalidOid)
		return {};
	return {hash_get_num_entries(own_watch.partitions.table), own_watch.walks, own_watch.walking, own_watch.walked_at};
}

void
partition_watch_forget()
{
	if (own_watch.context != nullptr)
		MemoryContextDelete(own_watch.context);
	own_watch = {};
}

} // namespace queen
