/*
 * verdicts.cpp: the rules of the limits, and loads. See ledger.h.
 */
#include <algorithm>

#include "core/ledger/entries.h"

namespace queen::core::ledger
{

namespace
{

/* A scope may have so many unstored deliveries whatever its share, so that storing them is worth a process. */
constexpr Int least_unstored = 32;

/* One limit of a key, or with no_key of the scope. A permit that the pin holds already does not need a second one. */
Verdict
permit_verdict(Ledger &ledger, Scope &scope, const Asker &asker, Int key, Int limit, const Pin *pin, Now now) noexcept
{
	if (limit == 0)
		return {};

	const Int allowed = limit + (pin != nullptr && is_held(ledger, scope, *pin));
	const Count count = count_leases(ledger, scope, asker, key, allowed, now);

	if (count.question.kind != Question::none || count.used < allowed)
		return {Refusal::none, never, count.question};
	return {key == no_key ? Refusal::in_flight : Refusal::key_in_flight, count.due};
}

/* Lowers *messages to what is allowed. */
Verdict
rate_verdict(Ledger &ledger, Scope &scope, const Asker &asker, Int key, const Limit &limit, Int *messages,
			 Now now) noexcept
{
	if (limit.rate == 0)
		return {};

	const Count count = count_deliveries(ledger, scope, asker, key, window_of(scope, key, limit), now);

	if (count.question.kind != Question::none)
		return {Refusal::none, never, count.question};
	if (count.used >= limit.rate)
		return {key == no_key ? Refusal::rate : Refusal::key_rate, count.due};
	*messages = std::min(*messages, limit.rate - count.used);
	return {};
}

/* Both limits. Without messages, the rate is not asked. */
Verdict
verdict_of(Ledger &ledger, Scope &scope, const Asker &asker, Int key, const Pin *pin, Int *messages, Now now) noexcept
{
	Limit limit;
	const Question question = find_limit(ledger, scope, asker, key, &limit);

	if (question.kind != Question::none)
		return {Refusal::none, never, question};
	if (limit.held)
		return {Refusal::key_held};

	const Verdict verdict = permit_verdict(ledger, scope, asker, key, limit.in_flight, pin, now);

	if (!verdict.allows() || messages == nullptr || asker.ignores_rates)
		return verdict;
	return rate_verdict(ledger, scope, asker, key, limit, messages, now);
}

/* The limits of the scope, and then those of the key. */
Verdict
judge(Ledger &ledger, Scope &scope, const Asker &asker, Int key, const Pin *pin, Int *messages, Now now) noexcept
{
	if (scope.version == 0)
		return {Refusal::none, never, {Question::load}};

	Verdict verdict = verdict_of(ledger, scope, asker, no_key, pin, messages, now);

	if (verdict.allows() && key != no_key)
		verdict = verdict_of(ledger, scope, asker, key, pin, messages, now);
	scope.refused |= verdict.why != Refusal::none;
	return verdict;
}

} // namespace

Verdict
key_verdict(Ledger &ledger, Scope &scope, const Asker &asker, Int key, Now now) noexcept
{
	Int one = 1;

	return verdict_of(ledger, scope, asker, key, nullptr, &one, now);
}

Verdict
check(Ledger &ledger, Scope &scope, const Asker &asker, Int key, Now now) noexcept
{
	Int one = 1;

	return judge(ledger, scope, asker, key, nullptr, &one, now);
}

Verdict
admit(Ledger &ledger, Scope &scope, Asker &asker, Pin &pin, Charge &charge, Int *messages, Now now) noexcept
{
	Int allowed = *messages;
	const Verdict verdict = judge(ledger, scope, asker, pin.key, &pin, &allowed, now);
	Limit limit;

	if (!verdict.allows())
		return verdict;
	/* the verdict has needed the same answer */
	(void) find_limit(ledger, scope, asker, pin.key, &limit);

	const Int key = limit.rate > 0 ? pin.key : no_key;
	const bool charged = !asker.ignores_rates && (key != no_key || scope.limits.total.rate > 0);

	if (charged && scope.entries[use_unstored] >= least_unstored && !has_room(ledger, scope, use_unstored))
		return {Refusal::none, never, {Question::store}};
	if (!has_reserve(ledger))
		return {Refusal::memory};
	*messages = allowed;
	if (scope.limits.count_permits())
		pin_permit(ledger, scope, pin, false);
	charge = {key, charged ? charge.serial : 0, key == charge.key ? charge.earlier : 0, now,
			  window_of(scope, key, limit)};
	if (charged)
		charge_deliveries(ledger, scope, asker, charge, allowed);
	return verdict;
}

Verdict
keep(Ledger &ledger, Scope &scope, const Asker &asker, Pin &pin, Micros until, bool own, Now now) noexcept
{
	const bool listed = counted_permit(ledger, scope, pin.id) != nullptr;
	const bool holds = (listed || scope.unlisted > 0) && (own || until > now.wall);
	const Verdict verdict = holds ? Verdict{} : judge(ledger, scope, asker, pin.key, &pin, nullptr, now);

	if (!verdict.allows())
		return verdict;
	if (!has_reserve(ledger))
	{
		/* without a pin, the permit would end before the extended lease */
		if (holds && listed)
			unlist_permit(ledger, scope, pin.id, now);
		return {holds ? Refusal::none : Refusal::memory};
	}
	pin_permit(ledger, scope, pin, holds && !listed);
	return verdict;
}

Standing
standing(Ledger &ledger, Scope &scope, const Limit &limit, const Asker &asker, Int key, Now now) noexcept
{
	/* a limit that only the tables can decide makes the count exact */
	const Int listed = key == no_key ? scope.in_flight : count_at(ledger, scope, kind_in_flight, key);
	const Count leases = count_leases(ledger, scope, asker, key, listed + 1, now);
	const Count deliveries =
		limit.rate > 0 ? count_deliveries(ledger, scope, asker, key, window_of(scope, key, limit), now) : Count{};
	Standing found = {{}, leases.used, deliveries.used};

	found.verdict.question = leases.question.kind != Question::none ? leases.question : deliveries.question;
	if (limit.held)
		found.verdict.why = Refusal::key_held;
	else if (limit.in_flight > 0 && leases.used >= limit.in_flight)
		found.verdict.why = key == no_key ? Refusal::in_flight : Refusal::key_in_flight;
	else if (limit.rate > 0 && deliveries.used >= limit.rate)
		found.verdict = {key == no_key ? Refusal::rate : Refusal::key_rate, deliveries.due, found.verdict.question};
	return found;
}

bool
next_used_key(const Ledger &ledger, const Scope &scope, Int *key, Now now) noexcept
{
	const Int after = *key;

	*key = no_key;
	for (Kind kind : {kind_in_flight, kind_rate})
		if (const Entry *next = entry_from(ledger, scope, kind, after + 1))
			*key = *key == no_key ? next->key.major : std::min(*key, next->key.major);
	return scope.unlisted == 0 && std::max(scope.uncached_until[1], scope.own_uncached_until) <= now.steady;
}

Question
load_begin(Ledger &ledger, Scope &scope, Int version, Now now) noexcept
{
	/* running transactions may hold expired leases that they took while the queue had no limit */
	const Micros from = scope.version != version ? INT64_MIN
						: scope.unlisted > 0	 ? std::min(scope.unlisted_from, now.wall)
												 : now.wall;

	scope.loading = ++ledger.tick;
	return {Question::load, no_key, from, scope.loading, scope.spills};
}

Int
max_deliveries(const Ledger &ledger) noexcept
{
	return std::max<Int>(free_entries(ledger), 0) / 6;
}

void
load_end(Ledger &ledger, Scope &scope, const Load &load, Now now) noexcept
{
	const Limits before = scope.limits;

	if (scope.loading != load.question.tick)
		return;
	/* a longer interval makes the deliveries that are not cached count for longer */
	for (const Int key : {no_key, last_key})
		if (Micros &until = scope.uncached_until[key != no_key]; until != 0)
			until += load.limits.of(key).interval - scope.limits.of(key).interval;
	scope.limits = load.limits;
	load_leases(ledger, scope, load, now);
	if (scope.version == 0)
		load_deliveries(ledger, scope, load, now);
	drop_coarse_rates(ledger, scope, before, now);
	drop_unused_rates(ledger, scope, before);
	scope.version = load.version;
	scope.loading = 0;
	scope.loaded = ++ledger.tick;
	scope.loaded_at = now.steady;
	scope.refused = false;
	expire(ledger, scope, now);
	if (before.overrides.any != load.limits.overrides.any)
		override_changed(ledger, scope, no_key);
	else if (before.per_key != load.limits.per_key)
		wake_all(ledger, scope);
}

} // namespace queen::core::ledger
