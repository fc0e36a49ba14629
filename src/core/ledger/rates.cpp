/*
 * rates.cpp: counting recent deliveries. See ledger.h.
 *
 * The deliveries of a key are its committed rows and its unstored entries. The counts here only cache that sum, each
 * for a whole key or, with no_key, for the scope.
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
step_of(const Limit &limit) noexcept
{
	return std::max(std::clamp<Micros>(limit.interval / 128, 1, 1'000'000), limit.interval / 4096);
}

Micros
rounded_up(const Scope &scope, Int key, Micros at) noexcept
{
	const Micros step = step_of(scope.limits.of(key));

	return at - at % step + step;
}

Micros
steady_time(Micros wall, Now now) noexcept
{
	return now.steady - std::max<Micros>(now.wall - wall, 0);
}

bool
has_rate(const Scope &scope, Int key) noexcept
{
	return scope.limits.of(key).rate > 0;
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
count_recent(Ledger &ledger, Scope &scope, Int key, Micros time, Int messages) noexcept
{
	count_add(ledger, scope, entry_id(scope, kind_recent, key, time), messages);
	count_add(ledger, scope, entry_id(scope, kind_rate, key), messages);
}

/* Remove the key's deliveries up to a time. Returns the oldest that is left. */
const Entry *
remove_recent(Ledger &ledger, Scope &scope, Int key, Micros last) noexcept
{
	const Entry *first;

	while ((first = entry_within(ledger, scope, kind_recent, key)) != nullptr && first->key.minor <= last)
		count_recent(ledger, scope, key, first->key.minor, -first->value.count);
	return first;
}

const Entry *
remove_expired(Ledger &ledger, Scope &scope, Int key, Now now) noexcept
{
	return remove_recent(ledger, scope, key, now.steady - scope.limits.of(key).interval);
}

void
remove_all_keys(Ledger &ledger, Scope &scope) noexcept
{
	while (const Entry *entry = entry_from(ledger, scope, kind_rate, no_key + 1))
		(void) remove_recent(ledger, scope, entry->key.major, never);
}

/* From now on the tables must be asked about the key, and so about every key that has no entry. */
void
uncache(Ledger &ledger, Scope &scope, Int key, Now now) noexcept
{
	(void) remove_recent(ledger, scope, key, never);
	scope.uncached_until[key != no_key] = rounded_up(scope, key, now.steady) + scope.limits.of(key).interval;
	note_change(ledger, scope, key);
}

/* The same for want of memory. */
void
evict(Ledger &ledger, Scope &scope, Int key, Now now) noexcept
{
	uncache(ledger, scope, key, now);
	note_overflow(scope);
}

/* Add to a key whose entries are complete, or evict it. Returns whether it is still cached. */
bool
cache(Ledger &ledger, Scope &scope, Int key, Int messages, Micros at, Now now) noexcept
{
	const Micros time = rounded_up(scope, key, at);
	bool lost = false;

	/* others make way for the scope's own rate, and for a key whose rows would take long to read */
	if (is_crowded(ledger, scope, use_rates) &&
		(key == no_key || count_at(ledger, scope, kind_rate, key) >= static_cast<Int>(many_rows)))
	{
		trim_rates(ledger, scope, 2, true, now);
		lost = key != no_key && entry_find(ledger, scope, kind_rate, key) == nullptr;
	}
	if (lost || (entry_find(ledger, scope, kind_recent, key, time) == nullptr && !may_borrow(ledger, scope, key) &&
				 !has_room(ledger, scope, use_rates)))
	{
		evict(ledger, scope, key, now);
		return false;
	}
	count_recent(ledger, scope, key, time, messages);
	return true;
}

bool
is_valid(Ledger &ledger, Scope &scope, const Question &asked, Int key) noexcept
{
	return asked.key == key && asked.tick > scope.loaded && asked.tick > changed_at(ledger, scope, key);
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

Count
count_deliveries(Ledger &ledger, Scope &scope, const Asker &asker, Int key, Now now) noexcept
{
	const Micros interval = scope.limits.of(key).interval;
	const Evidence &evidence = asker.deliveries[key != no_key];

	if (const Entry *oldest = remove_expired(ledger, scope, key, now))
		return {count_at(ledger, scope, kind_rate, key), oldest->key.minor + interval};
	if (scope.uncached_until[key != no_key] <= now.steady)
		return {0};
	if (is_valid(ledger, scope, evidence.question, key))
		return {evidence.count, evidence.due};
	return {0, never, {Question::deliveries, key, now.wall - interval, ++ledger.tick, 0}};
}

void
weigh_deliveries(Ledger &ledger, Scope &scope, Asker &asker, const Question &question,
				 std::span<const StoredDelivery> rows, Now now) noexcept
{
	const Int key = question.key;
	Evidence found = {question, 0, never};
	bool caching;

	if (!is_valid(ledger, scope, question, key) || entry_find(ledger, scope, kind_rate, key) != nullptr)
		return;
	if (rows.size() >= many_rows && is_crowded(ledger, scope, use_rates))
		trim_rates(ledger, scope, static_cast<int>(many_rows), true, now);
	caching = !is_crowded(ledger, scope, use_rates) || may_borrow(ledger, scope, key);
	each_delivery(ledger, scope, question, rows, now, [&](Int messages, Micros at) {
		found.count += messages;
		found.due = std::min(found.due, at + scope.limits.of(key).interval);
		caching = caching && cache(ledger, scope, key, messages, at, now);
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
	bool empty[2] = {};

	/* before anything changes, since the verdict has relied on the same evidence */
	for (Int key : {no_key, charge.key})
		if (has_rate(scope, key))
		{
			const Count before = count_deliveries(ledger, scope, asker, key, now);

			empty[key != no_key] = before.used == 0 && before.question.kind == Question::none;
		}
	if (entry != nullptr)
		charge.serial = charge.earlier;
	else if (charge.serial != 0)
		entry = entry_add(ledger, scope, entry_id(scope, kind_unstored, charge.key, charge.serial), {.unstored = {}});
	if (entry != nullptr)
		entry->value.unstored = {entry->value.unstored.messages + messages, now.wall,
								 messages > 1 ? now.steady + longest_delivery : 0};

	const auto count = [&](Int key) {
		Evidence &evidence = asker.deliveries[key != no_key];
		const bool cached = entry_find(ledger, scope, kind_rate, key) != nullptr;
		const bool known = !cached && is_valid(ledger, scope, evidence.question, key);

		if (cached || empty[key != no_key])
			(void) cache(ledger, scope, key, messages, now.steady, now);
		else
			evict(ledger, scope, key, now);
		note_change(ledger, scope, key);
		if (known)
			evidence = {{Question::deliveries, key, 0, ++ledger.tick, 0},
						evidence.count + messages,
						std::min(evidence.due, now.steady + scope.limits.of(key).interval)};
	};

	if (charge.key != no_key)
		count(charge.key);
	if (has_rate(scope, no_key))
		count(no_key);
	/* faster than keys are added, so that expired ones cannot pile up */
	if (charge.key != no_key && empty[1])
		trim_rates(ledger, scope, 2, false, now);
}

void
settle(Ledger &ledger, Scope &scope, const Charge &charge, Int undelivered) noexcept
{
	const auto refund = [&](Int key) {
		const Micros time = rounded_up(scope, key, charge.at.steady);

		/* a part may have expired already */
		if (const Int messages = std::min(undelivered, count_at(ledger, scope, kind_recent, key, time)))
			count_recent(ledger, scope, key, time, -messages);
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
				fits = cache(ledger, scope, of_keys ? row.key : no_key, row.messages, steady_time(row.at, now), now);
		if (fits)
			continue;
		/* any key may lack some of its rows */
		if (of_keys)
			remove_all_keys(ledger, scope);
		evict(ledger, scope, of_keys ? last_key : no_key, now);
	}
}

void
drop_unused_rates(Ledger &ledger, Scope &scope) noexcept
{
	if (scope.limits.total.rate == 0)
	{
		(void) remove_recent(ledger, scope, no_key, never);
		scope.uncached_until[0] = 0;
	}
	if (scope.limits.per_key.rate == 0)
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
		if (before.of(key).rate == 0 || step_of(before.of(key)) <= step_of(scope.limits.of(key)))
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
		scope.trimmed = entry->key.major;
		if (remove_expired(ledger, scope, scope.trimmed, now) != nullptr && evicting)
			evict(ledger, scope, scope.trimmed, now);
	}
}

} // namespace queen::core::ledger
