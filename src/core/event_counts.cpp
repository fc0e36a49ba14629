/*
 * event_counts.cpp: counts of events by object. See event_counts.h.
 */
#include "core/event_counts.h"

#include <algorithm>
#include <atomic>
#include <bit>
#include <cstring>
#include <initializer_list>

namespace queen::core
{

namespace
{

using Counter = std::atomic<std::uint64_t>;
static_assert(Counter::is_always_lock_free);

/* A slot's index plus 1; 0 means none. */
using Link = std::uint32_t;

struct alignas(64) Slot
{
	EventObject object;
	std::int64_t since;
	std::atomic<std::int64_t> used; /* the time of the last addition */
	Link next;						/* in its bucket, or in the free list */
	Counter counts[event_kinds];
	std::uint32_t sampled[sampled_kinds]; /* the part of the counts, modulo 2^32 */
};

/* An eviction chooses among this many slots. */
constexpr std::uint32_t eviction_candidates = 16;

} // namespace

struct alignas(64) EventTable
{
	std::uint32_t slot_count;
	std::uint32_t bucket_mask;
	std::uint32_t touched; /* slots from here on were never used */
	Link free;			   /* the list of free slots below `touched` */
	std::uint32_t used;
	std::uint32_t hand; /* the next candidate for eviction */
	std::uint64_t evicted;
	std::int64_t last_evicted;
	Slot *slots; /* all processes map the memory at the same address */
	Link *buckets;
};

namespace
{

Link *
bucket_of(const EventTable &table, const EventObject &object) noexcept
{
	return &table.buckets[(event_hash(object) >> 8) & table.bucket_mask];
}

/* Null if the object has no slot. */
Slot *
find(const EventTable &table, const EventObject &object) noexcept
{
	for (Link at = *bucket_of(table, object); at != 0; at = table.slots[at - 1].next)
		if (table.slots[at - 1].object == object)
			return &table.slots[at - 1];
	return nullptr;
}

void
add(Slot *slot, const EventAmounts &amounts, std::int64_t now) noexcept
{
	for (std::uint32_t i = 0; i < event_kinds; i++)
		if (amounts.of[i] != 0)
			slot->counts[i].fetch_add(amounts.of[i], std::memory_order_relaxed);
	slot->used.store(now, std::memory_order_relaxed);
}

EventCounts
counts_of(const Slot &slot) noexcept
{
	EventCounts counts = {slot.object, slot.since, {}, {}};

	for (std::uint32_t i = 0; i < event_kinds; i++)
		counts.amounts.of[i] = slot.counts[i].load(std::memory_order_relaxed);
	for (std::uint32_t i = 0; i < sampled_kinds; i++)
		counts.unsampled[i] = static_cast<std::uint32_t>(counts.amounts.of[i]) - slot.sampled[i];
	return counts;
}

void
clear(Slot *slot) noexcept
{
	for (Counter &count : slot->counts)
		count.store(0, std::memory_order_relaxed);
}

/* Move a slot from its bucket to the free list. */
void
release(EventTable &table, Slot *slot) noexcept
{
	const Link self = static_cast<Link>(slot - table.slots) + 1;
	Link *link = bucket_of(table, slot->object);

	while (*link != self)
		link = &table.slots[*link - 1].next;
	*link = slot->next;
	slot->object = {};
	slot->next = table.free;
	table.free = self;
	table.used--;
}

/* Called when all slots are in use. */
void
evict(EventTable &table, std::int64_t now) noexcept
{
	Slot *victim = nullptr;

	for (std::uint32_t i = 0; i < eviction_candidates && i < table.slot_count; i++)
	{
		Slot *slot = &table.slots[table.hand];

		if (victim == nullptr ||
			slot->used.load(std::memory_order_relaxed) < victim->used.load(std::memory_order_relaxed))
			victim = slot;
		table.hand = (table.hand + 1) % table.slot_count;
	}
	release(table, victim);
	table.evicted++;
	table.last_evicted = now;
}

Slot *
allocate(EventTable &table, const EventObject &object, std::int64_t now) noexcept
{
	Link *bucket = bucket_of(table, object);
	Slot *slot;
	Link self;

	if (table.free == 0 && table.touched == table.slot_count)
		evict(table, now);
	if (table.free != 0)
	{
		self = table.free;
		table.free = table.slots[self - 1].next;
	}
	else
		self = ++table.touched;
	slot = &table.slots[self - 1];
	clear(slot);
	std::memset(slot->sampled, 0, sizeof(slot->sampled));
	slot->object = object;
	slot->next = *bucket;
	*bucket = self;
	table.used++;
	return slot;
}

} // namespace

std::size_t
event_table_size(std::uint32_t slots) noexcept
{
	const std::size_t size = sizeof(EventTable) + sizeof(Slot) * slots + sizeof(Link) * std::bit_ceil(slots);

	return (size + alignof(EventTable) - 1) / alignof(EventTable) * alignof(EventTable);
}

EventTable *
event_table_lay_out(void *memory, std::uint32_t slots) noexcept
{
	EventTable *table = static_cast<EventTable *>(memory);

	/* slots take no physical memory until they are used */
	std::memset(memory, 0, sizeof(EventTable));
	table->slot_count = slots;
	table->bucket_mask = std::bit_ceil(slots) - 1;
	table->slots = reinterpret_cast<Slot *>(table + 1);
	table->buckets = reinterpret_cast<Link *>(table->slots + slots);
	std::fill_n(table->buckets, std::bit_ceil(slots), 0);
	return table;
}

std::uint32_t
event_hash(const EventObject &object) noexcept
{
	std::uint64_t hash = (std::uint64_t{object.database} << 32) ^ object.install_id;

	for (const std::uint64_t part : {static_cast<std::uint64_t>(object.queue_id), static_cast<std::uint64_t>(object.id),
									 static_cast<std::uint64_t>(object.scope)})
	{
		hash = (hash ^ part) * 0x9e3779b97f4a7c15U;
		hash ^= hash >> 29;
	}
	return static_cast<std::uint32_t>(hash ^ (hash >> 32));
}

bool
event_add_existing(EventTable &table, const EventObject &object, const EventAmounts &amounts, std::int64_t now) noexcept
{
	Slot *slot = find(table, object);

	if (slot == nullptr)
		return false;
	add(slot, amounts, now);
	return true;
}

void
event_add(EventTable &table, const EventObject &object, const EventAmounts &amounts, std::int64_t now,
		  std::int64_t since) noexcept
{
	Slot *slot = find(table, object);

	if (slot == nullptr)
	{
		slot = allocate(table, object, now);
		slot->since = since;
	}
	add(slot, amounts, now);
}

void
event_restore(EventTable &table, const EventCounts &counts, std::int64_t now) noexcept
{
	event_add(table, counts.object, counts.amounts, now, counts.since);

	Slot *slot = find(table, counts.object);

	for (std::uint32_t i = 0; i < sampled_kinds; i++)
		slot->sampled[i] += static_cast<std::uint32_t>(counts.amounts.of[i]) - counts.unsampled[i];
}

void
event_mark_sampled(EventTable &table, const EventCounts &counts) noexcept
{
	Slot *slot = find(table, counts.object);

	if (slot == nullptr)
		return;

	/* there is less if the object was evicted meanwhile */
	const EventCounts now = counts_of(*slot);

	for (std::uint32_t i = 0; i < sampled_kinds; i++)
		slot->sampled[i] += std::min(counts.unsampled[i], now.unsampled[i]);
}

bool
event_take(EventTable &table, const EventObject &object, EventCounts *taken) noexcept
{
	Slot *slot = find(table, object);

	if (slot == nullptr)
		return false;
	if (taken != nullptr)
		*taken = counts_of(*slot);
	release(table, slot);
	return true;
}

void
event_reset(EventTable &table, std::uint32_t database, std::uint32_t install_id, std::int64_t queue_id,
			std::int64_t now) noexcept
{
	for (std::uint32_t i = 0; i < table.touched; i++)
	{
		Slot *slot = &table.slots[i];

		if (slot->object.database != database || slot->object.install_id != install_id ||
			(queue_id != 0 && slot->object.queue_id != queue_id))
			continue;
		for (std::uint32_t kind = 0; kind < sampled_kinds; kind++)
			slot->sampled[kind] -= static_cast<std::uint32_t>(slot->counts[kind].load(std::memory_order_relaxed));
		clear(slot);
		slot->since = now;
	}
}

void
event_forget_database(EventTable &table, std::uint32_t database) noexcept
{
	for (std::uint32_t i = 0; i < table.touched; i++)
		if (table.slots[i].object.database == database)
			release(table, &table.slots[i]);
}

bool
event_read(const EventTable &table, std::uint32_t database, std::uint32_t install_id, std::uint32_t *at,
		   EventCounts *found) noexcept
{
	while (*at < table.touched)
	{
		const Slot *slot = &table.slots[(*at)++];

		if (slot->object.database != database || slot->object.install_id != install_id)
			continue;
		*found = counts_of(*slot);
		return true;
	}
	return false;
}

bool
event_find(const EventTable &table, const EventObject &object, EventCounts *found) noexcept
{
	const Slot *slot = find(table, object);

	if (slot == nullptr)
		return false;
	*found = counts_of(*slot);
	return true;
}

EventTableState
event_table_state(const EventTable &table) noexcept
{
	return {table.slot_count, table.used, table.evicted, table.last_evicted};
}

} // namespace queen::core
