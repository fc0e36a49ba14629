/*
 * internals.cpp: lets tests run single steps of background work in their own session, and inject faults.
 *
 * queen_test--1.0.sql describes each function. They call what queen.so does not export, so "make install-for-tests" links
 * this file with the objects of queen.so; no release contains it.
 */
#include "hotlist/gates.h"
#include "hotlist/notify_queue.h"
#include "log/names/notify.h"
#include "log/pop/ring_floor.h"
#include "log/pop/ring_walk.h"
#include "server/guards.h"
#include "server/result_rows.h"
#include "upkeep/dropped.h"
#include "upkeep/retired_groups.h"

namespace queen
{

namespace hot = core::hotlist;

QUEEN_FUNCTION(queen_ring_floor_step)
Datum
queen_ring_floor_step(PG_FUNCTION_ARGS)
{
	guard_take("queen_test_ring_floor_step()");
	return Int64GetDatum(ring_floor_step());
}

QUEEN_FUNCTION(queen_false_clear)
Datum
queen_false_clear(PG_FUNCTION_ARGS)
{
	const int64 partition_id = PG_GETARG_INT64(2);
	ServedRing served;
	hot::Taken taken[hotlist_most_taken];
	uint32 count;
	bool cleared = false;

	served.key = hotlist_ring_key(own_tables(), PG_GETARG_INT64(0), PG_GETARG_INT64(1));
	if (!hotlist_there() || !hot::ring_find(hotlist(), served.key, &served.ring))
		return BoolGetDatum(false);
	count = hot::take(hotlist(), served.ring, hotlist_most_taken, PG_UINT32_MAX, hotlist_now(), hotlist_owner(), taken,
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
		(void) hot::check_in(hotlist(), served.ring, taken[i], outcome, hotlist_now(), hotlist_listener());
	}
	return BoolGetDatum(cleared);
}

QUEEN_FUNCTION(queen_attend)
Datum
queen_attend(PG_FUNCTION_ARGS)
{
	const hot::Micros end = hotlist_now() + (hot::Micros) PG_GETARG_INT32(0) * 1000;
	int32 ticks = 0;

	gates_attend();
	for (hot::Micros now = hotlist_now(); now < end; now = hotlist_now(), ticks++)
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

QUEEN_FUNCTION(queen_dropped_step)
Datum
queen_dropped_step(PG_FUNCTION_ARGS)
{
	int64 dropped_id = PG_GETARG_INT64(0);
	int64 next_partition = PG_GETARG_INT64(1);

	guard_write("queen_test_dropped_step()");
	if (!dropped_step(&dropped_id, &next_partition))
		return make_row(fcinfo, {});
	return make_row(fcinfo, {dropped_id, next_partition});
}

QUEEN_FUNCTION(queen_retired_groups_step)
Datum
queen_retired_groups_step(PG_FUNCTION_ARGS)
{
	guard_write("queen_test_retired_groups_step()");
	return BoolGetDatum(retired_groups_step());
}

QUEEN_FUNCTION(queen_option_rows)
Datum
queen_option_rows(PG_FUNCTION_ARGS)
{
	InitMaterializedSRF(fcinfo, 0);
#define OPTION(name, kind, type, initial, least, most, storage, meaning) \
	put_row(fcinfo, {#name, #kind, #type, least, most, meaning});
#include "log/names/queue_options.inc"
#undef OPTION
	return (Datum) 0;
}

} // namespace queen
