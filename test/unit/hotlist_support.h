/*
 * hotlist_support.h: what the tests of the hot-list share: a lock that processes may share, and a pool in memory of its own.
 */
#ifndef QUEEN_TEST_UNIT_HOTLIST_SUPPORT_H
#define QUEEN_TEST_UNIT_HOTLIST_SUPPORT_H

#include <atomic>
#include <cstdint>
#include <map>

#include "core/hotlist/hotlist.h"

namespace queen::core::hotlist
{

/* Returns the first invariant of the pool that does not hold, or null. Takes every lock. */
const char *inconsistency(const Hotlist &hotlist) noexcept;

} // namespace queen::core::hotlist

namespace queen::test
{

/*
 * Readers and one writer, spinning, in one word on a cache line of its own. Taken by one compare-exchange and given back by one
 * subtraction, as the server's light-weight lock is. No address is in it, so processes can share it.
 */
struct alignas(64) SpinLock
{
	std::atomic<std::uint32_t> word;
};

extern const core::hotlist::LockCalls spin_locks;

/* How many locks this thread holds: a listener may be called with the directory's shared, and nothing else. */
extern thread_local int locks_held_exclusive;
extern thread_local int locks_held_shared;

/* How many slots of a pool with one shard a ring may have: it leaves an eighth to the others. */
inline std::uint64_t
share_of_one(std::uint64_t slots)
{
	return slots - (slots + 1) / 8;
}

/* A pool in memory of exactly `size` bytes (0: the least) that was full of rubbish before. */
class TestPool
{
  public:
	explicit TestPool(std::size_t size = 0, core::hotlist::PoolOptions options = {});
	~TestPool();
	TestPool(const TestPool &) = delete;
	TestPool &operator=(const TestPool &) = delete;

	operator const core::hotlist::Hotlist &() const
	{
		return hotlist_;
	}

	std::size_t
	size() const
	{
		return size_;
	}

  private:
	std::size_t size_;
	void *memory_;
	core::hotlist::Hotlist hotlist_;
};

/* A listener that keeps what it was told. */
struct Told
{
	std::map<std::uint32_t, std::uint64_t> ready; /* by ring index */
	int calls = 0;

	core::hotlist::Listener listener();
};

} // namespace queen::test

#endif
