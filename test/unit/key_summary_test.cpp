/*
 * key_summary_test.cpp: runs of dedup keys, and the memory that their summaries take.
 */
// tier: more
#include <algorithm>
#include <memory>
#include <random>
#include <vector>

#include <gtest/gtest.h>

#include "core/key_hash.h"
#include "core/key_summary.h"
#include "core/uuid7.h"

using namespace queen::core;

namespace
{

constexpr Micros second = 1'000'000;

Uuid
hash_of(std::uint64_t key)
{
	return key_hash({(const std::uint8_t *) &key, sizeof(key)});
}

/* The keys from first on, with the ids of one batch. */
std::vector<RunKey>
batch(std::uint64_t first, std::size_t count)
{
	std::vector<RunKey> keys;
	Uuid id = {{1, 2, 3, 4, 5, 6, 0x70, 0, 0x80, 0, 0, 0, 0, 0, 0xff, 0xf0}};

	for (; keys.size() < count; id = uuid7_next(id))
		keys.push_back({hash_of(first + keys.size()), id});
	return keys;
}

struct Pool
{
	struct alignas(64) Line
	{
		std::uint8_t bytes[64];
	};
	std::unique_ptr<Line[]> memory;
	KeyPool *pool;

	explicit Pool(std::uint32_t pages)
		: memory(new Line[key_pool_size(pages) / sizeof(Line)]),
		  pool(key_pool_create(memory.get(), pages, 0x9e3779b97f4a7c15))
	{
	}

	/* Run n has the keys from n * 100 on. */
	bool
	add(KeySummary *summary, Micros at, Micros window, std::size_t count = 100) const
	{
		EncodedRun encoded;
		RunView run;

		run_encode(batch(summary->next_run * 100, count), &encoded);
		EXPECT_TRUE(run_open(encoded.least_id, {encoded.blob, encoded.size}, &run));
		summary_expire(pool, summary, at - window);
		if (!summary_fits(*summary, summary->next_run, run.count, at, window) &&
			!summary_grow(pool, summary, summary->next_run, at, window))
			return false;
		summary_add(*pool, summary, summary->next_run++, run, at);
		return true;
	}

	std::vector<std::uint64_t>
	find(const KeySummary *summary, std::uint64_t key) const
	{
		std::vector<std::uint64_t> runs;

		summary_find(
			*pool, *summary, hash_of(key), long_ago,
			[](std::uint64_t run, void *arg) { ((std::vector<std::uint64_t> *) arg)->push_back(run); }, &runs);
		return runs;
	}

	std::size_t
	bytes() const
	{
		return (pool->pages - pool->free_pages) * key_page_size;
	}
};

TEST(KeyRun, ABatchTakesSeventeenBytesAKey)
{
	EncodedRun run;

	run_encode(batch(0, 100), &run);
	EXPECT_EQ(run.count, 100U);
	EXPECT_EQ(run.size, 1701U);
}

TEST(KeyRun, TheFormatIsFixed)
{
	const RunKey keys[] = {{{{7}}, {{0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 1, 1}}},
						   {{{9}}, {{0, 0, 0, 0, 0, 0, 0, 1, 255, 255, 255, 255, 255, 255, 255, 255}}}};
	std::vector<std::uint8_t> expected(37);
	EncodedRun run;

	expected[0] = 2;
	expected[1] = 7;
	expected[17] = 1;
	expected[18] = 2;
	expected[19] = 9;
	run_encode(keys, &run);
	EXPECT_EQ(run.least_id, keys[1].message_id);
	EXPECT_EQ(std::vector(run.blob, run.blob + run.size), expected);
}

TEST(KeyRun, IdsAtAnyDistanceComeBack)
{
	std::mt19937 random(1);

	for (std::size_t differ = 0; differ <= sizeof(Uuid); differ++)
	{
		std::vector<RunKey> keys = batch(0, 300);
		EncodedRun encoded;
		RunView run;

		for (RunKey &key : keys)
			std::generate_n(std::end(key.message_id.bytes) - differ, differ, [&] { return std::uint8_t(random()); });
		run_encode(keys, &encoded);
		ASSERT_TRUE(run_open(encoded.least_id, {encoded.blob, encoded.size}, &run));
		ASSERT_EQ(run.count, encoded.count);
		ASSERT_GE(run.count, 54U);
		for (std::size_t i = 0; i < run.count; i++)
		{
			EXPECT_EQ(run.find(keys[i].hash), i);
			EXPECT_EQ(run.message_id(i), keys[i].message_id);
		}
		EXPECT_EQ(run.find(keys.back().hash), run.count);
	}
}

TEST(KeyRun, OtherBlobsAreRefused)
{
	RunView run;

	for (const auto &[width, size] : {std::pair(1, 0), {1, 1}, {0, 17}, {17, 34}, {1, 19}, {1, 1 + 17 * 103}})
		EXPECT_FALSE(run_open({}, std::vector(std::size_t(size), std::uint8_t(width)), &run)) << width << " " << size;
}

TEST(KeySummary, ASteadyStreamTakesSevenBytesAKeyAndFewLookupsAreMisled)
{
	const Pool memory(8192);
	KeySummary *summary = summary_create(memory.pool);
	std::size_t misled = 0;

	/* 200,000 keys in the window */
	for (Micros at = 0; at < 180 * second; at += 30'000)
	{
		ASSERT_TRUE(memory.add(summary, at, 60 * second));
		ASSERT_LE(memory.bytes(), 200'000U * 7);
	}
	EXPECT_LE(summary->count, 6U);
	for (std::uint64_t key = 400'000; key < 600'000; key++)
	{
		ASSERT_GE(std::ranges::count(memory.find(summary, key), key / 100), 1);
		misled += memory.find(summary, key + 200'000).size();
	}
	EXPECT_LT(misled, 200'000U / 400);
}

TEST(KeySummary, MemoryFollowsTheRateDownAndIsGivenBack)
{
	const Pool memory(8192);
	KeySummary *summary = summary_create(memory.pool);
	Micros at = 0;

	for (; at < 60 * second; at += 30'000)
		ASSERT_TRUE(memory.add(summary, at, 60 * second));
	for (; at < 240 * second; at += second)
		ASSERT_TRUE(memory.add(summary, at, 60 * second, 1));
	EXPECT_LE(memory.bytes(), 5 * key_page_size);
	summary_destroy(memory.pool, summary);
	EXPECT_EQ(memory.bytes(), 0U);
}

TEST(KeySummary, BurstsWithALongWindowUseMostOfThePool)
{
	for (const std::size_t partitions : {1U, 50U})
	{
		const Pool memory(4096);
		std::vector<KeySummary *> summaries(partitions);
		std::size_t runs = 0;

		std::ranges::generate(summaries, [&] { return summary_create(memory.pool); });
		while (memory.add(summaries[runs % partitions], Micros(runs), 86400 * second))
			runs++;
		EXPECT_GT(runs * 100, 4096 * key_page_size / 7) << partitions;
	}
}

TEST(KeySummary, OneBusyPartitionAmongManyGetsWhatIsFree)
{
	const Pool memory(8192);
	KeySummary *busy = summary_create(memory.pool);
	Micros at = 0;

	for (int i = 0; i < 1000; i++)
		ASSERT_TRUE(memory.add(summary_create(memory.pool), at, 86400 * second));
	while (memory.add(busy, at, 86400 * second))
		at++;
	EXPECT_EQ(memory.pool->free_pages, 0U);
}

TEST(KeySummary, KeysFromTheFutureDoNotKeepLaterOnes)
{
	const Pool memory(8192);
	KeySummary *summary = summary_create(memory.pool);

	ASSERT_TRUE(memory.add(summary, 86400 * second, 60 * second));
	for (Micros at = 0; at < 3600 * second; at += second)
		ASSERT_TRUE(memory.add(summary, at, 60 * second));
	EXPECT_LE(memory.bytes(), 6100U * 8);
	EXPECT_GE(std::ranges::count(memory.find(summary, 0), 0U), 1);
}

TEST(KeySummary, RunsOfOneKeyAreNumberedBeyondSixteenBits)
{
	const Pool memory(4096);
	KeySummary *summary = summary_create(memory.pool);

	for (Micros at = 0; at < 300'000; at++)
		ASSERT_TRUE(memory.add(summary, at, 86400 * second, 1));
	for (std::uint64_t run = 0; run < 300'000; run++)
		ASSERT_GE(std::ranges::count(memory.find(summary, run * 100), run), 1);
}

} // namespace
