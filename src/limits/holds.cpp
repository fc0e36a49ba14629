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
ledger::Verdict
verdict_of_tables(const Admission *admission, int64 key, const ledger::Limit &limit, ledger::Now now)
{
	const ledger::Question question = {ledger::Question::leases, key, now.wall};
	Deliveries rows = {};
	TimestampTz oldest = now.wall;
	int64 delivered = 0;

	if (limit.in_flight > 0 &&
		leases_read(admission->read_leases, admission->log_id, 0, question, false).count >= limit.in_flight)
		return {key == ledger::no_key ? Refusal::in_flight : Refusal::key_in_flight};
	if (limit.rate == 0)
		return {};
	(void) rate_rows_read(admission->scope, key, now.wall - limit.interval, &rows);
	for (const ledger::StoredDelivery &row : rows)
		if (key != ledger::no_key || (row.serial & ledger::serial_keys_only) == 0)
		{
			delivered += row.messages;
			oldest = Min(oldest, row.at);
		}
	if (delivered < limit.rate)
		return {};
	return {key == ledger::no_key ? Refusal::rate : Refusal::key_rate, now.steady + oldest + limit.interval - now.wall};
}

LimitHold
hold_of(Admission *admission, int64 key)
{
	const ledger::Override own = admission_override(admission, key);
	const ledger::Limit limit = ledger::with_override(admission->limits.of(key), own);
	const ledger::Now now = ledger_now();
	ledger::Standing standing = {};

	if (limit.held)
		return {limit_name(Refusal::key_held), 0, 0, DT_NOEND, true, true};
	if (limit.in_flight == 0 && limit.rate == 0)
		return {};
	if (!is_loaded(admission) || !admission_standing(admission, key, limit, &standing))
		standing.verdict = verdict_of_tables(admission, key, limit, now);

	const ledger::Verdict &verdict = standing.verdict;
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
	look->queue_known = false;
}

LimitHold
limit_holding(LimitLook *look, int64 key)
{
	if (!look->admission.limited)
		return {};
	if (key != ledger::no_key)
		if (const LimitHold hold = hold_of(&look->admission, key); hold.option != nullptr)
			return hold;
	if (!look->queue_known)
		look->of_queue = hold_of(&look->admission, ledger::no_key);
	look->queue_known = true;
	return look->of_queue;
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
