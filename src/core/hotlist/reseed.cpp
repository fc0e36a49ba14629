/*
 * reseed.cpp: decides when a ring owes a walk, and records what the walk finds. Takes shard locks.
 */
#include "core/hotlist/directory.h"
#include "core/hotlist/slots.h"

namespace queen::core::hotlist
{

namespace
{

/* Periodic walks may take 1 / walk_share of the time. */
constexpr Micros walk_share = 100;

std::uint64_t
pack(Owner owner) noexcept
{
	return std::uint64_t{owner.process} << 32 | owner.transaction;
}

Owner
unpack(std::uint64_t walker) noexcept
{
	return {static_cast<std::uint32_t>(walker >> 32), static_cast<std::uint32_t>(walker)};
}

/* Does any shard have enough room to make a walk worthwhile? Takes no lock, so this is an estimate. */
bool
has_room(const Hotlist &hotlist, std::uint32_t ring_index) noexcept
{
	/* the next walk would stop where the last one did, however much room the other shards have */
	if (const std::int64_t stopped_at = ring_at(hotlist, ring_index).resume_at.load(memory_order_relaxed))
	{
		const std::uint32_t shard = shard_of(hotlist, partition_hash(stopped_at));

		if (slots_left(area_of(hotlist, shard), lane_at(hotlist, ring_index, shard)) == 0)
			return false;
	}
	for (std::uint32_t s = 0; s < hotlist.pool->shards; s++)
	{
		const Area area = area_of(hotlist, s);
		const Lane &lane = lane_at(hotlist, ring_index, s);
		const std::uint32_t left = slots_left(area, lane);

		if (left > area.slot_count / 16 || left > slots_held(lane) + area.slot_count / 1024)
			return true;
	}
	return false;
}

/* The time between periodic walks, with jitter so that rings created together drift apart. */
Micros
interval_of(const Ring &ring, RingRef reference, Micros interval) noexcept
{
	const Micros took = ring.last_reseed_took.load(memory_order_relaxed);
	const Micros least = took < never / walk_share ? took * walk_share : never;
	const Micros base = interval > least ? interval : least;

	return later(base, static_cast<Micros>(mix(reference.id) % static_cast<std::uint64_t>(base / 5 + 1)));
}

/* Make the owner the ring's walker, unless it has another that is still alive. */
bool
become_walker(Ring &ring, Owner owner, Alive alive) noexcept
{
	std::uint64_t walker = ring.walker.load(memory_order_acquire);

	/* an owner may restart its own walk after an error */
	if (walker != 0 && walker != pack(owner) && alive(unpack(walker)))
		return false;
	return ring.walker.compare_exchange_strong(walker, pack(owner), memory_order_acq_rel);
}

} // namespace

Owes
owes(const Hotlist &hotlist, RingRef reference, Micros now, Micros interval) noexcept
{
	const Ring *ring = ring_of(hotlist, reference);

	if (ring == nullptr)
		return Owes::nothing;

	const bool incomplete = ring->dropped.load(memory_order_acquire) > ring->restored.load(memory_order_acquire);
	const bool debts = ring->owed.load(memory_order_acquire) > ring->paid.load(memory_order_acquire);
	if ((incomplete || debts) && !has_room(hotlist, reference.index))
		return Owes::full;
	if (debts)
		return Owes::walk;
	if (incomplete)
		return Owes::incomplete;
	return now >= floor_due(hotlist, reference, interval) ? Owes::floor : Owes::nothing;
}

Micros
floor_due(const Hotlist &hotlist, RingRef reference, Micros interval) noexcept
{
	const Ring *ring = ring_of(hotlist, reference);

	if (ring == nullptr || interval <= 0)
		return never;
	return later(ring->floor_from.load(memory_order_relaxed), interval_of(*ring, reference, interval));
}

bool
overdue(const Hotlist &hotlist, RingRef reference, Micros now, Micros interval) noexcept
{
	const Ring *ring = ring_of(hotlist, reference);

	return ring != nullptr && interval > 0 &&
		   (now - ring->floor_from.load(memory_order_relaxed)) / 2 >= interval_of(*ring, reference, interval) &&
		   owes(hotlist, reference, now, interval) != Owes::full;
}

bool
reseed_begin(const Hotlist &hotlist, RingRef reference, Micros now, Owner owner, Alive alive, Ticket *ticket) noexcept
{
	Ring *ring = ring_pin(hotlist, reference);

	if (ring == nullptr)
		return false;

	/* without the pin, a new ring in this place could inherit the walker */
	const bool begun = become_walker(*ring, owner, alive);
	if (begun)
	{
		const std::uint64_t paid = ring->paid.load(memory_order_acquire);

		*ticket = {};
		ticket->ring = reference;
		ticket->owner = owner;
		ticket->began = now;
		ticket->owed = ring->owed.load(memory_order_acquire);
		ticket->dropped = ring->dropped.load(memory_order_acquire);
		ticket->resume_at = ring->resume_at.load(memory_order_relaxed);
		ticket->reached = ring->reached.load(memory_order_relaxed);
		if (ticket->reached != 0 && ring->reached_for.load(memory_order_relaxed) != ticket->owed + ticket->dropped)
		{
			ticket->resume_at = ticket->reached;
			ticket->reached = 0;
		}
		ticket->settled = ticket->owed == paid && ticket->dropped == ring->restored.load(memory_order_acquire);
		ticket->ease = ticket->owed > paid;
	}
	ring_unpin(hotlist);
	return begun;
}

bool
holds(const Hotlist &hotlist, RingRef ring, std::int64_t partition_id) noexcept
{
	const std::uint64_t hash = partition_hash(partition_id);
	const Area area = area_of(hotlist, shard_of(hotlist, hash));
	bool there = true;

	if (!names_a_place(hotlist, ring))
		return true;
	lock_shard_shared(hotlist, area);
	if (lane_at(hotlist, ring.index, area.number).ring_id == ring.id)
		there = slot_find(area, slot_key(area, ring.id, partition_id, hash)) != 0;
	unlock_shard(hotlist, area);
	return there;
}

namespace
{

/* Apply a walk's row to an existing slot. The caller holds the shard lock. */
Reseeded
reseed_slot(const Area &area, const Ring &ring, Lane &lane, std::uint32_t index, const Ticket &ticket, Micros now,
			Alive alive) noexcept
{
	Slot &slot = area.slots[index];
	const bool defers = ring.delay.load(memory_order_relaxed) != 0 || ring.window.load(memory_order_relaxed) != 0;

	if (slot.state == State::checked_out && !alive(slot.owner))
	{
		from_checked_out(lane);
		to_ready(area, lane, index, now);
		return Reseeded::reclaimed;
	}
	/* the walk's snapshot may be newer than the claim's, and show a push that added a debt instead of a mark */
	if (slot.state == State::checked_out)
		slot.epoch = ++lane.last_epoch;
	if (slot.state == State::parked && (!defers || slot.behind_push || ticket.ease))
	{
		from_parked(area, lane, index);
		to_ready(area, lane, index, now);
	}
	return Reseeded::held;
}

} // namespace

Reseeded
reseed_row(const Hotlist &hotlist, Ticket *ticket, std::int64_t partition_id, Micros now, Alive alive) noexcept
{
	const std::uint64_t hash = partition_hash(partition_id);
	const Area area = area_of(hotlist, shard_of(hotlist, hash));
	Reseeded result = Reseeded::gone;
	int steps = 0;

	if (!names_a_place(hotlist, ticket->ring))
		return result;

	Lane &lane = lane_at(hotlist, ticket->ring.index, area.number);
	lock_shard(hotlist, area);
	if (lane.ring_id == ticket->ring.id)
	{
		const SlotKey key = slot_key(area, ticket->ring.id, partition_id, hash);
		std::uint32_t index = slot_find(area, key);

		ticket->rows++;
		if (index != 0)
			result = reseed_slot(area, ring_at(hotlist, ticket->ring.index), lane, index, *ticket, now, alive);
		else if ((index = slot_make(hotlist, area, lane, key, &steps)) != 0)
		{
			to_ready(area, lane, index, now);
			result = Reseeded::added;
		}
		else
			result = Reseeded::full;
	}
	unlock_shard(hotlist, area);
	return result;
}

void
reseed_reached(const Hotlist &hotlist, const Ticket &ticket, std::int64_t next) noexcept
{
	Ring *ring = ring_pin(hotlist, ticket.ring);

	if (ring == nullptr)
		return;
	if (ring->walker.load(memory_order_relaxed) == pack(ticket.owner))
	{
		ring->resume_at.store(ticket.resume_at, memory_order_relaxed);
		ring->reached_for.store(ticket.owed + ticket.dropped, memory_order_relaxed);
		ring->reached.store(next, memory_order_relaxed);
	}
	ring_unpin(hotlist);
}

void
reseed_end(const Hotlist &hotlist, const Ticket &ticket, bool whole, std::int64_t stopped_at, std::uint64_t repairs,
		   Micros now, const Listener &listener) noexcept
{
	Ring *ring = ring_pin(hotlist, ticket.ring);
	std::uint64_t walker = pack(ticket.owner);

	if (ring == nullptr)
		return;
	if (whole)
	{
		/* the walk restored the candidates dropped before it began, but not those dropped since */
		raise_to(ring->restored, ticket.dropped);
		raise_to(ring->paid, ticket.owed);
	}
	ring->resume_at.store(whole ? 0 : stopped_at, memory_order_relaxed);
	ring->reached.store(0, memory_order_relaxed);
	/* even after a partial walk, so that periodic walks do not run back to back */
	ring->floor_from.store(now, memory_order_relaxed);
	ring->last_reseed.store(now, memory_order_relaxed);
	ring->last_reseed_took.store(now > ticket.began ? now - ticket.began : 0, memory_order_relaxed);
	add(ring->reseeds, 1);
	add(ring->reseed_rows, ticket.rows);
	add(ring->reseed_repairs, repairs);
	(void) ring->walker.compare_exchange_strong(walker, 0, memory_order_acq_rel);
	ring_unpin(hotlist);

	const std::uint32_t ready = ring_total(hotlist, ticket.ring.index, &Lane::ready);
	if (ready > 0 && listener.became_ready != nullptr)
	{
		(void) ring->gate.fetch_add(1, memory_order_acq_rel);
		listener.became_ready(listener.arg, ticket.ring.index, ready);
	}
}

} // namespace queen::core::hotlist
