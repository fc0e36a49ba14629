/*
 * rates.cpp: counting recent deliveries. See ledger.h.
 *
 * The deliveries of a key are its committed rows and its unstored entries. The counts here only cache that sum, each
 * for a whole key or, with no_key, for the scope. An override may give a key a window of its own. Nothing is assumed
 * about such a key while it has no entry, so its long interval does not make the tables be asked about the others.
 */
#include <algorithm>

#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

/* A key with so many rows is worth the memory of others. */
constexpr std::size_t many_rows = 16;

/* The entries that a scope's own rate may take from the reserve: enough for an interval of up to four minutes. */
constexpr Int least_own_entries = 256;

/* A call that has not settled its charge after this time has failed. */
constexpr Micros longest_delivery = 10'000'000;

/*
 * Deliveries that are close in time share an entry. Rounding up keeps the limit strict. It adds at most a second, unless
 * the interval is so long that steady deliveries would then fill the memory.
 */
Micros
step_of(Micros interval) noexcept
{
	return std::max(std::clamp<Micros>(interval / 128, 1, 1'000'000), interval / 4096);
}

/* Whose deliveries are counted, and for how long. */
struct Rate
{
	Int key;
	Micros window; /* see Charge */
};

Micros
interval_of(const Scope &scope, Rate rate) noexcept
{
	return rate.window != 0 ? rate.window : scope.limits.of(rate.key).interval;
}

/* With the window for which the key is cached, if it is. */
Rate
cached_rate(const Ledger &ledger, const Scope &scope, Int key) noexcept
{
	const Entry *entry = entry_within(ledger, scope, kind_rate, key);

	return {key, entry != nullptr ? entry->key.minor : 0};
}

bool
is_cached(const Ledger &ledger, const Scope &scope, Rate rate) noexcept
{
	return entry_find(ledger, scope, kind_rate, rate.key, rate.window) != nullptr;
}

Micros
rounded_up(const Scope &scope, Rate rate, Micros at) noexcept
{
	const Micros step = step_of(interval_of(scope, rate));

	return at - at % step + step;
}

Micros
steady_time(Micros wall, Now now) noexcept
{
	return now.steady - std::max<Micros>(now.wall - wall, 0);
}

bool
counts_for(Int key, Int serial) noexcept
{
	return key != no_key || (serial & serial_keys_only) == 0;
}

/* Without its entries, the scope's own rate makes each call read all deliveries of the interval. */
bool
may_borrow(Ledger &ledger, const Scope &scope, Int key) noexcept
{
	return key == no_key && scope.entries[use_rates] < least_own_entries && free_entries(ledger) > -reserve / 8 &&
		   has_reserve(ledger);
}

void
count_recent(Ledger &ledger, Scope &scope, Rate rate, Micros time, Int messages) noexcept
{
	count_add(ledger, scope, entry_id(scope, kind_recent, rate.key, time), messages);
	count_add(ledger, scope, entry_id(scope, kind_rate, rate.key, rate.window), messages);
}

/* Remove the key's deliveries up to a time. Returns the oldest that is left. */
const Entry *
remove_recent(Ledger &ledger, Scope &scope, Rate rate, Micros last) noexcept
{
	const Entry *first;

	while ((first = entry_within(ledger, scope, kind_recent, rate.key)) != nullptr && first->key.minor <= last)
		count_recent(ledger, scope, rate, first->key.minor, -first->value.count);
	return first;
}

const Entry *
remove_expired(Ledger &ledger, Scope &scope, Rate rate, Now now) noexcept
{
	return remove_recent(ledger, scope, rate, now.steady - interval_of(scope, rate));
}

void
remove_all_keys(Ledger &ledger, Scope &scope) noexcept
{
	while (const Entry *entry = entry_from(ledger, scope, kind_rate, no_key + 1))
		(void) remove_recent(ledger, scope, {entry->key.major, entry->key.minor}, never);
}

/* From now on the tables must be asked about the key, and so about every key that has no entry. */
void
uncache(Ledger &ledger, Scope &scope, Int key, Now now) noexcept
{
	(void) remove_recent(ledger, scope, cached_rate(ledger, scope, key), never);
	scope.uncached_until[key != no_key] = rounded_up(scope, {key, 0}, now.steady) + scope.limits.of(key).interval;
	note_change(ledger, scope, key);
}

/* The same for want of memory. */
void
evict(Ledger &ledger, Scope &scope, Rate rate, Now now) noexcept
{
	uncache(ledger, scope, rate.key, now);
	scope.own_uncached_until = std::max(scope.own_uncached_until, now.steady + rate.window);
	note_overflow(scope);
}

/* Add to a key whose entries are complete, or evict it. Returns whether it is still cached. */
bool
cache(Ledger &ledger, Scope &scope, Rate rate, Int messages, Micros at, Now now) noexcept
{
	const Int key = rate.key;
	const Micros time = rounded_up(scope, rate, at);
	bool lost = false;

	/* others make way for the scope's own rate, and for a key whose rows would take long to read */
	if (is_crowded(ledger, scope, use_rates) &&
		(key == no_key || count_at(ledger, scope, kind_rate, key, rate.window) >= static_cast<Int>(many_rows)))
	{
		trim_rates(ledger, scope, 2, true, now);
		lost = key != no_key && !is_cached(ledger, scope, rate);
	}
	if (lost || (entry_find(ledger, scope, kind_recent, key, time) == nullptr && !may_borrow(ledger, scope, key) &&
				 !has_room(ledger, scope, use_rates)))
	{
		evict(ledger, scope, rate, now);
		return false;
	}
	count_recent(ledger, scope, rate, time, messages);
	return true;
}

bool
is_valid(Ledger &ledger, Scope &scope, const Question &asked, Rate rate) noexcept
{
	return asked.key == rate.key && asked.window == rate.window && asked.tick > scope.loaded &&
		   asked.tick > changed_at(ledger, scope, rate.key);
}

/* Forget what is cached of the key for another window. */
void
drop_other_window(Ledger &ledger, Scope &scope, Rate rate, Now now) noexcept
{
	const Rate old = cached_rate(ledger, scope, rate.key);

	if (!is_cached(ledger, scope, old))
		return;
	/* the override may be rolled back, and a shorter window would have lost deliveries by then */
	if (rate.window != 0 && rate.window < scope.limits.per_key.interval && old.window == 0)
		uncache(ledger, scope, rate.key, now);
	else
		(void) remove_recent(ledger, scope, old, never);
	note_change(ledger, scope, rate.key);
}

/* Call visit(messages, steady time) for what counts among the rows, and among the unstored deliveries beyond them. */
template <typename Visit>
void
each_delivery(const Ledger &ledger, const Scope &scope, const Question &question, std::span<const StoredDelivery> rows,
			  Now now, Visit visit) noexcept
{
	EntryId from = entry_id(scope, kind_unstored, question.key, INT64_MIN);

	for (const StoredDelivery &row : rows)
		if (counts_for(question.key, row.serial))
			visit(row.messages, steady_time(row.at, now));
	for (; const Entry *entry = entry_from(ledger, scope, kind_unstored, from.major, from.minor); from.minor++)
	{
		from = entry->key;
		if (question.key != no_key && from.major != question.key)
			break;

		const Unstored &unstored = entry->value.unstored;
		const auto row = std::ranges::lower_bound(rows, from.minor, {}, &StoredDelivery::serial);
		const Int more = unstored.messages - (row != rows.end() && row->serial == from.minor ? row->messages : 0);

		if (more > 0 && unstored.at > question.from && counts_for(question.key, from.minor))
			visit(more, steady_time(unstored.at, now));
	}
}

void
remove_unstored(Ledger &ledger, Scope &scope, Entry *entry) noexcept
{
	/* a snapshot that was taken before now may not show the row */
	note_change(ledger, scope, entry->key.major);
	note_change(ledger, scope, no_key);
	scope.stored++;
	entry_remove(ledger, scope, entry);
}

} // namespace

Micros
window_of(const Scope &scope, Int key, const Limit &limit) noexcept
{
	const Limit &usual = scope.limits.per_key;

	return key == no_key || (usual.rate > 0 && limit.interval == usual.interval) ? 0 : limit.interval;
}

Count
count_deliveries(Ledger &ledger, Scope &scope, const Asker &asker, Int key, Micros window, Now now) noexcept
{
	const Rate rate = {key, window};
	const Micros interval = interval_of(scope, rate);
	const Evidence &evidence = asker.deliveries[key != no_key];
	const Entry *entry = entry_within(ledger, scope, kind_rate, key);

	if (entry == nullptr || entry->key.minor == window)
	{
		if (const Entry *oldest = remove_expired(ledger, scope, rate, now))
			return {entry->value.count, oldest->key.minor + interval};
		if (window == 0 && scope.uncached_until[key != no_key] <= now.steady)
			return {0};
		if (is_valid(ledger, scope, evidence.question, rate))
			return {evidence.count, evidence.due};
	}
	return {0, never, {Question::deliveries, key, now.wall - interval, ++ledger.tick, 0, window}};
}

void
weigh_deliveries(Ledger &ledger, Scope &scope, Asker &asker, const Question &question,
				 std::span<const StoredDelivery> rows, Now now) noexcept
{
	const Int key = question.key;
	const Rate rate = {key, question.window};
	Evidence found = {question, 0, never};
	bool caching;

	if (!is_valid(ledger, scope, question, rate) || is_cached(ledger, scope, rate))
		return;
	drop_other_window(ledger, scope, rate, now);
	if (rows.size() >= many_rows && is_crowded(ledger, scope, use_rates))
		trim_rates(ledger, scope, static_cast<int>(many_rows), true, now);
	caching = !is_crowded(ledger, scope, use_rates) || may_borrow(ledger, scope, key);
	each_delivery(ledger, scope, question, rows, now, [&](Int messages, Micros at) {
		found.count += messages;
		found.due = std::min(found.due, at + interval_of(scope, rate));
		caching = caching && cache(ledger, scope, rate, messages, at, now);
	});
	/* our own evictions have changed nothing that was counted */
	found.question.tick = ++ledger.tick;
	asker.deliveries[key != no_key] = found;
}

void
charge_deliveries(Ledger &ledger, Scope &scope, Asker &asker, Charge &charge, Int messages) noexcept
{
	const Now now = charge.at;
	Entry *entry = charge.earlier != 0 ? entry_find(ledger, scope, kind_unstored, charge.key, charge.earlier) : nullptr;
	const bool of_scope = scope.limits.total.rate > 0;
	bool empty[2] = {};

	/* before anything changes, since the verdict has relied on the same evidence */
	for (const Rate rate : {Rate{no_key, 0}, Rate{charge.key, charge.window}})
		if (rate.key != no_key || of_scope)
		{
			const Count before = count_deliveries(ledger, scope, asker, rate.key, rate.window, now);

			empty[rate.key != no_key] = before.used == 0 && before.question.kind == Question::none;
		}
	if (entry != nullptr)
		charge.serial = charge.earlier;
	else if (charge.serial != 0)
		entry = entry_add(ledger, scope, entry_id(scope, kind_unstored, charge.key, charge.serial), {.unstored = {}});
	if (entry != nullptr)
		entry->value.unstored = {entry->value.unstored.messages + messages, now.wall,
								 messages > 1 ? now.steady + longest_delivery : 0};

	const auto count = [&](Rate rate) {
		const Int key = rate.key;
		Evidence &evidence = asker.deliveries[key != no_key];
		const bool cached = is_cached(ledger, scope, rate);
		const bool known = !cached && is_valid(ledger, scope, evidence.question, rate);

		if (cached || empty[key != no_key])
			(void) cache(ledger, scope, rate, messages, now.steady, now);
		else
			evict(ledger, scope, rate, now);
		note_change(ledger, scope, key);
		if (known)
			evidence = {{Question::deliveries, key, 0, ++ledger.tick, 0, rate.window},
						evidence.count + messages,
						std::min(evidence.due, now.steady + interval_of(scope, rate))};
	};

	if (charge.key != no_key)
		count({charge.key, charge.window});
	if (of_scope)
		count({no_key, 0});
	/* faster than keys are added, so that expired ones cannot pile up */
	if (charge.key != no_key && empty[1])
		trim_rates(ledger, scope, 2, false, now);
}

void
settle(Ledger &ledger, Scope &scope, const Charge &charge, Int undelivered) noexcept
{
	const auto refund = [&](Int key) {
		const Rate rate = cached_rate(ledger, scope, key);
		const Micros time = rounded_up(scope, rate, charge.at.steady);

		/* a part may have expired already */
		if (const Int messages = std::min(undelivered, count_at(ledger, scope, kind_recent, key, time)))
			count_recent(ledger, scope, rate, time, -messages);
		note_change(ledger, scope, key);
	};

	if (Entry *entry = entry_find(ledger, scope, kind_unstored, charge.key, charge.serial))
	{
		entry->value.unstored.open_until = 0;
		entry->value.unstored.messages -= undelivered;
		if (entry->value.unstored.messages <= 0)
			entry_remove(ledger, scope, entry);
	}
	if (undelivered == 0)
		return;
	refund(no_key);
	if (charge.key != no_key)
	{
		refund(charge.key);
		wake_key(ledger, scope, charge.key);
	}
}

std::size_t
list_unstored(Ledger &ledger, Scope &scope, std::span<StoredDelivery> into, Micros before, Now now) noexcept
{
	EntryId from = {0, INT64_MIN, 0};
	std::size_t count = 0;

	for (; Entry *entry = entry_from(ledger, scope, kind_unstored, from.major, from.minor); from.minor++)
	{
		const Unstored &unstored = entry->value.unstored;

		from = entry->key;
		if (count == into.size())
			break;
		if (unstored.at < before && unstored.open_until <= now.steady)
			into[count++] = {from.major, from.minor, unstored.messages, unstored.at};
	}
	return count;
}

void
stored(Ledger &ledger, Scope &scope, const StoredDelivery &row) noexcept
{
	Entry *entry = entry_find(ledger, scope, kind_unstored, row.key, row.serial);

	/* its call may have delivered more since the row was copied */
	if (entry != nullptr && entry->value.unstored.messages <= row.messages)
		remove_unstored(ledger, scope, entry);
}

void
load_deliveries(Ledger &ledger, Scope &scope, const Load &load, Now now) noexcept
{
	QUEEN_ASSERT(scope.entries[use_unstored] == 0 && scope.entries[use_rates] == 0);
	for (const bool of_keys : {false, true})
	{
		const Limit &limit = of_keys ? scope.limits.per_key : scope.limits.total;
		bool fits = load.all_deliveries;

		if (limit.rate == 0)
			continue;
		for (const StoredDelivery &row : load.deliveries)
			if (fits && row.at + limit.interval > now.wall &&
				(of_keys ? row.key != no_key : counts_for(no_key, row.serial)))
				fits =
					cache(ledger, scope, {of_keys ? row.key : no_key, 0}, row.messages, steady_time(row.at, now), now);
		if (fits)
			continue;
		/* any key may lack some of its rows */
		if (of_keys)
			remove_all_keys(ledger, scope);
		evict(ledger, scope, {of_keys ? last_key : no_key, 0}, now);
	}
}

void
drop_unused_rates(Ledger &ledger, Scope &scope, const Limits &before) noexcept
{
	if (scope.limits.total.rate == 0)
	{
		(void) remove_recent(ledger, scope, {no_key, 0}, never);
		scope.uncached_until[0] = 0;
	}
	if (scope.limits.per_key.rate == 0 && (before.per_key.rate > 0 || !scope.limits.overrides.rate))
	{
		remove_all_keys(ledger, scope);
		scope.uncached_until[1] = 0;
	}
}

void
drop_coarse_rates(Ledger &ledger, Scope &scope, const Limits &before, Now now) noexcept
{
	for (const Int key : {no_key, last_key})
	{
		const bool was_counted = before.of(key).rate > 0;

		if (was_counted ? step_of(before.of(key).interval) <= step_of(scope.limits.of(key).interval)
						: key == no_key || !before.overrides.rate || scope.limits.per_key.rate == 0)
			continue;
		if (key != no_key)
			remove_all_keys(ledger, scope);
		uncache(ledger, scope, key, now);
	}
}

void
trim_rates(Ledger &ledger, Scope &scope, int keys, bool evicting, Now now) noexcept
{
	while (keys-- > 0)
	{
		const Entry *entry = entry_from(ledger, scope, kind_rate, scope.trimmed + 1);

		if (entry == nullptr)
			entry = entry_from(ledger, scope, kind_rate, no_key + 1);
		if (entry == nullptr)
			break;

		const Rate rate = {entry->key.major, entry->key.minor};

		scope.trimmed = rate.key;
		if (remove_expired(ledger, scope, rate, now) != nullptr && evicting)
			evict(ledger, scope, rate, now);
	}
}

} // namespace queen::core::ledger
