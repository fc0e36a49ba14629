/*
 * holds.cpp: looking at limits, in the ledger or else in the tables. See holds.h.
 *
 * Raises. Locks: AccessShareLock on tables; a ledger's, briefly. Runs in backends, also on a standby.
 */
#include "limits/holds.h"

namespace queen
{

namespace
{

/* A scope that was loaded for other limits may not have counted what these limit. */
bool
is_loaded(const Admission *admission)
{
	bool loaded = false;

	find_scope(admission->scope,
			   [&](ledger::Ledger &, ledger::Scope &scope) { loaded = scope.version == admission->version; });
	return loaded;
}

/* The tables lack only the deliveries of transactions that have not committed. */
ledger::Standing
standing_in_tables(const Admission *admission, int64 key, const ledger::Limit &limit, ledger::Now now)
{
	const ledger::Question question = {ledger::Question::leases, key, now.wall};
	Deliveries rows = {};
	TimestampTz oldest = now.wall;
	ledger::Standing found = {};

	if (limit.in_flight > 0)
		found.in_flight =
			leases_read(admission->read_leases, admission->log_id, admission->scope.group_id, question, false).count;
	if (limit.in_flight > 0 && found.in_flight >= limit.in_flight)
		found.verdict = {key == ledger::no_key ? Refusal::in_flight : Refusal::key_in_flight};
	if (limit.rate == 0 || found.verdict.why != Refusal::none)
		return found;
	(void) rate_rows_read(admission->scope, key, now.wall - limit.interval, &rows);
	for (const ledger::StoredDelivery &row : rows)
		if (key != ledger::no_key || (row.serial & ledger::serial_keys_only) == 0)
		{
			found.delivered += row.messages;
			oldest = Min(oldest, row.at);
		}
	if (found.delivered >= limit.rate)
		found.verdict = {key == ledger::no_key ? Refusal::rate : Refusal::key_rate,
						 now.steady + oldest + limit.interval - now.wall};
	return found;
}

ledger::Standing
standing_of(Admission *admission, int64 key, const ledger::Limit &limit, ledger::Now now)
{
	ledger::Standing standing = {};

	if ((limit.in_flight == 0 && limit.rate == 0) ||
		(is_loaded(admission) && admission_standing(admission, key, limit, &standing)))
		return standing;
	return standing_in_tables(admission, key, limit, now);
}

LimitHold
hold_of(Admission *admission, int64 key, bool ignores_rates)
{
	const ledger::Override own = admission_override(admission, key);
	const ledger::Now now = ledger_now();
	ledger::Limit limit = ledger::with_override(admission->limits.of(key), own);

	if (ignores_rates)
		limit.rate = 0;
	if (limit.held)
		return {limit_name(Refusal::key_held), 0, 0, DT_NOEND, true, true};

	const ledger::Verdict verdict = standing_of(admission, key, limit, now).verdict;
	const bool of_key = key != ledger::no_key;
	const auto is_own = [](int64 value) { return value != ledger::Override::inherited; };

	if (verdict.why == Refusal::none)
		return {};
	if (verdict.why == Refusal::in_flight || verdict.why == Refusal::key_in_flight)
		return {limit_name(verdict.why), limit.in_flight, 0, DT_NOEND, of_key, is_own(own.in_flight)};
	return {limit_name(verdict.why),
			limit.rate,
			limit.interval,
			verdict.due != ledger::never ? now.wall + verdict.due - now.steady : DT_NOEND,
			of_key,
			is_own(own.rate) || is_own(own.interval)};
}

} // namespace

void
limit_look_open(LimitLook *look, const QueueRow *queue, ReadLeases read_leases)
{
	Assert(queue->kind == QueueKind::work);
	admission_open_to_look(&look->admission, queue, 0, read_leases);
	look->queue_known[0] = look->queue_known[1] = false;
}

LimitHold
limit_holding(LimitLook *look, int64 key, bool ignores_rates)
{
	if (!look->admission.limited)
		return {};
	if (key != ledger::no_key)
		if (const LimitHold hold = hold_of(&look->admission, key, ignores_rates); hold.option != nullptr)
			return hold;
	if (!look->queue_known[ignores_rates])
		look->of_queue[ignores_rates] = hold_of(&look->admission, ledger::no_key, ignores_rates);
	look->queue_known[ignores_rates] = true;
	return look->of_queue[ignores_rates];
}

int64
limit_room(Admission *admission, int64 key, const ledger::Limit &limit)
{
	if (limit.held)
		return 0;

	const ledger::Standing used = standing_of(admission, key, limit, ledger_now());
	const auto room = [](int64 most, int64 taken) { return most == 0 ? PG_INT64_MAX : Max(most - taken, 0); };

	return Min(room(limit.in_flight, used.in_flight), room(limit.rate, used.delivered));
}

const char *
limit_name(Refusal why)
{
	constexpr const char *names[] = {
		nullptr,	  "max_in_flight_per_key", "max_in_flight_per_key", "rate_limit_per_key", "max_in_flight",
		"rate_limit", "queen.limits_size"};

	static_assert(lengthof(names) == (int) Refusal::memory + 1);
	return names[(int) why];
}

} // namespace queen
