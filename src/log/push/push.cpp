/*
 * push.cpp: queen.push, push_batch, push_bytes.
 *
 * Raises. Locks only tables, since messages are buffered until PRE_COMMIT; a delayed message inserts a timer's row.
 * Runs in backends.
 */
#include "log/push/push_message.h"
#include "message/encryption.h"
#include "message/headers.h"
#include "message/printable.h"
#include "queue/quotas.h"
#include "server/calls/errors.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/disk_reserve.h"
#include "timer_store/delayed.h"

namespace queen
{

namespace
{

/* The partition that the first argument (queue) and the third (partition) name. */
BufferedPartition *
target_argument(FunctionCallInfo fcinfo)
{
	Name queue = queue_argument(fcinfo, Right::producer);

	disk_admit(Table::log_segments);
	return push_target(queue, name_argument(fcinfo, 2, "partition"));
}

/* Is deliver_at or delay given? Raises if dedup_key is, too. */
bool
is_for_later(FunctionCallInfo fcinfo, int key_arg, int delay_arg, int deliver_at_arg)
{
	if (PG_ARGISNULL(delay_arg) && PG_ARGISNULL(deliver_at_arg))
		return false;
	if (!PG_ARGISNULL(key_arg))
		raise_invalid(
			errmsg("dedup_key cannot be combined with %s", PG_ARGISNULL(delay_arg) ? "deliver_at" : "delay"),
			errhint("queen.schedule() takes a timer_key: a second timer with the same key replaces the first."));
	return true;
}

/* Store a delayed message as a timer. function names the caller in errors. */
core::Uuid
add_later(FunctionCallInfo fcinfo, const char *function, bool raw, Datum content, Jsonb *headers)
{
	TimerMessage message = {};
	Name queue;
	QueueOptions options;

	guard_write(function);
	queue = queue_argument(fcinfo, Right::producer);
	disk_admit(Table::log_timers);
	message.partition = name_argument(fcinfo, 2, "partition");
	(void) push_check_kind(queue, &options);
	reserve_queue(setting_tenant(), queue, QueueKind::log);
	message.deliver_at = deliver_at_argument(fcinfo, 6, 5);
	message.raw = raw;
	message.content = content;
	message.headers = headers_with_producer(headers, options.record_producer);
	(void) encryption_check(queue, options.encrypted, stored_value(content, value_form(raw)));
	message_check_printable(stored_value(content, value_form(raw)), stored_value(message.headers));
	message.id = message_id_mint(message_id_time());
	timer_insert_delayed(queue, &message);
	return message.id;
}

/* A single message, with or without a dedup_key. */
core::Uuid
add_single(FunctionCallInfo fcinfo, int key_arg, BufferedPartition *target, bool raw, const Jsonb *headers,
		   const void *payload, Size size)
{
	KeyLookup lookup;
	core::Uuid earlier;
	Name key;

	if (PG_ARGISNULL(key_arg))
		return push_message(target, message_id_time(), raw, headers, payload, size, nullptr);
	key = name_argument(fcinfo, key_arg, "dedup_key");
	lookup = push_key(target, key);
	dedup_look_up({&lookup, 1});
	if (push_is_duplicate(&lookup, key, &earlier))
		return earlier;
	return push_message(target, message_id_time(), raw, headers, payload, size, &lookup.key);
}

/* push and push_bytes (raw), which differ only in the type of their second argument. */
Datum
push_one(FunctionCallInfo fcinfo, const char *function, bool raw)
{
	BufferedPartition *target;
	Jsonb *headers;
	struct varlena *content;
	core::Uuid id;

	guard_push(function);
	if (PG_ARGISNULL(1))
		raise_null_argument(raw ? "payload" : "message");
	headers = headers_traced(headers_argument(fcinfo, 3));
	content = raw ? PG_GETARG_BYTEA_PP(1) : PG_GETARG_VARLENA_P(1);
	if (is_for_later(fcinfo, 4, 5, 6))
		return uuid_to_datum(add_later(fcinfo, function, raw, PointerGetDatum(content), headers));
	target = target_argument(fcinfo);
	headers = headers_with_producer(headers, target->queue->record_producer);
	id = add_single(fcinfo, 4, target, raw, headers, VARDATA_ANY(content), VARSIZE_ANY_EXHDR(content));
	push_write_through();
	return uuid_to_datum(id);
}

/* The bytes of this value as a jsonb. A nested object or array has the same bytes as on its own, and is not copied. */
core::ByteView
jsonb_content(JsonbValue *value)
{
	const Jsonb *made;

	if (value->type == jbvBinary)
		return {(const uint8 *) value->val.binary.data, (Size) value->val.binary.len};
	made = JsonbValueToJsonb(value);
	return {(const uint8 *) VARDATA_ANY(made), VARSIZE_ANY_EXHDR(made)};
}

/* Batch headers: one object for all, or an array with an object or null for each. */
Jsonb *
batch_headers_argument(FunctionCallInfo fcinfo, int argno, uint32 messages, bool *one_each)
{
	Jsonb *headers;

	*one_each = false;
	if (PG_ARGISNULL(argno))
		return headers_traced(nullptr);
	headers = PG_GETARG_JSONB_P(argno);
	if (!JB_ROOT_IS_ARRAY(headers) || JB_ROOT_IS_SCALAR(headers))
		return headers_traced(headers_argument(fcinfo, argno));
	if (JB_ROOT_COUNT(headers) != messages)
		raise_invalid(errmsg("headers has %u elements for %u messages", JB_ROOT_COUNT(headers), messages),
					  errhint("Give one object for all messages, or an array with an object or null for each."));
	*one_each = true;
	return headers;
}

/* The headers of message i, from the next element. */
Jsonb *
own_headers(JsonbIterator **elements, uint32 i)
{
	JsonbValue value = elements_next(elements);
	Jsonb *own;

	if (value.type == jbvNull)
		return headers_traced(nullptr);
	own = JsonbValueToJsonb(&value);
	if (!JB_ROOT_IS_OBJECT(own))
		raise_invalid(errmsg("headers element %u must be a JSON object", i),
					  errhint("Give one object for all messages, or an array with an object or null for each."));
	return headers_traced(own);
}

/* Look up the keys of a batch, in the current memory context. */
KeyLookup *
look_up_keys(Jsonb *keys, const BufferedPartition *target, MemoryContext per_message)
{
	const uint32 count = JB_ROOT_COUNT(keys);
	auto *lookups = (KeyLookup *) MemoryContextAllocHuge(CurrentMemoryContext, sizeof(KeyLookup) * count);
	JsonbIterator *elements = elements_open(keys);
	MemoryContext caller = MemoryContextSwitchTo(per_message);

	for (uint32 i = 0; i < count; i++)
	{
		Name key;

		CHECK_FOR_INTERRUPTS();
		lookups[i] = batch_key_next(&elements, i, &key) ? push_key(target, key) : KeyLookup{};
		MemoryContextReset(per_message);
	}
	MemoryContextSwitchTo(caller);
	dedup_look_up({lookups, count});
	return lookups;
}

} // namespace

/* queen.push(queue, message jsonb, partition, headers, dedup_key, delay, deliver_at) returns uuid */
SQL_FUNCTION(queen_push)
{
	return push_one(fcinfo, "queen.push()", false);
}

/* queen.push_bytes(queue, payload bytea, partition, headers, dedup_key, delay, deliver_at) returns uuid */
SQL_FUNCTION(queen_push_bytes)
{
	return push_one(fcinfo, "queen.push_bytes()", true);
}

/* queen.push_batch(queue, messages jsonb, partition, headers, dedup_keys) returns setof uuid */
SQL_FUNCTION(queen_push_batch)
{
	BufferedPartition *target;
	MemoryContext per_message;
	JsonbIterator *elements;
	JsonbIterator *headers_elements;
	JsonbIterator *keys_elements;
	Jsonb *messages;
	Jsonb *headers;
	Jsonb *keys;
	const KeyLookup *lookups;
	bool one_each;
	bool record_producer;
	uint32 count;
	const uint64 ms = message_id_time(); /* read the clock once for the whole batch */

	guard_push("queen.push_batch()");
	messages = messages_argument(fcinfo, 1, "queen.push()");
	count = JB_ROOT_COUNT(messages);
	headers = batch_headers_argument(fcinfo, 3, count, &one_each);
	keys = batch_keys_argument(fcinfo, 4, count);
	target = target_argument(fcinfo);
	record_producer = target->queue->record_producer;
	if (!one_each)
		headers = headers_with_producer(headers, record_producer);
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);

	elements = elements_open(messages);
	headers_elements = one_each ? elements_open(headers) : nullptr;
	keys_elements = keys != nullptr ? elements_open(keys) : nullptr;
	per_message = AllocSetContextCreate(CurrentMemoryContext, "queen push_batch", ALLOCSET_DEFAULT_SIZES);
	lookups = keys != nullptr ? look_up_keys(keys, target, per_message) : nullptr;
	for (uint32 i = 0; i < count; i++)
	{
		JsonbValue value = elements_next(&elements);
		with_row_context(per_message, [&] {
			core::ByteView message = jsonb_content(&value);
			const Jsonb *message_headers =
				one_each ? headers_with_producer(own_headers(&headers_elements, i), record_producer) : headers;
			core::Uuid id;
			Name key;
			const bool keyed = keys != nullptr && batch_key_next(&keys_elements, i, &key);

			if (!keyed || !push_is_duplicate(&lookups[i], key, &id))
				id = push_message(target, ms, false, message_headers, message.data(), message.size(),
								  keyed ? &lookups[i].key : nullptr);
			put_row(fcinfo, {(const pg_uuid_t *) id.bytes});
		});
		CHECK_FOR_INTERRUPTS();
	}
	push_write_through();
	return (Datum) 0;
}

} // namespace queen
