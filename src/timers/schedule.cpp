/*
 * schedule.cpp: queen.schedule, schedule_bytes, cancel and cancel_prefix.
 *
 * Raises. Locks: the timers' rows, to the end of the transaction; see README.md for who waits. Runs in backends.
 */
#include "log/push/push_message.h"
#include "message/entrance.h"
#include "queue/quotas.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "server/rights/guards.h"
#include "server/settings.h"
#include "server/tables/disk_reserve.h"
#include "server/transactions/audit.h"
#include "timer_store/delayed.h"
#include "timer_store/timer_rules.h"
#include "timers/timers.h"
#include "workqueue/end/ending.h"
#include "workqueue/put/put.h"
#include "workqueue/rows/keys.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

/* What schedule does with an existing timer. */
enum class Mode
{
	replace,
	keep,
};

Mode
mode_argument(FunctionCallInfo fcinfo, int argno)
{
	const char *mode;

	require_argument(fcinfo, argno, "mode");
	mode = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	if (strcmp(mode, "replace") == 0)
		return Mode::replace;
	if (strcmp(mode, "keep") != 0)
		raise_invalid(errmsg("invalid mode \"%s\"", excerpt(mode)), errhint("Valid values are replace and keep."));
	return Mode::keep;
}

/* Parse priority and ttl. If the queue exists, its kind must agree with them and with the partition. */
void
work_arguments(FunctionCallInfo fcinfo, int priority_arg, int ttl_arg, int key_arg, QueueRow *queue,
			   TimerMessage *message)
{
	const bool partitioned = !is_default_partition(message->partition);

	message->ttl = ttl_argument(fcinfo, ttl_arg);
	if (!PG_ARGISNULL(priority_arg) || message->ttl != 0 || has_argument(fcinfo, key_arg))
		message->priority = PG_ARGISNULL(priority_arg) ? priority_medium : priority_argument(fcinfo, priority_arg);
	if (message->priority != 0 && partitioned)
		raise_invalid(errmsg("partition cannot be combined with priority, ttl, or key"),
					  errhint("Work queues have priorities, log queues have partitions."));
	if (queue != nullptr)
	{
		if (message->priority != 0)
			queue_use_for_work(queue, "Leave out priority, ttl, and key, which are for work queues.");
		else if (partitioned)
			queue_check_kind(queue, QueueKind::log, "A work queue has no partitions: leave partition out.");
	}
}

/* Insert or replace a timer. If the old one is kept, message->id becomes its id. */
TimerVerdict
schedule(const TimerName *name, TimerMessage *message, Mode mode, const QueueRow *queue)
{
	TimerVerdict verdict = TimerVerdict::scheduled;
	TimerTable timers;
	TimerLock lock;
	TimerRow old;
	TimerRow row;

	timer_row_fill(name, message, &row);
	timer_table_open(&timers, RowExclusiveLock);
	do
		lock = timer_lock(&timers, name, &old);
	while (lock == TimerLock::absent && !timer_insert(&timers, &row));
	if (lock == TimerLock::held)
		verdict = TimerVerdict::too_late;
	else if (lock == TimerLock::locked && mode == Mode::keep)
	{
		verdict = TimerVerdict::kept;
		message->id = uuid_from_datum(old.values[timer_col_message_id]);
	}
	else if (lock == TimerLock::locked)
	{
		verdict = TimerVerdict::rescheduled;
		job_end_delayed(&old, JobEnd::superseded, queue);
		row.tid = old.tid;
		row.values[timer_col_created_at] = old.values[timer_col_created_at];
		timer_update(&timers, &row);
	}
	timer_table_close(&timers);
	return verdict;
}

/* schedule and schedule_bytes (raw), which differ only in the type of their third argument. */
Datum
schedule_one(FunctionCallInfo fcinfo, const char *function, bool raw)
{
	TimerName name;
	TimerMessage message = {};
	TimerVerdict verdict;
	QueueRow queue;
	Mode mode;

	guard_write(function);
	disk_admit(Table::log_timers);
	name = timer_name_arguments(fcinfo, Right::producer);
	if (PG_ARGISNULL(2))
		raise_null_argument(raw ? "payload" : "message");
	message.deliver_at = deliver_at_argument(fcinfo, 3, 4);
	message.partition = name_argument(fcinfo, 5, "partition");

	const bool exists = queue_find(name.tenant, name.queue, &queue);
	Entrance entrance = entrance_of_call(fcinfo);

	work_arguments(fcinfo, 6, 7, 10, exists ? &queue : nullptr, &message);
	reserve_queue(name.tenant, name.queue, message.priority != 0 ? QueueKind::work : QueueKind::log,
				  message.priority == 0 && is_default_partition(message.partition));
	mode = mode_argument(fcinfo, 9);
	message.raw = raw;
	message.content = PointerGetDatum(PG_GETARG_VARLENA_P(2));
	entrance.queue = exists ? &queue : nullptr;
	message.headers = job_admit(entrance, {message.content,
										   value_form(raw),
										   headers_argument(fcinfo, 8),
										   {.key = key_argument(fcinfo, 10), .is_traced = true}});
	message.id = message_id_mint(message_id_time());
	verdict = schedule(&name, &message, mode, exists ? &queue : nullptr);
	return timer_verdict_record(fcinfo, verdict, uuid_to_datum(message.id));
}

void
cancel(TimerTable *timers, TimerRow *row, const QueueRow *queue = nullptr)
{
	job_end_delayed(row, JobEnd::cancelled, queue);
	timer_delete(timers, row);
}

bool
parse_uuid(Name text, core::Uuid *id)
{
	if (text.size != 36)
		return false;
	for (int i = 0; i < text.size; i++)
		if (i == 8 || i == 13 || i == 18 || i == 23 ? text.data[i] != '-' : !isxdigit((unsigned char) text.data[i]))
			return false;
	*id = uuid_from_datum(DirectFunctionCall1(uuid_in, CStringGetDatum(name_to_cstring(text))));
	return true;
}

bool
names_job(const TimerTable *timers, const TimerName *name)
{
	MessageTable messages;
	core::Uuid id;
	QueueRow queue;
	TimerRow timer;
	bool found = false;

	if (!parse_uuid(name->key, &id) || !queue_find(name->tenant, name->queue, &queue) || queue.kind != QueueKind::work)
		return false;
	if (timer_find_message(timers, name->tenant, name->queue, id, &timer))
		return true;
	message_table_open(&messages, AccessShareLock);
	(void) find_row(messages.table, messages.by_id, {&id},
					[&](TupleTableSlot *slot) { found = slot_int8(slot, message_col_log_id) == queue.log_id; });
	message_table_close(&messages);
	return found;
}

/* The answer "absent" would suggest that nothing will be delivered. */
void
refuse_unless_gone(const TimerTable *timers, const TimerName *name)
{
	const char *key = name_to_cstring(name->key);

	if (names_job(timers, name))
		ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
						errmsg("\"%s\" is the id of a job of queue \"%s\", not the key of a timer", key,
							   name_to_cstring(name->queue)),
						errhint("Cancel it with queen.cancel_job().")));
	if (index_count_rows(timers->table, timers->by_key, {name->tenant, name->queue, occurrence_name(name).key}) > 0)
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE), errmsg("\"%s\" is the key of a cron rule, not of a timer", key),
				 errhint("Cancel it with queen.unschedule_cron().")));
}

} // namespace

Datum
timer_verdict_record(FunctionCallInfo fcinfo, TimerVerdict verdict, Datum value, bool is_null)
{
	constexpr const char *names[] = {"scheduled", "rescheduled", "kept", "too_late"};

	return make_row(fcinfo, {names[(int) verdict], datum_cell(value, is_null || verdict == TimerVerdict::too_late)});
}

Datum
timer_cancel_verdict(TimerLock lock)
{
	return CStringGetTextDatum(lock == TimerLock::locked ? "cancelled"
							   : lock == TimerLock::held ? "too_late"
														 : "absent");
}

TimerName
timer_name_arguments(FunctionCallInfo fcinfo, Right right)
{
	TimerName name = {setting_tenant(), queue_argument(fcinfo, right), {}};

	name.key = name_argument(fcinfo, 1, "timer_key");
	return name;
}

/*
 * queen.schedule(queue, timer_key, message jsonb, deliver_at, delay, partition, priority, ttl, headers, mode, key) returns
 * (verdict, message_id)
 */
SQL_FUNCTION(queen_schedule)
{
	return schedule_one(fcinfo, "queen.schedule()", false);
}

/* queen.schedule_bytes: the same with payload bytea */
SQL_FUNCTION(queen_schedule_bytes)
{
	return schedule_one(fcinfo, "queen.schedule_bytes()", true);
}

/* queen.cancel(queue, timer_key) returns text */
SQL_FUNCTION(queen_cancel)
{
	TimerLock lock;
	TimerTable timers;
	TimerName name;
	TimerRow row;

	guard_write("queen.cancel()");
	name = timer_name_arguments(fcinfo, Right::producer);
	timer_table_open(&timers, RowExclusiveLock);
	lock = timer_lock(&timers, &name, &row);
	if (lock == TimerLock::locked)
		cancel(&timers, &row);
	else if (lock == TimerLock::absent)
		refuse_unless_gone(&timers, &name);
	timer_table_close(&timers);
	return timer_cancel_verdict(lock);
}

/* queen.cancel_prefix(queue, prefix) returns bigint */
SQL_FUNCTION(queen_cancel_prefix)
{
	MemoryContext per_row;
	TimerTable timers;
	IndexScan scan;
	QueueRow queue_row;
	Name prefix;
	Name queue;
	int64 count = 0;

	guard_write("queen.cancel_prefix()");
	queue = queue_argument(fcinfo, Right::producer);
	prefix = name_argument(fcinfo, 1, "prefix");

	const bool exists = queue_find(setting_tenant(), queue, &queue_row);

	per_row = AllocSetContextCreate(CurrentMemoryContext, "queen timer", ALLOCSET_DEFAULT_SIZES);
	timer_table_open(&timers, RowExclusiveLock);
	prefix_scan_start(&scan, &timers, nullptr, setting_tenant(), queue, prefix);
	while (index_scan_next(&scan))
		with_row_context(per_row, [&] {
			const TimerName found = {setting_tenant(), queue, keyed_row_key(scan.slot)};
			TimerRow row;

			/* skip a timer that is being fired; one that was rescheduled meanwhile is still cancelled */
			if (timer_lock(&timers, &found, &row) == TimerLock::locked)
			{
				cancel(&timers, &row, exists ? &queue_row : nullptr);
				count++;
			}
		});
	index_scan_close(&scan);
	timer_table_close(&timers);
	MemoryContextDelete(per_row);
	/* a single one is routine, like queen.cancel */
	if (count > 1)
		audit_queue("cancelled timers of", queue, count);
	return Int64GetDatum(count);
}

} // namespace queen
