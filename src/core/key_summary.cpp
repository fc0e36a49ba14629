/*
 * key_summary.cpp: which runs may hold a dedup key. See key_summary.h.
 */
#include "core/key_summary.h"

#include <algorithm>
#include <bit>
#include <cstring>

#include "core/assertion.h"

namespace queen::core
{

namespace
{

/* Filled from the front; what does not fit goes to the next bucket. An entry is (mark << 16 | run), and 0 is free. */
struct alignas(64) Bucket
{
	static constexpr std::uint32_t size = 16;
	std::uint32_t entries[size];
};

constexpr std::uint32_t buckets_per_page = key_page_size / sizeof(Bucket);

/* A lookup then reads one and a half buckets on average. */
constexpr std::uint32_t keys_per_page = buckets_per_page * 13;

constexpr std::uint32_t max_runs = 1 << 16;
constexpr std::uint32_t max_pages = max_runs * run_max_keys / keys_per_page;
constexpr std::uint32_t no_page = UINT32_MAX;

/* More generations waste less memory on expired keys, and cost each lookup more cache misses. */
constexpr Micros generations_per_window = 4;

static_assert(run_max_keys <= keys_per_page && sizeof(KeySummary) <= key_page_size);

std::size_t
map_words(std::uint32_t pages) noexcept
{
	return (std::size_t(pages) + 63) / 64;
}

std::uint64_t *
map_of(KeyPool *pool) noexcept
{
	return (std::uint64_t *) (pool + 1);
}

std::uint8_t *
page_of(const KeyPool &pool, std::uint32_t page) noexcept
{
	return (std::uint8_t *) &pool + pool.pages_at + page * key_page_size;
}

void
flip_pages(KeyPool *pool, std::uint32_t first, std::uint32_t count) noexcept
{
	for (std::uint32_t page = first; page < first + count; page++)
		map_of(pool)[page / 64] ^= std::uint64_t(1) << page % 64;
}

/* The first page from this one on that is used, or free; end if there is none before that. */
std::uint32_t
next_page(KeyPool *pool, std::uint32_t page, std::uint32_t end, bool used) noexcept
{
	for (; page < end; page = (page | 63) + 1)
	{
		const std::uint64_t word = map_of(pool)[page / 64];

		if (const std::uint64_t found = (used ? word : ~word) >> page % 64)
			return std::min(page + std::uint32_t(std::countr_zero(found)), end);
	}
	return end;
}

/* Take the first gap of *count pages, so that few are ever touched; or else the longest, and lower *count. */
std::uint32_t
take_pages(KeyPool *pool, std::uint32_t *count) noexcept
{
	const std::uint32_t wanted = std::min(*count, pool->free_pages);
	std::uint32_t first = no_page;
	std::uint32_t longest = 0;

	for (std::uint32_t page = 0; page < pool->pages && longest < wanted;)
	{
		const std::uint32_t begin = next_page(pool, page, pool->pages, false);

		page = next_page(pool, begin, std::min(begin + wanted, pool->pages), true);
		if (page - begin > longest)
		{
			longest = page - begin;
			first = begin;
		}
	}
	if (first != no_page)
		flip_pages(pool, first, longest);
	pool->free_pages -= longest;
	*count = longest;
	return first;
}

void
give_pages(KeyPool *pool, std::uint32_t first, std::uint32_t count) noexcept
{
	flip_pages(pool, first, count);
	pool->free_pages += count;
	QUEEN_ASSERT(pool->free_pages <= pool->pages);
}

/* The size of the next generation: its share of the window at the rate of the last one. */
std::uint32_t
pages_wanted(const KeyPool &pool, const KeySummary &summary, Micros at, Micros window) noexcept
{
	if (summary.count == 0)
		return 1;

	const KeyGeneration &last = summary.generations[summary.count - 1];
	const double by_rate = double(window) / generations_per_window / double(std::max<Micros>(at - last.began, 1));
	const double by_runs = double(max_runs) / std::max(last.runs, 1U);
	std::uint32_t held = 0;

	for (const KeyGeneration &generation : std::span(summary.generations, summary.count))
		held += generation.pages;

	/* a burst says little about the rest of the window, and must leave room for the others to grow in proportion */
	const auto share = std::uint32_t(std::uint64_t(pool.free_pages) * held / (pool.pages - pool.free_pages));
	const std::uint32_t most = std::min({3 * held, std::max(held / 4, share), max_pages});

	return std::uint32_t(std::min(std::min(by_rate, by_runs) * last.keys / keys_per_page, double(most))) + 1;
}

struct Probe
{
	std::uint32_t position; /* a fraction of the table */
	std::uint32_t mark;		/* in the upper half, and never 0 */
};

Probe
probe_of(const KeyPool &pool, const Uuid &hash) noexcept
{
	std::uint64_t halves[2];

	std::memcpy(halves, hash.bytes, sizeof(halves));

	const std::uint64_t mixed = (halves[0] * pool.seed + halves[1]) * pool.seed;

	return {std::uint32_t(mixed >> 32), std::max(std::uint32_t(mixed) & 0xffff0000, 0x10000U)};
}

/* The buckets of a generation in which a key may be, in turn. */
struct Walk
{
	Bucket *first;
	Bucket *end;
	Bucket *bucket;

	Walk(const KeyPool &pool, const KeyGeneration &generation, Probe probe) noexcept
		: first((Bucket *) page_of(pool, generation.first_page)),
		  end(first + std::size_t(generation.pages) * buckets_per_page),
		  bucket(first + (std::uint64_t(probe.position) * generation.pages * buckets_per_page >> 32))
	{
	}

	/* Move on if this bucket is full. Some bucket is not. */
	bool
	next() noexcept
	{
		if (bucket->entries[Bucket::size - 1] == 0)
			return false;
		bucket = bucket + 1 == end ? first : bucket + 1;
		return true;
	}
};

} // namespace

std::size_t
key_pool_size(std::uint32_t pages) noexcept
{
	return sizeof(KeyPool) + (map_words(pages) + 7) / 8 * 64 + pages * key_page_size;
}

KeyPool *
key_pool_create(void *memory, std::uint32_t pages, std::uint64_t seed) noexcept
{
	auto *pool = (KeyPool *) memory;

	*pool = {seed | 1, key_pool_size(pages) - pages * key_page_size, pages, pages, 0};
	std::memset(map_of(pool), 0, map_words(pages) * sizeof(std::uint64_t));
	return pool;
}

KeySummary *
summary_create(KeyPool *pool) noexcept
{
	std::uint32_t one = 1;
	const std::uint32_t page = take_pages(pool, &one);

	if (page == no_page)
		return nullptr;

	auto *summary = (KeySummary *) page_of(*pool, page);

	*summary = {0, long_ago, 0, {}};
	pool->summaries++;
	return summary;
}

void
summary_destroy(KeyPool *pool, KeySummary *summary) noexcept
{
	summary_expire(pool, summary, INT64_MAX);
	give_pages(pool, std::uint32_t(std::size_t((std::uint8_t *) summary - page_of(*pool, 0)) / key_page_size), 1);
	pool->summaries--;
}

bool
summary_fits(const KeySummary &summary, std::uint64_t run, std::size_t keys, Micros at, Micros window) noexcept
{
	if (summary.count == 0)
		return false;

	const KeyGeneration &last = summary.generations[summary.count - 1];

	/* a generation also ends if it fills slowly or the clock is set back, so that its memory is freed in time */
	return last.keys + keys <= last.pages * keys_per_page && run - last.first_run < max_runs &&
		   std::max(at - last.began, last.newest - at) <= 2 * window / generations_per_window;
}

bool
summary_grow(KeyPool *pool, KeySummary *summary, std::uint64_t run, Micros at, Micros window,
			 std::uint32_t allowed) noexcept
{
	if (summary->count == KeySummary::max_generations)
		return false;

	std::uint32_t pages = std::min(pages_wanted(*pool, *summary, at, window), allowed);
	const std::uint32_t first = take_pages(pool, &pages);

	if (first == no_page)
		return false;
	summary->generations[summary->count++] = {run, at, at, first, pages, 0, 0};
	return true;
}

void
summary_add(const KeyPool &pool, KeySummary *summary, std::uint64_t number, const RunView &run, Micros at) noexcept
{
	QUEEN_ASSERT(summary->count > 0 && run.count > 0);
	KeyGeneration &generation = summary->generations[summary->count - 1];

	QUEEN_ASSERT(generation.keys + run.count <= generation.pages * keys_per_page);
	QUEEN_ASSERT(number - generation.first_run < max_runs);
	/* not in summary_grow, which holds the pool's lock */
	if (generation.keys == 0)
		std::memset(page_of(pool, generation.first_page), 0, generation.pages * key_page_size);
	for (std::size_t i = 0; i < run.count; i++)
		__builtin_prefetch(Walk(pool, generation, probe_of(pool, run.hash(i))).bucket, 1);
	for (std::size_t i = 0; i < run.count; i++)
	{
		const Probe probe = probe_of(pool, run.hash(i));
		Walk walk(pool, generation, probe);
		std::uint32_t used = 0;

		while (walk.next())
			;
		for (const std::uint32_t entry : walk.bucket->entries)
			used += entry != 0;
		walk.bucket->entries[used] = probe.mark | std::uint32_t(number - generation.first_run);
	}
	generation.keys += std::uint32_t(run.count);
	generation.runs++;
	generation.newest = std::max(generation.newest, at);
}

bool
summary_has_expired(const KeySummary &summary, Micros cutoff) noexcept
{
	return std::ranges::any_of(std::span(summary.generations, summary.count),
							   [&](const KeyGeneration &generation) { return generation.newest <= cutoff; });
}

void
summary_expire(KeyPool *pool, KeySummary *summary, Micros cutoff) noexcept
{
	std::uint32_t kept = 0;

	for (const KeyGeneration &generation : std::span(summary->generations, summary->count))
		if (generation.newest > cutoff)
			summary->generations[kept++] = generation;
		else
		{
			summary->forgotten = std::max(summary->forgotten, generation.newest);
			give_pages(pool, generation.first_page, generation.pages);
		}
	summary->count = kept;
}

void
summary_prefetch(const KeyPool &pool, const KeySummary &summary, const Uuid &hash) noexcept
{
	const Probe probe = probe_of(pool, hash);

	for (const KeyGeneration &generation : std::span(summary.generations, summary.count))
	{
		const Walk walk(pool, generation, probe);

		__builtin_prefetch(walk.bucket);
		__builtin_prefetch(walk.bucket + 1);
	}
}

void
summary_find(const KeyPool &pool, const KeySummary &summary, const Uuid &hash, Micros cutoff,
			 void (*visit)(std::uint64_t run, void *arg), void *arg)
{
	const Probe probe = probe_of(pool, hash);

	for (const KeyGeneration &generation : std::span(summary.generations, summary.count))
	{
		Walk walk(pool, generation, probe);

		QUEEN_ASSERT(generation.keys > 0);
		if (generation.newest <= cutoff)
			continue;
		do
		{
			std::uint32_t matches = 0;

			/* without a branch, so that it is vectorized */
			for (const std::uint32_t entry : walk.bucket->entries)
				matches += (entry & 0xffff0000) == probe.mark;
			if (matches == 0)
				continue;
			for (const std::uint32_t entry : walk.bucket->entries)
				if ((entry & 0xffff0000) == probe.mark)
					visit(generation.first_run + (entry & 0xffff), arg);
		} while (walk.next());
	}
}

} // namespace queen::core
