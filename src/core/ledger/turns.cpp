/*
 * turns.cpp: the keys that may have messages, which take turns in the order of their hashes. See ledger.h.
 */
#include <algorithm>

#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

/* A sleeper whose permits will wake it is also looked up after this time, so that its summary does not stay for ever. */
constexpr Micros longest_sleep = 3'600'000'000;

Entry *
key_after(const Ledger &ledger, const Scope &scope, Kind kind, int lane, Int after) noexcept
{
	return entry_within(ledger, scope, kind, lane, after + 1);
}

Entry *
find_key(const Ledger &ledger, const Scope &scope, int lane, Int key) noexcept
{
	Entry *entry = entry_find(ledger, scope, kind_ready, lane, key);

	return entry != nullptr ? entry : entry_find(ledger, scope, kind_parked, lane, key);
}

bool
has_sleepers(const Scope &scope) noexcept
{
	return scope.entries[use_sleepers] > 0 || scope.wake_all_at != never;
}

/* May a key that is not listed have messages? */
bool
is_summarized(const Ledger &ledger, const Scope &scope, int lane, Int key) noexcept
{
	return gap_after(ledger, scope, lane, key - 1).first == key || may_be_sleeper(ledger, scope, key);
}

Entry *
list_key(Ledger &ledger, Scope &scope, int lane, Int key, Int mark) noexcept
{
	const Int tick = ++ledger.tick;

	return entry_add(ledger, scope, entry_id(scope, kind_ready, lane, key), {.mark = {mark, mark, tick, tick}});
}

void
unlist(Ledger &ledger, Scope &scope, Entry *entry) noexcept
{
	const EntryId id = entry->key;

	entry_remove(ledger, scope, entry);
	gap_add(ledger, scope, static_cast<int>(id.major), {id.minor, id.minor});
	note_overflow(scope);
}

void
unpark(Ledger &ledger, Scope &scope, Entry *parked) noexcept
{
	QUEEN_ASSERT(parked->key.prefix % kind_count == kind_parked);
	entry_move(ledger, scope, parked, entry_id(scope, kind_ready, parked->key.major, parked->key.minor));
}

/* Returns false if it is not known what has been reported since the turn began. */
bool
raise(KeyMark &mark, const Turn &turn, Int left) noexcept
{
	if (mark.told_at > turn.tick)
	{
		if (mark.since > turn.tick)
			return false;
		left = std::min(left, mark.told);
	}
	mark.mark = std::max(mark.mark, left);
	return true;
}

} // namespace

void
use_log(Ledger &ledger, Scope &scope, Int log_id) noexcept
{
	if (scope.log_id == log_id)
		return;
	scope.log_id = log_id;
	for (int lane = 0; lane < lane_count; lane++)
		forget_keys(ledger, scope, lane);
	wake_all(ledger, scope);
}

Turn
next_turn(Ledger &ledger, Scope &scope, int lane, Int after) noexcept
{
	const Entry *entry = key_after(ledger, scope, kind_ready, lane, after);
	const KeyRange gap = gap_after(ledger, scope, lane, after);
	Turn turn = {no_key, mark_bottom, ++ledger.tick, false, gap.first, gap.last};

	scope.lanes[lane].used = true;
	if (entry != nullptr)
	{
		turn.key = entry->key.minor;
		turn.from = entry->value.mark.mark;
		turn.gap_first = gap.first <= turn.key ? gap.first : no_key;
		turn.gap_last = std::min(gap.last, turn.key);
	}
	turn.only = gap_after(ledger, scope, lane, no_key).first == no_key &&
				key_after(ledger, scope, kind_ready, lane, no_key) == entry &&
				key_after(ledger, scope, kind_ready, lane, turn.key) == nullptr;
	return turn;
}

Turn
close_gap(Ledger &ledger, Scope &scope, int lane, const Turn &turn, Int last, Int found) noexcept
{
	const Entry *entry = found != no_key ? find_key(ledger, scope, lane, found) : nullptr;

	QUEEN_ASSERT(turn.gap_first != no_key && turn.gap_first <= last && last <= turn.gap_last);
	/* beyond the share, but only for this turn */
	if (found != no_key && entry == nullptr && has_reserve(ledger))
		entry = list_key(ledger, scope, lane, found, mark_bottom);
	if (found == no_key || entry != nullptr)
		gap_remove(ledger, scope, lane, {turn.gap_first, last}, turn.tick);
	return {found, entry != nullptr ? entry->value.mark.mark : mark_bottom, ++ledger.tick, false, no_key, no_key};
}

Int
advance_turn(Ledger &ledger, Scope &scope, int lane, const Turn &turn, Int left) noexcept
{
	Entry *entry = find_key(ledger, scope, lane, turn.key);

	if (entry == nullptr)
		return mark_bottom;
	(void) raise(entry->value.mark, turn, left);
	return entry->value.mark.mark;
}

bool
is_turn_stale(const Ledger &ledger, const Scope &scope, int lane, const Turn &turn, Int order) noexcept
{
	const Entry *entry = find_key(ledger, scope, lane, turn.key);

	if (entry == nullptr)
		return false;

	const KeyMark &mark = entry->value.mark;

	return mark.told_at > turn.tick && (mark.since > turn.tick ? mark.mark : mark.told) < order;
}

void
end_turn(Ledger &ledger, Scope &scope, int lane, const Turn &turn, Int left) noexcept
{
	Entry *entry = find_key(ledger, scope, lane, turn.key);

	QUEEN_ASSERT(turn.tick > 0 && turn.tick <= ledger.tick);
	if (entry == nullptr)
		return;

	KeyMark &mark = entry->value.mark;

	if (!raise(mark, turn, left))
		return;
	mark.told = mark_nothing;
	mark.since = mark.told_at;
	if (mark.mark == mark_nothing)
		entry_remove(ledger, scope, entry);
	/* only a key that close_gap has listed starts at the bottom; the others keep their place */
	else if (turn.from == mark_bottom && entry->key.prefix % kind_count == kind_ready &&
			 is_crowded(ledger, scope, use_ready))
		unlist(ledger, scope, entry);
}

void
park(Ledger &ledger, Scope &scope, int lane, const Asker &asker, Int key, Now now) noexcept
{
	Entry *entry = entry_find(ledger, scope, kind_ready, lane, key);

	if (entry == nullptr || asker.changes_overrides)
		return;

	const Verdict verdict = key_verdict(ledger, scope, asker, key, now);

	if (verdict.why == Refusal::none ||
		(verdict.why == Refusal::key_in_flight && !note_parking(ledger, scope, asker.owner, key)))
		return;
	scope.refused = true;
	if (!has_room(ledger, scope, use_parked))
	{
		entry_remove(ledger, scope, entry);
		sleeper_add(ledger, scope, key, verdict.due != never ? verdict.due : now.steady + longest_sleep);
		return;
	}
	entry_move(ledger, scope, entry, entry_id(scope, kind_parked, lane, key));
	if (verdict.due != never && entry_find(ledger, scope, kind_alarm, verdict.due, key) == nullptr)
		entry_add(ledger, scope, entry_id(scope, kind_alarm, verdict.due, key), {});
}

void
tell(Ledger &ledger, Scope &scope, int lane, Int key, Int order) noexcept
{
	QUEEN_ASSERT(key > no_key && key <= last_key);
	scope.lanes[lane].used = true;
	if (Entry *entry = find_key(ledger, scope, lane, key))
	{
		KeyMark &mark = entry->value.mark;

		mark = {std::min(mark.mark, order), std::min(mark.told, order), mark.since, ++ledger.tick};
	}
	else if (has_room(ledger, scope, use_ready))
		list_key(ledger, scope, lane, key, is_summarized(ledger, scope, lane, key) ? mark_bottom : order);
	else
		gap_add(ledger, scope, lane, {key, key});
}

void
audit(Ledger &ledger, Scope &scope, int lane, Int key, Int order) noexcept
{
	if (find_key(ledger, scope, lane, key) != nullptr || !is_summarized(ledger, scope, lane, key))
		tell(ledger, scope, lane, key, order);
}

bool
has_keys(const Ledger &ledger, const Scope &scope, int lane) noexcept
{
	return key_after(ledger, scope, kind_ready, lane, no_key) != nullptr ||
		   key_after(ledger, scope, kind_parked, lane, no_key) != nullptr ||
		   gap_after(ledger, scope, lane, no_key).first != no_key || has_sleepers(scope);
}

void
forget_keys(Ledger &ledger, Scope &scope, int lane) noexcept
{
	for (Kind kind : {kind_ready, kind_parked})
		while (Entry *entry = key_after(ledger, scope, kind, lane, no_key))
			entry_remove(ledger, scope, entry);
	gap_add_all(ledger, scope, lane);
}

void
wake_key(Ledger &ledger, Scope &scope, Int key) noexcept
{
	const bool sleeper = has_sleepers(scope) && may_be_sleeper(ledger, scope, key);

	for (int lane = 0; lane < lane_count; lane++)
	{
		if (!scope.lanes[lane].used)
			continue;
		if (Entry *parked = entry_find(ledger, scope, kind_parked, lane, key))
			unpark(ledger, scope, parked);
		else if (sleeper && find_key(ledger, scope, lane, key) == nullptr)
			tell(ledger, scope, lane, key, mark_bottom);
	}
}

void
wake_all(Ledger &ledger, Scope &scope) noexcept
{
	while (Entry *parked = entry_from(ledger, scope, kind_parked))
		unpark(ledger, scope, parked);
	entries_clear(ledger, scope, kind_alarm);
	if (has_sleepers(scope))
	{
		scope.wake_all_at = 0;
		wake_sleepers(ledger, scope, 0);
	}
}

Micros
next_due_key(const Ledger &ledger, const Scope &scope) noexcept
{
	Micros next = scope.wake_all_at;

	for (Kind kind : {kind_alarm, kind_sleepers_alarm})
		if (const Entry *first = entry_from(ledger, scope, kind))
			next = std::min(next, first->key.major);
	return next;
}

Int
timed_key_after(const Ledger &ledger, const Scope &scope, Int after) noexcept
{
	constexpr int max_alarms = 100;
	Int least = no_key;
	int seen = 0;

	for (const Entry *alarm = entry_from(ledger, scope, kind_alarm); alarm != nullptr && seen <= max_alarms;
		 alarm = entry_from(ledger, scope, kind_alarm, alarm->key.major, alarm->key.minor + 1), seen++)
		if (alarm->key.minor > after && (least == no_key || alarm->key.minor < least))
			least = alarm->key.minor;
	return seen > max_alarms || has_sleepers(scope) ? after + 1 : least;
}

void
wake_due_keys(Ledger &ledger, Scope &scope, Now now) noexcept
{
	if (next_due_key(ledger, scope) > now.steady)
		return;
	scope.expired = ++ledger.tick;
	for (Entry *alarm; (alarm = entry_from(ledger, scope, kind_alarm)) != nullptr && alarm->key.major <= now.steady;)
	{
		const Int key = alarm->key.minor;

		entry_remove(ledger, scope, alarm);
		wake_key(ledger, scope, key);
	}
	wake_sleepers(ledger, scope, now.steady);
}

void
shed_keys(Ledger &ledger, Scope &scope, Use use, int most) noexcept
{
	const Kind kind = use == use_ready ? kind_ready : kind_alarm;

	for (Entry *entry; most-- > 0 && (entry = entry_from(ledger, scope, kind)) != nullptr;)
	{
		const EntryId id = entry->key;

		if (kind == kind_ready)
		{
			unlist(ledger, scope, entry);
			continue;
		}
		entry_remove(ledger, scope, entry);
		sleeper_add(ledger, scope, id.minor, id.major);
		note_overflow(scope);
		for (int lane = 0; lane < lane_count; lane++)
			if (Entry *parked = entry_find(ledger, scope, kind_parked, lane, id.minor))
				entry_remove(ledger, scope, parked);
	}
}

} // namespace queen::core::ledger
