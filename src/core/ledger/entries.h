/*
 * entries.h: how a scope's data is laid out in its ledger's ordered map, and what the files of this folder share.
 */
#ifndef QUEEN_CORE_LEDGER_ENTRIES_H
#define QUEEN_CORE_LEDGER_ENTRIES_H

#include "core/assertion.h"
#include "core/ledger/ledger.h"

namespace queen::core::ledger
{

/* The kinds of entries, with their major and minor ids and their values. */
enum Kind : int
{
	kind_permit,		 /* id; permit */
	kind_deadline,		 /* the end of a counted permit's lease (never while it is pinned), id */
	kind_in_flight,		 /* key; count of its permits */
	kind_freed,			 /* owner, id of a permit that it has released */
	kind_credit,		 /* key or no_key for all keys, owner; count of these permits */
	kind_recall,		 /* owner, a key with such a permit that another has parked */
	kind_unstored,		 /* key, serial; unstored */
	kind_rate,			 /* key or no_key, window (see Charge); count of its recent deliveries */
	kind_recent,		 /* key or no_key, time; count */
	kind_ready,			 /* lane, key; mark */
	kind_parked,		 /* the same, while the key is at a limit */
	kind_alarm,			 /* when a parked key is due, key */
	kind_gap,			 /* lane, its last key; gap */
	kind_sleepers,		 /* number; sleepers */
	kind_sleepers_alarm, /* the least of their times, number */
	kind_override,		 /* key; overridden */
	kind_count,
};

inline constexpr Use use_of[kind_count] = {
	use_permits, use_permits, use_permits, use_permits, use_permits, use_permits,  use_unstored, use_rates,
	use_rates,	 use_ready,	  use_parked,  use_parked,	use_gaps,	 use_sleepers, use_sleepers, use_overrides};

using Entry = OrderedMap<EntryId, EntryValue>::Node;

/* ---- pool.cpp ---- */

/* No step adds more entries than this after it has asked for room. */
inline constexpr Int margin = 12;

/* Entries beyond the nominal number, for what a step cannot do without, and for the spares that ledgers keep. */
inline constexpr Int reserve = 4096;

/* Can a step that must add entries do so? It leaves them for a short time only, if they exceed the scope's share. */
bool has_reserve(Ledger &ledger) noexcept;

/* The entries that scopes may still share out. */
Int free_entries(const Ledger &ledger) noexcept;

/* Does the use have more entries than the scope's share? */
bool is_crowded(const Ledger &ledger, const Scope &scope, Use use) noexcept;

/* Return the spares that the ledger will not need soon. */
void return_spares(Ledger &ledger) noexcept;

inline void
note_overflow(Scope &scope) noexcept
{
	scope.overflowed_at = scope.used_at;
}

/* May a step add entries that it could do without? */
inline bool
has_room(Ledger &ledger, Scope &scope, Use use) noexcept
{
	const bool fits = !is_crowded(ledger, scope, use) && has_reserve(ledger);

	if (!fits)
		note_overflow(scope);
	return fits;
}

inline EntryId
entry_id(const Scope &scope, Kind kind, Int major, Int minor = 0) noexcept
{
	return {scope.number * kind_count + kind, major, minor};
}

inline Entry *
entry_find(const Ledger &ledger, const Scope &scope, Kind kind, Int major, Int minor = 0) noexcept
{
	return scope.entries[use_of[kind]] > 0 ? ledger.entries.find(entry_id(scope, kind, major, minor)) : nullptr;
}

/* The first entry of a kind, from these ids on. */
inline Entry *
entry_from(const Ledger &ledger, const Scope &scope, Kind kind, Int major = INT64_MIN, Int minor = 0) noexcept
{
	const EntryId id = entry_id(scope, kind, major, minor);
	Entry *entry = scope.entries[use_of[kind]] > 0 ? ledger.entries.from(id) : nullptr;

	return entry != nullptr && entry->key.prefix == id.prefix ? entry : nullptr;
}

/* The same among those with this major id. */
inline Entry *
entry_within(const Ledger &ledger, const Scope &scope, Kind kind, Int major, Int minor = INT64_MIN) noexcept
{
	Entry *entry = entry_from(ledger, scope, kind, major, minor);

	return entry != nullptr && entry->key.major == major ? entry : nullptr;
}

inline Entry *
entry_add(Ledger &ledger, Scope &scope, const EntryId &id, const EntryValue &value) noexcept
{
	QUEEN_ASSERT(id.prefix / kind_count == scope.number);
	scope.entries[use_of[id.prefix % kind_count]]++;
	return ledger.entries.insert(id, value);
}

/* Leaves at least one spare, so an entry can always be replaced by another. */
inline void
entry_remove(Ledger &ledger, Scope &scope, Entry *entry) noexcept
{
	Int &entries = scope.entries[use_of[entry->key.prefix % kind_count]];

	QUEEN_ASSERT(entries > 0 && entry->key.prefix / kind_count == scope.number);
	entries--;
	ledger.entries.erase(entry);
	return_spares(ledger);
}

inline Entry *
entry_move(Ledger &ledger, Scope &scope, Entry *entry, const EntryId &to) noexcept
{
	const EntryValue value = entry->value;

	entry_remove(ledger, scope, entry);
	return entry_add(ledger, scope, to, value);
}

inline void
entries_clear(Ledger &ledger, Scope &scope, Kind kind) noexcept
{
	while (Entry *entry = entry_from(ledger, scope, kind))
		entry_remove(ledger, scope, entry);
}

inline Int
count_at(const Ledger &ledger, const Scope &scope, Kind kind, Int major, Int minor = 0) noexcept
{
	const Entry *entry = entry_find(ledger, scope, kind, major, minor);

	return entry != nullptr ? entry->value.count : 0;
}

/* An entry exists while it counts anything. */
inline void
count_add(Ledger &ledger, Scope &scope, const EntryId &id, Int change) noexcept
{
	Entry *entry = ledger.entries.find(id);

	if (entry == nullptr)
		entry = entry_add(ledger, scope, id, {.count = 0});
	entry->value.count += change;
	QUEEN_ASSERT(entry->value.count >= 0);
	if (entry->value.count == 0)
		entry_remove(ledger, scope, entry);
}

/* See Ledger::changed. */
inline Int &
changed_at(Ledger &ledger, Scope &scope, Int key) noexcept
{
	const auto mixed = static_cast<std::uint64_t>(key ^ scope.number) * 0x9e3779b97f4a7c15;

	return key == no_key ? scope.changed : ledger.changed[(mixed >> 32) % std::size(ledger.changed)];
}

inline void
note_change(Ledger &ledger, Scope &scope, Int key) noexcept
{
	changed_at(ledger, scope, key) = ++ledger.tick;
}

/* How much of a limit is used, unless there is a question. */
struct Count
{
	Int used;
	Micros due = never;
	Question question = {};
};

/* ---- verdicts.cpp ---- */

/* The part of check that concerns the key. */
Verdict key_verdict(Ledger &ledger, Scope &scope, const Asker &asker, Int key, Now now) noexcept;

/* ---- overrides.cpp ---- */

/* The limit that applies to a key, or with no_key to the scope, unless there is a question. */
Question find_limit(Ledger &ledger, const Scope &scope, const Asker &asker, Int key, Limit *limit) noexcept;

void shed_overrides(Ledger &ledger, Scope &scope, int most) noexcept;

/* ---- permits.cpp ---- */

/* The leases that count against the asker. Asks nothing if that cannot change whether they reach the limit. */
Count count_leases(Ledger &ledger, Scope &scope, const Asker &asker, Int key, Int limit, Now now) noexcept;

/* The permit with this id if it counts; is_held says whether it counts against the owner. */
const Permit *counted_permit(const Ledger &ledger, const Scope &scope, Int id) noexcept;
bool is_held(const Ledger &ledger, const Scope &scope, const Pin &pin) noexcept;

/* Leave a counted permit to the tables. This needs no memory. */
void unlist_permit(Ledger &ledger, Scope &scope, Int id, Now now) noexcept;

void pin_permit(Ledger &ledger, Scope &scope, Pin &pin, bool borrowed) noexcept;

/* Arrange for recall. Returns false if there is no room, and the key must not be parked. */
bool note_parking(Ledger &ledger, Scope &scope, Int owner, Int key) noexcept;

void load_leases(Ledger &ledger, Scope &scope, const Load &load, Now now) noexcept;
void expire_permits(Ledger &ledger, Scope &scope, Now now) noexcept;

/* Leave some leases that no transaction holds to the tables. */
void shed_permits(Ledger &ledger, Scope &scope, int most, Now now) noexcept;

/* ---- rates.cpp ---- */

/* See Charge::window. */
Micros window_of(const Scope &scope, Int key, const Limit &limit) noexcept;

Count count_deliveries(Ledger &ledger, Scope &scope, const Asker &asker, Int key, Micros window, Now now) noexcept;
void charge_deliveries(Ledger &ledger, Scope &scope, Asker &asker, Charge &charge, Int messages) noexcept;
void load_deliveries(Ledger &ledger, Scope &scope, const Load &load, Now now) noexcept;

/* Forget the counts of the rates that the scope's limits do not have. */
void drop_unused_rates(Ledger &ledger, Scope &scope, const Limits &before) noexcept;

/* Leave to the tables the rates whose times were rounded for a longer interval, or that only overrides had. */
void drop_coarse_rates(Ledger &ledger, Scope &scope, const Limits &before, Now now) noexcept;

/* Visit some keys in turn. Remove their expired deliveries, or with evicting all of them. */
void trim_rates(Ledger &ledger, Scope &scope, int keys, bool evicting, Now now) noexcept;

/* ---- turns.cpp ---- */

/* The key may have left its limit. */
void wake_key(Ledger &ledger, Scope &scope, Int key) noexcept;

void wake_due_keys(Ledger &ledger, Scope &scope, Now now) noexcept;

/* Unlist some keys of use_ready or use_parked. */
void shed_keys(Ledger &ledger, Scope &scope, Use use, int most) noexcept;

/* ---- gaps.cpp: keys that are not listed ---- */

/* The first gap that has keys after this one; first is no_key if there is none. */
struct KeyRange
{
	Int first;
	Int last;
};
KeyRange gap_after(const Ledger &ledger, const Scope &scope, int lane, Int after) noexcept;

/* Make these keys part of a gap. Without room, others become part of it, too. */
void gap_add(Ledger &ledger, Scope &scope, int lane, KeyRange keys) noexcept;
void gap_add_all(Ledger &ledger, Scope &scope, int lane) noexcept;

/* Take keys out of their gap, unless keys were added to it after the tick, or there is no room to split it. */
void gap_remove(Ledger &ledger, Scope &scope, int lane, KeyRange keys, Int tick) noexcept;

/* An unlisted key is at its limit until then. */
void sleeper_add(Ledger &ledger, Scope &scope, Int key, Micros due) noexcept;
bool may_be_sleeper(const Ledger &ledger, const Scope &scope, Int key) noexcept;

/* Turn the ranges that are due into gaps. */
void wake_sleepers(Ledger &ledger, Scope &scope, Micros now) noexcept;

} // namespace queen::core::ledger

#endif
