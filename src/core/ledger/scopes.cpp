/*
 * scopes.cpp: the memory of the ledgers, and the life of scopes. See ledger.h.
 */
#include <algorithm>
#include <memory>

#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

using ScopeNode = OrderedMap<ScopeId, Scope>::Node;

constexpr std::size_t bytes_per_scope = 4096;
constexpr std::size_t min_scopes = 32; /* of each ledger */
constexpr std::size_t entry_size = sizeof(Entry) + sizeof(std::uint32_t);

constexpr Micros idle_after = 60'000'000;
constexpr Micros abandoned_after = idle_after * 60 * 24;

/* A sweep frees about this many entries of each use. */
constexpr int sweep_step = 64;

std::size_t
scopes_of_ledger(std::size_t size) noexcept
{
	return min_scopes + size / bytes_per_scope / ledger_count;
}

std::size_t
nominal_entries(std::size_t size) noexcept
{
	return (size - size / bytes_per_scope * sizeof(ScopeNode)) / entry_size;
}

void
remove_scope(Ledger &ledger, const ScopeId &id) noexcept
{
	ScopeNode *node = ledger.scopes.find(id);

	for (int kind = 0; kind < kind_count; kind++)
		entries_clear(ledger, node->value, static_cast<Kind>(kind));
	ledger.scopes.erase(node);
}

/* Do the tables say all that the scope knows? */
bool
can_evict(const Scope &scope) noexcept
{
	return scope.pins == 0 && scope.entries[use_unstored] == 0;
}

bool
evict_least_used(Ledger &ledger) noexcept
{
	const ScopeNode *least = nullptr;

	for (ScopeId id = {}; const ScopeNode *node = ledger.scopes.from(id); id.group_id++)
	{
		id = node->key;
		if (can_evict(node->value) && (least == nullptr || node->value.used_at < least->value.used_at))
			least = node;
	}
	if (least != nullptr)
		remove_scope(ledger, least->key);
	return least != nullptr;
}

} // namespace

std::size_t
measure(std::size_t size) noexcept
{
	return sizeof(Pool) + ledger_count * scopes_of_ledger(size) * sizeof(ScopeNode) +
		   (nominal_entries(size) + reserve) * entry_size;
}

Pool *
create(void *memory, std::size_t size) noexcept
{
	const std::size_t scopes = scopes_of_ledger(size);
	auto *pool = std::construct_at(static_cast<Pool *>(memory));
	auto *first_scope = reinterpret_cast<ScopeNode *>(pool + 1);
	auto *first_entry = reinterpret_cast<Entry *>(first_scope + ledger_count * scopes);

	pool->nominal = static_cast<Int>(nominal_entries(size));
	pool->capacity = static_cast<std::uint32_t>(pool->nominal + reserve);
	pool->below = reinterpret_cast<std::atomic<std::uint32_t> *>(first_entry + pool->capacity);
	pool->available = pool->capacity;
	for (Ledger &ledger : pool->ledgers)
	{
		ledger.pool = pool;
		ledger.scopes.init(first_scope, static_cast<std::uint32_t>(scopes));
		ledger.entries.init(first_entry, 0);
		first_scope += scopes;
	}
	return pool;
}

Scope *
scope_find(Ledger &ledger, const ScopeId &id) noexcept
{
	ScopeNode *node = ledger.scopes.find(id);

	return node != nullptr ? &node->value : nullptr;
}

Scope *
scope_add(Ledger &ledger, const ScopeId &id, Now now) noexcept
{
	Scope *scope = scope_find(ledger, id);

	if (scope == nullptr && ledger.scopes.room() > 0)
	{
		scope = &ledger.scopes.insert(id, {})->value;
		scope->number = ++ledger.tick;
		scope->wake_all_at = never;
		scope->overrides_changed = scope->number;
		for (Lane &lane : scope->lanes)
			lane.opened_at = scope->number;
	}
	if (scope != nullptr)
		scope->used_at = now.steady;
	return scope;
}

Scope *
scope_enter(Ledger &ledger, const ScopeId &id, Now now) noexcept
{
	Scope *scope = scope_add(ledger, id, now);

	if (scope == nullptr && evict_least_used(ledger))
	{
		scope = scope_add(ledger, id, now);
		note_overflow(*scope);
	}
	if (scope != nullptr)
		expire(ledger, *scope, now);
	return scope;
}

void
expire(Ledger &ledger, Scope &scope, Now now) noexcept
{
	expire_permits(ledger, scope, now);
	wake_due_keys(ledger, scope, now);
}

Micros
await_expiry(const Ledger &ledger, Scope &scope, Now now) noexcept
{
	const Entry *lease = entry_from(ledger, scope, kind_deadline);
	const Micros key_due = next_due_key(ledger, scope);
	Micros delay = key_due != never ? key_due - now.steady : never;

	if (lease != nullptr && lease->key.major != never)
		delay = std::min(delay, lease->key.major - now.wall);
	/* a lease that is committed meanwhile may end sooner */
	if (scope.refused)
		scope.awaited = std::max(scope.awaited, delay == never ? never : now.wall + delay);
	return delay;
}

void
sweep(Ledger &ledger, Now now) noexcept
{
	ScopeNode *node = ledger.scopes.from(ledger.swept);

	ledger.swept = {};
	if (node == nullptr)
		return;

	Scope &scope = node->value;
	const Micros idle = now.steady - scope.used_at;
	/* twice the share: a use that has merely filled its own stays as it is */
	const auto must_shrink = [&](Use use) {
		const Int free = free_entries(ledger);

		return scope.entries[use] > std::max<Int>(free, sweep_step) ||
			   (idle >= idle_after && free < ledger.pool->nominal / 2);
	};

	ledger.swept = node->key;
	ledger.swept.group_id++;
	trim_rates(ledger, scope, idle >= idle_after || must_shrink(use_rates) ? sweep_step : 1, must_shrink(use_rates),
			   now);
	for (Use use : {use_ready, use_parked})
		if (must_shrink(use))
			shed_keys(ledger, scope, use, sweep_step);
	if (must_shrink(use_permits))
		shed_permits(ledger, scope, sweep_step, now);
	if (must_shrink(use_overrides) || idle >= idle_after)
		shed_overrides(ledger, scope, sweep_step);
	if (idle < idle_after)
		return;
	expire(ledger, scope, now);
	if (scope.pins == 0 && (idle >= std::max(abandoned_after, scope.limits.longest_interval_of_all()) ||
							std::ranges::all_of(scope.entries, [](Int entries) { return entries == 0; })))
		remove_scope(ledger, node->key);
}

void
forget_database(Ledger &ledger, std::uint32_t database) noexcept
{
	each_scope(ledger, database, [&](const ScopeId &id, Scope &) { remove_scope(ledger, id); });
}

} // namespace queen::core::ledger
