/*
 * internals.cpp: lets tests run single steps of background work in their own session, and inject faults.
 *
 * queen_test--1.0.sql describes each function. They call what queen.so does not export, so "make install-for-tests" links
 * this file with the objects of queen.so; no release contains it.
 */
#include "log/catalog/push_feed.h"
#include "log/pop/ring_floor.h"
#include "log/pop/ring_walk.h"
#include "log/segments/partition_lock.h"
#include "queue/notify.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"
#include "server/rights/guards.h"
#include "server/transactions/locks.h"
#include "upkeep/dropped.h"
#include "upkeep/retention_watch.h"
#include "upkeep/retired_groups.h"
#include "wakeup/gates.h"
#include "wakeup/notify_queue.h"

namespace queen
{

namespace hot = core::hotlist;

SQL_FUNCTION(queen_lock_partition)
{
	/* first without a timeout */
	lock_wait(lock_tag(LockClass::append, PG_GETARG_INT64(0)), ExclusiveLock);
	if (!partition_lock(PG_GETARG_INT64(0)))
		elog(ERROR, "could not lock the partition's tail");
	PG_RETURN_VOID();
}

SQL_FUNCTION(queen_extend_slowly)
{
	Relation index = index_open(PG_GETARG_OID(0), AccessShareLock);

	LockRelationForExtension(index, ExclusiveLock);
	while (RelationExtensionLockWaiterCount(index) < 2)
	{
		CHECK_FOR_INTERRUPTS();
		pg_usleep(1000);
	}
	pg_usleep(200000);
	UnlockRelationForExtension(index, ExclusiveLock);
	index_close(index, AccessShareLock);
	PG_RETURN_VOID();
}

SQL_FUNCTION(queen_ring_floor_step)
{
	guard_take("queen_test_ring_floor_step()");
	return Int64GetDatum(ring_floor_step());
}

SQL_FUNCTION(queen_false_clear)
{
	const int64 partition_id = PG_GETARG_INT64(2);
	ServedRing served;
	hot::Taken taken[hotlist_max_taken];
	uint32 count;
	bool cleared = false;

	served.key = hotlist_ring_key(own_install_id(), PG_GETARG_INT64(0), PG_GETARG_INT64(1));
	if (!hotlist_exists() || !hot::ring_find(hotlist(), served.key, &served.ring))
		return BoolGetDatum(false);
	count = hot::take(hotlist(), served.ring, hotlist_max_taken, PG_UINT32_MAX, monotonic_now(), hotlist_owner(), taken,
					  hotlist_listener());
	for (uint32 i = 0; i < count; i++)
	{
		hot::Outcome outcome;

		if (taken[i].partition_id == partition_id)
		{
			outcome.verdict = core::Verdict::empty;
			outcome.may_clear = true;
			cleared = true;
		}
		(void) hot::check_in(hotlist(), served.ring, taken[i], outcome, monotonic_now(), hotlist_listener());
	}
	return BoolGetDatum(cleared);
}

SQL_FUNCTION(queen_attend)
{
	const hot::Micros end = monotonic_now() + (hot::Micros) PG_GETARG_INT32(0) * 1000;
	int32 ticks = 0;

	gates_attend();
	for (hot::Micros now = monotonic_now(); now < end; now = monotonic_now(), ticks++)
	{
		const hot::Micros next = Min(gates_tick(), end);

		if (notify_pending())
			notify_flagged();
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
						 (long) ((Max(next - now, (hot::Micros) 0) + 999) / 1000), PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	PG_RETURN_INT32(ticks);
}

SQL_FUNCTION(queen_dropped_step)
{
	int64 dropped_id = PG_GETARG_INT64(0);
	int64 next_partition = PG_GETARG_INT64(1);

	guard_write("queen_test_dropped_step()");
	if (!dropped_step(&dropped_id, &next_partition))
		return make_row(fcinfo, {});
	return make_row(fcinfo, {dropped_id, next_partition});
}

SQL_FUNCTION(queen_retired_groups_step)
{
	guard_write("queen_test_retired_groups_step()");
	return BoolGetDatum(retired_groups_step());
}

SQL_FUNCTION(queen_option_rows)
{
	InitMaterializedSRF(fcinfo, 0);
#define OPTION(name, kind, type, initial, least, most, storage, meaning) \
	put_row(fcinfo, {#name, #kind, #type, least, most, meaning});
#include "queue/queue_options.inc"
#undef OPTION
	return (Datum) 0;
}

SQL_FUNCTION(queen_retention_watch_step)
{
	RetentionWatchState state;
	int64 next;

	guard_write("queen_test_retention_watch_step()");
	next = retention_watch_step();
	retention_watch_state(&state);
	return make_row(fcinfo, {next, state.partitions, state.queued, state.walks, state.walking});
}

SQL_FUNCTION(queen_changes)
{
	core::Change out[1000];
	uint64 position;
	uint32 count = 0;
	bool whole = true;

	if (!push_feed_exists())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("queen is not preloaded")));
	if (PG_ARGISNULL(0))
		position = push_feed_end();
	else
	{
		position = (uint64) PG_GETARG_INT64(0);
		whole = push_feed_read(own_install_id(), &position, out, lengthof(out), &count);
	}
	InitMaterializedSRF(fcinfo, 0);
	for (uint32 i = 0; i < count; i++)
		put_row(fcinfo, {(int64) position, !whole, out[i].queue_id, out[i].partition_id});
	if (count == 0)
		put_row(fcinfo, {(int64) position, !whole});
	return (Datum) 0;
}

} // namespace queen
