/*
 * put.cpp: inserting messages into a work queue. See put.h.
 *
 * Raises, except in the participant. Locks, to the end of the transaction: the log, against drop and purge, and a new
 * queue's name. Runs in backends and in the process that fires timers.
 */
#include "workqueue/put/put.h"

#include "queue/drop_lock.h"
#include "queue/event_counts.h"
#include "queue/node.h"
#include "server/calls/call_site.h"
#include "server/calls/uuids.h"
#include "server/memory/kept_array.h"
#include "server/settings.h"
#include "workqueue/counts/shard_choice.h"
#include "workqueue/put/survivor.h"
#include "workqueue/rows/keys.h"
#include "workqueue/rows/message_content.h"
#include "workqueue/steps/step_rows.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

/* A log that this transaction has locked. */
struct LockedLog
{
	int64 log_id;
	SubTransactionId sub;
};

/* For further logs, each call takes the lock again. */
constexpr uint32 max_notes = 1000;
constexpr uint32 kept_notes = 16;
constinit KeptArray<LockedLog, kept_notes> notes = {};

const LockedLog *
note_of(int64 log_id)
{
	for (uint32 i = notes.count; i > 0; i--)
		if (notes.items[i - 1].log_id == log_id)
			return &notes.items[i - 1];
	return nullptr;
}

void
ended(bool committed)
{
	kept_array_clear(&notes);
}

/* Find or create the queue, and lock its log. */
void
lock_queue(const pg_uuid_t *tenant, Name name, bool may_create, QueueRow *queue)
{
	const LockedLog *note;

	for (int64 locked = 0;;)
	{
		const uint64 generation = names_generation();

		CHECK_FOR_INTERRUPTS();
		queue_ensure(tenant, name, may_create, queue, QueueKind::work);
		queue_use_for_work(queue, hint_for_enqueue);
		note = note_of(queue->log_id);
		if (note != nullptr || queue->log_id == locked)
			break;
		locked = queue->log_id;
		drop_lock_shared(locked, queue->name);
		/* a drop or purge that we have waited for sends its invalidation before it releases the lock */
		AcceptInvalidationMessages();
		if (names_generation() == generation)
			break;
	}
	if (note == nullptr && notes.count < max_notes)
	{
		kept_array_reserve(&notes, 1);
		notes.items[notes.count++] = {queue->log_id, GetCurrentSubTransactionId()};
	}
}

} // namespace

/* a rollback to a savepoint releases the locks, so it drops their notes */
const TransactionParticipant put_participant = {
	successors_warn, nullptr, ended, nullptr, kept_array_sub_committed<notes>, kept_array_sub_aborted<notes>};

void
put_open(PutTarget *target, const pg_uuid_t *tenant, Name queue, bool may_create)
{
	*target = {};
	node_note_work(tenant, queue);
	node_check_job(queue);
	lock_queue(tenant, queue, may_create, &target->queue);
	target->now = GetCurrentTimestamp();
	message_table_open(&target->messages, RowExclusiveLock);
}

bool
work_queue_declare(Name name, const char *hint, QueueRow *queue)
{
	if (!queue_find(setting_tenant(), name, queue))
	{
		if (!setting_auto_create)
			return false;
		queue_ensure(setting_tenant(), name, true, queue, QueueKind::work);
	}
	queue_use_for_work(queue, hint);
	return true;
}

int64
put_next_order(PutTarget *target)
{
	if (target->orders == 0)
	{
		target->next_order = next_id(Sequence::message_orders);
		target->orders = orders_of_draw;
	}
	target->orders--;
	return target->next_order++;
}

void
put_message(PutTarget *target, const WorkMessage *message)
{
	MessageRow row = {};

	Assert(target->queue.kind == QueueKind::work);
	row.log_id = target->queue.log_id;
	row.order = message->order != 0 ? message->order % keyed_orders : put_next_order(target);
	if (message->headers != nullptr)
		row.key_hash = key_hash_of(key_of(message->headers));
	if (row.key_hash != 0)
		row.order += keyed_orders;
	row.priority = message->priority != 0 ? message->priority : priority_medium;
	memset(row.nulls, true, sizeof(row.nulls));
	row.in_flight = message->postponed_by > 0;
	row.visible_at = row.in_flight ? target->now + message->postponed_by : 0;
	message_set_expiry(&row, expiry_of_new(&target->queue, message->ttl, target->now + message->postponed_by));
	for (int column = message_col_id; column <= message_col_state; column++)
		row.nulls[column] = column == message_col_delivered_at || column == message_col_receipt;
	row.values[message_col_id] = PointerGetDatum(message->id.bytes);
	row.values[message_col_enqueued_at] = TimestampTzGetDatum(target->now);
	row.values[message_col_shard] = Int16GetDatum(shard_choice_draw(target->messages.install_id, target->queue.log_id));
	message_set_content(&target->messages, &row, value_form(message->raw, message->is_text), message->content);
	row.values[message_col_headers] = PointerGetDatum(message->headers);
	row.nulls[message_col_headers] = message->headers == nullptr;
	uuid_store_unless_nil(message->dedup_hash, row.values, row.nulls, message_col_dedup_hash);
	row.flow = message->flow;
	if ((row.flow & flow_needs_unmet) != 0)
		message_begin_wait(&row, needs_step, endless_wait);
	message_insert(&target->messages, &row, target->queue.queue_id);
	event_note_work(target->messages.install_id, target->queue.queue_id, row.priority, Event::added, 1);
	event_note_work(target->messages.install_id, target->queue.queue_id, row.priority, Event::bytes,
					toast_raw_datum_size(message->content) - VARHDRSZ +
						(message->headers != nullptr ? VARSIZE_ANY_EXHDR(message->headers) : 0));
}

void
put_close(PutTarget *target)
{
	message_table_close(&target->messages);
}

int16
priority_argument(FunctionCallInfo fcinfo, int argno)
{
	require_argument(fcinfo, argno, "priority");
	return priority_named(text_to_cstring(PG_GETARG_TEXT_PP(argno)));
}

int16
priority_named(const char *given)
{
	for (int16 priority = priority_low; priority <= priority_high; priority++)
		if (strcmp(given, priority_text(priority)) == 0)
			return priority;
	raise_invalid(errmsg("invalid priority \"%s\"", excerpt(given)),
				  errhint("Valid priorities are high, medium, and low."));
}

int64
ttl_argument(FunctionCallInfo fcinfo, int argno)
{
	if (PG_ARGISNULL(argno))
		return 0;
	return interval_argument(fcinfo, argno, "ttl", min_ttl, max_ttl);
}

int64
postponement_argument(FunctionCallInfo fcinfo, int argno)
{
	if (!has_filter(fcinfo, argno, "delay"))
		return 0;
	return interval_argument(fcinfo, argno, "delay", 0, max_message_delay);
}

int32
max_attempts_argument(FunctionCallInfo fcinfo, int argno)
{
	if (!has_argument(fcinfo, argno))
		return 0;
	return (int32) count_argument(fcinfo, argno, "max_attempts", 1, max_attempts_limit);
}

} // namespace queen
