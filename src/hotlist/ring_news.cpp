/*
 * ring_news.cpp: the state of a ring for those who wait at it. See ring_news.h.
 *
 * Never raises. Locks: the pool's, in the core. Runs in backends.
 */
#include "hotlist/ring_news.h"

#include "hotlist/sweep.h"
#include "server/clock.h"

namespace queen
{

namespace hot = core::hotlist;

RingNews
ring_news(hot::RingRef ring)
{
	const hot::Micros interval = hotlist_serving_floor();
	const hot::Micros now = monotonic_now();
	constexpr uint32 max_drained = 64;

	if (!hot::ring_is(hotlist(), ring))
		return RingNews::look;
	/* otherwise the ring would be the first to be evicted */
	hot::ring_in_use(hotlist(), ring, now);
	if (!gates_attended() && hot::next_deadline(hotlist()) <= now)
		(void) hot::drain(hotlist(), max_drained, now, hotlist_listener());
	if (hot::ready_count(hotlist(), ring) > 0)
		return RingNews::ready;
	if (hot::owes(hotlist(), ring, now, interval) != hot::Owes::nothing)
		return RingNews::look;
	/* another session's walk may have ended between those two checks */
	return hot::ready_count(hotlist(), ring) > 0 ? RingNews::ready : RingNews::nothing;
}

} // namespace queen
