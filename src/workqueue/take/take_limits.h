/*
 * take_limits.h: what a dequeue asks of the queue's limits (limits/admission.h). All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_TAKE_LIMITS_H
#define QUEEN_WORKQUEUE_TAKE_TAKE_LIMITS_H

#include "workqueue/take/take_state.h"

namespace queen
{

/* Is it a refusal? One by a limit of the whole queue also ends the call. */
inline bool
is_refused(Take *take, Refusal why)
{
	take->at_limit = why >= Refusal::in_flight;
	return why != Refusal::none;
}

/* Would a message with this key be refused? */
inline bool
limits_refuse(Take *take, int64 key = ledger::no_key)
{
	return is_refused(take, admission_check(&take->admission, key));
}

/* Ask for the permit of a message. If it is granted, admission_end must follow. */
inline bool
limits_admit(Take *take, const MessageRow *row)
{
	int64 one = 1;

	if (is_refused(take, admission_begin(&take->admission, row->order, row->key_hash, &one)))
		return false;
	/* the permit may be free because an earlier job of the key has just returned, which the scan has missed */
	if (!take->admission.limited || take->turns == nullptr || row->in_flight || row->key_hash == 0 ||
		!key_rotation_is_stale(take->turns, row->order))
		return true;
	admission_end(&take->admission, 0, 0);
	return false;
}

} // namespace queen

#endif
