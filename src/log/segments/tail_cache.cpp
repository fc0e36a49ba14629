/*
 * tail_cache.cpp: tails and names of partitions in shared memory. See tail_cache.h and README.md.
 *
 * Entries are in sets, by partition id. Ids are dense, so they fill all sets evenly before any is evicted. A directory
 * leads from the hash of a name to an id, and an area of text from an id to the name. Neither has locks, because the
 * entry confirms what they say.
 *
 * Locks: a set's spinlock; a heavyweight lock that SQL holds while it writes the tables. Runs in backends and workers.
 */
#include "log/segments/tail_cache.h"

#include "core/secret_hash.h"
#include "server/clock.h"
#include "server/memory/shared_memory.h"
#include "server/settings.h"
#include "server/transactions/locks.h"

namespace queen
{
namespace
{

constexpr uint32 ways = 4;
constexpr uint32 sets_per_block = 64;
constexpr uint32 slots_per_bucket = 8;
constexpr uint32 buckets_per_block = 48; /* three slots for two entries, so that few buckets overflow */
constexpr uint32 text_per_block = 1024;
constexpr uint32 epoch_count = 1024;
constexpr int id_bits = 36; /* a slot has the id in these, and a part of the hash in the rest */
constexpr uint64 id_mask = (UINT64CONST(1) << id_bits) - 1;

/* The cache is too small if so many tails are evicted within this time, and within this time of their last push. */
constexpr uint32 eviction_lot = 1024;
constexpr int64 recently = 5 * USECS_PER_MINUTE;

struct Entry
{
	int64 partition_id;
	Tail tail;		  /* base may be no_tail */
	uint64 name_high; /* 96 bits of the name's hash; zero if it is not known */
	uint32 name_low;
	Oid database; /* invalid: the entry is free */
	Oid install_id;
	uint32 epoch; /* the entry is free as well once its database has another */
};

struct Set
{
	slock_t lock;
	Entry entries[ways];
};

/* Sets are initialized a block at a time, on first use, so that a server with few partitions touches little memory. */
struct Block
{
	Set sets[sets_per_block];
};

struct Bucket
{
	volatile uint64 slots[slots_per_bucket]; /* any contents are harmless */
};

/* Followed by the buckets, the blocks, a flag for each block, and the text. */
struct alignas(64) Head
{
	core::HashSecret secret;
	pg_atomic_uint32 epochs[epoch_count]; /* by database */
	slock_t init_lock;
	/* evictions of tails that were in use, counted in lots; times are by monotonic_now() */
	pg_atomic_uint32 evictions;
	pg_atomic_uint64 lot_began;
	pg_atomic_uint64 crowded_until;
};

constexpr Size bytes_per_block = sizeof(Block) + sizeof(Bucket) * buckets_per_block + sizeof(bool) + text_per_block;

constinit Head *head = nullptr;
constinit Bucket *buckets = nullptr;
constinit Block *blocks = nullptr;
constinit volatile bool *block_is_ready = nullptr;
constinit volatile char *name_text = nullptr; /* any contents are harmless */
constinit uint64 block_count = 0;

uint64
blocks_that_fit()
{
	return Max((Size) setting_partition_cache_size * 1024 / bytes_per_block, 1);
}

Size
measure()
{
	return sizeof(Head) + bytes_per_block * blocks_that_fit();
}

void
attach(void *memory)
{
	block_count = blocks_that_fit();
	head = (Head *) memory;
	buckets = (Bucket *) (head + 1);
	blocks = (Block *) (buckets + buckets_per_block * block_count);
	block_is_ready = (bool *) (blocks + block_count);
	name_text = (volatile char *) (block_is_ready + block_count);
}

void
lay_out(void *memory)
{
	attach(memory);
	if (!pg_strong_random(&head->secret, sizeof(head->secret)))
		ereport(FATAL, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not generate a random secret for queen")));
	for (pg_atomic_uint32 &epoch : head->epochs)
		pg_atomic_init_u32(&epoch, 0);
	SpinLockInit(&head->init_lock);
	pg_atomic_init_u32(&head->evictions, 0);
	pg_atomic_init_u64(&head->lot_began, 0);
	pg_atomic_init_u64(&head->crowded_until, 0);
	for (uint64 i = 0; i < block_count; i++)
		block_is_ready[i] = false;
}

uint32
epoch_of(Oid database)
{
	return pg_atomic_read_u32(&head->epochs[murmurhash32(database) % epoch_count]);
}

void
forget_database(Oid database)
{
	(void) pg_atomic_fetch_add_u32(&head->epochs[murmurhash32(database) % epoch_count], 1);
}

void
prepare_block(uint64 number)
{
	/* take the page faults before the spinlock */
	for (const Set &set : blocks[number].sets)
		(void) *(const volatile Oid *) &set.entries[0].database;
	SpinLockAcquire(&head->init_lock);
	if (!block_is_ready[number])
	{
		for (Set &set : blocks[number].sets)
		{
			set = {};
			SpinLockInit(&set.lock);
		}
		pg_write_barrier();
		block_is_ready[number] = true;
	}
	SpinLockRelease(&head->init_lock);
}

bool
is_free(const Entry &entry)
{
	return !OidIsValid(entry.database) || entry.epoch != epoch_of(entry.database);
}

/* A free entry, or else one without a tail, or else the one that was pushed to longest ago. */
Entry *
choose_victim(Set *set)
{
	const auto used_at = [](const Entry &entry) {
		return entry.tail.base == no_tail ? (TimestampTz) DT_NOBEGIN : entry.tail.created_at;
	};
	Entry *victim = &set->entries[0];

	for (Entry &entry : set->entries)
	{
		if (is_free(entry))
			return &entry;
		if (used_at(entry) < used_at(*victim))
			victim = &entry;
	}
	return victim;
}

/* The ids of each installation begin somewhere else. */
uint64
position_of(Oid install_id, int64 partition_id)
{
	return hash_combine(murmurhash32(install_id), murmurhash32(MyDatabaseId)) + (uint64) partition_id;
}

Set *
set_of(Oid install_id, int64 partition_id)
{
	const uint64 number = position_of(install_id, partition_id) % (block_count * sets_per_block);

	if (!block_is_ready[number / sets_per_block])
		prepare_block(number / sets_per_block);
	pg_read_barrier();
	return &blocks[number / sets_per_block].sets[number % sets_per_block];
}

void
count_eviction()
{
	const uint32 number = pg_atomic_fetch_add_u32(&head->evictions, 1) % eviction_lot;

	if (number == 0)
		pg_atomic_write_u64(&head->lot_began, (uint64) monotonic_now());
	else if (number == eviction_lot - 1 && monotonic_now() - (int64) pg_atomic_read_u64(&head->lot_began) < recently)
		pg_atomic_write_u64(&head->crowded_until, (uint64) (monotonic_now() + recently));
}

/* Call visit(entry) under the spinlock, if the partition has an entry or `add` is set. */
template <typename Visit>
void
with_entry(Oid install_id, int64 partition_id, bool add, Visit visit)
{
	if (head == nullptr)
		return;

	Set *set = set_of(install_id, partition_id);
	Entry *found = nullptr;
	Tail evicted = {no_tail, 0};
	uint32 epoch;

	SpinLockAcquire(&set->lock);
	epoch = epoch_of(MyDatabaseId);
	for (Entry &entry : set->entries)
		if (entry.partition_id == partition_id && entry.install_id == install_id && entry.database == MyDatabaseId &&
			entry.epoch == epoch)
		{
			found = &entry;
			break;
		}
	if (found == nullptr && add)
	{
		found = choose_victim(set);
		if (!is_free(*found))
			evicted = found->tail;
		*found = {partition_id, {no_tail, 0}, 0, 0, MyDatabaseId, install_id, epoch};
	}
	if (found != nullptr)
		visit(*found);
	SpinLockRelease(&set->lock);
	if (evicted.base != no_tail && evicted.created_at > GetCurrentTransactionStartTimestamp() - recently)
		count_eviction();
}

/* The 128 bits of a name's hash, as they are used. */
struct NameHash
{
	uint64 high;
	uint32 low;
	uint64 tag; /* in the upper bits, as in a slot */
	Bucket *bucket;
};

NameHash
hash_name(Oid install_id, int64 log_id, Name name)
{
	struct
	{
		int64 log_id;
		Oid database;
		Oid install_id;
		char name[max_name_bytes];
	} input;
	core::Hash128 hash;

	Assert(name.size <= max_name_bytes);
	input.log_id = log_id;
	input.database = MyDatabaseId;
	input.install_id = install_id;
	memcpy(input.name, name.data, (Size) name.size);
	hash =
		core::secret_hash(head->secret, {(const uint8 *) &input, offsetof(decltype(input), name) + (Size) name.size});
	return {hash.high, (uint32) hash.low, hash.low & ~id_mask, &buckets[hash.high % (block_count * buckets_per_block)]};
}

/* Replace the slot of an earlier partition of this name, or else an empty one, or else any. */
void
enter_in_directory(const NameHash &hash, int64 partition_id)
{
	static constinit uint32 turn = 0;
	volatile uint64 *chosen = &hash.bucket->slots[(hash.low + turn++) % slots_per_bucket];

	for (volatile uint64 &slot : hash.bucket->slots)
	{
		const uint64 value = slot;

		if (value == 0 || (value & ~id_mask) == hash.tag)
		{
			chosen = &slot;
			break;
		}
	}
	*chosen = hash.tag | ((uint64) partition_id & id_mask);
}

bool
has_name(Oid install_id, int64 partition_id, const NameHash &hash)
{
	bool confirmed = false;

	with_entry(install_id, partition_id, false, [&](const Entry &entry) {
		confirmed = entry.name_high == hash.high && entry.name_low == hash.low && entry.tail.base != no_tail;
	});
	return confirmed;
}

/* Fibonacci hashing spaces any number of consecutive ids evenly, so names begin to overlap only as the area fills. */
volatile char *
name_text_of(Oid install_id, int64 partition_id)
{
	static_assert(text_per_block > max_name_bytes);

	const uint64 mixed = position_of(install_id, partition_id) * UINT64CONST(0x9e3779b97f4a7c15);
	const uint64 starts = Min(block_count * text_per_block - max_name_bytes, (uint64) PG_UINT32_MAX);

	return name_text + ((mixed >> 32) * starts >> 32);
}

void
write_name_text(Oid install_id, int64 partition_id, Name name)
{
	Assert(name.size <= max_name_bytes);
	*std::copy_n(name.data, name.size, name_text_of(install_id, partition_id)) = '\0';
}

} // namespace

void
TailCache::init(const char *name)
{
	static constinit SharedPart part = {nullptr, 0, lay_out, attach, forget_database, measure};

	part.name = name;
	shared_memory_join(&part);
}

bool
TailCache::exists()
{
	return head != nullptr;
}

bool
TailCache::is_crowded()
{
	return head != nullptr && monotonic_now() < (int64) pg_atomic_read_u64(&head->crowded_until);
}

void
TailCache::forget()
{
	if (head == nullptr)
		return;
	/* before the new epoch: a permit either is of the old one, or has found this lock */
	lock_wait(lock_tag(LockClass::names, 0), RowExclusiveLock);
	forget_database(MyDatabaseId);
}

bool
tail_find(Oid install_id, int64 partition_id, Tail *tail)
{
	Tail found = {no_tail, 0};

	Assert(holds_tail_lock(partition_id));
	with_entry(install_id, partition_id, false, [&](const Entry &entry) { found = entry.tail; });
	if (found.base != no_tail)
		*tail = found;
	return found.base != no_tail;
}

int64
tail_peek(Oid install_id, int64 partition_id)
{
	int64 base = no_tail;

	with_entry(install_id, partition_id, false, [&](const Entry &entry) { base = entry.tail.base; });
	return base;
}

void
tail_put(Oid install_id, int64 partition_id, const Tail *tail)
{
	Assert(holds_tail_lock(partition_id) || holds_partition_lock(partition_id));
	with_entry(install_id, partition_id, true, [&](Entry &entry) { entry.tail = *tail; });
}

void
tail_forget(Oid install_id, int64 partition_id)
{
	Assert(holds_tail_lock(partition_id));
	with_entry(install_id, partition_id, false, [](Entry &entry) { entry.tail.base = no_tail; });
}

void
tail_put_new(Oid install_id, int64 partition_id, Tail tail)
{
	with_entry(install_id, partition_id, tail.base != no_tail, [&](Entry &entry) {
		entry.tail = tail;
		/* if the sequence was set back, the id may have had another name */
		entry.name_high = entry.name_low = 0;
	});
}

NamingPermit
tail_naming_permit()
{
	NamingPermit permit = {};

	if (head == nullptr)
		return permit;
	permit.epoch = epoch_of(MyDatabaseId);
	permit.granted = lock_try(lock_tag(LockClass::names, 0), ShareLock);
	if (permit.granted)
		lock_release(lock_tag(LockClass::names, 0), ShareLock);
	return permit;
}

void
tail_put_name(NamingPermit permit, Oid install_id, int64 log_id, Name name, int64 partition_id)
{
	/* SQL can insert a name that is too long for any push */
	if (!permit.granted || name.size > max_name_bytes)
		return;

	const NameHash hash = hash_name(install_id, log_id, name);

	with_entry(install_id, partition_id, true, [&](Entry &entry) {
		if (entry.epoch != permit.epoch)
			return;
		entry.name_high = hash.high;
		entry.name_low = hash.low;
	});
	enter_in_directory(hash, partition_id);
	write_name_text(install_id, partition_id, name);
}

void
tail_put_loaded(NamingPermit permit, Oid install_id, int64 partition_id, const Tail *tail)
{
	Assert(permit.granted && holds_partition_lock(partition_id));
	with_entry(install_id, partition_id, false, [&](Entry &entry) {
		if (entry.epoch == permit.epoch)
			entry.tail = *tail;
	});
}

TailRoom
tail_room(Oid install_id, int64 partition_id)
{
	TailRoom room = TailRoom::none;
	Set *set = set_of(install_id, partition_id);

	with_entry(install_id, partition_id, false,
			   [&](const Entry &entry) { room = entry.tail.base == no_tail ? TailRoom::free : TailRoom::cached; });
	if (room != TailRoom::none)
		return room;
	SpinLockAcquire(&set->lock);
	if (const Entry *victim = choose_victim(set); is_free(*victim) || victim->tail.base == no_tail)
		room = TailRoom::free;
	SpinLockRelease(&set->lock);
	return room;
}

int64
tail_find_name(Oid install_id, int64 log_id, Name name)
{
	if (head == nullptr)
		return 0;

	const NameHash hash = hash_name(install_id, log_id, name);

	for (const volatile uint64 &slot : hash.bucket->slots)
	{
		const uint64 value = slot;
		const auto partition_id = (int64) (value & id_mask);

		if ((value & ~id_mask) == hash.tag && has_name(install_id, partition_id, hash))
		{
			/* another name may have overwritten it, and a pop is about to ask */
			write_name_text(install_id, partition_id, name);
			return partition_id;
		}
	}
	return 0;
}

const char *
tail_name_of(Oid install_id, int64 log_id, int64 partition_id)
{
	if (head == nullptr)
		return nullptr;

	const volatile char *shared = name_text_of(install_id, partition_id);
	char copy[max_name_bytes];
	Name name = {copy, 0};

	/* the text may change at any time, so it is the copy that is confirmed */
	for (; name.size < max_name_bytes; name.size++)
	{
		copy[name.size] = shared[name.size];
		if (copy[name.size] == '\0')
			break;
	}
	return has_name(install_id, partition_id, hash_name(install_id, log_id, name)) ? name_to_cstring(name) : nullptr;
}

} // namespace queen
