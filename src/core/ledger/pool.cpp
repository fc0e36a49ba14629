/*
 * pool.cpp: the entries that all ledgers draw from, and each scope's share of them. See entries.h.
 */
#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

/* A ledger keeps up to this many spares, so that steady work does not touch the pool. */
constexpr std::uint32_t most_spares = 48;

constexpr std::uint64_t one_change = std::uint64_t{1} << 32;

std::uint64_t
with_number(std::uint64_t top, std::uint32_t number) noexcept
{
	return (top & ~(one_change - 1)) + one_change + number;
}

/* Returns 0 if none is left. */
std::uint32_t
pop(Pool &pool) noexcept
{
	std::uint64_t top = pool.top.load();
	std::uint32_t touched;

	while (const auto number = static_cast<std::uint32_t>(top))
		if (pool.top.compare_exchange_weak(top, with_number(top, pool.below[number - 1].load())))
			return number;
	for (touched = pool.touched.load(); touched < pool.capacity;)
		if (pool.touched.compare_exchange_weak(touched, touched + 1))
			return touched + 1;
	return 0;
}

void
push(Pool &pool, std::uint32_t number) noexcept
{
	std::uint64_t top = pool.top.load();

	do
		pool.below[number - 1].store(static_cast<std::uint32_t>(top));
	while (!pool.top.compare_exchange_weak(top, with_number(top, number)));
}

} // namespace

bool
has_reserve(Ledger &ledger) noexcept
{
	while (ledger.entries.room() < margin)
	{
		const std::uint32_t number = pop(*ledger.pool);

		if (number == 0)
			return false;
		ledger.pool->available--;
		ledger.entries.add_spare(number);
	}
	return true;
}

void
return_spares(Ledger &ledger) noexcept
{
	while (ledger.entries.room() > most_spares)
	{
		push(*ledger.pool, ledger.entries.remove_spare());
		ledger.pool->available++;
	}
}

/* Spares that other ledgers keep are paid from the reserve, or idle ledgers would fill a small pool. */
Int
free_entries(const Ledger &ledger) noexcept
{
	constexpr Int for_spares = Int{ledger_count} * most_spares;
	const Int free = ledger.pool->available.load(std::memory_order_relaxed) + ledger.entries.room();

	return free - (reserve - for_spares);
}

/*
 * A use gets half as many entries as are free: a third of the memory if it is alone. The last eighth is only for small
 * uses, so that a few large ones cannot slow all others.
 */
bool
is_crowded(const Ledger &ledger, const Scope &scope, Use use) noexcept
{
	constexpr Int small = 128;
	const Int entries = scope.entries[use];
	const Int free = free_entries(ledger);

	return 2 * entries >= free || (entries >= small && free < ledger.pool->nominal / 8);
}

} // namespace queen::core::ledger
