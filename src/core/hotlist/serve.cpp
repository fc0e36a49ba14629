/*
 * serve.cpp: checks candidates out and in, during pops and at transaction end. Takes shard locks.
 */
#include <algorithm>

#include "core/hotlist/directory.h"
#include "core/hotlist/slots.h"

namespace queen::core::hotlist
{

namespace
{

/* Check out up to `most` candidates of a lane, or until *want is used up. The caller holds the shard lock. */
std::uint32_t
take_from(const Area &area, Lane &lane, bool retries, std::uint32_t most, std::uint64_t *want, Owner owner,
		  Taken *out) noexcept
{
	std::uint32_t got = 0;

	while (got < most && *want != 0 && first_ready(area, lane, retries) != 0)
	{
		const std::uint32_t index = from_ready(area, lane, retries);
		Slot &slot = area.slots[index];
		const std::uint64_t messages = slot.messages != 0 ? slot.messages : 1;

		slot.state = State::checked_out;
		slot.token = ++lane.last_epoch;
		slot.owner = owner;
		/* an earlier check-out's finding no longer counts */
		slot.drained = false;
		slot.again = false;
		out[got++] = {slot.partition_id, slot.epoch, slot.token, slot.ready_since, index};
		*want -= messages < *want ? messages : *want;
	}
	/* for the next take in this shard */
	prefetch_slot(area, lane.head);
	bump(lane.checked_out, got);
	bump(lane.takes, std::uint64_t{got});
	return got;
}

constexpr std::uint32_t golden_angle = 0x9e3779b9;

/* Where a take begins. */
struct Start
{
	std::uint32_t shard;
	std::uint32_t left; /* the candidates from there to the end of the lane */
};

/*
 * Think of the lanes' ready candidates as one circle, of which a take gets an arc. Successive arcs begin a golden angle
 * apart, which spreads them evenly however the circle's size changes. So each lane is served in proportion to its
 * length, and concurrent pops seldom want the same lock. listed: so many of each lane count as taken.
 */
Start
start_at(const Hotlist &hotlist, std::uint32_t ring_index, std::uint32_t angle,
		 const std::uint32_t *listed = nullptr) noexcept
{
	const std::uint32_t shards = hotlist.pool->shards;
	std::uint32_t ready[max_shards];
	std::uint64_t total = 0;

	for (std::uint32_t s = 0; s < shards; s++)
	{
		ready[s] = lane_at(hotlist, ring_index, s).ready.load(memory_order_relaxed);
		if (listed != nullptr)
			ready[s] -= std::min(listed[s], ready[s]);
		total += ready[s];
	}

	std::uint64_t position = angle * total >> 32;
	for (std::uint32_t s = 0; s < shards; position -= ready[s++])
		if (position < ready[s])
			return {s, static_cast<std::uint32_t>(ready[s] - position)};
	return {0, steps_per_hold};
}

/*
 * Visit the lanes in the order of a take, until `most` candidates are found or no lane has more.
 * visit(area, lane, most, out) returns how many it has found.
 */
template <typename Visit>
std::uint32_t
visit_lanes(const Hotlist &hotlist, std::uint32_t ring_index, Start start, std::uint32_t most, Taken *out,
			Visit visit) noexcept
{
	const std::uint32_t shards = hotlist.pool->shards;
	std::uint32_t got = 0;

	for (std::uint32_t turn = 0, passed = 0; got < most && passed < shards; turn++)
	{
		const Area area = area_of(hotlist, (start.shard + turn) % shards);
		/* no more than one lock hold allows */
		const std::uint32_t share = turn == 0 && start.left < steps_per_hold ? start.left : steps_per_hold;
		const std::uint32_t some =
			visit(area, lane_at(hotlist, ring_index, area.number), share < most - got ? share : most - got, out + got);

		got += some;
		passed = some > 0 ? 0 : passed + 1;
	}
	return got;
}

/*
 * Is this check-out still current? The slot may have been reused, or checked out again with the same epoch. Only the
 * token tells, since a lane never repeats one.
 */
bool
is_out(const Area &area, const Lane &lane, RingRef ring, const Taken &taken) noexcept
{
	if (lane.ring_id != ring.id || taken.slot == 0 || taken.slot >= area.shard->high)
		return false;

	const Slot &slot = area.slots[taken.slot];
	return slot.state == State::checked_out && slot.ring_id == ring.id && slot.token == taken.token;
}

/* Is a candidate that was ready still at its place in the list? */
bool
is_ready(const Slot &slot, RingRef ring, const Taken &seen) noexcept
{
	return slot.state == State::ready && slot.ring_id == ring.id && slot.partition_id == seen.partition_id &&
		   slot.ready_since == seen.ready_since;
}

/* A candidate being checked in, with its ring's settings. */
struct Return
{
	Ring &ring;
	Lane &lane;
	std::uint32_t index;
	bool moved; /* its epoch has changed since the take */
	Micros now;
	Micros delay;
	Micros window;
};

bool
ready(const Area &area, const Return &given) noexcept
{
	to_ready(area, given.lane, given.index, given.now);
	add(given.ring.requeues, 1);
	return true;
}

bool
park(const Area &area, const Return &given, Micros deadline) noexcept
{
	to_parked(area, given.lane, given.index, deadline);
	return false;
}

bool
park_under_lease(const Area &area, const Return &given, Micros until, std::uint64_t number) noexcept
{
	const Micros end = later(until, pad);
	const Micros cap = later(given.now, lease_park_cap);

	(void) park(area, given, end < cap ? end : cap);
	area.slots[given.index].under_lease = true;
	area.slots[given.index].token = number;
	return false;
}

bool
idle(const Area &area, const Return &given) noexcept
{
	slot_free(area, given.index);
	bump(given.lane.clears, std::uint64_t{1});
	return false;
}

bool
give_back_took(const Area &area, const Return &given, const Outcome &outcome) noexcept
{
	Slot &slot = area.slots[given.index];
	const bool drained = outcome.drained && outcome.may_clear && !given.moved;

	if (!given.moved)
		slot.messages = 0;
	if (outcome.lease)
	{
		slot.drained = drained;
		if (slot.again)
			return ready(area, given);
		return park_under_lease(area, given, outcome.until, outcome.lease_number);
	}
	if (drained)
		return idle(area, given);
	return ready(area, given);
}

/* Implements the table of verdicts in README.md. Returns true if the candidate is ready. */
bool
give_back(const Area &area, const Return &given, const Outcome &outcome) noexcept
{
	Slot &slot = area.slots[given.index];

	/* without a verdict, what was known stays */
	slot.retry = outcome.retry || (outcome.verdict == Verdict::none && slot.retry);
	switch (outcome.verdict)
	{
		case Verdict::none:
			if (!given.moved)
				slot.messages = 0;
			if (outcome.reached)
				return ready(area, given);
			to_ready_in_front(area, given.lane, given.index, slot.ready_since);
			add(given.ring.requeues, 1);
			return true;
		case Verdict::took:
			return give_back_took(area, given, outcome);
		case Verdict::empty:
			if (given.moved)
				add(given.ring.conflicts, 1);
			return outcome.may_clear && !given.moved ? idle(area, given) : ready(area, given);
		case Verdict::leased:
			return slot.again ? ready(area, given) : park_under_lease(area, given, outcome.until, 0);
		case Verdict::deferred:
			/* a walk or a partial batch has left the count too low; a mark since the take may not be in either */
			if (outcome.waiting > slot.messages)
			{
				slot.messages = outcome.waiting;
				if (given.moved)
					return ready(area, given);
			}
			if (slot.again || (given.window != 0 && given.delay == 0 && given.moved &&
							   slot.messages >= given.ring.batch.load(memory_order_relaxed)))
				return ready(area, given);
			return park(area, given, later(outcome.until, pad));
		case Verdict::locked:
			return slot.again ? ready(area, given) : park(area, given, later(given.now, locked_park));
		case Verdict::behind_push:
			if (given.moved)
				return ready(area, given);
			(void) park(area, given, later(given.now, behind_push_park));
			slot.behind_push = true;
			return false;
	}
	return ready(area, given);
}

} // namespace

std::uint32_t
take(const Hotlist &hotlist, RingRef reference, std::uint32_t most, std::uint64_t want, Micros now, Owner owner,
	 Taken *out, const Listener &listener, bool retries) noexcept
{
	const std::uint32_t shards = hotlist.pool->shards;
	Ring *ring = ring_of(hotlist, reference);
	News news(listener);

	if (ring == nullptr || shards == 0)
		return 0;
	ring->last_served.store(now, memory_order_relaxed);
	for (std::uint32_t s = 0; s < shards; s++)
	{
		const Area area = area_of(hotlist, s);

		if (area.shard->earliest.load(memory_order_acquire) <= now)
			(void) drain_shard(hotlist, area, steps_per_hold, now, &news);
	}
	want = want != 0 ? want : 1;

	const auto check_out = [&](const Area &area, Lane &lane, std::uint32_t share, Taken *to) {
		std::uint32_t some = 0;

		if (want == 0 || (retries ? lane.last_retry : lane.ready).load(memory_order_acquire) == 0)
			return some;
		lock_shard(hotlist, area);
		if (lane.ring_id == reference.id)
			some = take_from(area, lane, retries, share, &want, owner, to);
		unlock_shard(hotlist, area);
		return some;
	};
	/* many takes of retries serve none, so steady steps could fall into a cycle that misses a lane */
	const std::uint32_t angle = retries ? static_cast<std::uint32_t>(mix(static_cast<std::uint64_t>(now)))
										: ring->cursor.fetch_add(golden_angle, memory_order_relaxed);
	const Start start = start_at(hotlist, reference.index, angle);
	const std::uint32_t got = visit_lanes(hotlist, reference.index, start, most, out, check_out);

	news_tell(hotlist, &news);
	return got;
}

bool
retries_go_first(const Hotlist &hotlist, RingRef reference) noexcept
{
	Ring *ring = ring_of(hotlist, reference);

	for (std::uint32_t s = 0; ring != nullptr && s < hotlist.pool->shards; s++)
		if (lane_at(hotlist, reference.index, s).last_retry.load(memory_order_relaxed) != 0)
			return ring->retry_turns.fetch_add(1, memory_order_relaxed) % 2 == 0;
	return false;
}

std::uint32_t
candidates(const Hotlist &hotlist, RingRef reference, std::uint32_t most, Taken *out, std::uint32_t per_take) noexcept
{
	const Ring *ring = ring_of(hotlist, reference);
	const Taken *last_of_shard[max_shards] = {};
	std::uint32_t listed[max_shards] = {};
	std::uint32_t got = 0;
	const auto list = [&](const Area &area, const Lane &lane, std::uint32_t share, Taken *to) {
		const Taken *&last = last_of_shard[area.number];
		std::uint32_t some = 0;
		std::uint32_t i = 0;

		lock_shard_shared(hotlist, area);
		/* after retaking the lock, resume at the last slot unless a pop has taken it */
		if (lane.ring_id == reference.id && last == nullptr)
			i = next_ready(area, lane, 0);
		else if (lane.ring_id == reference.id && is_ready(area.slots[last->slot], reference, *last))
			i = next_ready(area, lane, last->slot);
		for (; i != 0 && some < share; i = next_ready(area, lane, i))
		{
			to[some] = {area.slots[i].partition_id, area.slots[i].epoch, 0, area.slots[i].ready_since, i};
			last = &to[some++];
			listed[area.number]++;
		}
		unlock_shard(hotlist, area);
		return some;
	};

	if (ring == nullptr)
		return 0;
	for (std::uint32_t angle = ring->cursor.load(memory_order_relaxed);; angle += golden_angle)
	{
		const Start start = start_at(hotlist, reference.index, angle, listed);
		const std::uint32_t some =
			visit_lanes(hotlist, reference.index, start, std::min(per_take, most - got), out + got, list);

		if (some == 0)
			return got;
		got += some;
	}
}

bool
check_in(const Hotlist &hotlist, RingRef reference, const Taken &taken, const Outcome &outcome, Micros now,
		 const Listener &listener) noexcept
{
	const Area area = area_of(hotlist, shard_of(hotlist, partition_hash(taken.partition_id)));
	const std::uint32_t index = taken.slot;
	News news(listener);
	bool is_ready = false;

	if (!names_a_place(hotlist, reference))
		return false;

	Ring &ring = ring_at(hotlist, reference.index);
	Lane &lane = lane_at(hotlist, reference.index, area.number);
	lock_shard(hotlist, area);
	if (is_out(area, lane, reference, taken))
	{
		const Return given = {ring,
							  lane,
							  index,
							  area.slots[index].epoch != taken.epoch,
							  now,
							  ring.delay.load(memory_order_relaxed),
							  ring.window.load(memory_order_relaxed)};

		from_checked_out(lane);
		add(ring.verdicts[static_cast<int>(outcome.verdict)], 1);
		is_ready = give_back(area, given, outcome);
		if (is_ready)
			news_add(&news, reference.index);
	}
	unlock_shard(hotlist, area);
	news_tell(hotlist, &news);
	return is_ready;
}

void
ring_in_use(const Hotlist &hotlist, RingRef reference, Micros now) noexcept
{
	if (Ring *ring = ring_of(hotlist, reference); ring != nullptr)
		ring->last_served.store(now, memory_order_relaxed);
}

std::uint32_t
ready_count(const Hotlist &hotlist, RingRef reference) noexcept
{
	Ring *ring = ring_of(hotlist, reference);

	if (ring == nullptr)
		return 0;
	ring->asked.store(1, memory_order_relaxed);
	/* pairs with news_tell */
	(void) ring->gate.fetch_add(1, memory_order_acq_rel);
	return ring_total(hotlist, reference.index, &Lane::ready);
}

} // namespace queen::core::hotlist
