/*
 * hotlist_retries_test.cpp: candidates whose message has failed wait in a list of their own.
 */
// tier: more
#include "hotlist_fixture.h"

namespace queen::test
{
namespace
{

using Partitions = std::vector<std::int64_t>;

Partitions
partitions_of(const std::vector<hot::Taken> &taken)
{
	Partitions partitions;

	for (const hot::Taken &one : taken)
		partitions.push_back(one.partition_id);
	return partitions;
}

/* One shard, so that the order is that of one lane. */
class HotlistRetries : public HotlistTest
{
  protected:
	HotlistRetries() : HotlistTest(std::size_t{1} << 20, {.shards = 1})
	{
		for (const std::int64_t partition : {1, 2, 3})
			serve(partition, {.reached = true, .retry = true});
	}

	std::vector<hot::Taken>
	take_retries(std::uint32_t most)
	{
		std::vector<hot::Taken> taken(most);

		taken.resize(hot::take(pool, ring, most, UINT64_MAX, now, me, taken.data(), told.listener(), true));
		return taken;
	}
};

TEST_F(HotlistRetries, AreTakenApartFromOthersAndInTheirOrder)
{
	mark(4);
	mark(2);
	EXPECT_EQ(hot::ready_count(pool, ring), 4U);
	EXPECT_EQ(partitions_of(take(10)), (Partitions{4}));
	EXPECT_EQ(partitions_of(take_retries(10)), (Partitions{1, 2, 3}));
}

TEST_F(HotlistRetries, KeepTheirTurnUnlessTheyWereTried)
{
	const std::vector<hot::Taken> taken = take_retries(2);

	check_in(taken[0], {.reached = true});
	check_in(taken[1], {});
	EXPECT_EQ(partitions_of(take_retries(10)), (Partitions{2, 3, 1}));
}

TEST_F(HotlistRetries, OutlastADelayButNotADelivery)
{
	const std::vector<hot::Taken> taken = take_retries(2);

	check_in(taken[0], {.verdict = Verdict::deferred, .until = now + second, .retry = true});
	check_in(taken[1], took(false));
	drain_at(now + 2 * second);
	EXPECT_EQ(partitions_of(take(10)), (Partitions{2}));
	EXPECT_EQ(partitions_of(take_retries(10)), (Partitions{3, 1}));
}

TEST_F(HotlistRetries, GoFirstInEverySecondCall)
{
	EXPECT_TRUE(hot::retries_go_first(pool, ring));
	EXPECT_FALSE(hot::retries_go_first(pool, ring));
	EXPECT_TRUE(hot::retries_go_first(pool, ring));
	(void) take_retries(10);
	EXPECT_FALSE(hot::retries_go_first(pool, ring));
	EXPECT_FALSE(hot::retries_go_first(pool, ring));
}

TEST_F(HotlistRetries, AreListedLastAndCountAsTheOldest)
{
	const Micros since = now;
	std::vector<hot::Taken> listed(10);

	now += second;
	mark(4);
	listed.resize(hot::candidates(pool, ring, 10, listed.data(), 1));
	EXPECT_EQ(partitions_of(listed), (Partitions{4, 1, 2, 3}));
	EXPECT_EQ(statistics().oldest_ready, since);
}

TEST_F(HotlistRetries, AreForgottenWithTheirRing)
{
	hot::forget_ring(pool, key);
	ring = make_ring(key);
	EXPECT_TRUE(take_retries(10).empty());
}

} // namespace
} // namespace queen::test
