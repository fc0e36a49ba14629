/*
 * space_plan.cpp: deciding when a table is vacuumed or shrunk. See space_plan.h and space.h.
 *
 * Raises. Locks: those of space_usage.cpp. Runs in workers; backends only read.
 */
#include "upkeep/space_plan.h"

#include "message/failed_deliveries.h"
#include "server/clock.h"
#include "server/memory/shared_cache.h"
#include "server/settings.h"
#include "upkeep/space.h"
#include "upkeep/space_usage.h"

namespace queen
{

namespace
{

using Watches = SharedCache<TableWatch, 128, 8>;

constexpr int64 never = PG_INT64_MAX;

/* An empty table does not tell the size of its rows. */
constexpr int64 usual_row_size = 500;
constexpr int64 chunk_size = BLCKSZ / 4;

enum ReclaimSpace : int
{
	reclaim_off,
	reclaim_on,
	reclaim_always,
};

constexpr config_enum_entry reclaim_options[] = {{"off", reclaim_off},		 {"on", reclaim_on},
												 {"always", reclaim_always}, {"false", reclaim_off, true},
												 {"true", reclaim_on, true}, {}};

constinit int setting_reclaim_space = reclaim_on;

CacheKey
key_of(Table table)
{
	return {own_install_id(), (int64) table, 0};
}

int64
interval()
{
	return setting_maintain_interval * USECS_PER_SEC;
}

TransactionId
horizon()
{
	Relation any = try_open_to_measure(table_oid(Table::queues));
	const TransactionId oldest = GetOldestNonRemovableTransactionId(any);

	if (any != nullptr)
		relation_close(any, AccessShareLock);
	return oldest;
}

/* A busy queue's table is mostly dead rows and free space, but shrinking it would only make it grow again. */
bool
needs_its_space(const TableWatch &watch, const TableUsage &usage)
{
	return watch.turnover < 0 || watch.turnover > usage.waste / 4;
}

void
count_writes(TableWatch *watch, const TableUsage &usage, int64 now)
{
	const int64 rows = usage.rows_written - watch->rows_written;
	const int64 chunks = usage.chunks_written - watch->chunks_written;
	const int64 bytes = rows * Max(usage.heap.row_size, usual_row_size) + chunks * chunk_size;
	const int64 seconds = Max((now - watch->counted_at) / USECS_PER_SEC, 1);

	/* the statistics may have been reset */
	watch->turnover = watch->counted_at == 0 || rows < 0 || chunks < 0 ? -1 : bytes / seconds * autovacuum_naptime;
	watch->busy_counts = usage.is_bloated() && needs_its_space(*watch, usage) ? watch->busy_counts + 1 : 0;
	if (!usage.has_many_dead_rows())
		watch->dead_since = 0;
	else if (watch->dead_since == 0 || usage.vacuums != watch->vacuums)
		watch->dead_since = now;
	watch->counted_at = now;
	watch->rows_written = usage.rows_written;
	watch->chunks_written = usage.chunks_written;
	watch->vacuums = usage.vacuums;
}

/* Sets watch->work, and returns when to look again. */
int64
plan(TableWatch *watch, const TableUsage &usage, TransactionId oldest, int64 now)
{
	const bool is_held = usage.heap.held + usage.toast.held >= Max(usage.size / 4, megabyte);
	int64 next = is_held ? now + 5 * interval() : never;

	watch->work = SpaceWork::none;
	if (usage.is_bloated() || usage.leftovers.count > 0)
	{
		/* the turnover must be recent: a backlog may have come and gone since it was counted */
		const bool is_quiet = watch->counted_at == now && !needs_its_space(*watch, usage);

		if (now >= watch->next_shrink && (is_quiet || usage.disk.is_low() || usage.leftovers.count > 0))
			watch->work = SpaceWork::shrink;
		next = Max(watch->next_shrink, watch->counted_at + interval());
	}
	else
	{
		watch->attempts = 0;
		watch->obstacle = SpaceObstacle::none;
	}
	if (watch->work == SpaceWork::none && usage.disk.is_low() && usage.dead_rows > 0 && oldest != watch->vacuumed_to)
	{
		if (now >= watch->next_vacuum)
			watch->work = SpaceWork::vacuum;
		next = Min(next, watch->next_vacuum);
	}
	return next;
}

} // namespace

void
space_init()
{
	DefineCustomEnumVariable("queen.reclaim_space", "Returns unused space of queen's tables to the operating system.",
							 "A background worker truncates tables and rebuilds indexes that are mostly empty. "
							 "With \"always\", it also does so beside a standby, where that may cancel transactions.",
							 &setting_reclaim_space, reclaim_on, reclaim_options, PGC_SIGHUP, 0, nullptr, nullptr,
							 nullptr);
	Watches::init("queen space");
	disk_reserve_init(failed_delivery_excuse);
}

bool
space_is_reclaimed()
{
	return setting_reclaim_space != reclaim_off && setting_maintain_interval > 0 && Watches::exists();
}

bool
space_is_always_reclaimed()
{
	return setting_reclaim_space == reclaim_always;
}

bool
space_is_urgent()
{
	return disk_take_alarm();
}

TimestampTz
space_work_due()
{
	if (setting_maintain_interval == 0)
		return DT_NOEND;

	const int64 now = monotonic_now();
	const TransactionId oldest = horizon();
	int64 next = never;
	int64 queue_bytes = 0;
	bool is_complete = true;

	for (int i = 0; i < (int) Table::count; i++)
	{
		const auto table = (Table) i;
		TableUsage usage;

		if (!table_usage(table, &usage))
		{
			is_complete = false;
			continue;
		}
		if (table == Table::messages || table == Table::log_segments)
			queue_bytes += usage.heap.size + usage.toast.size;
		if (usage.size < megabyte && usage.leftovers.count == 0 && !(usage.disk.is_low() && usage.dead_rows > 0))
		{
			(void) Watches::find(key_of(table), [](Watches::Entry &entry) { entry = {}; });
			continue;
		}
		Watches::insert(key_of(table), [&](Watches::Entry &entry, uint64) {
			TableWatch *watch = &entry.value;
			/* the keeper's calls are not exactly an interval apart */
			const bool counts = watch->counted_at == 0 || now - watch->counted_at >= interval() * 9 / 10;

			if (counts)
				count_writes(watch, usage, now);
			if (setting_reclaim_space == reclaim_off)
				watch->work = SpaceWork::none;
			else if (counts || watch->work == SpaceWork::none)
			{
				const int64 again = plan(watch, usage, oldest, now);

				next = Min(next, again);
			}
			if (watch->work != SpaceWork::none)
				next = now;
		});
	}
	if (is_complete)
		disk_reserve_fit(queue_bytes);
	else
		next = Min(next, now + interval());
	return next == never ? DT_NOEND : GetCurrentTimestamp() + (next - monotonic_now());
}

TableWatch
space_watch(Table table)
{
	TableWatch watch = {};

	(void) Watches::find(key_of(table), [&](Watches::Entry &entry) { watch = entry.value; });
	return watch;
}

SpaceWork
space_work_take(Table table)
{
	const int64 now = monotonic_now();
	const TransactionId oldest = horizon();
	SpaceWork work = SpaceWork::none;

	(void) Watches::find(key_of(table), [&](Watches::Entry &entry) {
		TableWatch &watch = entry.value;

		work = watch.work;
		if (work == SpaceWork::none)
			return;
		watch.work = SpaceWork::none;
		watch.next_vacuum = now + USECS_PER_SEC;
		watch.vacuumed_to = oldest;
		if (work == SpaceWork::shrink)
		{
			watch.next_shrink = now + (interval() << Min(watch.attempts, 6));
			watch.attempts++;
		}
	});
	return work;
}

void
space_work_ended(Table table, SpaceWork work, SpaceObstacle obstacle)
{
	const int64 now = monotonic_now();

	(void) Watches::find(key_of(table), [&](Watches::Entry &entry) {
		TableWatch &watch = entry.value;

		if (work == SpaceWork::shrink)
		{
			watch.work = SpaceWork::none;
			watch.obstacle = obstacle;
			watch.next_shrink = Max(watch.next_shrink, now + interval());
		}
		if (obstacle == SpaceObstacle::error)
		{
			watch.vacuumed_to = InvalidTransactionId;
			watch.next_vacuum = now + interval();
		}
	});
}

} // namespace queen
