/*
 * pool.cpp: the hot-list's pool in shared memory. See pool.h.
 *
 * Raises only in pool_init and at server start. Locks: LWLocks of its own tranche, taken by the core. Runs in every
 * process.
 */
#include "hotlist/pool.h"

#include "server/memory/shared_memory.h"
#include "server/settings.h"
#include "wakeup/gates.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* Precedes the pool in memory. */
struct PoolHeader
{
	std::atomic<uint64> fallbacks[(int) Fallback::count];
	HotlistUpkeep upkeep;
};
static_assert(std::atomic<uint64>::is_always_lock_free);

constexpr Size head_size = 256;
static_assert(sizeof(PoolHeader) <= head_size && head_size % PG_CACHE_LINE_SIZE == 0);

constinit PoolHeader *head = nullptr;
constinit hot::Hotlist the_hotlist = {};
constinit int tranche_being_laid_out = 0;

constexpr hot::LockCalls lock_calls = {
	LWLOCK_PADDED_SIZE,
	[](void *lock) noexcept { LWLockInitialize((LWLock *) lock, tranche_being_laid_out); },
	[](void *lock) noexcept { LWLockAcquire((LWLock *) lock, LW_EXCLUSIVE); },
	[](void *lock) noexcept { LWLockAcquire((LWLock *) lock, LW_SHARED); },
	[](void *lock) noexcept { LWLockRelease((LWLock *) lock); },
};

Size
pool_size()
{
	return (Size) setting_hotlist_size * 1024;
}

hot::PoolOptions
pool_options()
{
	return {.window_batch = (uint32) setting_hotlist_window_batch};
}

void *
pool_of(void *memory)
{
	return (char *) CACHELINEALIGN(memory) + head_size;
}

void
lay_out(void *memory)
{
	const hot::PoolOptions options = pool_options();

	memset((void *) CACHELINEALIGN(memory), 0, head_size);
	tranche_being_laid_out = LWLockNewTrancheId("queen_hotlist");
	/* the setting's minimum is enough for this to succeed; without a pool, pops read the tables */
	if (!hot::lay_out(pool_of(memory), pool_size(), &lock_calls, &options))
		ereport(LOG, (errmsg("queen.hotlist_size of %d kB is too small for the hot-list", setting_hotlist_size)));
}

void
attach(void *memory)
{
	head = (PoolHeader *) CACHELINEALIGN(memory);
	if (!hot::attach(pool_of(memory), &lock_calls, &the_hotlist))
		the_hotlist = {};
}

void
forget_database(Oid database)
{
	if (the_hotlist.pool != nullptr)
		(void) hot::forget_install(the_hotlist, database, 0);
}

} // namespace

const hot::Hotlist &
hotlist()
{
	return the_hotlist;
}

const hot::Listener &
hotlist_listener()
{
	static constinit const hot::Listener gates = {gates_ring_ready, nullptr};
	static constinit const hot::Listener nobody = {};

	return gates_exist() ? gates : nobody;
}

uint32
hotlist_rings()
{
	const hot::PoolOptions options = pool_options();

	return setting_hotlist_size == 0 ? 0 : hot::ring_places_of(pool_size(), &lock_calls, &options);
}

hot::Owner
hotlist_owner()
{
	return {(uint32) my_proc_number(), proc_lxid(my_proc_number())};
}

bool
hotlist_owner_alive(hot::Owner owner) noexcept
{
	return owner.process < ProcGlobal->allProcCount && proc_lxid((int) owner.process) == owner.transaction;
}

hot::QueueKey
hotlist_queue_key(Oid install_id, int64 queue_id)
{
	return {MyDatabaseId, install_id, queue_id};
}

hot::RingKey
hotlist_ring_key(Oid install_id, int64 queue_id, int64 group_id)
{
	return {hotlist_queue_key(install_id, queue_id), group_id};
}

void
count_fallback(Fallback fallback)
{
	if (head != nullptr)
		head->fallbacks[(int) fallback].fetch_add(1, std::memory_order_relaxed);
}

uint64
fallbacks(Fallback fallback)
{
	return head != nullptr ? head->fallbacks[(int) fallback].load(std::memory_order_relaxed) : 0;
}

void
reset_fallbacks()
{
	for (int i = 0; head != nullptr && i < (int) Fallback::count; i++)
		head->fallbacks[i].store(0, std::memory_order_relaxed);
}

HotlistUpkeep *
hotlist_upkeep_state()
{
	return &head->upkeep;
}

void
pool_init()
{
	static constinit SharedPart part = {"queen hotlist", 0, lay_out, attach, forget_database, nullptr};

	if (setting_hotlist_size == 0)
		return;
	part.size = pool_size() + head_size + PG_CACHE_LINE_SIZE;
	shared_memory_join(&part);
}

} // namespace queen
