/*
 * enqueue.cpp: queen.enqueue and enqueue_batch.
 *
 * Raises. Locks: see put.cpp. Runs in backends, at any isolation level.
 */
#include "message/arguments.h"
#include "message/headers.h"
#include "queue/quotas.h"
#include "server/guards.h"
#include "server/result_rows.h"
#include "server/rights.h"
#include "server/settings.h"
#include "server/uuids.h"
#include "timer_store/delayed.h"
#include "workqueue/dedup.h"
#include "workqueue/keys.h"

namespace queen
{

/* Store a delayed message as a timer. */
static void
enqueue_later(Name name, const WorkMessage *message, TimestampTz deliver_at)
{
	TimerMessage later = {};
	QueueRow queue;

	/* a missing queue is created when the timer fires */
	if (queue_find(setting_tenant(), name, &queue))
		queue_check_kind(&queue, QueueKind::work,
						 "Put messages into a log queue with queen.push() or queen.push_batch().");
	reserve_queue(setting_tenant(), name, QueueKind::work);
	later.id = message->id;
	later.partition = default_partition;
	later.deliver_at = deliver_at;
	later.content = message->content;
	later.headers = message->headers;
	later.priority = message->priority;
	later.ttl = message->ttl;
	timer_insert_delayed(name, &later);
}

static JsonbIterator *
keys_argument(FunctionCallInfo fcinfo, int argno, uint32 messages, const char *what)
{
	Jsonb *keys = batch_keys_argument(fcinfo, argno, messages, what);

	return keys != nullptr ? elements_open(keys) : nullptr;
}

QUEEN_FUNCTION(queen_enqueue)
QUEEN_FUNCTION(queen_enqueue_batch)

/* queen.enqueue(queue, message jsonb, priority, ttl, headers, delay, deliver_at, key, dedup_key, on_duplicate) returns uuid */
Datum
queen_enqueue(PG_FUNCTION_ARGS)
{
	WorkMessage message = {};
	PutTarget target;
	Jsonb *content;
	Name queue;

	guard_write("queen.enqueue()");
	queue = queue_argument(fcinfo, Right::producer);
	if (PG_ARGISNULL(1))
		raise_null_argument("message");
	message.priority = priority_argument(fcinfo, 2);
	message.ttl = ttl_argument(fcinfo, 3);
	message.headers = headers_with_key_argument(headers_traced(headers_argument(fcinfo, 4)), fcinfo, 7);
	content = PG_GETARG_JSONB_P(1);
	message_check_size(VARSIZE_ANY_EXHDR(content), message.headers);
	message.content = JsonbPGetDatum(content);
	message.id = message_id_mint(message_id_time());

	const bool later = !PG_ARGISNULL(5) || !PG_ARGISNULL(6);
	const TimestampTz deliver_at = later ? deliver_at_argument(fcinfo, 6, 5) : 0;
	const DuplicateJob action = duplicate_job_argument(fcinfo, 9);
	bool add = true;

	if (!later || has_argument(fcinfo, 8))
	{
		put_open(&target, setting_tenant(), queue, setting_auto_create);
		if (has_argument(fcinfo, 8))
			add = work_dedup_claim(&target, name_argument(fcinfo, 8, "dedup_key"), action, &message);
		if (add && !later)
			put_message(&target, &message);
		put_close(&target);
	}
	if (add && later)
		enqueue_later(queue, &message, deliver_at);
	return uuid_to_datum(message.id);
}

/* queen.enqueue_batch(queue, messages jsonb, priority, ttl, key, keys, dedup_keys, on_duplicate) returns setof uuid */
Datum
queen_enqueue_batch(PG_FUNCTION_ARGS)
{
	const uint64 ms = message_id_time(); /* read the clock once for the batch */
	MemoryContext per_message;
	JsonbIterator *elements;
	WorkMessage message = {};
	PutTarget target;
	Jsonb *messages;
	uint32 count;
	Name queue;

	guard_write("queen.enqueue_batch()");
	queue = queue_argument(fcinfo, Right::producer);
	messages = messages_argument(fcinfo, 1, "queen.enqueue()");
	count = JB_ROOT_COUNT(messages);
	message.priority = priority_argument(fcinfo, 2);
	message.ttl = ttl_argument(fcinfo, 3);

	Jsonb *headers = headers_with_key_argument(nullptr, fcinfo, 4);
	JsonbIterator *keys = keys_argument(fcinfo, 5, count, "key");
	JsonbIterator *dedup_keys = keys_argument(fcinfo, 6, count, "dedup_key");
	const DuplicateJob action = duplicate_job_argument(fcinfo, 7);

	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	put_open(&target, setting_tenant(), queue, setting_auto_create);
	elements = elements_open(messages);
	per_message = AllocSetContextCreate(CurrentMemoryContext, "queen enqueue_batch", ALLOCSET_DEFAULT_SIZES);
	for (uint32 i = 0; i < count; i++)
	{
		JsonbValue value = elements_next(&elements);
		MemoryContext caller = MemoryContextSwitchTo(per_message);
		Jsonb *content = JsonbValueToJsonb(&value);
		Name key;

		message.headers =
			keys != nullptr && batch_key_next(&keys, i, &key, "key") ? headers_with_key(nullptr, key) : headers;
		message_check_size(VARSIZE_ANY_EXHDR(content), message.headers);
		message.content = JsonbPGetDatum(content);
		message.id = message_id_mint(ms);
		message.order = 0;
		if (dedup_keys == nullptr || !batch_key_next(&dedup_keys, i, &key) ||
			work_dedup_claim(&target, key, action, &message))
			put_message(&target, &message);
		put_row(fcinfo, {(const pg_uuid_t *) message.id.bytes});
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_message);
		CHECK_FOR_INTERRUPTS();
	}
	put_close(&target);
	return (Datum) 0;
}

} // namespace queen
