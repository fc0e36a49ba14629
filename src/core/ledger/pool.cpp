/*
 * pool.cpp: the entries that all ledgers draw from, and each scope's share of them. See entries.h.
 */
#include <algorithm>

#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

/* A ledger keeps up to this many spares, so that steady work does not touch the pool. */
constexpr std::uint32_t max_spares = 48;

/* Entries move this many at a time, because all processes write the pool's cache line. */
constexpr std::uint32_t lot = 24;
static_assert(margin + lot <= max_spares);

/* Spares that other ledgers keep are paid from the reserve, or idle ledgers would fill a small pool. */
constexpr Int for_spares = Int{ledger_count} * max_spares;

constexpr std::uint64_t one_change = std::uint64_t{1} << 32;

std::uint64_t
with_number(std::uint64_t top, std::uint32_t number) noexcept
{
	return (top & ~(one_change - 1)) + one_change + number;
}

/* Give the ledger up to `most` entries that were returned. Returns how many. */
std::uint32_t
draw_returned(Ledger &ledger, std::uint32_t most) noexcept
{
	Pool &pool = *ledger.pool;
	std::uint64_t top = pool.top.load();
	std::uint32_t numbers[lot];
	std::uint32_t count;
	std::uint32_t next;

	/* if the stack changes while it is read, so does its top */
	do
		for (count = 0, next = static_cast<std::uint32_t>(top); next != 0 && count < most;
			 next = pool.below[next - 1].load(std::memory_order_relaxed))
			numbers[count++] = next;
	while (count > 0 && !pool.top.compare_exchange_weak(top, with_number(top, next)));
	for (std::uint32_t i = 0; i < count; i++)
		ledger.entries.add_spare(numbers[i]);
	return count;
}

/* The same for entries that were never used. */
std::uint32_t
draw_untouched(Ledger &ledger, std::uint32_t most) noexcept
{
	Pool &pool = *ledger.pool;
	std::uint32_t touched = pool.touched.load();
	std::uint32_t count;

	do
		count = std::min<std::uint32_t>(most, pool.capacity - touched);
	while (count > 0 && !pool.touched.compare_exchange_weak(touched, touched + count));
	for (std::uint32_t i = 1; i <= count; i++)
		ledger.entries.add_spare(touched + i);
	return count;
}

void
return_lot(Ledger &ledger) noexcept
{
	Pool &pool = *ledger.pool;
	const std::uint32_t last = ledger.entries.remove_spare();
	std::uint32_t first = last;

	for (std::uint32_t i = 1; i < lot; i++)
	{
		const std::uint32_t number = ledger.entries.remove_spare();

		pool.below[number - 1].store(first, std::memory_order_relaxed);
		first = number;
	}

	std::uint64_t top = pool.top.load();

	do
		pool.below[last - 1].store(static_cast<std::uint32_t>(top), std::memory_order_relaxed);
	while (!pool.top.compare_exchange_weak(top, with_number(top, first)));
	pool.available += lot;
}

} // namespace

bool
has_reserve(Ledger &ledger) noexcept
{
	while (ledger.entries.room() < margin)
	{
		/* once memory is short, spares in one ledger are missed in the others */
		const std::uint32_t most = free_entries(ledger) > for_spares ? lot : 1;
		std::uint32_t drawn = draw_returned(ledger, most);

		if (drawn == 0 && (drawn = draw_untouched(ledger, most)) == 0)
			return false;
		ledger.pool->available -= drawn;
	}
	return true;
}

void
return_spares(Ledger &ledger) noexcept
{
	while (ledger.entries.room() > max_spares)
		return_lot(ledger);
}

Int
free_entries(const Ledger &ledger) noexcept
{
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
