/*
 * failures.cpp: what becomes of a timer that could not be pushed. See failures.h.
 *
 * Raises. Locks: the timer's row, without waiting. Runs in the pulse, and where fire_timers() is called.
 */
#include "timers/failures.h"

#include <algorithm>

#include "message/dead_letters.h"
#include "server/calls/uuids.h"
#include "server/tables/damage.h"
#include "timers/occurrences.h"
#include "workqueue/end/ending.h"

namespace queen
{

namespace
{

constexpr int max_attempts = 5;
constexpr int64 first_delay = USECS_PER_SEC;
constexpr int64 max_delay = 60 * USECS_PER_SEC;
constexpr int64 min_repair_delay = 10 * USECS_PER_SEC;
constexpr int64 max_repair_delay = 10 * USECS_PER_MINUTE;

/* Write the dead letter. An occurrence takes its message from of_rule. */
void
insert_letter(const DueTimer *timer, const TimerRow *row, const TimerMessage *of_rule)
{
	constexpr struct
	{
		DeadColumn to;
		TimerColumn from;
	} kept[] = {
		{dead_col_tenant, timer_col_tenant},		  {dead_col_queue, timer_col_queue},
		{dead_col_partition, timer_col_partition},	  {dead_col_message_id, timer_col_message_id},
		{dead_col_payload, timer_col_payload},		  {dead_col_headers, timer_col_headers},
		{dead_col_attempts, timer_col_attempts},	  {dead_col_error, timer_col_last_error},
		{dead_col_enqueued_at, timer_col_created_at}, {dead_col_timer_key, timer_col_key},
		{dead_col_priority, timer_col_priority},	  {dead_col_dedup_hash, timer_col_dedup_hash},
	};
	const QueueOfTimer queue = timer_queue(timer);
	Datum values[dead_cols];
	bool nulls[dead_cols];

	memset(nulls, true, sizeof(nulls));
	for (auto [to, from] : kept)
	{
		values[to] = row->values[from];
		nulls[to] = row->nulls[from];
	}
	values[dead_col_message] = timer_jsonb(row->values, row->nulls);
	nulls[dead_col_message] = values[dead_col_message] == 0;
	/* may be 0: a dead letter must not depend on a queue that could not be created */
	values[dead_col_queue_id] = Int64GetDatum(queue.id);
	nulls[dead_col_queue_id] = false;
	values[dead_col_kind] = CStringGetTextDatum(queue.kind == QueueKind::work ? "work" : "log");
	nulls[dead_col_kind] = false;
	if (of_rule != nullptr)
	{
		const DeadColumn content = of_rule->raw ? dead_col_payload : dead_col_message;

		values[content] = of_rule->content;
		nulls[content] = false;
		values[dead_col_headers] = JsonbPGetDatum(of_rule->headers);
		nulls[dead_col_headers] = false;
		values[dead_col_timer_key] = CStringGetTextDatum(shown_key(timer));
	}
	dead_letter_insert(values, nulls);
	ereport(WARNING, (errmsg("queen: timer \"%s\" of queue \"%s\" could not be delivered and became a dead letter",
							 shown_key(timer), timer->queue.data),
					  errdetail("%s", TextDatumGetCString(row->values[timer_col_last_error])),
					  errhint("Call queen.retry_dead() when the cause has been corrected.")));
}

/* Move a timer to the dead letters. A rule continues; returns false if it cannot, being locked or unreadable. */
bool
bury(TimerTable *timers, const DueTimer *timer, TimerRow *row)
{
	Occurrence occurrence;
	TimerMessage message;
	RuleState state;

	if (!is_occurrence(timer->key))
	{
		insert_letter(timer, row, nullptr);
		job_end_delayed(row, JobEnd::failed);
		timer_delete(timers, row);
		return true;
	}
	state = occurrence_open(&occurrence, timer);
	if (state == RuleState::gone)
		timer_delete(timers, row);
	if (state != RuleState::ready)
		return state == RuleState::gone;
	occurrence_message(&occurrence, uuid_from_datum(row->values[timer_col_message_id]), &message);
	insert_letter(timer, row, &message);
	occurrence_renew(timers, row->tid, &occurrence, RunOutcome::dead, message.id);
	occurrence_close(&occurrence);
	return true;
}

} // namespace

Failure
failure_of(int sqlerrcode)
{
	if (sqlerrcode == errcode_flush_timeout || sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE ||
		sqlerrcode == errcode_wrong_node)
		return Failure::conflict;
	switch (ERRCODE_TO_CATEGORY(sqlerrcode))
	{
		case ERRCODE_INSUFFICIENT_RESOURCES:
		case ERRCODE_OPERATOR_INTERVENTION:
		case ERRCODE_SYSTEM_ERROR:
		case ERRCODE_CONNECTION_EXCEPTION:
			return Failure::system;
		case ERRCODE_TRANSACTION_ROLLBACK:
			return Failure::conflict;
		default:
			return Failure::permanent;
	}
}

QueueOfTimer
timer_queue(const DueTimer *timer)
{
	QueueOfTimer result = {0, timer->priority != 0 ? QueueKind::work : QueueKind::log};
	QueueRow queue;

	if (queue_find(&timer->tenant, timer->queue, &queue))
		result = {queue.queue_id, queue.kind};
	return result;
}

bool
timer_failed(TimerTable *timers, const DueTimer *timer, const ErrorData *error)
{
	const bool awaits_repair = damage_is_repairable(error);
	const bool permanent = !awaits_repair && failure_of(error->sqlerrcode) == Failure::permanent;
	const TimerName name = {&timer->tenant, timer->queue, timer->key};
	const char *sqlstate = unpack_sql_state(error->sqlerrcode);
	TimestampTz now = GetCurrentTimestamp();
	int64 delay = first_delay;
	TimerRow row;
	int attempts;

	if (timer_lock(timers, &name, &row, RowWait::nobody) != TimerLock::locked)
		return false;
	/* rescheduled meanwhile: this is not the message that failed */
	if (memcmp(DatumGetUUIDP(row.values[timer_col_message_id]), &timer->mark.id, UUID_LEN) != 0)
		return false;
	/* such a timer never becomes a dead letter, so nothing else would log it */
	if (!permanent && row.nulls[timer_col_last_error])
		ereport(LOG, (errmsg("queen: timer \"%s\" of queue \"%s\" could not be delivered, and will be tried again",
							 shown_key(timer), timer->queue.data),
					  errdetail("%s: %s", sqlstate, error->message)));
	attempts = DatumGetInt32(row.values[timer_col_attempts]) + permanent;
	row.values[timer_col_attempts] = Int32GetDatum(attempts);
	keyed_row_put(&row, timer_col_last_error, CStringGetTextDatum(psprintf("%s: %s", sqlstate, error->message)));
	if (attempts >= max_attempts && bury(timers, timer, &row))
		return true;
	if (attempts == max_attempts && permanent)
		ereport(WARNING, (errmsg("queen: a message of cron rule \"%s\" of queue \"%s\" could not be delivered",
								 shown_key(timer), timer->queue.data),
						  errdetail("%s: %s", sqlstate, error->message),
						  errhint("It will be tried again. queen.declare_cron() replaces the rule.")));
	if (permanent)
		delay = Min(first_delay << Min(attempts - 1, 6), max_delay);
	/* ever more rarely, since each of perhaps a million timers fails by itself */
	if (awaits_repair)
	{
		(void) damage_note(error->sqlerrcode);
		delay = std::clamp((now - timer->deliver_at) / 2, min_repair_delay, max_repair_delay);
	}
	keyed_row_put(&row, timer_col_retry_at, TimestampTzGetDatum(now + delay));
	timer_update(timers, &row);
	return false;
}

} // namespace queen
