/*
 * entries.h: how a scope's data is laid out in the ledger's one ordered map. Private to this folder.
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
	kind_permit,	 /* id; permit */
	kind_deadline,	 /* the end of a counted permit's lease (never while it is pinned), id */
	kind_key_usage,	 /* key; usage */
	kind_freed,		 /* owner, id of a permit that it has released */
	kind_credit,	 /* owner, key or no_key for all keys; usage.in_flight counts these permits */
	kind_recent,	 /* time; usage.delivered */
	kind_key_recent, /* time, key; usage.delivered */
	kind_ready,		 /* lane, key; mark */
	kind_parked,	 /* the same, while the key is at a limit */
	kind_count,
};

using Entry = OrderedMap<EntryId, EntryValue>::Node;

inline EntryId
entry_id(const Scope &scope, Kind kind, Int major, Int minor = 0) noexcept
{
	return {scope.number * kind_count + kind, major, minor};
}

inline Entry *
entry_find(const Ledger &ledger, const Scope &scope, Kind kind, Int major, Int minor = 0) noexcept
{
	return ledger.entries.find(entry_id(scope, kind, major, minor));
}

/* The first entry of a kind, from these ids on. */
inline Entry *
entry_from(const Ledger &ledger, const Scope &scope, Kind kind, Int major = INT64_MIN, Int minor = 0) noexcept
{
	const EntryId id = entry_id(scope, kind, major, minor);
	Entry *entry = ledger.entries.from(id);

	return entry != nullptr && entry->key.prefix == id.prefix ? entry : nullptr;
}

/*
 * May a call add entries? A scope gets at most half of what the others leave, and the last eighth is only for small
 * scopes, so that a few large ones cannot stop all others. No call adds more than the margin.
 */
inline bool
has_room(const Ledger &ledger, const Scope &scope) noexcept
{
	constexpr Int margin = 8;
	constexpr Int small = 128;
	const Int room = ledger.entries.room();
	const Int reserved = scope.entries < small ? 0 : (room + ledger.entries.size()) / 8;

	return scope.entries + margin <= room && reserved < room;
}

inline Entry *
entry_add(Ledger &ledger, Scope &scope, const EntryId &id, const EntryValue &value) noexcept
{
	QUEEN_ASSERT(id.prefix / kind_count == scope.number);
	scope.entries++;
	return ledger.entries.insert(id, value);
}

inline void
entry_remove(Ledger &ledger, Scope &scope, Entry *entry) noexcept
{
	QUEEN_ASSERT(scope.entries > 0 && entry->key.prefix / kind_count == scope.number);
	scope.entries--;
	ledger.entries.erase(entry);
}

inline void
entry_move(Ledger &ledger, Entry *entry, const EntryId &to) noexcept
{
	const EntryValue value = entry->value;

	ledger.entries.erase(entry);
	ledger.entries.insert(to, value);
}

inline void
entries_clear(Ledger &ledger, Scope &scope, Kind kind) noexcept
{
	while (Entry *entry = entry_from(ledger, scope, kind))
		entry_remove(ledger, scope, entry);
}

inline void
unpark(Ledger &ledger, const Scope &scope, Entry *parked) noexcept
{
	QUEEN_ASSERT(parked->key.prefix % kind_count == kind_parked);
	entry_move(ledger, parked, entry_id(scope, kind_ready, parked->key.major, parked->key.minor));
}

/* The part of refusal that concerns the key. */
Refusal key_refusal(const Ledger &ledger, const Scope &scope, Int owner, Int key) noexcept;

} // namespace queen::core::ledger

#endif
