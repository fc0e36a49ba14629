/*
 * fairness.cpp: when a job that has come back must let others go first. See fairness.h.
 *
 * Raises when it draws an order. Locks: see retry_leads.cpp. Runs in backends.
 */
#include "workqueue/take/fairness.h"

#include "message/failed_deliveries.h"
#include "server/memory/local_cache.h"
#include "server/settings.h"
#include "server/transactions/test_mode.h"
#include "workqueue/rows/retry_leads.h"
#include "workqueue/take/side_line.h"

namespace queen
{

namespace
{

constexpr int32 max_rollbacks_in_place = 10;

/* A row version that this session has delivered. If it meets that version again, the delivery has rolled back. */
struct Delivered
{
	ItemPointerData tid;
	int32 times;
	int64 key;
	TimestampTz at;
};

/* Only without preloading. The size is prime, because most orders are multiples of orders_of_draw. */
constinit LocalCache<Delivered, 4093> delivered_cache = {};

Delivered *
find_delivered(const Take *take, const MessageRow *row)
{
	Delivered *found = delivered_cache.find((uint64) row->order, take->messages.install_id);
	ItemPointerData tid = row->tid;

	return found != nullptr && found->key == message_key(row) && ItemPointerEquals(&found->tid, &tid) ? found : nullptr;
}

/* First retries need no bound, since each job has only one. Exempting them keeps a failed batch together. */
bool
is_first_retry(const MessageRow *row)
{
	return row->attempts == 1 && row->returns.uncounted == 0 && !message_is_postponed(row);
}

bool
keeps_returning(const MessageRow *row)
{
	return row->attempts + row->returns.uncounted >= 3;
}

/* Leads that are forgotten again and again would never reach their maximum, so then lots decide. */
int32
lead_of(const Take *take, const MessageRow *row)
{
	if (test_mode.is_on)
		return keeps_returning(row) ? max_retry_lead : 0;
	return retry_lead(take->messages.install_id, row,
					  keeps_returning(row) ? max_retry_lead - pg_prng_bool(&pg_global_prng_state) : 0);
}

} // namespace

bool
must_yield(Take *take, const MessageRow *row, bool alone)
{
	const int64 lacking = take->max_messages - take->taken.count;

	if (!row->in_flight || is_first_retry(row) || take->yielded != Yielded::no || take->chosen != nullptr ||
		take->past_rate || lead_of(take, row) < max_retry_lead)
		return false;
	/* a job that needs a call of its own gets the next one, provided that this one leaves the lead low */
	take->yield.jobs = alone ? lacking : Min((lacking + 1) / 2, max_retry_lead);
	/* a replacement or a wrong clock can make the first new job look young forever */
	take->yield.enqueued_by = keeps_returning(row) ? DT_NOEND : row->visible_at;
	return true;
}

bool
goes_first_in_turn(const MessageRow *row)
{
	return !keeps_returning(row) || (!test_mode.is_on && pg_prng_bool(&pg_global_prng_state));
}

bool
keeps_rolling_back(const Take *take, const MessageRow *row, int32 aborted, TimestampTz *since)
{
	if (const Delivered *own = setting_preloaded() ? nullptr : find_delivered(take, row))
	{
		aborted = own->times;
		*since = own->at;
	}
	return aborted >= max_rollbacks_in_place;
}

void
fairness_note_delivery(const Take *take, const MessageRow *row)
{
	const Oid install_id = take->messages.install_id;

	if (test_mode.is_on)
		return;
	/* no new job was waiting, so the redeliveries before this one have passed none */
	if (take->yielded == Yielded::in_vain)
		retry_lead_add(install_id, row, -max_retry_lead);
	if (!row->in_flight || !is_first_retry(row))
		retry_lead_add(install_id, row, row->in_flight ? 1 : -1);
	if (setting_preloaded())
		return;

	const Delivered *last = find_delivered(take, row);
	const int32 times = last != nullptr ? Min(last->times + 1, max_rollbacks_in_place) : 1;

	delivered_cache.enter((uint64) row->order, install_id) = {row->tid, times, message_key(row), take->now};
}

void
choose_place_in_line(const Take *take, MessageRow *row)
{
	/* its delivery will count as that of a new job, and take one off again */
	constexpr int32 cost = 2;
	const Oid install_id = take->messages.install_id;
	TimestampTz not_before;

	Assert(row->in_flight && row->key_hash != 0);
	if (job_is_past_rates(take->queue, row))
		row->order = side_line_draw_order(row->key_hash);
	/* rollbacks are counted under the job's order */
	else if (is_first_retry(row) ||
			 failed_delivery_message(install_id, row->log_id, row->order, false, &not_before) > 0)
		return;
	else if (lead_of(take, row) + cost <= max_retry_lead)
		return retry_lead_add(install_id, row, test_mode.is_on ? 0 : cost);
	else
		row->order = keyed_orders + next_id(Sequence::message_orders);
	row->values[message_col_order] = Int64GetDatum(row->order);
}

} // namespace queen
