/*
 * marks.cpp: records new work, finished leases and owed walks. Runs at transaction end, so it waits only for directory
 * and shard locks, which are held briefly.
 */
#include "core/hotlist/directory.h"
#include "core/hotlist/slots.h"

namespace queen::core::hotlist
{

namespace
{

Deferral
deferral_of(const Ring &ring) noexcept
{
	return {ring.delay.load(memory_order_relaxed), ring.window.load(memory_order_relaxed),
			ring.batch.load(memory_order_relaxed)};
}

std::uint32_t
saturating_add(std::uint32_t a, std::uint32_t b) noexcept
{
	std::uint32_t sum = 0;

	return __builtin_add_overflow(a, b, &sum) ? UINT32_MAX : sum;
}

void
wake(const Area &area, Lane &lane, std::uint32_t slot, Micros now, News *news) noexcept
{
	from_parked(area, lane, slot);
	to_ready(area, lane, slot, now);
	news_add(news, ring_index(lane.ring_id));
}

/* Should a mark wake this parked candidate? */
bool
ends_wait(const Area &area, std::uint32_t slot, const Deferral &defer, Micros now) noexcept
{
	const Slot &parked = area.slots[slot];

	if (parked.behind_push)
		return true;
	if (defer.delay != 0)
		return false;
	if (defer.window != 0)
		return parked.messages >= defer.batch && !parked.under_lease;
	return deadline_of(area, slot) <= later(now, pad);
}

/* Apply one mark to one ring. The caller holds the shard lock. */
void
mark_slot(const Hotlist &hotlist, const Area &area, Ring &ring, std::uint64_t ring_id, const Mark &mark,
		  std::uint64_t hash, Micros now, News *news, int *steps) noexcept
{
	Lane &lane = lane_at(hotlist, ring_index(ring_id), area.number);
	const SlotKey key = slot_key(area, ring_id, mark.partition_id, hash);
	const std::uint32_t messages = mark.messages != 0 ? mark.messages : 1;
	std::uint32_t index = slot_find(area, key);

	bump(lane.marks, std::uint64_t{1});
	if (index != 0)
	{
		Slot &slot = area.slots[index];

		slot.epoch = ++lane.last_epoch;
		slot.messages = saturating_add(slot.messages, messages);
		if (slot.state == State::parked && ends_wait(area, index, deferral_of(ring), now))
			wake(area, lane, index, now, news);
		return;
	}

	index = slot_make(hotlist, area, lane, key, steps);
	if (index == 0)
		return;

	const Deferral defer = deferral_of(ring);
	area.slots[index].messages = messages;
	if (defer.delay != 0)
		to_parked(area, lane, index, later(now, defer.delay));
	else if (defer.window != 0 && messages < defer.batch)
		to_parked(area, lane, index, later(now, defer.window));
	else
	{
		to_ready(area, lane, index, now);
		news_add(news, ring_index(ring_id));
	}
}

/* Marks that are applied together, in the order of their shards. */
struct Chunk
{
	std::span<const Mark> marks; /* steps_per_hold at most */
	std::uint64_t hash[steps_per_hold];
	std::uint8_t order[steps_per_hold];
	std::uint8_t shard[steps_per_hold]; /* shard[i] belongs to marks[order[i]] */
};

void
sort_by_shard(const Hotlist &hotlist, Chunk *chunk) noexcept
{
	if (chunk->marks.size() == 1)
	{
		chunk->hash[0] = partition_hash(chunk->marks[0].partition_id);
		chunk->order[0] = 0;
		chunk->shard[0] = static_cast<std::uint8_t>(shard_of(hotlist, chunk->hash[0]));
		return;
	}

	std::uint8_t start[max_shards + 1] = {};
	std::uint8_t shard[steps_per_hold] = {};

	for (std::size_t i = 0; i < chunk->marks.size(); i++)
	{
		chunk->hash[i] = partition_hash(chunk->marks[i].partition_id);
		shard[i] = static_cast<std::uint8_t>(shard_of(hotlist, chunk->hash[i]));
		start[shard[i] + 1]++;
	}
	for (std::uint32_t s = 0; s < hotlist.pool->shards; s++)
		start[s + 1] = static_cast<std::uint8_t>(start[s + 1] + start[s]);
	for (std::size_t i = 0; i < chunk->marks.size(); i++)
	{
		const std::uint8_t to = start[shard[i]]++;

		chunk->order[to] = static_cast<std::uint8_t>(i);
		chunk->shard[to] = shard[i];
	}
}

/* Release and retake the lock if the next mark, with a search for garbage, could exceed steps_per_hold. */
void
next_hold(const Hotlist &hotlist, const Area &area, int *steps, News *news) noexcept
{
	if (*steps + 1 + steps_to_reclaim <= steps_per_hold)
		return;
	unlock_shard(hotlist, area);
	news_make_room(hotlist, news);
	lock_shard(hotlist, area);
	*steps = 0;
}

/* Apply order[from..to), all in one shard, to every ring of the queue. Returns the number of rings. */
std::uint32_t
mark_shard(const Hotlist &hotlist, const QueueKey &queue, std::uint32_t first_link, const Chunk &chunk,
		   std::size_t from, std::size_t to, Micros now, News *news) noexcept
{
	const Area area = area_of(hotlist, chunk.shard[from]);
	std::uint32_t rings = 0;
	int steps = 0;

	news_make_room(hotlist, news);
	lock_shard(hotlist, area);
	for (std::uint32_t link = first_link; link != 0; link = ring_at(hotlist, link - 1).queue_link)
	{
		Ring &ring = ring_at(hotlist, link - 1);

		/* other queues' rings count as steps too, since the chain may be long */
		next_hold(hotlist, area, &steps, news);
		steps++;
		if (!(ring.key.queue == queue))
			continue;
		rings++;
		for (std::size_t i = from; i < to; i++)
		{
			const std::uint8_t which = chunk.order[i];

			next_hold(hotlist, area, &steps, news);
			steps++;
			mark_slot(hotlist, area, ring, ring.id.load(memory_order_relaxed), chunk.marks[which], chunk.hash[which],
					  now, news, &steps);
		}
	}
	unlock_shard(hotlist, area);
	return rings;
}

/* The first ring of the queue in its chain. */
std::uint32_t
first_ring(const Hotlist &hotlist, const QueueKey &queue, std::uint32_t link) noexcept
{
	while (link != 0 && !(ring_at(hotlist, link - 1).key.queue == queue))
		link = ring_at(hotlist, link - 1).queue_link;
	return link;
}

/* Overlap the buckets' cache misses with acquiring the locks. */
void
prefetch_chunk(const Hotlist &hotlist, std::uint32_t link, const Chunk &chunk) noexcept
{
	const std::uint64_t ring_id = ring_at(hotlist, link - 1).id.load(memory_order_relaxed);

	for (std::size_t i = 0; i < chunk.marks.size(); i++)
	{
		const std::uint8_t which = chunk.order[i];
		const Area area = area_of(hotlist, chunk.shard[i]);

		prefetch_bucket(area, slot_key(area, ring_id, chunk.marks[which].partition_id, chunk.hash[which]));
	}
}

/* Holds the directory lock for one chunk, which is at most steps_per_hold marks per ring. */
std::uint32_t
mark_chunk(const Hotlist &hotlist, const QueueKey &queue, std::span<const Mark> marks, Micros now, News *news) noexcept
{
	const QueueHash hashed = queue_hash(queue);
	std::uint32_t rings = 0;
	Chunk chunk;

	chunk.marks = marks;
	sort_by_shard(hotlist, &chunk);
	hotlist.locks->shared(directory_lock(hotlist, hashed.directory));
	const std::uint32_t link = first_ring(hotlist, queue, queue_head(hotlist, hashed));
	if (link != 0)
	{
		prefetch_chunk(hotlist, link, chunk);
		for (std::size_t from = 0, to = 0; from < marks.size(); from = to)
		{
			while (to < marks.size() && chunk.shard[to] == chunk.shard[from])
				to++;
			rings = mark_shard(hotlist, queue, link, chunk, from, to, now, news);
		}
	}
	hotlist.locks->release(directory_lock(hotlist, hashed.directory));
	return rings;
}

/* Call visit(index) for each ring of a queue, under the shared directory lock. */
template <typename Visit>
void
for_each_ring_of(const Hotlist &hotlist, const QueueKey &queue, Visit visit) noexcept
{
	const QueueHash hashed = queue_hash(queue);

	hotlist.locks->shared(directory_lock(hotlist, hashed.directory));
	for (std::uint32_t link = queue_head(hotlist, hashed); link != 0; link = ring_at(hotlist, link - 1).queue_link)
		if (ring_at(hotlist, link - 1).key.queue == queue)
			visit(link - 1);
	hotlist.locks->release(directory_lock(hotlist, hashed.directory));
}

} // namespace

std::uint32_t
mark(const Hotlist &hotlist, const QueueKey &queue, std::span<const Mark> marks, Micros now,
	 const Listener &listener) noexcept
{
	News news(listener);
	std::uint32_t rings = 0;

	if (marks.empty())
		for_each_ring_of(hotlist, queue, [&](std::uint32_t) { rings++; });
	while (!marks.empty())
	{
		const std::size_t some = marks.size() < steps_per_hold ? marks.size() : std::size_t{steps_per_hold};

		rings = mark_chunk(hotlist, queue, marks.first(some), now, &news);
		marks = marks.subspan(some);
	}
	news_tell(hotlist, &news);
	return rings;
}

namespace
{

/* One partition in one ring. */
struct OneSlot
{
	Area area;
	Lane *lane;
	SlotKey key;
	std::uint32_t index; /* of the slot, 0: none */
};

/* Call visit(one, &news) under the shard's lock, and then tell the news. Returns false if the ring does not exist. */
template <typename Visit>
bool
with_slot(const Hotlist &hotlist, const RingKey &key, std::int64_t partition_id, const Listener &listener,
		  Visit visit) noexcept
{
	const std::uint64_t hash = partition_hash(partition_id);
	News news(listener);
	OneSlot one{};
	RingRef ring;

	if (!ring_find(hotlist, key, &ring))
		return false;
	one.area = area_of(hotlist, shard_of(hotlist, hash));
	one.lane = &lane_at(hotlist, ring.index, one.area.number);
	one.key = slot_key(one.area, ring.id, partition_id, hash);
	prefetch_bucket(one.area, one.key);
	lock_shard(hotlist, one.area);
	if (one.lane->ring_id != ring.id)
	{
		unlock_shard(hotlist, one.area);
		return false;
	}
	one.index = slot_find(one.area, one.key);
	visit(one, &news);
	unlock_shard(hotlist, one.area);
	news_tell(hotlist, &news);
	return true;
}

/* Force another claim: a parked candidate becomes ready now, a checked-out one at its check-in. */
void
look_again(const OneSlot &one, Micros now, News *news) noexcept
{
	Slot &slot = one.area.slots[one.index];

	if (slot.state == State::checked_out)
	{
		slot.epoch = ++one.lane->last_epoch;
		slot.again = true;
	}
	else if (slot.state == State::parked)
		wake(one.area, *one.lane, one.index, now, news);
}

} // namespace

bool
mark_ring(const Hotlist &hotlist, const RingKey &key, std::int64_t partition_id, Micros now,
		  const Listener &listener) noexcept
{
	return with_slot(hotlist, key, partition_id, listener, [&](OneSlot &one, News *news) {
		int steps = 0;

		bump(one.lane->marks, std::uint64_t{1});
		if (one.index != 0)
			look_again(one, now, news);
		else if ((one.index = slot_make(hotlist, one.area, *one.lane, one.key, &steps)) != 0)
		{
			to_ready(one.area, *one.lane, one.index, now);
			news_add(news, ring_index(one.key.ring_id));
		}
	});
}

void
unpark(const Hotlist &hotlist, const RingKey &key, std::int64_t partition_id, Micros now,
	   const Listener &listener) noexcept
{
	(void) with_slot(hotlist, key, partition_id, listener, [&](OneSlot &one, News *news) {
		if (one.index != 0)
			look_again(one, now, news);
	});
}

void
promote(const Hotlist &hotlist, const RingKey &key, std::int64_t partition_id, std::uint64_t lease_number, Micros now,
		const Listener &listener) noexcept
{
	(void) with_slot(hotlist, key, partition_id, listener, [&](OneSlot &one, News *news) {
		if (one.index != 0)
		{
			const Slot &slot = one.area.slots[one.index];

			if (slot.state == State::parked && slot.under_lease && slot.token == lease_number && slot.drained &&
				slot.messages == 0)
			{
				from_parked(one.area, *one.lane, one.index);
				slot_free(one.area, one.index);
				bump(one.lane->clears, std::uint64_t{1});
			}
			else
				look_again(one, now, news);
		}
	});
}

/* ---- debts ---- */

namespace
{

/* Add a debt, and wake one waiter to do the walk. reseed_end wakes others for what the walk finds. */
void
owe(const Hotlist &hotlist, std::uint32_t index, News *news) noexcept
{
	news_make_room(hotlist, news);
	ring_at(hotlist, index).owed.fetch_add(1, memory_order_release);
	news_add(news, index);
}

} // namespace

void
owe_ring(const Hotlist &hotlist, const RingKey &key, const Listener &listener) noexcept
{
	News news(listener);
	RingRef ring;

	if (ring_find(hotlist, key, &ring))
		owe(hotlist, ring.index, &news);
	news_tell(hotlist, &news);
}

void
owe_queue(const Hotlist &hotlist, const QueueKey &key, const Listener &listener) noexcept
{
	News news(listener);

	for_each_ring_of(hotlist, key, [&](std::uint32_t index) { owe(hotlist, index, &news); });
	news_tell(hotlist, &news);
}

void
owe_install(const Hotlist &hotlist, std::uint32_t database, std::uint32_t install_id, const Listener &listener) noexcept
{
	News news(listener);

	for_each_ring(hotlist, [&](const RingKey &key, RingRef ring) {
		if (is_of(key, database, install_id))
			owe(hotlist, ring.index, &news);
	});
	news_tell(hotlist, &news);
}

} // namespace queen::core::hotlist
