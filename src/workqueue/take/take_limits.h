/*
 * take_limits.h: what a dequeue asks of the queue's limits (limits/admission.h). All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_TAKE_LIMITS_H
#define QUEEN_WORKQUEUE_TAKE_TAKE_LIMITS_H

#include "workqueue/take/side_line.h"
#include "workqueue/take/take_state.h"

namespace queen
{

/* Is it a refusal? One by a limit of the whole queue also ends the call. */
inline bool
is_refused(Take *take, Refusal why)
{
	take->at_limit = why >= Refusal::in_flight && !(why == Refusal::rate && take->past_rate);
	return why != Refusal::none;
}

/* Would a message with this key be refused? */
inline bool
limits_refuse(Take *take, int64 key = ledger::no_key)
{
	return is_refused(take, admission_check(&take->admission, key));
}

/* Is ask() a refusal, under the limits that apply to this job? */
template <typename Ask>
bool
is_job_refused(Take *take, const MessageRow *row, Ask ask)
{
	const bool call_ignores_rates = take->admission.asker.ignores_rates;

	take->admission.asker.ignores_rates |= job_is_past_rates(take->queue, row);

	const Refusal why = ask();

	take->admission.asker.ignores_rates = call_ignores_rates;
	return is_refused(take, why);
}

inline bool
limits_refuse_job(Take *take, const MessageRow *row)
{
	return is_job_refused(take, row, [&] { return admission_check(&take->admission, row->key_hash); });
}

/* Was the last refusal by a rate that lets redeliveries pass? */
inline bool
only_new_jobs_are_refused(const Take *take)
{
	return rates_count_jobs(take->queue) &&
		   (take->admission.why == Refusal::rate || take->admission.why == Refusal::key_rate);
}

/* Ask for the permit of a message. If it is granted, admission_end must follow. */
inline bool
limits_admit(Take *take, const MessageRow *row)
{
	int64 one = 1;

	if (is_job_refused(take, row, [&] { return admission_begin(&take->admission, row->order, row->key_hash, &one); }))
		return false;
	/* the permit may be free because an earlier job of the key has just returned, which the scan has missed */
	if (!take->admission.limited || take->turns == nullptr || row->in_flight || row->key_hash == 0 ||
		row->order >= side_line_orders || !key_rotation_is_stale(take->turns, row->order))
		return true;
	admission_end(&take->admission, 0, 0);
	return false;
}

} // namespace queen

#endif
