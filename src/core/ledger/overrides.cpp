/*
 * overrides.cpp: a cache of the limits that single keys have. See ledger.h.
 *
 * An entry also says that the keys before its own have none, so a few entries answer for any number of keys.
 */
#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

bool
is_current(const Scope &scope, Int tick) noexcept
{
	return tick > scope.overrides_changed;
}

} // namespace

Limit
with_override(const Limit &limit, const Override &own) noexcept
{
	const auto choose = [](Int value, Int otherwise) {
		return value == Override::inherited ? otherwise : value == Override::off ? 0 : value;
	};

	return {choose(own.in_flight, limit.in_flight), choose(own.rate, limit.rate), choose(own.interval, limit.interval),
			own.in_flight == 0};
}

Question
find_limit(Ledger &ledger, const Scope &scope, const Asker &asker, Int key, Limit *limit) noexcept
{
	*limit = scope.limits.of(key);
	if (key == no_key || !scope.limits.overrides.any)
		return {};

	const Entry *entry = asker.changes_overrides ? nullptr : entry_from(ledger, scope, kind_override, key);
	NextOverride next = asker.next_override;

	if (entry != nullptr && entry->value.overridden.first <= key)
		next = {entry->key.major, entry->value.overridden.own};
	else if (!is_current(scope, asker.overrides.tick) || key < asker.overrides.key || key > next.key)
		return {Question::overrides, key, 0, ++ledger.tick, 0};
	if (next.key == key)
		*limit = with_override(*limit, next.own);
	return {};
}

void
weigh_override(Ledger &ledger, Scope &scope, Asker &asker, const Question &question, const NextOverride &next) noexcept
{
	QUEEN_ASSERT(question.kind == Question::overrides && next.key >= question.key);
	asker.overrides = question;
	asker.next_override = next;
	if (asker.changes_overrides || !is_current(scope, question.tick))
		return;

	Entry *entry = entry_from(ledger, scope, kind_override, question.key);

	if (entry != nullptr && entry->key.major == next.key)
		entry->value.overridden = {question.key, next.own};
	/* otherwise a change has been committed, and is about to be reported */
	else if ((entry == nullptr || entry->value.overridden.first > next.key) && has_room(ledger, scope, use_overrides))
		entry_add(ledger, scope, entry_id(scope, kind_override, next.key), {.overridden = {question.key, next.own}});
}

void
override_changed(Ledger &ledger, Scope &scope, Int key) noexcept
{
	scope.overrides_changed = ++ledger.tick;
	if (key == no_key)
	{
		entries_clear(ledger, scope, kind_override);
		return wake_all(ledger, scope);
	}
	if (Entry *entry = entry_from(ledger, scope, kind_override, key))
		entry_remove(ledger, scope, entry);
	wake_key(ledger, scope, key);
}

void
shed_overrides(Ledger &ledger, Scope &scope, int most) noexcept
{
	for (Entry *entry; most-- > 0 && (entry = entry_from(ledger, scope, kind_override)) != nullptr;)
		entry_remove(ledger, scope, entry);
}

} // namespace queen::core::ledger
