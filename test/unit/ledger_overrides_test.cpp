/*
 * ledger_overrides_test.cpp: keys that have limits of their own. The models of ledger_test.cpp have some, too.
 */
// tier: quick
#include "ledger_fixture.h"

#include <optional>
#include <set>
#include <utility>

#include <gtest/gtest.h>

namespace queen::test
{
namespace
{

/* Keys 1 to 5 have a higher rate, a longer interval, a shorter one, no rate, and the queue's. A third roll back. */
TEST(Ledger, OverriddenRatesHoldInTheirOwnWindows)
{
	constexpr Int same = Override::inherited;
	constexpr Override owns[] = {{same, 9, same}, {same, 4, 5000}, {same, 2, 300}, {same, Override::off, same}};

	for (const int variant : {0, 1, 2, 3})
	{
		const Limit usual = {0, variant % 2 == 0 ? 6 : 0, 2560};
		std::map<Int, std::multiset<Micros>> times;
		LedgerFixture f;

		if (variant >= 2)
			f.fill_memory();
		f.set_limits({{}, usual, {true, false, true, 5000}});
		for (Int key = 1; key <= 4; key++)
			f.set_override(key, owns[key - 1]);
		for (int step = 0; step < 6000; step++)
		{
			const Int key = 1 + f.below(5);
			const Limit limit = with_override(usual, key <= 4 ? owns[key - 1] : no_override);
			const Micros passed = f.below(30) == 0 ? f.below(2000) : f.below(20);
			const auto within = [&](Micros span) {
				return std::distance(times[key].upper_bound(f.now.steady - span), times[key].end());
			};

			f.now = {f.now.wall + passed, f.now.steady + passed};
			sweep(f.ledger, f.now);
			if (f.deliver(key, 1, f.below(3) > 0) == Refusal::none)
				times[key].insert(f.now.steady);
			else
				ASSERT_TRUE(limit.rate > 0 && within(limit.interval * 129 / 128) >= limit.rate)
					<< variant << " " << step;
			ASSERT_TRUE(limit.rate == 0 || within(limit.interval) <= limit.rate) << variant << " " << step;
		}
	}
}

TEST(Ledger, ALongWindowSurvivesARestartAndMakesNoOtherKeyAsk)
{
	constexpr Limits limits = {{}, {0, 1, 100}, {true, false, true, 9000}};
	LedgerFixture f;

	f.set_limits(limits);
	f.set_override(1, {Override::inherited, Override::inherited, 9000});
	ASSERT_EQ(f.deliver(1), Refusal::none);
	f.now = {f.now.wall + 1000, f.now.steady + 1000};
	forget_database(f.ledger, 1);
	f.set_limits(limits);
	EXPECT_EQ(f.deliver(1), Refusal::key_rate);
	f.questions = 0;
	for (Int key = 2; key < 20; key++)
		ASSERT_EQ(f.deliver(key), Refusal::none);
	EXPECT_EQ(f.questions, 1) << "for the overrides after the first";
}

TEST(Ledger, AShorterIntervalThatIsUndoneLosesNoDelivery)
{
	LedgerFixture f;

	f.set_limits({{}, {0, 2, 4000}, {true, false, true, 100}});
	ASSERT_EQ(f.deliver(1), Refusal::none);
	f.now = {f.now.wall + 1000, f.now.steady + 1000};
	f.set_override(1, {Override::inherited, Override::inherited, 100});
	ASSERT_EQ(f.deliver(1), Refusal::none);
	f.now = {f.now.wall + 1000, f.now.steady + 1000};
	sweep(f.ledger, f.now);
	f.set_override(1, no_override);
	EXPECT_EQ(f.deliver(1), Refusal::key_rate);
}

/* Reading the table, handing that in, a commit and its report are separate steps. */
TEST(Ledger, NoStaleOverrideOutlivesTheReportOfAChange)
{
	for (const bool full : {false, true})
	{
		struct Reading
		{
			Question question;
			NextOverride next;
		};
		std::optional<Reading> readings[3];
		std::vector<Int> unreported;
		LedgerFixture f;

		if (full)
			f.fill_memory();
		f.set_limits({{}, {}, {true, false, false, 0}});
		for (int step = 0; step < 30000; step++)
		{
			std::optional<Reading> &reading = readings[f.below(3)];
			const Int key = 1 + f.below(12);
			Asker asker = {1, {}, {}};

			if (f.below(10) == 0)
			{
				if (f.overrides.erase(key) == 0)
					f.overrides[key] = {0, Override::inherited, Override::inherited};
				unreported.push_back(key);
			}
			else if (!unreported.empty() && f.below(3) == 0)
			{
				override_changed(f.ledger, f.scope(), unreported.back());
				unreported.pop_back();
			}
			else if (const std::optional<Reading> read = std::exchange(reading, std::nullopt))
				weigh_override(f.ledger, f.scope(), asker, read->question, read->next);

			const Verdict verdict = check(f.ledger, f.scope(), asker, key, f.now);

			if (verdict.question.kind == Question::overrides)
				readings[f.below(3)] = {verdict.question, f.override_from(key)};
			else if (std::ranges::find(unreported, key) == unreported.end())
			{
				ASSERT_EQ(verdict.why == Refusal::key_held, f.overrides.contains(key)) << step;
			}
		}
	}
}

} // namespace
} // namespace queen::test
