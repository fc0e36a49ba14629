/*
 * permits.cpp: counting leases. See ledger.h.
 */
#include <algorithm>

#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

/* A transaction that began before the queue had a limit does not report its end, so it is checked this often. */
constexpr Micros recheck_interval = 1'000'000;

EntryId
deadline_id(const Scope &scope, const Entry *entry) noexcept
{
	const Permit &permit = entry->value.permit;

	return entry_id(scope, kind_deadline, permit.pins > 0 ? never : permit.until, entry->key.major);
}

/* Call change(permit), and keep its deadline in step. The permit is counted afterwards. */
template <typename Change>
Entry *
change_permit(Ledger &ledger, Scope &scope, Int id, Int key, Change change) noexcept
{
	Entry *entry = entry_find(ledger, scope, kind_permit, id);

	if (entry == nullptr)
		entry = entry_add(ledger, scope, entry_id(scope, kind_permit, id),
						  {.permit = {key, 0, ++ledger.tick, 0, 0, 0, false, false}});

	Permit &permit = entry->value.permit;

	if (permit.counted)
		entry_remove(ledger, scope, ledger.entries.find(deadline_id(scope, entry)));
	else
	{
		QUEEN_ASSERT(permit.pins == 0);
		permit.key = key;
		permit.counted = true;
		scope.in_flight++;
		if (key != no_key)
			count_add(ledger, scope, entry_id(scope, kind_in_flight, key), 1);
	}
	change(permit);
	entry_add(ledger, scope, deadline_id(scope, entry), {});
	return entry;
}

void
uncount(Ledger &ledger, Scope &scope, Entry *entry) noexcept
{
	Permit &permit = entry->value.permit;

	QUEEN_ASSERT(permit.counted && scope.in_flight > 0);
	entry_remove(ledger, scope, ledger.entries.find(deadline_id(scope, entry)));
	scope.in_flight--;
	permit.counted = false;
	permit.until = 0;
	if (permit.key != no_key)
	{
		count_add(ledger, scope, entry_id(scope, kind_in_flight, permit.key), -1);
		wake_key(ledger, scope, permit.key);
	}
}

/* A lease that ends at until or later may exist without a permit. */
void
add_unlisted(Ledger &ledger, Scope &scope, Int key, Micros until) noexcept
{
	scope.unlisted_from = scope.unlisted > 0 ? std::min(scope.unlisted_from, until) : until;
	scope.unlisted++;
	scope.spills++;
	note_change(ledger, scope, key);
}

/* An unlisted lease may have ended. */
void
end_unlisted(Ledger &ledger, Scope &scope, Int key) noexcept
{
	note_change(ledger, scope, key);
	if (key != no_key)
		wake_key(ledger, scope, key);
}

/* Remove a permit, even a pinned one. until is the end of the lease that a running transaction has written, or 0. */
void
spill_permit(Ledger &ledger, Scope &scope, Entry *entry, Micros until, Now now) noexcept
{
	const Permit &permit = entry->value.permit;

	add_unlisted(ledger, scope, permit.key,
				 std::min(until != 0 ? until : now.wall, permit.until != 0 ? permit.until : now.wall));
	uncount(ledger, scope, entry);
	entry_remove(ledger, scope, entry);
}

/* Set whether the owner may reuse the permit; returns the old state. */
bool
set_freed(Ledger &ledger, Scope &scope, const Pin &pin, bool freed) noexcept
{
	Entry *entry = entry_find(ledger, scope, kind_freed, pin.owner, pin.id);
	const bool was_freed = entry != nullptr;

	if (was_freed == freed || (freed && !has_reserve(ledger)))
		return was_freed;
	if (freed)
		entry_add(ledger, scope, entry_id(scope, kind_freed, pin.owner, pin.id), {});
	else
		entry_remove(ledger, scope, entry);
	count_add(ledger, scope, entry_id(scope, kind_credit, no_key, pin.owner), freed ? 1 : -1);
	if (pin.key == no_key)
		return was_freed;
	count_add(ledger, scope, entry_id(scope, kind_credit, pin.key, pin.owner), freed ? 1 : -1);
	if (Entry *recalled = entry_find(ledger, scope, kind_recall, pin.owner, pin.key))
		entry_remove(ledger, scope, recalled);
	wake_key(ledger, scope, pin.key);
	return was_freed;
}

/* The permit that the pin was put on, unless it has been spilled. */
Entry *
pinned_permit(const Ledger &ledger, const Scope &scope, const Pin &pin) noexcept
{
	Entry *entry = entry_find(ledger, scope, kind_permit, pin.id);

	return entry != nullptr && entry->value.permit.born < pin.tick && entry->value.permit.pins > 0 ? entry : nullptr;
}

void
begin_pin(Ledger &ledger, Scope &scope, Pin &pin) noexcept
{
	pin.tick = ++ledger.tick;
	scope.pins++;
}

void
add_pin(Ledger &ledger, Scope &scope, Pin &pin, bool freed, bool borrowed) noexcept
{
	change_permit(ledger, scope, pin.id, pin.key, [&](Permit &permit) {
		permit.pins++;
		permit.borrowed |= borrowed;
		pin.key = permit.key;
	});
	begin_pin(ledger, scope, pin);
	pin.was_freed = set_freed(ledger, scope, pin, freed);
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

} // namespace

const Permit *
counted_permit(const Ledger &ledger, const Scope &scope, Int id) noexcept
{
	const Entry *entry = entry_find(ledger, scope, kind_permit, id);

	return entry != nullptr && entry->value.permit.counted ? &entry->value.permit : nullptr;
}

void
unlist_permit(Ledger &ledger, Scope &scope, Int id, Now now) noexcept
{
	spill_permit(ledger, scope, entry_find(ledger, scope, kind_permit, id), 0, now);
}

bool
is_held(const Ledger &ledger, const Scope &scope, const Pin &pin) noexcept
{
	return counted_permit(ledger, scope, pin.id) != nullptr &&
		   entry_find(ledger, scope, kind_freed, pin.owner, pin.id) == nullptr;
}

Count
count_leases(Ledger &ledger, Scope &scope, const Asker &asker, Int key, Int limit, Now now) noexcept
{
	const Evidence &evidence = asker.leases[key != no_key];
	const Question &asked = evidence.question;
	Int listed = key == no_key ? scope.in_flight : count_at(ledger, scope, kind_in_flight, key);

	if (listed > 0 && listed + scope.unlisted >= limit)
		listed -= count_at(ledger, scope, kind_credit, key, asker.owner);
	if (listed >= limit || listed + scope.unlisted < limit)
		return {listed};
	/* all keys together change too often to wait for a quiet moment, so what was spilled meanwhile is added */
	if (asked.tick > scope.loaded && key == no_key)
		return {listed + evidence.count + scope.spills - asked.spills, evidence.due};
	if (asked.tick > scope.loaded && asked.key == key && asked.tick > changed_at(ledger, scope, key))
		return {listed + evidence.count, evidence.due};
	return {0, never, {Question::leases, key, std::min(scope.unlisted_from, now.wall), ++ledger.tick, scope.spills}};
}

void
weigh_leases(const Ledger &ledger, const Scope &scope, Asker &asker, const Question &question,
			 std::span<const StoredLease> leases, Now now) noexcept
{
	Evidence found = {question, 0, question.key == no_key ? now.steady + recheck_interval : never};

	for (const StoredLease &lease : leases)
		if (counted_permit(ledger, scope, lease.id) == nullptr)
		{
			found.count++;
			found.due = std::min(found.due, now.steady + (lease.open ? recheck_interval : lease.until - now.wall));
		}
	asker.leases[question.key != no_key] = found;
}

void
pin_permit(Ledger &ledger, Scope &scope, Pin &pin, bool borrowed) noexcept
{
	add_pin(ledger, scope, pin, false, borrowed);
	if (borrowed)
		note_change(ledger, scope, pin.key);
	pin.crowded = !has_room(ledger, scope, use_permits);
}

void
release(Ledger &ledger, Scope &scope, Pin &pin, Now now) noexcept
{
	if (counted_permit(ledger, scope, pin.id) != nullptr)
	{
		add_pin(ledger, scope, pin, true, false);
		if (has_room(ledger, scope, use_permits))
			return;
		(void) set_freed(ledger, scope, pin, false);
		spill_permit(ledger, scope, pinned_permit(ledger, scope, pin), 0, now);
	}
	else if (scope.unlisted > 0 || scope.loading != 0)
	{
		begin_pin(ledger, scope, pin);
		end_unlisted(ledger, scope, pin.key);
	}
}

void
spill(Ledger &ledger, Scope &scope, Pin &pin, Micros until, Now now) noexcept
{
	Entry *entry = pinned_permit(ledger, scope, pin);

	pin.crowded = false;
	if (entry == nullptr)
		return;
	if (until != 0)
		return spill_permit(ledger, scope, entry, until, now);
	/* an earlier lease of the same id still needs the permit */
	if (pin.key != no_key || entry->value.permit.pins > 1 || entry->value.permit.until != 0)
		return;
	uncount(ledger, scope, entry);
	entry_remove(ledger, scope, entry);
	scope.in_flight++;
	pin.anonymous = true;
}

bool
note_parking(Ledger &ledger, Scope &scope, Int owner, Int key) noexcept
{
	for (Int other = INT64_MIN; const Entry *credit = entry_within(ledger, scope, kind_credit, key, other); other++)
	{
		other = credit->key.minor;
		if (other == owner || entry_find(ledger, scope, kind_recall, other, key) != nullptr)
			continue;
		if (!has_reserve(ledger))
			return false;
		entry_add(ledger, scope, entry_id(scope, kind_recall, other, key), {});
	}
	return true;
}

void
recall(Ledger &ledger, Scope &scope, Int owner) noexcept
{
	while (Entry *entry = entry_within(ledger, scope, kind_recall, owner))
	{
		const Int key = entry->key.minor;

		entry_remove(ledger, scope, entry);
		wake_key(ledger, scope, key);
	}
}

bool
unpin(Ledger &ledger, Scope &scope, const Pin &pin, bool committed, Micros until, Now now) noexcept
{
	QUEEN_ASSERT(pin.tick != 0 && pin.tick <= ledger.tick && scope.pins > 0);
	scope.pins--;
	if (pin.anonymous)
	{
		scope.in_flight--;
		return false;
	}
	if (pinned_permit(ledger, scope, pin) == nullptr)
	{
		(void) set_freed(ledger, scope, pin, false);
		/* a load may have overlooked the lease that a rollback restores, because a later permit had its id */
		if (!committed)
			add_unlisted(ledger, scope, pin.key, now.wall);
		end_unlisted(ledger, scope, pin.key);
		return scope.awaited != 0;
	}
	(void) set_freed(ledger, scope, pin, !committed && pin.was_freed);

	Entry *entry = change_permit(ledger, scope, pin.id, pin.key, [&](Permit &permit) {
		permit.pins--;
		permit.changed = ++ledger.tick;
		/* a transaction is visible before it gets here, so the row's next writer may have been faster */
		if (committed && pin.tick > permit.set_by)
		{
			permit.until = until;
			permit.set_by = pin.tick;
		}
	});
	const Permit &permit = entry->value.permit;
	const bool too_soon = permit.pins == 0 && permit.until != 0 && permit.until < scope.awaited;

	if (permit.pins > 0 || !(permit.borrowed || (permit.until != 0 && pin.crowded)))
		return too_soon;
	spill_permit(ledger, scope, entry, 0, now);
	return scope.awaited != 0;
}

void
load_leases(Ledger &ledger, Scope &scope, const Load &load, Now now) noexcept
{
	const Int began = load.question.tick;
	const Int spilled = load.limits.count_permits() ? scope.spills - load.question.spills : 0;
	const auto is_settled = [&](const Permit &permit) { return permit.pins == 0 && permit.changed < began; };

	scope.unlisted = spilled;
	if (spilled == 0)
		scope.unlisted_from = now.wall;
	each_permit(ledger, scope, [&](Entry *entry) {
		if (entry->value.permit.counted && is_settled(entry->value.permit))
			change_permit(ledger, scope, entry->key.major, no_key, [](Permit &permit) { permit.until = 0; });
	});
	for (const StoredLease &lease : load.leases)
	{
		const Entry *entry = entry_find(ledger, scope, kind_permit, lease.id);
		const bool listed = entry != nullptr && entry->value.permit.counted;

		if (entry != nullptr && !is_settled(entry->value.permit))
			continue;
		/* no pin would report what becomes of a lease that is open, or has changed since it was read */
		if (lease.open ||
			(!listed && (changed_at(ledger, scope, lease.key) > began || !has_room(ledger, scope, use_permits))))
		{
			scope.unlisted++;
			scope.unlisted_from = std::min(scope.unlisted_from, lease.until);
		}
		else
			change_permit(ledger, scope, lease.id, lease.key, [&](Permit &permit) { permit.until = lease.until; });
	}
	each_permit(ledger, scope, [&](Entry *entry) {
		if (!entry->value.permit.counted)
			entry_remove(ledger, scope, entry);
	});
}

void
expire_permits(Ledger &ledger, Scope &scope, Now now) noexcept
{
	while (const Entry *first = entry_from(ledger, scope, kind_deadline))
	{
		if (first->key.major > now.wall)
			break;

		Entry *entry = entry_find(ledger, scope, kind_permit, first->key.minor);

		QUEEN_ASSERT(entry->value.permit.pins == 0);
		/* the end of a transaction, which leaves 0, wakes consumers by itself */
		if (first->key.major != 0)
			scope.expired = ++ledger.tick;
		uncount(ledger, scope, entry);
		if (scope.loading == 0)
			entry_remove(ledger, scope, entry);
	}
}

void
shed_permits(Ledger &ledger, Scope &scope, int most, Now now) noexcept
{
	expire_permits(ledger, scope, now);
	for (const Entry *first; most-- > 0 && (first = entry_from(ledger, scope, kind_deadline)) != nullptr;)
	{
		if (first->key.major == never)
			break;
		spill_permit(ledger, scope, entry_find(ledger, scope, kind_permit, first->key.minor), 0, now);
		note_overflow(scope);
		/* a sleeping consumer knew this lease's end */
		scope.expired = ++ledger.tick;
	}
}

} // namespace queen::core::ledger
