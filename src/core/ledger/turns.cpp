/*
 * turns.cpp: the keys that may have messages, which take turns in the order of their hashes. See ledger.h.
 */
#include <algorithm>

#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

Entry *
key_after(const Ledger &ledger, const Scope &scope, Kind kind, int lane, Int after) noexcept
{
	Entry *entry = entry_from(ledger, scope, kind, lane, after + 1);

	return entry != nullptr && entry->key.major == lane ? entry : nullptr;
}

Entry *
find_key(const Ledger &ledger, const Scope &scope, int lane, Int key) noexcept
{
	Entry *entry = entry_find(ledger, scope, kind_ready, lane, key);

	return entry != nullptr ? entry : entry_find(ledger, scope, kind_parked, lane, key);
}

void
clear_lane(Ledger &ledger, Scope &scope, int lane) noexcept
{
	for (Kind kind : {kind_ready, kind_parked})
		while (Entry *entry = key_after(ledger, scope, kind, lane, no_key))
			entry_remove(ledger, scope, entry);
}

} // namespace

Turn
next_turn(Ledger &ledger, Scope &scope, int lane, Int after, Int owner) noexcept
{
	Turn turn = {no_key, mark_bottom, ++ledger.tick, false};
	Entry *entry;

	QUEEN_ASSERT(scope.lanes[lane].state == Lane::complete);
	while ((entry = key_after(ledger, scope, kind_ready, lane, after)) != nullptr && !scope.lifted &&
		   key_refusal(ledger, scope, owner, entry->key.minor) != Refusal::none)
	{
		entry_move(ledger, entry, entry_id(scope, kind_parked, lane, entry->key.minor));
		scope.refused = true;
	}
	if (entry != nullptr)
	{
		turn.key = entry->key.minor;
		turn.from = entry->value.mark.mark;
	}
	turn.only = key_after(ledger, scope, kind_ready, lane, no_key) == entry &&
				key_after(ledger, scope, kind_ready, lane, turn.key) == nullptr;
	return turn;
}

void
end_turn(Ledger &ledger, Scope &scope, int lane, const Turn &turn, Int left) noexcept
{
	Entry *entry = find_key(ledger, scope, lane, turn.key);

	QUEEN_ASSERT(turn.tick > 0 && turn.tick <= ledger.tick);
	if (entry == nullptr)
		return;

	KeyMark &mark = entry->value.mark;

	if (mark.told_at > turn.tick)
	{
		if (mark.since > turn.tick)
			return;
		left = std::min(left, mark.told);
	}
	mark.mark = std::max(mark.mark, left);
	mark.told = mark_nothing;
	mark.since = mark.told_at;
	if (mark.mark == mark_nothing)
		entry_remove(ledger, scope, entry);
}

bool
tell(Ledger &ledger, Scope &scope, int lane, Int key, Int order) noexcept
{
	Lane::State &state = scope.lanes[lane].state;

	if (state != Lane::walking && state != Lane::complete)
		return false;

	const Int tick = ++ledger.tick;

	if (Entry *entry = find_key(ledger, scope, lane, key))
	{
		KeyMark &mark = entry->value.mark;

		mark = {std::min(mark.mark, order), std::min(mark.told, order), mark.since, tick};
	}
	/* keys can be found without the ledger, so they leave room for the limits */
	else if (ledger.entries.size() + 2 * scope.entries < 3 * static_cast<Int>(ledger.entries.room()) / 2)
		entry_add(ledger, scope, entry_id(scope, kind_ready, lane, key), {.mark = {order, order, tick, tick}});
	else
	{
		state = Lane::overflowed;
		clear_lane(ledger, scope, lane);
	}
	return state != Lane::overflowed;
}

bool
has_keys(const Ledger &ledger, const Scope &scope, int lane) noexcept
{
	return key_after(ledger, scope, kind_ready, lane, no_key) != nullptr ||
		   key_after(ledger, scope, kind_parked, lane, no_key) != nullptr;
}

Int
walk_begin(Ledger &ledger, Scope &scope, int lane) noexcept
{
	Lane &keys = scope.lanes[lane];

	if (keys.state != Lane::complete && keys.state != Lane::walking)
	{
		clear_lane(ledger, scope, lane);
		keys.state = Lane::walking;
		keys.walk = ++ledger.tick;
	}
	return keys.walk;
}

void
walk_end(Scope &scope, int lane, Int walk) noexcept
{
	Lane &keys = scope.lanes[lane];

	if (keys.state == Lane::walking && keys.walk == walk)
		keys.state = Lane::complete;
}

void
forget_keys(Ledger &ledger, std::uint32_t database) noexcept
{
	for (ScopeId id = {database, 0, 0, 0}; auto *node = ledger.scopes.from(id); id.group_id++)
	{
		id = node->key;
		if (id.database != database)
			break;
		for (Lane &lane : node->value.lanes)
			lane.state = Lane::unknown;
	}
}

} // namespace queen::core::ledger
