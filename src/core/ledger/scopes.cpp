/*
 * scopes.cpp: the ledger's memory, and the life of scopes. See ledger.h.
 */
#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

using ScopeNode = OrderedMap<ScopeId, Scope>::Node;

constexpr std::size_t entries_per_scope = 16;
constexpr Micros idle_after = 60'000'000;

void
drop_keys(Ledger &ledger, Scope &scope, Lane::State state) noexcept
{
	entries_clear(ledger, scope, kind_ready);
	entries_clear(ledger, scope, kind_parked);
	for (Lane &lane : scope.lanes)
		lane.state = state;
}

/* Visit one scope. If it is idle, drop what can be read from the tables again, and then the scope if it is empty. */
void
sweep(Ledger &ledger, Now now) noexcept
{
	ScopeNode *node = ledger.scopes.from(ledger.swept);

	ledger.swept = {};
	if (node == nullptr)
		return;

	Scope &scope = node->value;

	ledger.swept = node->key;
	ledger.swept.group_id++;
	if (now.steady - scope.used_at < idle_after)
		return;
	expire(ledger, scope, now);
	drop_keys(ledger, scope, Lane::unknown);
	/* an abandoned load may have left permits that do not count */
	if (scope.loading != 0 && scope.usage.in_flight == 0)
	{
		entries_clear(ledger, scope, kind_permit);
		scope.loading = 0;
	}
	if (scope.entries == 0)
		ledger.scopes.erase(node);
}

} // namespace

Ledger *
create(void *memory, std::size_t size) noexcept
{
	const std::size_t scopes = (size - sizeof(Ledger)) / (sizeof(ScopeNode) + entries_per_scope * sizeof(Entry));
	auto *ledger = static_cast<Ledger *>(memory);
	auto *first_scope = reinterpret_cast<ScopeNode *>(ledger + 1);

	QUEEN_ASSERT(size >= sizeof(Ledger));
	*ledger = {};
	ledger->scopes.init(first_scope, static_cast<std::uint32_t>(scopes));
	ledger->entries.init(reinterpret_cast<Entry *>(first_scope + scopes),
						 static_cast<std::uint32_t>(scopes * entries_per_scope));
	return ledger;
}

Scope *
scope_find(Ledger &ledger, const ScopeId &id) noexcept
{
	ScopeNode *node = ledger.scopes.find(id);

	return node != nullptr ? &node->value : nullptr;
}

Scope *
scope_enter(Ledger &ledger, const ScopeId &id, Now now) noexcept
{
	Scope *scope = scope_find(ledger, id);

	if (scope == nullptr && ledger.scopes.room() > 0)
	{
		scope = &ledger.scopes.insert(id, {})->value;
		scope->number = ++ledger.tick;
	}
	if (scope != nullptr)
	{
		scope->used_at = now.steady;
		expire(ledger, *scope, now);
		if (!has_room(ledger, *scope))
			drop_keys(ledger, *scope, Lane::overflowed);
	}
	sweep(ledger, now);
	return scope;
}

void
forget_database(Ledger &ledger, std::uint32_t database) noexcept
{
	for (ScopeNode *node;
		 (node = ledger.scopes.from({database, 0, 0, 0})) != nullptr && node->key.database == database;)
	{
		for (int kind = 0; kind < kind_count; kind++)
			entries_clear(ledger, node->value, static_cast<Kind>(kind));
		ledger.scopes.erase(node);
	}
}

} // namespace queen::core::ledger
