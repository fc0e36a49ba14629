/*
 * gaps.cpp: summaries of the keys that have no entry of their own. See entries.h.
 *
 * A key with messages is listed, lies in a gap, or is a sleeper. Summaries may cover too much, which costs lookups.
 */
#include <algorithm>

#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

/* A scope may have so many gaps whatever its share, so that a search can record its progress. */
constexpr Int min_gaps = 8;

bool
has_room_for_gap(Ledger &ledger, Scope &scope) noexcept
{
	return scope.entries[use_gaps] < min_gaps ? has_reserve(ledger) : has_room(ledger, scope, use_gaps);
}

/* The keys of one range of sleepers. With all ranges in use, they take a sixth of the memory. */
Int
range_width(const Ledger &ledger) noexcept
{
	return last_key / (std::max<Int>(ledger.pool->nominal / 12, 1) * Sleepers::ranges) + 1;
}

std::uint32_t
least_due(const Sleepers &sleepers) noexcept
{
	std::uint32_t least = UINT32_MAX;

	for (const std::uint32_t due : sleepers.due)
		if (due != 0)
			least = std::min(least, due);
	return least;
}

EntryId
alarm_id(const Scope &scope, const Entry *entry) noexcept
{
	return entry_id(scope, kind_sleepers_alarm, least_due(entry->value.sleepers) * Sleepers::unit, entry->key.major);
}

} // namespace

KeyRange
gap_after(const Ledger &ledger, const Scope &scope, int lane, Int after) noexcept
{
	if (!scope.lanes[lane].all_closed)
		return {after < last_key ? after + 1 : no_key, last_key};
	if (const Entry *entry = entry_within(ledger, scope, kind_gap, lane, after + 1))
		return {std::max(entry->value.gap.first, after + 1), entry->key.minor};
	return {};
}

void
gap_add_all(Ledger &ledger, Scope &scope, int lane) noexcept
{
	while (Entry *entry = entry_within(ledger, scope, kind_gap, lane))
		entry_remove(ledger, scope, entry);
	scope.lanes[lane].all_closed = false;
	scope.lanes[lane].opened_at = ++ledger.tick;
}

void
gap_add(Ledger &ledger, Scope &scope, int lane, KeyRange keys) noexcept
{
	Entry *next;

	QUEEN_ASSERT(keys.first > no_key && keys.first <= keys.last && keys.last <= last_key);
	if (!scope.lanes[lane].all_closed)
		return gap_add_all(ledger, scope, lane);
	/* absorb the gaps that end among the keys, or right before them */
	while ((next = entry_within(ledger, scope, kind_gap, lane, keys.first - 1)) != nullptr &&
		   next->key.minor < keys.last)
	{
		keys.first = std::min(keys.first, next->value.gap.first);
		entry_remove(ledger, scope, next);
	}

	const bool touches = next != nullptr && next->value.gap.first <= keys.last + 1;

	if (!touches && has_room_for_gap(ledger, scope))
		entry_add(ledger, scope, entry_id(scope, kind_gap, lane, keys.last), {.gap = {keys.first, ++ledger.tick}});
	else if (next != nullptr)
		next->value.gap = {std::min(keys.first, next->value.gap.first), ++ledger.tick};
	else if (has_reserve(ledger))
		entry_add(ledger, scope, entry_id(scope, kind_gap, lane, last_key), {.gap = {keys.first, ++ledger.tick}});
	else
		gap_add_all(ledger, scope, lane);
}

void
gap_remove(Ledger &ledger, Scope &scope, int lane, KeyRange keys, Int tick) noexcept
{
	Lane &state = scope.lanes[lane];

	if (!state.all_closed)
	{
		if (!has_reserve(ledger))
			return;
		state.all_closed = true;
		entry_add(ledger, scope, entry_id(scope, kind_gap, lane, last_key), {.gap = {no_key + 1, state.opened_at}});
	}

	Entry *entry = entry_within(ledger, scope, kind_gap, lane, keys.first);

	if (entry == nullptr || entry->value.gap.first > keys.last || entry->value.gap.opened_at > tick)
		return;

	const Gap gap = entry->value.gap;
	const bool has_rest = entry->key.minor > keys.last;

	if (gap.first < keys.first && has_rest && !has_room_for_gap(ledger, scope))
		return;
	if (has_rest)
		entry->value.gap.first = keys.last + 1;
	else
		entry_remove(ledger, scope, entry);
	if (gap.first < keys.first)
		entry_add(ledger, scope, entry_id(scope, kind_gap, lane, keys.first - 1), {.gap = gap});
}

void
sleeper_add(Ledger &ledger, Scope &scope, Int key, Micros due) noexcept
{
	const Int range = (key - 1) / range_width(ledger);
	const auto rounded_up = static_cast<std::uint32_t>(std::min<Micros>(due / Sleepers::unit + 1, UINT32_MAX - 1));
	Entry *entry = entry_find(ledger, scope, kind_sleepers, range / Sleepers::ranges);

	/* there are only so many, and they save more time than any other entries */
	if (entry == nullptr && (free_entries(ledger) <= scope.entries[use_sleepers] / 2 || !has_reserve(ledger)))
	{
		scope.wake_all_at = std::min(scope.wake_all_at, rounded_up * Sleepers::unit);
		return;
	}
	if (entry == nullptr)
		entry = entry_add(ledger, scope, entry_id(scope, kind_sleepers, range / Sleepers::ranges), {.sleepers = {}});

	std::uint32_t &of_range = entry->value.sleepers.due[range % Sleepers::ranges];
	const std::uint32_t least = least_due(entry->value.sleepers);

	if (rounded_up < least && least != UINT32_MAX)
		entry_remove(ledger, scope, ledger.entries.find(alarm_id(scope, entry)));
	if (of_range == 0 || rounded_up < of_range)
		of_range = rounded_up;
	if (rounded_up < least)
		entry_add(ledger, scope, alarm_id(scope, entry), {});
}

bool
may_be_sleeper(const Ledger &ledger, const Scope &scope, Int key) noexcept
{
	const Int range = (key - 1) / range_width(ledger);
	const Entry *entry = entry_find(ledger, scope, kind_sleepers, range / Sleepers::ranges);

	return scope.wake_all_at != never || (entry != nullptr && entry->value.sleepers.due[range % Sleepers::ranges] != 0);
}

void
wake_sleepers(Ledger &ledger, Scope &scope, Micros now) noexcept
{
	const Int width = range_width(ledger);

	if (scope.wake_all_at <= now)
	{
		scope.wake_all_at = never;
		entries_clear(ledger, scope, kind_sleepers);
		entries_clear(ledger, scope, kind_sleepers_alarm);
		for (int lane = 0; lane < lane_count; lane++)
			gap_add_all(ledger, scope, lane);
	}
	for (Entry *alarm; (alarm = entry_from(ledger, scope, kind_sleepers_alarm)) != nullptr && alarm->key.major <= now;)
	{
		Entry *entry = entry_find(ledger, scope, kind_sleepers, alarm->key.minor);
		Int range = alarm->key.minor * Sleepers::ranges;

		for (std::uint32_t &due : entry->value.sleepers.due)
		{
			if (due != 0 && due * Sleepers::unit <= now)
			{
				due = 0;
				for (int lane = 0; lane < lane_count; lane++)
					gap_add(ledger, scope, lane, {range * width + 1, std::min((range + 1) * width, last_key)});
			}
			range++;
		}
		entry_remove(ledger, scope, alarm);
		if (least_due(entry->value.sleepers) == UINT32_MAX)
			entry_remove(ledger, scope, entry);
		else
			entry_add(ledger, scope, alarm_id(scope, entry), {});
	}
}

} // namespace queen::core::ledger
