/*
 * job_figures_test.cpp: when a job type counts as failing or postponed, and its times.
 */
// tier: more
#include "core/job_figures.h"

#include <algorithm>
#include <cmath>
#include <random>
#include <utility>
#include <vector>

#include <gtest/gtest.h>

namespace queen::test
{
namespace
{

using namespace core;
using enum JobOutcome;

constexpr std::int64_t second = 1'000'000;
constexpr std::int64_t minute = 60 * second;
constexpr std::int64_t hour = 60 * minute;
constexpr std::int64_t patience = 15 * second;

struct JobType : testing::Test
{
	JobFigures figures = {};
	std::int64_t now = 1000 * hour;
	std::mt19937 random{1};

	void
	happen(int count, JobOutcome outcome, std::int64_t apart = 1, std::int64_t delay = 0)
	{
		for (int i = 0; i < count; i++)
			figures.add({.outcome = outcome, .delay = delay}, now += apart);
	}

	JobHealth
	health_after(std::int64_t time)
	{
		return figures.health(patience, now += time);
	}

	/* Returns after how many of the attempts the type was failing. */
	int
	run(int count, unsigned percent_failed, std::int64_t apart)
	{
		int failing = 0;

		for (int i = 0; i < count; i++)
		{
			happen(1, random() % 100 < percent_failed ? failed : completed, apart);
			failing += health_after(0) == JobHealth::failing;
		}
		return failing;
	}
};

TEST_F(JobType, OnePercentOfFailuresIsHealthyAtAnyRate)
{
	for (std::int64_t apart : {second / 1000, second, hour})
		EXPECT_EQ(run(100'000, 1, apart), 0);
}

TEST_F(JobType, MostlyFailingDoesNotFlicker)
{
	for (std::int64_t apart : {second / 10, minute})
	{
		run(300, 80, apart);
		EXPECT_EQ(run(10'000, 80, apart), 10'000);
		run(600, 1, second / 100);
		EXPECT_EQ(health_after(0), JobHealth::ok);
	}
}

TEST_F(JobType, AnOccasionalSuccessDoesNotHideAnHourlyFailure)
{
	happen(4, failed, hour);
	happen(1, completed, hour);
	happen(2, failed, hour);
	EXPECT_EQ(health_after(0), JobHealth::failing);
}

TEST_F(JobType, OneBadJobAmongGoodOnesIsNoProblem)
{
	happen(60, completed, minute);
	for (int attempt = 1; attempt <= 8; attempt++)
		figures.add({failed, attempt}, now += 5 * second);
	EXPECT_EQ(health_after(0), JobHealth::ok);
}

TEST_F(JobType, ABriefOutageIsOverOnceAllItsJobsHaveSucceeded)
{
	for (int i = 0; i < 17; i++)
		figures.add({i < 12 ? failed : completed, 1 + i / 6}, ++now);
	EXPECT_EQ(health_after(patience), JobHealth::failing);
	figures.add({completed, 3}, now);
	EXPECT_EQ(health_after(1), JobHealth::ok);
}

TEST_F(JobType, RareFailuresAreHealthyAmongJobsThatOnlyWait)
{
	for (int i = 0; i < 100; i++)
	{
		happen(1, failed, second);
		figures.add({waiting, 2}, now);
		happen(19, waiting, second);
		EXPECT_EQ(health_after(0), JobHealth::ok);
		EXPECT_FALSE(figures.fails_often(now));
	}
}

TEST_F(JobType, WaitsDoNotHideAFailureAfterThem)
{
	for (int i = 0; i < 10; i++)
	{
		happen(20, waiting, second);
		happen(1, failed, second);
	}
	EXPECT_EQ(health_after(0), JobHealth::failing);
}

TEST_F(JobType, PastSuccessesDoNotDelayIt)
{
	happen(100'000, completed);

	const std::int64_t first = now + 3 * second;

	happen(5, failed, 3 * second);
	EXPECT_EQ(health_after(0), JobHealth::ok);
	EXPECT_EQ(health_after(3 * second), JobHealth::failing);
	EXPECT_EQ(figures.failures.since, first);
}

TEST_F(JobType, TheLastFewJobsOfABurstAreNoProblem)
{
	happen(990, completed);
	happen(10, failed, 1, hour);
	EXPECT_EQ(health_after(minute), JobHealth::ok);
}

TEST_F(JobType, AWorkerMustBeKilledMoreThanOnce)
{
	for (int i = 0; i < 50; i++)
		figures.add({timed_out, 1, (30 + i) * second}, now += second);
	EXPECT_EQ(health_after(minute), JobHealth::ok);
	figures.add({timed_out, 2, minute}, now);
	EXPECT_EQ(health_after(0), JobHealth::failing);
}

TEST_F(JobType, ItIsFailingUntilItsRetriesAreOverdue)
{
	happen(5, failed, 1, 3 * hour);
	EXPECT_EQ(health_after(3 * hour), JobHealth::failing);
	EXPECT_EQ(health_after(16 * minute), JobHealth::ok);
}

TEST_F(JobType, RareJobsAddUp)
{
	happen(4, failed, 24 * hour);
	EXPECT_EQ(health_after(0), JobHealth::ok);
	happen(1, failed, 24 * hour);
	EXPECT_EQ(health_after(0), JobHealth::failing);
}

TEST_F(JobType, OneSuccessIsEnoughIfNothingFailsAfterIt)
{
	happen(6000, failed, second, hour);
	happen(1, completed);
	EXPECT_EQ(health_after(31 * second), JobHealth::ok);
	happen(1, failed);
	EXPECT_EQ(health_after(minute), JobHealth::ok);
}

TEST_F(JobType, MostJobsMustBeWithdrawn)
{
	happen(100, failed, second, hour);
	happen(1, withdrawn);
	EXPECT_EQ(health_after(minute), JobHealth::failing);
	happen(99, withdrawn);
	EXPECT_EQ(health_after(31 * second), JobHealth::ok);
}

TEST_F(JobType, PostponementsCountUntilACompletion)
{
	happen(9, postponed, minute);
	EXPECT_EQ(health_after(0), JobHealth::ok);
	happen(1, postponed);
	EXPECT_EQ(health_after(0), JobHealth::postponed);
	happen(1, completed);
	happen(100, postponed);
	EXPECT_EQ(health_after(44 * second), JobHealth::ok);
	EXPECT_EQ(health_after(second), JobHealth::postponed);
}

TEST_F(JobType, MinutesMoveOnAndSurviveAClockThatIsSetBack)
{
	happen(3, completed);
	happen(1, failed, 2 * minute);
	EXPECT_EQ(figures.minute(2, now).completed, 3U);
	EXPECT_EQ(figures.minute(59, now + 59 * minute).failed, 1U);
	happen(1, failed, -5 * hour);
	EXPECT_EQ(figures.minute(0, now).failed, 2U);
	EXPECT_EQ(figures.failures.since, now);
	happen(1, completed, hour);
	for (int ago = 0; ago < JobFigures::kept_minutes; ago++)
		EXPECT_EQ(figures.minute(ago, now).completed + figures.minute(ago, now).failed, ago == 0 ? 1U : 0U);
}

TEST_F(JobType, PercentilesAreExactToAnEighth)
{
	for (double median : {2e3, 1e6, 1e10})
	{
		std::lognormal_distribution<double> distribution(std::log(median));
		std::vector<std::int64_t> times(2000);
		Durations durations = {};

		for (std::int64_t &time : times)
			durations.add(time = static_cast<std::int64_t>(distribution(random)));
		std::ranges::sort(times);
		for (unsigned percent : {50U, 95U, 99U})
			EXPECT_NEAR(durations.percentile(percent / 100.0) * 1e6 / static_cast<double>(times[percent * 20 - 1]), 1,
						0.125);
	}
}

TEST_F(JobType, PercentilesForgetAndHistogramsDoNot)
{
	Durations durations = {};

	for (int i = 0; i < 110'000; i++)
		durations.add(i < 100'000 ? hour : 5000);
	durations.add(-hour);
	durations.add(INT64_MAX);
	EXPECT_LT(durations.percentile(0.99), 0.006);
	EXPECT_EQ(durations.counts[0], 10'001U);
	EXPECT_EQ(durations.counts[11], 100'000U);
	EXPECT_EQ(durations.counts[13], 1U);
}

TEST_F(JobType, FailsOftenOnceAndSteadilyAtAShareOfFailures)
{
	for (const std::int64_t apart : {minute / 37, second / 100})
		for (const unsigned percent : {1U, 5U, 30U, 45U})
		{
			const std::int64_t began = now;
			std::int64_t named_after = 0;
			int changes = 0;

			figures = {};
			for (bool was = false; now < began + hour;)
			{
				happen(1, random() % 100 < percent ? failed : completed, apart);
				changes += std::exchange(was, figures.fails_often(now)) != figures.fails_often(now);
				if (changes == 1 && named_after == 0)
					named_after = now - began;
			}
			EXPECT_EQ(changes, percent >= 30) << percent << " %, every " << apart;
			EXPECT_LT(named_after, 2 * minute);
			if (percent >= 30)
			{
				EXPECT_EQ(figures.health(patience, now), JobHealth::failing);
				EXPECT_EQ(figures.trouble(patience, now).since, figures.share.since);
			}
			happen(static_cast<int>(2 * minute / apart), completed, apart);
			EXPECT_FALSE(figures.fails_often(now));
		}
}

TEST_F(JobType, AnOutageAmidFrequentFailuresHasItsOwnStart)
{
	for (int i = 0; i < 200; i++)
	{
		happen(1, failed, second);
		happen(3, completed, second);
	}

	const std::int64_t began = now;

	EXPECT_LT(figures.trouble(patience, now).since, began - 10 * minute);
	happen(600, failed, second);
	EXPECT_GE(figures.trouble(patience, now).since, began - 10 * second);
}

TEST_F(JobType, DoesNotFailOftenForAShortOutageOrOneBadJob)
{
	happen(50, failed, second / 5);
	happen(20, completed, second);
	happen(1, failed, second);
	EXPECT_FALSE(figures.fails_often(now));
	figures = {};
	for (int times = 1; times <= 20; times++)
		figures.add({.outcome = failed, .times = times}, now += 10 * second);
	EXPECT_FALSE(figures.fails_often(now));
}

TEST_F(JobType, IsSlowAtEightTimesItsPastUntilItIsBelowFour)
{
	const auto run = [&](int count, std::int64_t duration) {
		for (int i = 0; i < count; i++)
			figures.add({.outcome = completed, .duration = duration}, now += second);
		return figures.is_slow(patience, now);
	};

	run(100, second);
	EXPECT_FALSE(run(100, 20 * second)) << "it has no past yet";
	figures = {};
	run(100, second);
	figures.pace.learn(figures.unrecorded, now);
	EXPECT_FALSE(run(3, hour));
	EXPECT_FALSE(run(200, 6 * second));
	EXPECT_TRUE(run(50, 20 * second));
	EXPECT_TRUE(run(200, 6 * second));
	EXPECT_FALSE(run(50, 2 * second));
}

TEST_F(JobType, ARunIsOverdueByTheLongestOfItsPast)
{
	const auto overdue_after = [](std::int64_t runs, std::int64_t longest) {
		return Pace{0, 0, 0, 0, runs, longest}.overdue_after();
	};

	EXPECT_EQ(overdue_after(1000, second), 2 * minute);
	EXPECT_EQ(overdue_after(1000, minute), 10 * minute);
	EXPECT_EQ(overdue_after(1000, 2 * hour), 5 * hour);
	EXPECT_EQ(overdue_after(3, second), 6 * hour);
}

} // namespace
} // namespace queen::test
