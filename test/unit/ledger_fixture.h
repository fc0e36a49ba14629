/*
 * ledger_fixture.h: what the tests of the ledger share.
 */
#ifndef QUEEN_TEST_LEDGER_FIXTURE_H
#define QUEEN_TEST_LEDGER_FIXTURE_H

#include <map>
#include <random>
#include <vector>

#include "core/ledger/ledger.h"

namespace queen::test
{

using namespace core;
using namespace core::ledger;

inline constexpr std::size_t small = 65536;

/* One ledger, and the tables that it asks about. */
struct LedgerFixture
{
	explicit LedgerFixture(std::size_t size = small)
		: memory(measure(size) / sizeof(Int) + 1), pool(*create(memory.data(), size))
	{
	}

	std::vector<Int> memory;
	Pool &pool;
	Ledger &ledger = pool.ledgers[0];
	Now now = {1'000'000'000, 1'000'000};
	std::mt19937 random;
	std::map<Int, std::map<Int, StoredDelivery>> table; /* by scope and serial */
	std::map<Int, Override> overrides;
	Int serial = 0;
	int questions = 0;

	Scope &
	scope(Int id = 1)
	{
		return *scope_enter(ledger, {1, 1, id, 0}, now);
	}

	void
	set_limits(const Limits &limits, Int id = 1)
	{
		load_end(ledger, scope(id), {load_begin(ledger, scope(id), 1, now), limits, 1, {}, {}, true}, now);
	}

	/* Other scopes take the memory, so that this one has none to share out. */
	void
	fill_memory()
	{
		for (Int id = 100; id < 130; id++)
		{
			Scope &other = *scope_enter(pool.ledgers[1], {1, 1, id, 0}, now);

			for (Int key = 1; key < 500; key++)
				tell(pool.ledgers[1], other, 0, key, 1);
		}
	}

	void
	store(const StoredDelivery &row, Int id)
	{
		table[id][row.serial] = row;
		stored(ledger, scope(id), row);
	}

	NextOverride
	override_from(Int key) const
	{
		const auto next = overrides.lower_bound(key);

		return next != overrides.end() ? NextOverride{next->first, next->second}
									   : NextOverride{last_key + 1, no_override};
	}

	void
	set_override(Int key, const Override &own)
	{
		overrides.erase(key);
		if (own != no_override)
			overrides[key] = own;
		override_changed(ledger, scope(), key);
	}

	void
	answer(Asker &asker, const Question &question, Int id)
	{
		std::vector<StoredDelivery> rows;

		questions++;
		if (question.kind == Question::overrides)
			return weigh_override(ledger, scope(id), asker, question, override_from(question.key));
		if (question.kind == Question::store)
		{
			rows.resize(static_cast<std::size_t>(scope(id).entries[use_unstored]));
			rows.resize(list_unstored(ledger, scope(id), rows, ledger::never, now));
			for (const StoredDelivery &row : rows)
				store(row, id);
			return;
		}
		std::erase_if(table[id], [&](const auto &row) { return row.second.at < question.from - 5000; });
		for (const auto &[number, row] : table[id])
			if (row.at > question.from && (question.key == no_key || row.key == question.key))
				rows.push_back(row);
		weigh_deliveries(ledger, scope(id), asker, question, rows, now);
	}

	Refusal
	deliver(Int key, Int id = 1, bool commit = true)
	{
		Asker asker = {1, {}, {}};
		Pin pin = {1, 0, key, 0, false, false, false};
		Charge charge = {no_key, ++serial, 0, {}};
		Int one = 1;
		Verdict verdict;

		while ((verdict = admit(ledger, scope(id), asker, pin, charge, &one, now)).question.kind != Question::none)
			answer(asker, verdict.question, id);
		if (verdict.allows() && commit && charge.serial != 0)
			store({charge.key, charge.serial, 1, now.wall}, id);
		return verdict.why;
	}

	Refusal
	lease(Pin &pin)
	{
		Asker asker = {pin.owner, {}, {}};
		Charge charge = {};
		Int one = 1;

		return admit(ledger, scope(), asker, pin, charge, &one, now).why;
	}

	int
	below(std::size_t end)
	{
		return static_cast<int>(random() % end);
	}
};

} // namespace queen::test

#endif
