/*
 * fairness.h: when a job that has come back must let others go first. See "No job starves" in README.md.
 *
 * choose_place_in_line and take_or_yield raise.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_FAIRNESS_H
#define QUEEN_WORKQUEUE_TAKE_FAIRNESS_H

#include "workqueue/take/take_row.h"

namespace queen
{

/* Must new jobs of its key go before this job? If so, sets take->yield. alone: it needs a call of its own. */
bool must_yield(Take *take, const MessageRow *row, bool alone);

/*
 * Has the job rolled back so often that it is skipped in favour of all others? aborted and *since are what
 * failed_delivery_message says. Without preloading, sets *since to the session's last attempt.
 */
bool keeps_rolling_back(const Take *take, const MessageRow *row, int32 aborted, TimestampTz *since);

/* Does this job of the side line go before the other jobs of its key, this time? */
bool goes_first_in_turn(const MessageRow *row);

/* Has the call begun a batch, which a job that needs a call of its own cannot join? */
inline bool
has_begun_batch(const Take *take)
{
	return has_delivered(take) || (take->yielded == Yielded::now && take->max_messages > 1);
}

/* Call after each delivery, with the row as it was before. */
void fairness_note_delivery(const Take *take, const MessageRow *row);

/* A due retry is about to become READY. Unless it may go before the new jobs of its key, give it an order behind them. */
void choose_place_in_line(const Take *take, MessageRow *row);

/*
 * Offer a row to take_it(), which calls take_row. If it yields, call take_new(most, enqueued_by) for the new jobs of its
 * key, and offer it again unless the call then has most.
 */
template <typename TakeIt, typename TakeNew>
RowOutcome
take_or_yield(Take *take, int64 most, TakeIt take_it, TakeNew take_new)
{
	const int64 before = take->taken.count;
	RowOutcome outcome = take_it();

	if (outcome != RowOutcome::yields)
		return outcome;
	take->yielded = Yielded::now;
	take_new(Min(most, before + take->yield.jobs), take->yield.enqueued_by);
	take->yielded = take->taken.count > before ? Yielded::yes : Yielded::in_vain;
	if (!is_done(take) && take->taken.count < most)
		outcome = take_it();
	take->yielded = Yielded::no;
	return outcome;
}

} // namespace queen

#endif
