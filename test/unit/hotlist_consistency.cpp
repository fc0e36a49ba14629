/*
 * hotlist_consistency.cpp: checks the invariants of a pool, by looking into its layout.
 */
#include "core/hotlist/directory.h"
#include "core/hotlist/slots.h"
#include "hotlist_support.h"

namespace queen::core::hotlist
{

namespace
{

const char *
check_heap(const Area &area) noexcept
{
	const std::uint32_t size = area.shard->heap_size;
	const Micros top = size > 0 ? area.heap[1].deadline : never;

	if (area.shard->earliest.load(memory_order_relaxed) != top)
		return "a shard's earliest deadline is not the top of its wheel";
	for (std::uint32_t node = 1; node <= size; node++)
	{
		const HeapNode &here = area.heap[node];

		if (node > 1 && area.heap[(node + 2) / 4].deadline > here.deadline)
			return "the wheel is no heap";
		if (area.slots[here.slot].state != State::parked || area.links[here.slot].node != node)
			return "a node of the wheel and its slot do not know each other";
	}
	return nullptr;
}

/* The slots in the hash: all that are not free, each once. */
const char *
check_hash(const Area &area) noexcept
{
	std::uint32_t used = 0;

	for (std::uint32_t i = 0; i < area.bucket_count * (Bucket::size + 1); i++)
		for (std::uint32_t link = area.buckets[i / (Bucket::size + 1)].links[i % (Bucket::size + 1)]; link != 0;)
		{
			const std::uint32_t index = link & slot_bits;
			const Slot &slot = area.slots[index];
			const SlotKey key = slot_key(area, slot.ring_id, slot.partition_id, partition_hash(slot.partition_id));

			if (index >= area.shard->high || slot.state == State::free || ++used > area.slot_count)
				return "a bucket has a slot that is free";
			if (key.bucket != i / (Bucket::size + 1) || key.tag != (link & ~slot_bits) || slot_find(area, key) != index)
				return "a slot is in another's bucket, or a partition has two";
			link = area.links[index].chain;
		}
	if (used != area.shard->used.load(memory_order_relaxed))
		return "a shard's slots in use are not those in its hash";
	return nullptr;
}

const char *
check_free(const Area &area) noexcept
{
	std::uint32_t left = area.shard->high - 1 - area.shard->used.load(memory_order_relaxed);

	for (std::uint32_t index = area.shard->free_slots; index != 0; index = area.slots[index].next, left--)
		if (left == 0 || index >= area.shard->high || area.slots[index].state != State::free)
			return "the list of free slots has one that is not";
	return left == 0 ? nullptr : "a free slot is not in the list";
}

struct Tally
{
	std::uint32_t ready, parked, checked_out;
};

/* Lists of a lane, and what its counts say; adds to the tally. */
const char *
check_lane(const Area &area, const Lane &lane, Tally *tally) noexcept
{
	std::uint32_t ready = 0;
	std::uint32_t last = 0;

	for (std::uint32_t index = lane.head; index != 0; index = area.slots[index].next)
	{
		const Slot &slot = area.slots[index];

		if (slot.state != State::ready || slot.ring_id != lane.ring_id || slot.retry || ++ready > area.slot_count)
			return "a list of ready slots has one that is not";
		last = index;
	}
	for (std::uint32_t index = first_ready(area, lane, true); index != 0; index = next_ready(area, lane, index))
	{
		const Slot &slot = area.slots[index];

		if (slot.state != State::ready || slot.ring_id != lane.ring_id || !slot.retry || ++ready > area.slot_count)
			return "a circle of retries has a slot that is none";
	}
	if (lane.tail != last || lane.ready.load(memory_order_relaxed) != ready)
		return "a list of ready slots does not end where it says";
	tally->ready += ready;
	tally->parked += lane.parked.load(memory_order_relaxed);
	tally->checked_out += lane.checked_out.load(memory_order_relaxed);
	return nullptr;
}

const char *
check_shard(const Hotlist &hotlist, const Area &area) noexcept
{
	const std::uint32_t places = ring_places(hotlist);
	const char *wrong = check_heap(area);
	std::uint32_t garbage = 0;
	Tally lanes{};
	Tally slots{};

	if (wrong == nullptr)
		wrong = check_hash(area);
	if (wrong == nullptr)
		wrong = check_free(area);
	for (std::uint32_t i = 0; i < places && wrong == nullptr; i++)
		if (lane_at(hotlist, i, area.number).ring_id != 0)
			wrong = check_lane(area, lane_at(hotlist, i, area.number), &lanes);
	for (std::uint32_t index = 1; index < area.shard->high; index++)
	{
		const Slot &slot = area.slots[index];

		if (slot.state == State::free)
			continue;
		if (lane_at(hotlist, ring_index(slot.ring_id), area.number).ring_id != slot.ring_id)
			garbage++;
		else
			(slot.state == State::ready	   ? slots.ready
			 : slot.state == State::parked ? slots.parked
										   : slots.checked_out)++;
	}
	if (wrong == nullptr &&
		(lanes.ready != slots.ready || lanes.parked != slots.parked || lanes.checked_out != slots.checked_out))
		wrong = "the rings' counts are not those of their slots";
	if (wrong == nullptr && garbage != area.shard->garbage.load(memory_order_relaxed))
		wrong = "a shard's count of garbage is wrong";
	return wrong;
}

} // namespace

const char *
inconsistency(const Hotlist &hotlist) noexcept
{
	const char *wrong = nullptr;

	for (std::uint32_t s = 0; s < hotlist.pool->shards && wrong == nullptr; s++)
	{
		const Area area = area_of(hotlist, s);

		lock_shard(hotlist, area);
		wrong = check_shard(hotlist, area);
		unlock_shard(hotlist, area);
	}
	return wrong;
}

} // namespace queen::core::hotlist
