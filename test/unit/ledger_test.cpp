/*
 * ledger_test.cpp: the ordered map against std::map, and the ledger against a model of transactions and their rows.
 */
// tier: quick
#include "ledger_fixture.h"

#include <algorithm>
#include <map>
#include <optional>
#include <random>
#include <set>
#include <thread>
#include <utility>
#include <vector>

#include <gtest/gtest.h>

namespace queen::test
{
namespace
{

using Fixture = LedgerFixture;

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

/* Sessions take, extend and complete messages. As in the server, a transaction ends before its callback runs. */
struct PermitModel : Fixture
{
	static constexpr Limits limits = {{4, 0, 0}, {2, 0, 0}, {true, true, false, 0}};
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
	Question loading = {};
	bool spills = false; /* as if the memory were full at random moments */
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
				(void) unpin(ledger, scope(), session.changes.back().pin, committed, session.changes.back().until, now);
		session.committed.reset();
	}

	/* What a dirty scan and a snapshot see together. The session's own snapshot hides what it has ended. */
	std::vector<StoredLease>
	leases(Int key, const Session *reader) const
	{
		std::vector<StoredLease> found;

		for (int id = 0; id < row_count; id++)
		{
			StoredLease lease = {id, key_of(id), rows[id], false};

			for (const Session &session : sessions)
				if (const Change *last = change_of(session, id))
				{
					for (const Change &change : session.changes)
						lease.until = std::max(lease.until, change.pin.id == id ? change.until : 0);
					lease.until = &session == reader ? last->until : std::max<Micros>(lease.until, 1);
					lease.open = true;
				}
			if (lease.until != 0 && (key == no_key || key == lease.key))
				found.push_back(lease);
		}
		return found;
	}

	template <typename Ask>
	Refusal
	decide(Session &session, Int owner, Ask ask)
	{
		Asker asker = {owner, {}, {}};
		Verdict verdict;

		while ((verdict = ask(asker)).question.kind != Question::none)
		{
			if (verdict.question.kind == Question::overrides)
			{
				answer(asker, verdict.question, 1);
				continue;
			}
			questions++;
			weigh_leases(ledger, scope(), asker, verdict.question, leases(verdict.question.key, &session), now);
		}
		return verdict.why;
	}

	void
	write(Session &session)
	{
		const int id = below(row_count);
		const Change *own = change_of(session, id);
		const Micros was = own != nullptr ? own->until : rows[id];
		Change change = {{&session - sessions + 1, id, key_of(id), 0, false, false, false}, now.wall + 1 + below(300)};
		Pin &pin = change.pin;
		Charge charge = {};
		Int one = 1;

		for (const Session &other : sessions)
			if (&other != &session && change_of(other, id) != nullptr)
				return;
		if (was == 0)
		{
			if (decide(session, pin.owner, [&](Asker &asker) {
					return admit(ledger, scope(), asker, pin, charge, &one, now);
				}) != Refusal::none)
				return;
			delivered++;
		}
		else if (below(3) == 0)
			ASSERT_EQ(decide(session, pin.owner,
							 [&](Asker &asker) { return keep(ledger, scope(), asker, pin, was, own != nullptr, now); }),
					  Refusal::none);
		else
		{
			change.until = 0;
			release(ledger, scope(), pin, now);
		}
		if (spills && change.until != 0 && below(2) == 0)
			spill(ledger, scope(), pin, change.until, now);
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
		if (loading.tick != 0)
			return load_end(ledger, scope(), {std::exchange(loading, {}), limits, 1, read, {}, true}, now);
		loading = load_begin(ledger, scope(), 1, now);
		read = leases(no_key, nullptr);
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
			now.wall += below(20) > 0 ? below(30) : is_quiet() && loading.tick == 0 ? below(600) - 400 : 200;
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
	for (unsigned seed = 1; seed <= 40; seed++)
	{
		PermitModel model;

		model.random.seed(seed);
		model.spills = seed > 10;
		model.set_limits(PermitModel::limits);

		const Int own = seed % 4; /* the limit of key 1 */
		int most = 0;

		model.set_override(1, {own, Override::inherited, Override::inherited});
		for (int step = 0; step < 5000; step++)
		{
			ASSERT_NO_FATAL_FAILURE(model.step()) << seed << " " << step;
			for (int commits = 0; commits < 8; commits++)
				for (Int key = 0; key < 3; key++)
					ASSERT_LE(model.in_flight(key, commits), key == no_key ? 4
															 : key == 1	   ? own
																		   : 2)
						<< seed << " " << step;
			most = std::max(most, model.in_flight(1, 0));
			if (model.is_quiet() && model.loading.tick == 0)
			{
				const Refusal why = model.decide(model.sessions[0], 1, [&](Asker &asker) {
					return check(model.ledger, model.scope(), asker, no_key, model.now);
				});

				ASSERT_EQ(why == Refusal::none, model.in_flight(no_key, 0) < 4) << seed << " " << step;
			}
		}
		EXPECT_EQ(most, own);
		EXPECT_GT(model.delivered, 200);
		EXPECT_TRUE(model.questions > 100 || !model.spills);
		for (PermitModel::Session &session : model.sessions)
			model.undo(session, 0, false);
		model.set_limits({});
		EXPECT_EQ(model.ledger.entries.size(), 0U);
	}
}

Pin
pin_of(Int owner, Int id, Int key = no_key)
{
	return {owner, id, key, 0, false, false, false};
}

TEST(Ledger, ALeaseThatTheClockRevivesNeedsAFreePermit)
{
	Fixture f;
	Pin first = pin_of(1, 1);
	Pin second = pin_of(2, 2);
	const Micros until = f.now.wall + 100;

	f.set_limits({{1, 0, 0}, {}});
	ASSERT_EQ(f.lease(first), Refusal::none);
	(void) unpin(f.ledger, f.scope(), first, true, until, f.now);
	EXPECT_EQ(await_expiry(f.ledger, f.scope(), f.now), 100);
	f.now.wall += 100;
	ASSERT_EQ(f.lease(second), Refusal::none);
	f.now.wall -= 100;
	EXPECT_EQ(keep(f.ledger, f.scope(), {1, {}, {}}, first, until, false, f.now).why, Refusal::in_flight);
}

/* A third of the deliveries roll back. */
void
check_windows(Fixture &f, int keys, bool wall_jumps)
{
	std::map<int, std::multiset<Micros>> times; /* of all keys, and of each */
	const auto within = [&](int key, Micros span) {
		return std::distance(times[key].upper_bound(f.now.steady - span), times[key].end());
	};

	f.set_limits({{0, 3 * keys, 1280}, {0, 6, 2560}});
	for (int step = 0; step < 8000; step++)
	{
		const int key = 1 + f.below(static_cast<std::size_t>(keys));
		const Micros passed = f.below(30) == 0 ? f.below(1000) : f.below(5);

		f.now.steady += passed;
		f.now.wall += wall_jumps ? f.below(100000) - 50000 : passed;
		if (f.deliver(key, 1, f.below(3) > 0) == Refusal::none)
			for (int of : {0, key})
				times[of].insert(f.now.steady);
		else
			ASSERT_TRUE(within(0, 1290) >= 3 * keys || within(key, 2580) >= 6) << step;
		ASSERT_LE(within(0, 1280), 3 * keys) << step;
		ASSERT_LE(within(key, 2560), 6) << step;
	}
}

TEST(Ledger, RatesHoldInEveryWindowWhateverTheWallClockDoes)
{
	Fixture f;

	check_windows(f, 3, true);
	EXPECT_EQ(f.scope().uncached_until[1], 0);
}

TEST(Ledger, RatesHoldExactlyWithoutMemory)
{
	Fixture f;

	f.fill_memory();
	check_windows(f, 20, false);
	EXPECT_GT(f.questions, 2000);
}

TEST(Ledger, SteadyDeliveriesUnderAMonthlyRateFit)
{
	constexpr Micros second = 1'000'000;
	constexpr Micros month = second * 31 * 86400;
	Fixture f(2 << 20);

	f.set_limits({{0, 1'000'000, month}, {}});
	for (; f.now.steady < 2 * month; f.now.steady += 100 * second)
		ASSERT_EQ(f.deliver(no_key), Refusal::none) << f.now.steady;
	EXPECT_EQ(f.questions, 0);
}

TEST(Ledger, OnlyALeaseThatEndsBeforeARefusedConsumerLooksAgainWakesIt)
{
	Fixture f;
	Pin pins[3] = {pin_of(1, 1), pin_of(2, 2), pin_of(3, 3)};
	const auto wakes = [&](int i, Micros in) {
		return unpin(f.ledger, f.scope(), pins[i], true, f.now.wall + in, f.now);
	};

	f.set_limits({{3, 0, 0}, {}});
	for (Pin &pin : pins)
		ASSERT_EQ(f.lease(pin), Refusal::none);
	EXPECT_EQ(await_expiry(f.ledger, f.scope(), f.now), ledger::never);
	EXPECT_FALSE(wakes(0, 100)) << "nobody was refused";
	ASSERT_EQ(check(f.ledger, f.scope(), {4, {}, {}}, no_key, f.now).why, Refusal::in_flight);
	EXPECT_EQ(await_expiry(f.ledger, f.scope(), f.now), 100);
	EXPECT_FALSE(wakes(1, 101));
	EXPECT_TRUE(wakes(2, 99));
}

TEST(Ledger, AKeyThatAnotherHasParkedIsRecalledOnce)
{
	Fixture f;
	Pin taken = pin_of(1, 1, 7);
	Pin released = pin_of(1, 1, 7);
	const auto next = [&] { return next_turn(f.ledger, f.scope(), 0, no_key).key; };

	f.set_limits({{}, {1, 0, 0}});
	tell(f.ledger, f.scope(), 0, 7, 2);
	ASSERT_EQ(f.lease(taken), Refusal::none);
	release(f.ledger, f.scope(), released, f.now);
	park(f.ledger, f.scope(), 0, {2, {}, {}}, 7, f.now);
	EXPECT_EQ(next(), no_key);
	recall(f.ledger, f.scope(), 1);
	EXPECT_EQ(next(), 7);

	const Int entries = f.ledger.entries.size();

	recall(f.ledger, f.scope(), 1);
	EXPECT_EQ(f.ledger.entries.size(), entries);
}

TEST(Ledger, AnIdleScopeIsRemoved)
{
	Fixture f;

	f.set_limits({{}, {0, 1, 1000}});
	for (Int key = 1; key < 2000; key++)
		ASSERT_EQ(f.deliver(key), Refusal::none);
	EXPECT_NE(f.scope().overflowed_at, 0);
	f.now.steady += 100'000'000;
	for (int i = 0; i < 40; i++)
		sweep(f.ledger, f.now);
	EXPECT_EQ(f.ledger.scopes.size(), 0U);
	EXPECT_EQ(f.ledger.entries.size(), 0U);
}

TEST(Ledger, ManyFullScopesLeaveRoomForASmallOne)
{
	Fixture f(4 << 20);

	for (Int id = 1; id <= 20; id++)
		for (Int key = 1; f.scope(id).overflowed_at == 0; key++)
			tell(f.ledger, f.scope(id), 0, key, 1);
	f.set_limits({{}, {0, 1, 1000}}, 21);
	for (Int key = 1; key <= 50; key++)
		ASSERT_EQ(f.deliver(key, 21), Refusal::none);
	EXPECT_EQ(f.scope(21).overflowed_at, 0);
}

TEST(Ledger, LedgersShareTheirEntriesWithoutALock)
{
	Fixture f;
	std::vector<std::thread> threads;

	threads.reserve(4);
	for (int i = 0; i < 4; i++)
		threads.emplace_back([&f, i] {
			Ledger &own = f.pool.ledgers[i];

			for (int round = 0; round < 200; round++)
			{
				Scope &scope = *scope_enter(own, {1, 1, i, 0}, f.now);

				for (Int key = 1; key < 300; key++)
					tell(own, scope, 0, key, 1);
				forget_database(own, 1);
			}
		});
	for (std::thread &thread : threads)
		thread.join();

	Int spares = 0;

	for (const Ledger &ledger : f.pool.ledgers)
		spares += ledger.entries.room();
	EXPECT_EQ(f.pool.available + spares, f.pool.capacity);
}

/* Sessions take turns as key_rotation does, each in two steps, while messages arrive. */
struct TurnModel : Fixture
{
	struct Scan
	{
		Turn turn;
		Int found; /* in a gap: the next key; otherwise the order that is left */
	};

	std::map<Int, std::set<Int>> orders; /* by key */
	std::optional<Scan> scans[3];
	Int cursor = no_key;
	int delivered = 0;

	void
	begin(std::optional<Scan> &scan, const Turn &turn)
	{
		const auto next = orders.lower_bound(turn.gap_first != no_key ? turn.gap_first : turn.key);
		const Int key = next != orders.end() ? next->first : no_key;
		Asker asker = {1, {}, {}};
		Verdict verdict;

		if (turn.gap_first != no_key)
			scan = {turn, key <= turn.gap_last ? key : no_key};
		else if ((cursor = turn.key) != no_key && key != turn.key)
			scan = {turn, mark_nothing};
		else if (turn.key != no_key)
		{
			while ((verdict = check(ledger, scope(), asker, key, now)).question.kind != Question::none)
				answer(asker, verdict.question, 1);
			if (!verdict.allows())
				return park(ledger, scope(), 0, asker, key, now);

			/* a message below the mark is lost, which the end of the test notices */
			auto order = next->second.lower_bound(turn.from);

			if (order != next->second.end() && deliver(key) == Refusal::none)
			{
				order = next->second.erase(order);
				delivered++;
			}
			scan = {turn, order != next->second.end() ? *order : mark_nothing};
			if (next->second.empty())
				orders.erase(next);
		}
	}

	void
	step()
	{
		std::optional<Scan> &scan = scans[below(3)];
		const std::optional<Scan> was = std::exchange(scan, std::nullopt);

		if (!was)
			begin(scan, next_turn(ledger, scope(), 0, cursor));
		else if (was->turn.gap_first == no_key)
			end_turn(ledger, scope(), 0, was->turn, was->found);
		else if (was->found != no_key)
			begin(scan, close_gap(ledger, scope(), 0, was->turn, was->found, was->found));
		else
		{
			(void) close_gap(ledger, scope(), 0, was->turn, was->turn.gap_last, no_key);
			cursor = was->turn.gap_last == was->turn.key ? was->turn.key - 1 : was->turn.gap_last;
		}
		now.steady += 1000;
		now.wall += 1000;
	}
};

TEST(Ledger, ATurnIsStaleOnceAnEarlierMessageOfItsKeyIsReported)
{
	TurnModel model;

	forget_keys(model.ledger, model.scope(), 0);
	tell(model.ledger, model.scope(), 0, 7, 20);

	const Turn turn = next_turn(model.ledger, model.scope(), 0, no_key);

	end_turn(model.ledger, model.scope(), 0, turn, 20);

	const Turn next = next_turn(model.ledger, model.scope(), 0, no_key);

	tell(model.ledger, model.scope(), 0, 7, 30);
	EXPECT_FALSE(is_turn_stale(model.ledger, model.scope(), 0, next, 20));
	tell(model.ledger, model.scope(), 0, 7, 10);
	EXPECT_TRUE(is_turn_stale(model.ledger, model.scope(), 0, next, 20));
}

TEST(Ledger, OverlappingTurnsHideNoMessageWhateverFits)
{
	constexpr Override held = {0, Override::inherited, Override::inherited};

	for (const int keys : {3, 1500, 60})
	{
		TurnModel model;

		if (keys == 60)
			model.fill_memory();
		model.set_limits({{}, {0, keys == 3 ? 1000 : 1, 3'000'000}, {true, false, false, 0}});
		for (int step = 0; step < 6000; step++)
		{
			const Int key = (1 + model.below(static_cast<std::size_t>(keys))) * (last_key / keys);
			const Int order = model.below(keys == 3 ? 100 : 4);

			if (model.below(10) == 0)
				model.set_override(key, model.overrides.contains(key) ? no_override : held);
			model.orders[key].insert(order);
			tell(model.ledger, model.scope(), 0, key, order);
			for (int i = model.below(keys == 3 ? 8 : 3); i > 0; i--)
				model.step();
			sweep(model.ledger, model.now);
		}
		while (!model.overrides.empty())
			model.set_override(model.overrides.begin()->first, no_override);
		for (int step = 0; step < 200000 && !model.orders.empty(); step++)
			model.step();
		EXPECT_EQ(model.orders.size(), 0U) << keys;
		EXPECT_GT(model.delivered, 200) << keys;
		EXPECT_TRUE(model.scope().overflowed_at != 0 || keys == 3) << keys;
	}
}

} // namespace
} // namespace queen::test
