/*
 * permits.cpp: counting leases and recent deliveries against limits. See ledger.h.
 */
#include <algorithm>

#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

Usage
usage_at(const Ledger &ledger, const EntryId &id) noexcept
{
	const Entry *entry = ledger.entries.find(id);

	return entry != nullptr ? entry->value.usage : Usage{};
}

/* An entry exists while it counts anything. */
void
add_usage(Ledger &ledger, Scope &scope, const EntryId &id, Usage change) noexcept
{
	Entry *entry = ledger.entries.find(id);

	if (entry == nullptr)
		entry = entry_add(ledger, scope, id, {.usage = {}});
	entry->value.usage.in_flight += change.in_flight;
	entry->value.usage.delivered += change.delivered;
	QUEEN_ASSERT(entry->value.usage.in_flight >= 0);
	if (entry->value.usage.in_flight == 0 && entry->value.usage.delivered == 0)
		entry_remove(ledger, scope, entry);
}

void
unpark_key(Ledger &ledger, const Scope &scope, Int key) noexcept
{
	for (int lane = 0; lane < lane_count; lane++)
		if (Entry *parked = entry_find(ledger, scope, kind_parked, lane, key))
			unpark(ledger, scope, parked);
}

void
count_key(Ledger &ledger, Scope &scope, Int key, Usage change) noexcept
{
	if (key == no_key)
		return;
	add_usage(ledger, scope, entry_id(scope, kind_key_usage, key), change);
	if (change.in_flight < 0 || change.delivered < 0)
		unpark_key(ledger, scope, key);
}

/* ---- rates ---- */

/*
 * Deliveries that are close in time share an entry. Rounding up keeps the limit strict. It adds at most a second, unless
 * the interval is so long that steady deliveries would then fill the memory.
 */
EntryId
recent_id(const Scope &scope, Int key, Micros at) noexcept
{
	const Limit &limit = key == no_key ? scope.limits.total : scope.limits.per_key;
	const Micros step = std::max(std::clamp<Micros>(limit.interval / 128, 1, 1'000'000), limit.interval / 4096);

	return entry_id(scope, key == no_key ? kind_recent : kind_key_recent, at - at % step + step, key);
}

void
count_recent(Ledger &ledger, Scope &scope, EntryId id, Int messages) noexcept
{
	add_usage(ledger, scope, id, {0, messages});
	if (id.minor == no_key)
		scope.usage.delivered += messages;
	count_key(ledger, scope, id.minor, {0, messages});
}

/* A negative number is a refund, of which a part may have expired already. */
void
count_delivery(Ledger &ledger, Scope &scope, Int key, Int messages, Micros at) noexcept
{
	const auto count = [&](const EntryId &id) {
		const Int change = messages > 0 ? messages : std::max(messages, -usage_at(ledger, id).delivered);

		if (change != 0)
			count_recent(ledger, scope, id, change);
	};

	if (scope.limits.total.rate > 0)
		count(recent_id(scope, no_key, at));
	if (scope.limits.per_key.rate > 0 && key != no_key)
		count(recent_id(scope, key, at));
}

Micros
interval_of(const Scope &scope, Kind kind) noexcept
{
	return kind == kind_recent ? scope.limits.total.interval : scope.limits.per_key.interval;
}

/* ---- permits ---- */

EntryId
deadline_id(const Scope &scope, const Entry *entry) noexcept
{
	const Permit &permit = entry->value.permit;

	return entry_id(scope, kind_deadline, permit.pins > 0 ? never : permit.until, entry->key.major);
}

/* Call change(permit), and keep its deadline in step. The permit is counted afterwards. */
template <typename Change>
void
change_permit(Ledger &ledger, Scope &scope, Int id, Int key, Change change) noexcept
{
	Entry *entry = entry_find(ledger, scope, kind_permit, id);

	if (entry == nullptr)
		entry = entry_add(ledger, scope, entry_id(scope, kind_permit, id), {.permit = {}});

	Permit &permit = entry->value.permit;

	if (permit.counted)
		entry_remove(ledger, scope, ledger.entries.find(deadline_id(scope, entry)));
	else
	{
		QUEEN_ASSERT(permit.pins == 0);
		permit.key = key;
		permit.counted = true;
		scope.usage.in_flight++;
		count_key(ledger, scope, key, {1, 0});
	}
	change(permit);
	entry_add(ledger, scope, deadline_id(scope, entry), {});
}

const Permit *
counted_permit(const Ledger &ledger, const Scope &scope, Int id) noexcept
{
	const Entry *entry = entry_find(ledger, scope, kind_permit, id);

	return entry != nullptr && entry->value.permit.counted ? &entry->value.permit : nullptr;
}

/* Set whether the owner may reuse the permit; returns the old state. Without room, it must wait for its commit. */
bool
set_freed(Ledger &ledger, Scope &scope, const Pin &pin, bool freed) noexcept
{
	const EntryId id = entry_id(scope, kind_freed, pin.owner, pin.id);
	Entry *entry = ledger.entries.find(id);
	const bool was_freed = entry != nullptr;

	if (was_freed == freed || (freed && !has_room(ledger, scope)))
		return was_freed;
	if (freed)
		entry_add(ledger, scope, id, {});
	else
		entry_remove(ledger, scope, entry);
	add_usage(ledger, scope, entry_id(scope, kind_credit, pin.owner, no_key), {freed ? 1 : -1, 0});
	if (pin.key != no_key)
		add_usage(ledger, scope, entry_id(scope, kind_credit, pin.owner, pin.key), {freed ? 1 : -1, 0});
	return was_freed;
}

void
pin_permit(Ledger &ledger, Scope &scope, Pin &pin, bool freed) noexcept
{
	change_permit(ledger, scope, pin.id, pin.key, [&](Permit &permit) {
		permit.pins++;
		pin.key = permit.key;
	});
	pin.tick = ++ledger.tick;
	pin.was_freed = set_freed(ledger, scope, pin, freed);
}

/* Is there no permit for the owner, with so many in use? */
bool
is_full(const Ledger &ledger, const Scope &scope, Int owner, Int key, Int in_flight) noexcept
{
	const Int limit = key == no_key ? scope.limits.total.in_flight : scope.limits.per_key.in_flight;

	return limit > 0 && in_flight >= limit &&
		   in_flight - usage_at(ledger, entry_id(scope, kind_credit, owner, key)).in_flight >= limit;
}

Usage
key_usage(const Ledger &ledger, const Scope &scope, Int key) noexcept
{
	return usage_at(ledger, entry_id(scope, kind_key_usage, key));
}

Int
rate_left(const Limit &limit, const Usage &usage) noexcept
{
	return limit.rate > 0 ? limit.rate - usage.delivered : INT64_MAX;
}

bool
is_out_of_memory(const Ledger &ledger, const Scope &scope) noexcept
{
	return scope.version == 0 || scope.too_large || !has_room(ledger, scope);
}

/* A permit that is counted already does not need a second one. */
Refusal
permit_refusal(const Ledger &ledger, const Scope &scope, const Pin &pin) noexcept
{
	const Int itself = counted_permit(ledger, scope, pin.id) != nullptr &&
					   entry_find(ledger, scope, kind_freed, pin.owner, pin.id) == nullptr;

	if (is_out_of_memory(ledger, scope))
		return Refusal::memory;
	if (is_full(ledger, scope, pin.owner, no_key, scope.usage.in_flight - itself))
		return Refusal::in_flight;
	if (pin.key != no_key &&
		is_full(ledger, scope, pin.owner, pin.key, key_usage(ledger, scope, pin.key).in_flight - itself))
		return Refusal::key_in_flight;
	return Refusal::none;
}

Refusal
noted(Scope &scope, Refusal why) noexcept
{
	scope.refused |= why != Refusal::none;
	return why;
}

/* Call visit(entry) for each permit. It may remove that entry. */
template <typename Visit>
void
each_permit(const Ledger &ledger, const Scope &scope, Visit visit) noexcept
{
	for (Int id = INT64_MIN; Entry *entry = entry_from(ledger, scope, kind_permit, id);)
	{
		id = entry->key.major + 1;
		visit(entry);
	}
}

bool
load_leases(Ledger &ledger, Scope &scope, const Load &load) noexcept
{
	const auto is_settled = [&](const Permit &permit) { return permit.pins == 0 && permit.changed < load.tick; };
	bool fits = true;

	each_permit(ledger, scope, [&](Entry *entry) {
		if (entry->value.permit.counted && is_settled(entry->value.permit))
			change_permit(ledger, scope, entry->key.major, no_key, [](Permit &permit) { permit.until = 0; });
	});
	for (const StoredLease &lease : load.leases)
	{
		const Entry *entry = entry_find(ledger, scope, kind_permit, lease.id);

		if (entry != nullptr && !is_settled(entry->value.permit))
			continue;
		if (counted_permit(ledger, scope, lease.id) == nullptr && !has_room(ledger, scope))
			fits = false;
		else
			change_permit(ledger, scope, lease.id, lease.key,
						  [&](Permit &permit) { permit.until = std::max(permit.until, lease.until); });
	}
	each_permit(ledger, scope, [&](Entry *entry) {
		if (!entry->value.permit.counted)
			entry_remove(ledger, scope, entry);
	});
	return fits;
}

void
expire_recent(Ledger &ledger, Scope &scope, Micros now) noexcept
{
	for (Kind kind : {kind_recent, kind_key_recent})
		while (const Entry *first = entry_from(ledger, scope, kind))
		{
			if (first->key.major + interval_of(scope, kind) > now)
				break;
			count_recent(ledger, scope, first->key, -first->value.usage.delivered);
		}
}

/* All or nothing, so that the next load can try again. */
bool
load_deliveries(Ledger &ledger, Scope &scope, const Load &load, Now now) noexcept
{
	for (const StoredDelivery &delivery : load.deliveries)
	{
		if (!has_room(ledger, scope))
		{
			expire_recent(ledger, scope, never);
			return false;
		}
		count_delivery(ledger, scope, delivery.key, delivery.messages,
					   now.steady - std::max<Micros>(now.wall - delivery.at, 0));
	}
	return true;
}

} // namespace

Refusal
key_refusal(const Ledger &ledger, const Scope &scope, Int owner, Int key) noexcept
{
	if (key == no_key || (scope.limits.per_key.in_flight == 0 && scope.limits.per_key.rate == 0))
		return Refusal::none;

	const Usage usage = key_usage(ledger, scope, key);

	if (is_full(ledger, scope, owner, key, usage.in_flight))
		return Refusal::key_in_flight;
	return rate_left(scope.limits.per_key, usage) <= 0 ? Refusal::key_rate : Refusal::none;
}

Refusal
refusal(const Ledger &ledger, Scope &scope, Int owner, Int key) noexcept
{
	if (is_out_of_memory(ledger, scope))
		return noted(scope, Refusal::memory);
	if (is_full(ledger, scope, owner, no_key, scope.usage.in_flight))
		return noted(scope, Refusal::in_flight);
	if (rate_left(scope.limits.total, scope.usage) <= 0)
		return noted(scope, Refusal::rate);
	return noted(scope, key_refusal(ledger, scope, owner, key));
}

Refusal
admit(Ledger &ledger, Scope &scope, Pin &pin, Int *messages, Now now) noexcept
{
	const Int left = rate_left(scope.limits.total, scope.usage);
	const Int key_left = pin.key == no_key ? left : rate_left(scope.limits.per_key, key_usage(ledger, scope, pin.key));
	const Refusal why = left <= 0		? Refusal::rate
						: key_left <= 0 ? Refusal::key_rate
										: permit_refusal(ledger, scope, pin);

	if (why != Refusal::none)
		return noted(scope, why);
	*messages = std::min({*messages, left, key_left});
	count_delivery(ledger, scope, pin.key, *messages, now.steady);
	if (scope.limits.count_permits())
		pin_permit(ledger, scope, pin, false);
	return why;
}

void
refund(Ledger &ledger, Scope &scope, Int key, Int messages, Micros admitted_at) noexcept
{
	count_delivery(ledger, scope, key, -messages, admitted_at);
}

Refusal
keep(Ledger &ledger, Scope &scope, Pin &pin, Micros until, bool own, Now now) noexcept
{
	const Permit *permit = counted_permit(ledger, scope, pin.id);
	const bool holds = permit != nullptr && (own || until > now.wall);
	const Refusal why = holds ? Refusal::none : permit_refusal(ledger, scope, pin);

	if (why == Refusal::none)
		pin_permit(ledger, scope, pin, false);
	return noted(scope, why);
}

void
release(Ledger &ledger, Scope &scope, Pin &pin) noexcept
{
	if (counted_permit(ledger, scope, pin.id) != nullptr)
		pin_permit(ledger, scope, pin, true);
}

void
unpark_released(Ledger &ledger, const Scope &scope, Int owner) noexcept
{
	for (Int key = no_key; const Entry *credit = entry_from(ledger, scope, kind_credit, owner, key + 1);)
	{
		if (credit->key.major != owner)
			break;
		key = credit->key.minor;
		unpark_key(ledger, scope, key);
	}
}

void
unpin(Ledger &ledger, Scope &scope, const Pin &pin, bool committed, Micros until) noexcept
{
	QUEEN_ASSERT(pin.tick != 0 && pin.tick <= ledger.tick);
	(void) set_freed(ledger, scope, pin, !committed && pin.was_freed);
	change_permit(ledger, scope, pin.id, pin.key, [&](Permit &permit) {
		QUEEN_ASSERT(permit.pins > 0);
		permit.pins--;
		permit.changed = ++ledger.tick;
		/* a transaction is visible before it gets here, so the row's next writer may have been faster */
		if (committed && pin.tick > permit.set_by)
		{
			permit.until = until;
			permit.set_by = pin.tick;
		}
	});
}

void
expire(Ledger &ledger, Scope &scope, Now now) noexcept
{
	if (scope.version == 0 && scope.usage.in_flight == 0)
		return;
	while (Entry *first = entry_from(ledger, scope, kind_deadline))
	{
		if (first->key.major > now.wall)
			break;

		Entry *entry = entry_find(ledger, scope, kind_permit, first->key.minor);

		QUEEN_ASSERT(entry->value.permit.counted && entry->value.permit.pins == 0);
		QUEEN_ASSERT(scope.usage.in_flight > 0);
		entry_remove(ledger, scope, first);
		scope.usage.in_flight--;
		count_key(ledger, scope, entry->value.permit.key, {-1, 0});
		entry->value.permit.counted = false;
		entry->value.permit.until = 0;
		if (scope.loading == 0)
			entry_remove(ledger, scope, entry);
	}
	expire_recent(ledger, scope, now.steady);
}

Micros
next_expiry(const Ledger &ledger, const Scope &scope, Now now) noexcept
{
	const Entry *lease = entry_from(ledger, scope, kind_deadline);
	Micros next = lease != nullptr && lease->key.major != never ? lease->key.major - now.wall : never;

	for (Kind kind : {kind_recent, kind_key_recent})
		if (const Entry *first = entry_from(ledger, scope, kind))
			next = std::min(next, first->key.major + interval_of(scope, kind) - now.steady);
	return next;
}

Micros
await_expiry(const Ledger &ledger, Scope &scope, Now now) noexcept
{
	const Micros delay = next_expiry(ledger, scope, now);

	if (scope.refused)
		scope.awaited = std::max(scope.awaited, delay == never ? never : now.wall + delay);
	return delay;
}

bool
ends_before_awaited(const Ledger &ledger, const Scope &scope, Int id) noexcept
{
	const Permit *permit = scope.awaited != 0 ? counted_permit(ledger, scope, id) : nullptr;

	return permit != nullptr && permit->pins == 0 && permit->until != 0 && permit->until < scope.awaited;
}

void
retire(Ledger &ledger, Scope &scope) noexcept
{
	expire(ledger, scope, {never - 1, never});
	entries_clear(ledger, scope, kind_ready);
	entries_clear(ledger, scope, kind_parked);
}

Standing
standing(const Ledger &ledger, Scope scope, const Limits &limits, Int key) noexcept
{
	const Entry *next = entry_from(ledger, scope, kind_key_usage, key + 1);
	const Int next_key = next != nullptr ? next->key.major : no_key;

	scope.limits = limits;
	if (key == no_key)
		return {scope.usage, refusal(ledger, scope, 0, key), next_key};
	return {key_usage(ledger, scope, key), key_refusal(ledger, scope, 0, key), next_key};
}

void
lift_limits(Ledger &ledger, Scope &scope) noexcept
{
	scope.lifted = true;
	while (Entry *parked = entry_from(ledger, scope, kind_parked))
		unpark(ledger, scope, parked);
}

Int
load_begin(Ledger &ledger, Scope &scope) noexcept
{
	return scope.loading = ++ledger.tick;
}

void
load_end(Ledger &ledger, Scope &scope, const Load &load, Now now) noexcept
{
	if (scope.loading != load.tick)
		return;
	scope.limits = load.limits;
	scope.too_large = !load_leases(ledger, scope, load);
	if (scope.version != 0 || load_deliveries(ledger, scope, load, now))
		scope.version = load.version;
	else
		scope.too_large = true;
	scope.loading = 0;
	scope.loaded_at = now.steady;
	scope.refused = false;
	expire(ledger, scope, now);
	/* the limits may have been raised */
	lift_limits(ledger, scope);
	scope.lifted = false;
}

} // namespace queen::core::ledger
