/*
 * shard_choice.cpp: how many shards counts are spread over. See shard_choice.h.
 *
 * Never raises. No locks: a slot is one atomic word. Laid out in the postmaster; runs in every process.
 */
#include "workqueue/counts/shard_choice.h"

#include "server/compat.h"
#include "server/memory/shared_memory.h"

namespace queen
{

namespace
{

/* Only queues with more than one shard need a slot. A bucket is a cache line; 32 kB in all. */
constexpr int slots_per_bucket = 8;
constexpr int bucket_count = 512;

/* A slot holds the hash of a log, and in these low bits the logarithm of its spread. 0 means free. */
constexpr uint64 exponent_bits = 7;

struct Bucket
{
	pg_atomic_uint64 slots[slots_per_bucket];
};

constinit Bucket own = {};
constinit Bucket *shared = nullptr;

void
lay_out(void *memory)
{
	Bucket *buckets = (Bucket *) memory;

	for (int i = 0; i < bucket_count; i++)
		for (pg_atomic_uint64 &slot : buckets[i].slots)
			pg_atomic_init_u64(&slot, 0);
}

uint64
hash_of(Oid install_id, int64 log_id)
{
	const uint64 key[] = {(uint64) MyDatabaseId << 32 | install_id, (uint64) log_id};

	return hash_bytes_extended((const unsigned char *) key, sizeof(key), 0) | (exponent_bits + 1);
}

Bucket *
bucket_of(uint64 hash)
{
	return shared == nullptr ? &own : &shared[hash / 16 % bucket_count];
}

bool
matches(uint64 slot, uint64 hash)
{
	return (slot & ~exponent_bits) == (hash & ~exponent_bits);
}

int16
spread_in(uint64 slot)
{
	return (int16) (1 << (slot & exponent_bits));
}

} // namespace

void
shard_choice_init()
{
	static constinit SharedPart part = {"queen spread of counts", sizeof(Bucket) * bucket_count, lay_out,
										attach_to<shared>};

	static_assert(most_shards == 1 << 5 && exponent_bits >= 5);
	shared_memory_join(&part);
}

int16
shard_choice_width(Oid install_id, int64 log_id)
{
	const uint64 hash = hash_of(install_id, log_id);

	for (pg_atomic_uint64 &slot : bucket_of(hash)->slots)
	{
		const uint64 found = pg_atomic_read_u64(&slot);

		if (matches(found, hash))
			return Min(spread_in(found), most_shards);
	}
	return 1;
}

int16
shard_choice_draw(Oid install_id, int64 log_id)
{
	/* not at random: two of eight processes would then collide at every other commit */
	return (int16) (my_proc_number() % shard_choice_width(install_id, log_id));
}

void
shard_choice_widen(Oid install_id, int64 log_id, int16 found)
{
	const uint64 hash = hash_of(install_id, log_id);
	Bucket *bucket = bucket_of(hash);
	pg_atomic_uint64 *slot = &bucket->slots[0];
	uint64 seen = pg_atomic_read_u64(slot);
	uint64 exponent = 1;

	Assert(found > 0 && found <= most_shards && (found & (found - 1)) == 0);
	if (found == most_shards)
		return;
	while (1 << exponent <= found)
		exponent++;
	/* use the log's slot, or else evict the smallest spread, whose queue starts again at 1 */
	for (pg_atomic_uint64 &other : bucket->slots)
	{
		const uint64 value = pg_atomic_read_u64(&other);

		if (matches(value, hash))
		{
			if (spread_in(value) > found)
				return;
			slot = &other;
			seen = value;
			break;
		}
		if (value == 0 || (seen != 0 && (value & exponent_bits) < (seen & exponent_bits)))
		{
			slot = &other;
			seen = value;
		}
	}
	/* if this fails, another process has widened it or taken the slot; the next wait tries again */
	(void) pg_atomic_compare_exchange_u64(slot, &seen, (hash & ~exponent_bits) | exponent);
}

} // namespace queen
