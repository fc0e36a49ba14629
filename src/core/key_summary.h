/*
 * key_summary.h: which runs of a partition (key_run.h) may hold a dedup key, at five bytes a key.
 *
 * A summary is a queue of generations. Each is a hash table of fixed size, whose entries are 16 bits of a key's hash and
 * the number of its run. Keys are added to the newest generation, and each is freed as a whole when it has left the
 * window. A lookup names every run that has the key, and about once in 500 times one that has not.
 *
 * All summaries share a pool of pages. The caller locks each summary, and also the pool for functions that take it as
 * a pointer. Nothing here waits.
 */
#ifndef QUEEN_CORE_KEY_SUMMARY_H
#define QUEEN_CORE_KEY_SUMMARY_H

#include "core/key_run.h"
#include "core/task_schedule.h"

namespace queen::core
{

inline constexpr std::size_t key_page_size = 1024;
inline constexpr Micros long_ago = INT64_MIN / 2;

/* Followed by a bit for each page, and by the pages, which are not touched until they are used. */
struct alignas(64) KeyPool
{
	std::uint64_t seed; /* keeps producers from choosing keys that share a bucket */
	std::size_t pages_at;
	std::uint32_t pages;
	std::uint32_t free_pages;
	std::uint32_t summaries;
};

struct KeyGeneration
{
	std::uint64_t first_run;
	Micros began;
	Micros newest;
	std::uint32_t first_page;
	std::uint32_t pages;
	std::uint32_t keys;
	std::uint32_t runs;
};

struct KeySummary
{
	static constexpr std::uint32_t max_generations = 22;

	std::uint64_t next_run; /* it knows the runs below this number, except those up to the time `forgotten` */
	Micros forgotten;
	std::uint32_t count;
	KeyGeneration generations[max_generations]; /* oldest first */
};

std::size_t key_pool_size(std::uint32_t pages) noexcept;

/* memory is aligned to 64 bytes. */
KeyPool *key_pool_create(void *memory, std::uint32_t pages, std::uint64_t seed) noexcept;

/*
 * Take a page for an empty summary, which is at its beginning; the caller may use the rest. Returns null if there is
 * none.
 */
KeySummary *summary_create(KeyPool *pool) noexcept;
void summary_destroy(KeyPool *pool, KeySummary *summary) noexcept;

/* Can the newest generation take a run of this time? Runs come in the order of their numbers, perhaps repeatedly. */
bool summary_fits(const KeySummary &summary, std::uint64_t run, std::size_t keys, Micros at, Micros window) noexcept;

/* Begin a generation that can, of at most so many pages. Returns false if there is no room for one. */
bool summary_grow(KeyPool *pool, KeySummary *summary, std::uint64_t run, Micros at, Micros window,
				  std::uint32_t allowed = UINT32_MAX) noexcept;

/* Add the keys of a run that fits. The caller advances next_run. */
void summary_add(const KeyPool &pool, KeySummary *summary, std::uint64_t number, const RunView &run,
				 Micros at) noexcept;

/* Free the generations that have no key after the cutoff. They need not be the first, if the clock was set back. */
bool summary_has_expired(const KeySummary &summary, Micros cutoff) noexcept;
void summary_expire(KeyPool *pool, KeySummary *summary, Micros cutoff) noexcept;

/* Begin to load the memory that summary_find will read. */
void summary_prefetch(const KeyPool &pool, const KeySummary &summary, const Uuid &hash) noexcept;

/* Call visit for each run that may have the key, unless its whole generation is older than the cutoff. */
void summary_find(const KeyPool &pool, const KeySummary &summary, const Uuid &hash, Micros cutoff,
				  void (*visit)(std::uint64_t run, void *arg), void *arg);

} // namespace queen::core

#endif
