/*
 * slots.cpp: a shard's hash table, free list and slot states. The caller holds the shard lock.
 */
#include "core/hotlist/slots.h"

#include <bit>
#include <utility>

namespace queen::core::hotlist
{

namespace
{

/* Does it belong to a ring that is gone? */
bool
is_garbage(const Hotlist &hotlist, const Area &area, const Slot &slot) noexcept
{
	return slot.state != State::free && lane_at(hotlist, ring_index(slot.ring_id), area.number).ring_id != slot.ring_id;
}

/* Free a slot of a forgotten ring, whose ready list no longer exists. */
void
free_garbage(const Area &area, std::uint32_t slot) noexcept
{
	if (area.slots[slot].state == State::parked)
		wheel_remove(area, slot);
	slot_free(area, slot);
	bump(area.shard->garbage, static_cast<std::uint32_t>(-1));
}

/* Allocate a free, unused or garbage slot; 0 if there is none. */
std::uint32_t
slot_get(const Hotlist &hotlist, const Area &area, int *steps) noexcept
{
	Shard &shard = *area.shard;

	if (shard.free_slots == 0 && shard.high == area.slot_count)
		(void) slots_reclaim(hotlist, area, steps);
	if (shard.free_slots != 0)
	{
		const std::uint32_t slot = shard.free_slots;

		shard.free_slots = area.slots[slot].next;
		return slot;
	}
	return shard.high < area.slot_count ? shard.high++ : 0;
}

bool
is_slot_of(const Area &area, std::uint32_t slot, const SlotKey &key) noexcept
{
	return area.slots[slot].ring_id == key.ring_id && area.slots[slot].partition_id == key.partition_id;
}

void
hash_add(const Area &area, const SlotKey &key, std::uint32_t slot) noexcept
{
	Bucket &bucket = area.buckets[key.bucket];
	const std::uint32_t room = links_with(bucket, 0);
	std::uint32_t &link = bucket.links[room != 0 ? static_cast<std::uint32_t>(std::countr_zero(room)) : Bucket::size];

	area.links[slot].chain = link;
	link = key.tag | slot;
}

void
hash_remove(const Area &area, const SlotKey &key, std::uint32_t slot) noexcept
{
	Bucket &bucket = area.buckets[key.bucket];
	std::uint32_t *link = bucket.links;

	/* search the bucket, then its overflow chain */
	while (link < bucket.links + Bucket::size && (*link & slot_bits) != slot)
		link++;
	while ((*link & slot_bits) != slot)
		link = &area.links[*link & slot_bits].chain;
	*link = area.links[slot].chain;
}

void
to_retries(const Area &area, Lane &lane, std::uint32_t slot, Micros since, bool in_front) noexcept
{
	const std::uint32_t last = lane.last_retry.load(memory_order_relaxed);
	Slot &added = area.slots[slot];

	added.state = State::ready;
	added.ready_since = since;
	added.next = last != 0 ? std::exchange(area.slots[last].next, slot) : slot;
	if (last == 0 || !in_front)
		lane.last_retry.store(slot, memory_order_relaxed);
	bump(lane.ready, 1U);
}

} // namespace

std::uint32_t
slot_find(const Area &area, const SlotKey &key) noexcept
{
	const Bucket &bucket = area.buckets[key.bucket];

	for (std::uint32_t left = links_with(bucket, key.tag); left != 0; left &= left - 1)
	{
		const std::uint32_t slot = bucket.links[std::countr_zero(left)] & slot_bits;

		if (is_slot_of(area, slot, key))
			return slot;
	}
	for (std::uint32_t link = bucket.links[Bucket::size]; link != 0; link = area.links[link & slot_bits].chain)
		if ((link & ~slot_bits) == key.tag && is_slot_of(area, link & slot_bits, key))
			return link & slot_bits;
	return 0;
}

std::uint32_t
slots_held(const Lane &lane) noexcept
{
	return lane.ready.load(memory_order_relaxed) + lane.parked.load(memory_order_relaxed) +
		   lane.checked_out.load(memory_order_relaxed);
}

std::uint32_t
slots_left(const Area &area, const Lane &lane) noexcept
{
	const std::uint32_t used = area.shard->used.load(memory_order_relaxed);
	const std::uint32_t garbage = area.shard->garbage.load(memory_order_relaxed);
	const std::uint32_t taken = used - (garbage < used ? garbage : used);
	const std::uint32_t reserve = area.slot_count / 8;
	const std::uint32_t own = slots_held(lane);
	/* slot 0 is never used */
	const std::uint32_t unused = taken < area.slot_count ? area.slot_count - 1 - taken : 0;
	const std::uint32_t open = unused > reserve ? unused - reserve : 0;
	const std::uint32_t share = (unused + own + 7) / 8;

	return share > own + open ? share - own : open;
}

std::uint32_t
slot_make(const Hotlist &hotlist, const Area &area, Lane &lane, const SlotKey &key, int *steps) noexcept
{
	const std::uint32_t index = slots_left(area, lane) > 0 ? slot_get(hotlist, area, steps) : 0;

	if (index == 0)
	{
		/* release: a process that sees the ring incomplete also sees our earlier writes */
		ring_at(hotlist, ring_index(key.ring_id)).dropped.fetch_add(1, memory_order_release);
		add(hotlist.pool->refused_slots, 1);
		return 0;
	}

	Slot &slot = area.slots[index];
	slot.ring_id = key.ring_id;
	slot.partition_id = key.partition_id;
	slot.epoch = ++lane.last_epoch;
	slot.messages = 0;
	slot.drained = false;
	slot.under_lease = false;
	slot.behind_push = false;
	slot.again = false;
	slot.retry = false;
	hash_add(area, key, index);
	bump(area.shard->used, 1U);
	return index;
}

void
slot_free(const Area &area, std::uint32_t slot) noexcept
{
	Slot &freed = area.slots[slot];
	const SlotKey key = slot_key(area, freed.ring_id, freed.partition_id, partition_hash(freed.partition_id));

	hash_remove(area, key, slot);

	freed.ring_id = 0;
	freed.state = State::free;
	freed.next = area.shard->free_slots;
	area.shard->free_slots = slot;
	bump(area.shard->used, static_cast<std::uint32_t>(-1));
}

bool
slots_reclaim(const Hotlist &hotlist, const Area &area, int *steps) noexcept
{
	Shard &shard = *area.shard;

	for (int looked = 0; looked < steps_to_reclaim && shard.garbage.load(memory_order_relaxed) > 0;
		 looked++, (*steps)++)
	{
		if (shard.hand >= shard.high)
			shard.hand = 1;
		if (is_garbage(hotlist, area, area.slots[shard.hand]))
			free_garbage(area, shard.hand);
		shard.hand++;
	}
	return shard.garbage.load(memory_order_relaxed) > 0;
}

void
to_ready(const Area &area, Lane &lane, std::uint32_t slot, Micros since) noexcept
{
	Slot &added = area.slots[slot];

	if (added.retry)
		return to_retries(area, lane, slot, since, false);
	added.state = State::ready;
	added.ready_since = since;
	added.next = 0;
	if (lane.head == 0)
		lane.head = slot;
	else
		area.slots[lane.tail].next = slot;
	lane.tail = slot;
	bump(lane.ready, 1U);
}

void
to_ready_in_front(const Area &area, Lane &lane, std::uint32_t slot, Micros since) noexcept
{
	Slot &added = area.slots[slot];
	std::uint32_t before = 0;
	std::uint32_t after = lane.head;

	if (added.retry)
		return to_retries(area, lane, slot, since, true);
	/* skip the few older candidates that were taken with this one and checked in first */
	for (int i = 1; i < steps_per_hold && after != 0 && area.slots[after].ready_since < since; i++)
	{
		before = after;
		after = area.slots[after].next;
	}
	added.state = State::ready;
	added.ready_since = since;
	added.next = after;
	if (before == 0)
		lane.head = slot;
	else
		area.slots[before].next = slot;
	if (after == 0)
		lane.tail = slot;
	bump(lane.ready, 1U);
}

std::uint32_t
next_ready(const Area &area, const Lane &lane, std::uint32_t slot) noexcept
{
	const std::uint32_t next = slot != 0 ? area.slots[slot].next : lane.head;

	if (slot == lane.last_retry.load(memory_order_relaxed) && slot != 0)
		return 0;
	return next != 0 ? next : first_ready(area, lane, true);
}

std::uint32_t
from_ready(const Area &area, Lane &lane, bool retries) noexcept
{
	const std::uint32_t slot = first_ready(area, lane, retries);
	const std::uint32_t next = area.slots[slot].next;

	if (!retries)
		lane.head = next;
	else if (next != slot)
		area.slots[lane.last_retry.load(memory_order_relaxed)].next = next;
	else
		lane.last_retry.store(0, memory_order_relaxed);
	if (lane.head == 0)
		lane.tail = 0;
	bump(lane.ready, static_cast<std::uint32_t>(-1));
	return slot;
}

void
to_parked(const Area &area, Lane &lane, std::uint32_t slot, Micros deadline) noexcept
{
	area.slots[slot].state = State::parked;
	area.slots[slot].under_lease = false;
	area.slots[slot].behind_push = false;
	bump(lane.parked, 1U);
	wheel_put(area, slot, deadline);
}

void
from_parked(const Area &area, Lane &lane, std::uint32_t slot) noexcept
{
	bump(lane.parked, static_cast<std::uint32_t>(-1));
	wheel_remove(area, slot);
}

void
from_checked_out(Lane &lane) noexcept
{
	bump(lane.checked_out, static_cast<std::uint32_t>(-1));
}

} // namespace queen::core::hotlist
