/*
 * ledger_test.cpp: the ordered map against std::map, and the ledger against a model of transactions and their rows.
 */
#include "core/ledger/ledger.h"

#include <map>
#include <optional>
#include <random>
#include <set>
#include <utility>
#include <vector>

#include <gtest/gtest.h>

namespace queen::test
{
namespace
{

using namespace core;
using namespace core::ledger;

TEST(OrderedMap, AgreesWithStdMap)
{
	std::vector<OrderedMap<int, int>::Node> nodes(300);
	OrderedMap<int, int> map = {};
	std::map<int, int> expected;
	std::mt19937 random(1);

	map.init(nodes.data(), 300);
	for (int step = 0; step < 50000; step++)
	{
		const int key = static_cast<int>(random() % 600);
		const auto next = expected.lower_bound(key);

		ASSERT_EQ(map.from(key) != nullptr ? map.from(key)->value : -1, next != expected.end() ? next->second : -1);
		if (expected.erase(key) > 0)
			map.erase(map.find(key));
		else if (map.room() > 0)
			map.insert(key, expected[key] = step);
		ASSERT_EQ(map.size(), expected.size());
	}
}

struct Fixture
{
	explicit Fixture(std::size_t words = 16384) : memory(words)
	{
	}

	std::vector<Int> memory;
	Ledger &ledger = *create(memory.data(), memory.size() * sizeof(Int));
	Now now = {1'000'000'000, 1'000'000};
	std::mt19937 random;

	Scope &
	scope(Int id = 1)
	{
		return *scope_enter(ledger, {1, 1, id, 0}, now);
	}

	void
	set_limits(const Limits &limits, Int id = 1)
	{
		load_end(ledger, scope(id), {load_begin(ledger, scope(id)), limits, 1, {}, {}}, now);
	}

	Refusal
	deliver(Int key, Int id = 1)
	{
		Pin pin = {1, 0, key, 0, false};
		Int one = 1;

		return admit(ledger, scope(id), pin, &one, now);
	}

	int
	below(std::size_t end)
	{
		return static_cast<int>(random() % end);
	}
};

/* Sessions take, extend and complete messages. As in the server, a transaction ends before its callback runs. */
struct PermitModel : Fixture
{
	static constexpr Limits limits = {{4, 0, 0}, {2, 0, 0}};
	static constexpr int row_count = 12;

	struct Change
	{
		Pin pin;
		Micros until;
	};

	struct Session
	{
		std::vector<Change> changes;
		std::optional<bool> committed; /* its callback is due */
	};

	Micros rows[row_count] = {}; /* the committed ends of leases; 0 once one has expired */
	Session sessions[3];
	std::vector<StoredLease> read;
	Int loading = 0;
	int delivered = 0;

	static Int
	key_of(Int id)
	{
		return id % 3;
	}

	static const Change *
	change_of(const Session &session, Int id)
	{
		const Change *last = nullptr;

		for (const Change &change : session.changes)
			if (change.pin.id == id && !session.committed)
				last = &change;
		return last;
	}

	/* With no_key, of all keys. The bits of commits say which open transactions commit. */
	int
	in_flight(Int key, int commits) const
	{
		int count = 0;

		for (int id = 0; id < row_count; id++)
		{
			Micros until = rows[id];

			for (int s = 0; s < 3; s++)
				if (const Change *change = (commits >> s & 1) != 0 ? change_of(sessions[s], id) : nullptr)
					until = change->until;
			count += until != 0 && (key == no_key || key == key_of(id));
		}
		return count;
	}

	void
	undo(Session &session, std::size_t keep, bool committed)
	{
		for (; session.changes.size() > keep; session.changes.pop_back())
			if (session.changes.back().pin.tick != 0)
				unpin(ledger, scope(), session.changes.back().pin, committed, session.changes.back().until);
		session.committed.reset();
	}

	void
	write(Session &session)
	{
		const int id = below(row_count);
		const Change *own = change_of(session, id);
		Change change = {{&session - sessions + 1, id, key_of(id), 0, false}, now.wall + 1 + below(300)};
		Int one = 1;

		for (const Session &other : sessions)
			if (&other != &session && change_of(other, id) != nullptr)
				return;
		if ((own != nullptr ? own->until : rows[id]) == 0)
		{
			if (admit(ledger, scope(), change.pin, &one, now) != Refusal::none)
				return;
			delivered++;
		}
		else if (below(3) == 0)
			ASSERT_EQ(keep(ledger, scope(), change.pin, own != nullptr ? own->until : rows[id], own != nullptr, now),
					  Refusal::none);
		else
		{
			change.until = 0;
			release(ledger, scope(), change.pin);
		}
		session.changes.push_back(change);
	}

	void
	end(Session &session, bool commit)
	{
		for (const Change &change : session.changes)
			if (commit)
				rows[change.pin.id] = change.until;
		session.committed = commit;
	}

	/* Half of a load. It also reads uncommitted rows. */
	void
	load()
	{
		if (loading != 0)
			return load_end(ledger, scope(), {std::exchange(loading, 0), limits, 1, read, {}}, now);
		loading = load_begin(ledger, scope());
		read.clear();
		for (int id = 0; id < row_count; id++)
			read.push_back({id, key_of(id), rows[id]});
		for (const Session &session : sessions)
			for (const Change &change : session.changes)
				read.push_back({change.pin.id, key_of(change.pin.id), change.until});
	}

	void
	step()
	{
		Session &session = sessions[below(3)];
		const int what = below(20);

		if (session.committed)
			undo(session, 0, *session.committed);
		else if (what < 11)
			write(session);
		else if (what < 16)
			end(session, what < 15);
		else if (what == 16)
			undo(session, static_cast<std::size_t>(below(session.changes.size() + 1)), false);
		else if (what == 17)
			load();
		else
			now.wall += below(20) > 0 ? below(30) : is_quiet() && loading == 0 ? below(600) - 400 : 200;
		for (Micros &until : rows)
			until = until > now.wall ? until : 0;
	}

	bool
	is_quiet() const
	{
		return sessions[0].changes.empty() && sessions[1].changes.empty() && sessions[2].changes.empty();
	}
};

TEST(Ledger, NoLimitIsExceededAndNoPermitLost)
{
	for (unsigned seed = 1; seed <= 10; seed++)
	{
		PermitModel model;

		model.random.seed(seed);
		model.set_limits(PermitModel::limits);
		for (int step = 0; step < 5000; step++)
		{
			ASSERT_NO_FATAL_FAILURE(model.step()) << seed << " " << step;
			for (int commits = 0; commits < 8; commits++)
				for (Int key = 0; key < 3; key++)
					ASSERT_LE(model.in_flight(key, commits), key == no_key ? 4 : 2) << seed << " " << step;
			ASSERT_TRUE(model.scope().usage.in_flight == model.in_flight(no_key, 0) || !model.is_quiet())
				<< seed << " " << step;
		}
		EXPECT_GT(model.delivered, 300);
		for (PermitModel::Session &session : model.sessions)
			model.undo(session, 0, false);
		model.set_limits(PermitModel::limits);
		EXPECT_EQ(model.ledger.entries.size(), 0U);
	}
}

TEST(Ledger, ALeaseThatTheClockRevivesNeedsAFreePermit)
{
	Fixture f;
	Pin first = {1, 1, no_key, 0, false};
	Pin second = {2, 2, no_key, 0, false};
	const Micros until = f.now.wall + 100;
	Int one = 1;

	f.set_limits({{1, 0, 0}, {}});
	ASSERT_EQ(admit(f.ledger, f.scope(), first, &one, f.now), Refusal::none);
	unpin(f.ledger, f.scope(), first, true, until);
	EXPECT_EQ(next_expiry(f.ledger, f.scope(), f.now), 100);
	f.now.wall += 100;
	ASSERT_EQ(admit(f.ledger, f.scope(), second, &one, f.now), Refusal::none);
	f.now.wall -= 100;
	EXPECT_EQ(keep(f.ledger, f.scope(), first, until, false, f.now), Refusal::in_flight);
}

TEST(Ledger, RatesHoldInEveryWindowWhateverTheWallClockDoes)
{
	Fixture f;
	std::multiset<Micros> times[4]; /* of all keys, and of each */
	const auto within = [&](int key, Micros span) {
		return std::distance(times[key].upper_bound(f.now.steady - span), times[key].end());
	};

	f.set_limits({{0, 10, 1280}, {0, 6, 2560}});
	for (int step = 0; step < 20000; step++)
	{
		const int key = 1 + f.below(3);

		f.now.steady += f.below(10) == 0 ? f.below(1000) : f.below(20);
		f.now.wall += f.below(100000) - 50000;
		if (f.deliver(key) == Refusal::none)
			for (int of : {0, key})
				times[of].insert(f.now.steady);
		else
			ASSERT_TRUE(within(0, 1290) >= 10 || within(key, 2580) >= 6) << step;
		ASSERT_LE(within(0, 1280), 10) << step;
		ASSERT_LE(within(key, 2560), 6) << step;
	}
}

TEST(Ledger, SteadyDeliveriesUnderAMonthlyRateFit)
{
	constexpr Micros second = 1'000'000;
	constexpr Micros month = second * 31 * 86400;
	std::vector<Int> memory(131072); /* 1 MB */
	Ledger &ledger = *create(memory.data(), memory.size() * sizeof(Int));
	Now now = {};
	const auto scope = [&]() -> Scope & { return *scope_enter(ledger, {1, 1, 1, 0}, now); };

	load_end(ledger, scope(), {load_begin(ledger, scope()), {{0, 1'000'000, month}, {}}, 1, {}, {}}, now);
	for (; now.steady < 2 * month; now.steady += 100 * second)
	{
		Pin pin = {1, 0, no_key, 0, false};
		Int one = 1;

		ASSERT_EQ(admit(ledger, scope(), pin, &one, now), Refusal::none) << now.steady;
	}
}

TEST(Ledger, OnlyALeaseThatEndsBeforeARefusedConsumerLooksAgainWakesIt)
{
	Fixture f;
	Pin pins[3] = {{1, 1, no_key, 0, false}, {2, 2, no_key, 0, false}, {3, 3, no_key, 0, false}};
	Int one = 1;

	f.set_limits({{3, 0, 0}, {}});
	for (Pin &pin : pins)
		ASSERT_EQ(admit(f.ledger, f.scope(), pin, &one, f.now), Refusal::none);
	EXPECT_EQ(await_expiry(f.ledger, f.scope(), f.now), ledger::never);
	unpin(f.ledger, f.scope(), pins[0], true, f.now.wall + 100);
	EXPECT_FALSE(ends_before_awaited(f.ledger, f.scope(), 1)) << "nobody was refused";
	ASSERT_EQ(refusal(f.ledger, f.scope(), 4, no_key), Refusal::in_flight);
	EXPECT_EQ(await_expiry(f.ledger, f.scope(), f.now), 100);
	unpin(f.ledger, f.scope(), pins[1], true, f.now.wall + 101);
	unpin(f.ledger, f.scope(), pins[2], true, f.now.wall + 99);
	EXPECT_FALSE(ends_before_awaited(f.ledger, f.scope(), 2));
	EXPECT_TRUE(ends_before_awaited(f.ledger, f.scope(), 3));
}

TEST(Ledger, ARetiredScopeKeepsOnlyPinnedPermits)
{
	Fixture f;
	Pin pins[2] = {{1, 1, 7, 0, false}, {2, 2, 8, 0, false}};
	Int one = 1;

	f.set_limits({{9, 9, 1000}, {9, 9, 1000}});
	for (Pin &pin : pins)
		ASSERT_EQ(admit(f.ledger, f.scope(), pin, &one, f.now), Refusal::none);
	unpin(f.ledger, f.scope(), pins[0], true, f.now.wall + 100);
	retire(f.ledger, f.scope());
	EXPECT_EQ(f.scope().usage.in_flight, 1);
	unpin(f.ledger, f.scope(), pins[1], false, 0);
	EXPECT_EQ(f.scope().entries, 0);
}

TEST(Ledger, OneScopeLeavesRoomForOthersAndIsRemovedWhenIdle)
{
	Fixture f;
	Int key = 1;

	for (Int id : {1, 2})
		f.set_limits({{}, {0, 1, 1000}}, id);
	while (f.deliver(key) == Refusal::none)
		key++;
	EXPECT_EQ(f.deliver(key), Refusal::memory);
	EXPECT_EQ(f.deliver(key, 2), Refusal::none);
	f.now.steady += 100'000'000;
	for (int i = 0; i < 4; i++)
		(void) f.scope(2);
	EXPECT_EQ(f.ledger.scopes.size(), 1U);
	EXPECT_EQ(f.ledger.entries.size(), 0U);
}

TEST(Ledger, ManyFullScopesLeaveRoomForASmallOne)
{
	Fixture f(1 << 19);

	for (Int id = 1; id <= 20; id++)
	{
		f.set_limits({{}, {0, 1, 1000}}, id);
		for (Int key = 1; f.deliver(key, id) == Refusal::none;)
			key++;
	}
	f.set_limits({{}, {0, 1, 1000}}, 21);
	for (Int key = 1; key <= 50; key++)
		ASSERT_EQ(f.deliver(key, 21), Refusal::none);
}

TEST(Ledger, OverlappingTurnsHideNoMessage)
{
	Fixture f;
	std::set<Int> orders[4];
	std::optional<std::pair<Turn, Int>> scans[3];
	int raised = 0;

	walk_end(f.scope(), 0, walk_begin(f.ledger, f.scope(), 0));
	for (int step = 0; step < 50000; step++)
	{
		auto &scan = scans[f.below(3)];
		const int key = 1 + f.below(3);
		const Turn turn = next_turn(f.ledger, f.scope(), 0, key - 1, 1);
		std::set<Int> &of_key = orders[key];

		ASSERT_TRUE(of_key.empty() || (turn.key == key && turn.from <= *of_key.begin())) << step;
		raised += turn.key != key;
		if (f.below(4) == 0)
			tell(f.ledger, f.scope(), 0, key, *of_key.insert(f.below(100)).first);
		else if (scan)
		{
			end_turn(f.ledger, f.scope(), 0, scan->first, scan->second);
			scan.reset();
		}
		else if (turn.key == key)
		{
			if (!of_key.empty())
				of_key.erase(of_key.begin());
			scan = {turn, of_key.empty() ? mark_nothing : *of_key.begin()};
		}
	}
	EXPECT_GT(raised, 1000);
}

} // namespace
} // namespace queen::test
