/*
 * statistics.cpp: what the views of the hot-list show: queen_internal.stat_hotlist, stat_hotlist_pool, and their reset.
 *
 * Raises. Locks: the pool's, in the core, for a ring's oldest candidate. Runs in backends, also on a standby.
 */
#include "hotlist/pool.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"
#include "server/tables/relations.h"
#include "wakeup/gates.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

const char *
owes_name(hot::Owes owes)
{
	switch (owes)
	{
		case hot::Owes::nothing:
			return "nothing";
		case hot::Owes::floor:
			return "floor";
		case hot::Owes::walk:
			return "walk";
		case hot::Owes::incomplete:
			return "incomplete";
		case hot::Owes::full:
			return "full";
	}
	return "unknown";
}

/* A time of the pool's clock; null for 0. */
Cell
time_cell(hot::Micros at)
{
	return null_if(at == 0, GetCurrentTimestamp() - (monotonic_now() - at));
}

void
put_ring(FunctionCallInfo fcinfo, const hot::RingStatistics *ring, Oid install_id)
{
	using enum core::Verdict;
	const auto verdicts = [&](core::Verdict verdict) { return count_cell(ring->verdicts[(int) verdict]); };
	const double oldest_age = (double) Max(monotonic_now() - ring->oldest_ready, 0) / (double) USECS_PER_SEC;
	GateStatistics gate;

	gate_statistics(ring->ring.index, &gate);
	put_row(fcinfo, {(int64) ring->key.queue.database,
					 ring->key.queue.queue_id,
					 ring->key.group_id,
					 ring->key.queue.database == MyDatabaseId && ring->key.queue.install_id == install_id,
					 count_cell(ring->ready),
					 count_cell(ring->parked),
					 count_cell(ring->checked_out),
					 null_if(ring->oldest_ready == 0, oldest_age),
					 owes_name(ring->owes),
					 count_cell(ring->marks),
					 count_cell(ring->takes),
					 verdicts(took),
					 verdicts(empty),
					 verdicts(leased),
					 verdicts(deferred),
					 verdicts(locked),
					 verdicts(behind_push),
					 verdicts(none),
					 count_cell(ring->clears),
					 count_cell(ring->requeues),
					 count_cell(ring->conflicts),
					 count_cell(ring->dropped),
					 count_cell(ring->reseeds),
					 count_cell(ring->reseed_rows),
					 count_cell(ring->reseed_repairs),
					 time_cell(ring->last_reseed),
					 null_if(ring->last_reseed == 0, (double) ring->last_reseed_took / 1000.0),
					 time_cell(ring->last_served),
					 count_cell(gate.waiting),
					 count_cell(gate.wakes)});
}

} // namespace

/* queen_internal.stat_hotlist() returns setof record */
SQL_FUNCTION(queen_stat_hotlist)
{
	const Oid install_id = own_install_id();

	InitMaterializedSRF(fcinfo, 0);
	for (uint32 i = 0; hotlist_exists() && i < hot::ring_places(hotlist()); i++)
	{
		hot::RingStatistics ring;

		CHECK_FOR_INTERRUPTS();
		if (hot::ring_statistics(hotlist(), i, &ring))
			put_ring(fcinfo, &ring, install_id);
	}
	return (Datum) 0;
}

/* queen_internal.stat_hotlist_pool() returns record; null without a pool */
SQL_FUNCTION(queen_stat_hotlist_pool)
{
	hot::PoolStatistics pool;

	if (!hotlist_exists())
		PG_RETURN_NULL();
	hot::pool_statistics(hotlist(), &pool);
	return make_row(fcinfo, {count_cell(pool.bytes), count_cell(pool.slots), count_cell(pool.slots_used),
							 count_cell(pool.rings), count_cell(pool.rings_used), count_cell(pool.evicted_rings),
							 count_cell(pool.refused_rings), count_cell(pool.refused_slots),
							 count_cell(fallbacks(Fallback::off)), count_cell(fallbacks(Fallback::uncommitted)),
							 count_cell(fallbacks(Fallback::full)), count_cell(fallbacks(Fallback::cold))});
}

/* queen.reset_hotlist_stats() returns void */
SQL_FUNCTION(queen_reset_hotlist)
{
	if (hotlist_exists())
		hot::reset_statistics(hotlist(), MyDatabaseId);
	reset_fallbacks();
	PG_RETURN_VOID();
}

} // namespace queen
