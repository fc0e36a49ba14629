/*
 * push_many.cpp: queen.push_many.
 *
 * Raises. Locks only tables, since messages are buffered until PRE_COMMIT. Runs in backends.
 */
#include "log/push/push_message.h"
#include "message/arrays.h"
#include "message/headers.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/tables/disk_reserve.h"

namespace queen
{

namespace
{

enum Argument : int
{
	arg_queue,
	arg_messages,
	arg_partitions,
	arg_headers,
	arg_dedup_keys,
	arg_payloads,
	arg_partition,
	arg_dedup_window,
};

/* The dedup_keys of this many messages are looked up together. */
constexpr int slice_messages = 8192;

struct Batch
{
	Contents contents;
	ArrayArgument partitions;
	ArrayArgument headers;
	ArrayArgument keys;
	Name partition; /* of a message without one of its own */
	uint32 window_ms;
};

/* Messages are pushed in order, and often have the partition and headers of the one before. */
struct PushProgress
{
	BufferedPartition *target;
	core::Frame blank; /* has only the headers */
	MemoryContext for_headers;
	MemoryContext per_message;
	uint64 ms; /* the clock is read once for the whole batch */
};

Batch
batch_arguments(FunctionCallInfo fcinfo)
{
	Batch batch = {contents_arguments(fcinfo, arg_messages, arg_payloads)};

	batch.partitions = array_argument(fcinfo, arg_partitions, "partitions", &batch.contents);
	batch.headers = array_argument(fcinfo, arg_headers, "headers", &batch.contents);
	batch.keys = array_argument(fcinfo, arg_dedup_keys, "dedup_keys", &batch.contents);
	batch.partition = name_argument(fcinfo, arg_partition, "partition");
	if (has_argument(fcinfo, arg_dedup_window))
		batch.window_ms =
			(uint32) (interval_argument(fcinfo, arg_dedup_window, "dedup_window", 1000, max_dedup_window) / 1000);
	return batch;
}

Name
partition_of(const Batch *batch, int i)
{
	return batch->partitions.has(i) ? name_element(&batch->partitions, i, "partition") : batch->partition;
}

/* Find the partitions of the messages from first on, and look up their keys, unless lookups is null. */
void
aim_slice(const Batch *batch, PushProgress *progress, int first, std::span<BufferedPartition *> targets,
		  KeyLookup *lookups)
{
	for (Size n = 0; n < targets.size(); n++)
	{
		const int i = first + (int) n;

		if (i > 0 && batch->partitions.is_given && !element_repeats(&batch->partitions, i))
			progress->target = push_target_beside(progress->target, partition_of(batch, i));
		targets[n] = progress->target;
		if (lookups != nullptr)
			lookups[n] = batch->keys.has(i)
							 ? push_key(targets[n], name_element(&batch->keys, i, "dedup_key"), batch->window_ms)
							 : KeyLookup{};
	}
	if (lookups != nullptr)
		dedup_look_up({lookups, targets.size()});
}

void
read_headers(const Batch *batch, PushProgress *progress, int i)
{
	const bool record_producer = progress->target->queue->record_producer;
	core::Frame *blank = &progress->blank;
	MemoryContext caller;

	*blank = {};
	if (headers_can_stay_text(&batch->headers, i, record_producer))
	{
		blank->has_headers = blank->text_headers = true;
		blank->headers = batch->headers.bytes(i);
		return;
	}
	MemoryContextReset(progress->for_headers);
	caller = MemoryContextSwitchTo(progress->for_headers);
	frame_set_headers(blank,
					  headers_with_producer(headers_traced(headers_element(&batch->headers, i)), record_producer));
	MemoryContextSwitchTo(caller);
}

bool
is_duplicate(const Batch *batch, int i, const KeyLookup *key, core::Uuid *earlier)
{
	const core::ByteView bytes = batch->keys.bytes(i);
	const Name name = {(const char *) bytes.data(), (int) bytes.size()};
	bool result = false;

	if (!key->is_error)
		return push_is_duplicate(key, name, earlier);
	check_element(&batch->keys, i, [&] { result = push_is_duplicate(key, name, earlier); });
	return result;
}

/* Check message i, even if it is a duplicate, and buffer it if it is not. key is null if it has none. */
core::Uuid
push_element(const Batch *batch, PushProgress *progress, int i, BufferedPartition *target, const KeyLookup *key)
{
	core::Frame frame;
	Content content;

	if (i == 0 || (batch->headers.is_given && !element_repeats(&batch->headers, i)))
		read_headers(batch, progress, i);
	frame = progress->blank;
	content = content_element(&batch->contents, i, frame_headers(&frame));
	push_check_encryption(target->queue, {content.bytes, value_form(content.raw, content.text)});
	if (key != nullptr && is_duplicate(batch, i, key, &frame.message_id))
		return frame.message_id;
	frame.message_id = message_id_mint(progress->ms);
	frame.raw = content.raw;
	frame.text = content.text;
	frame.payload = content.bytes;
	push_buffer_add_frame(target, &frame, key != nullptr ? &key->key : nullptr);
	return frame.message_id;
}

} // namespace

/* queen.push_many(queue, messages text[], partitions, headers, dedup_keys, payloads, partition, dedup_window) */
SQL_FUNCTION(queen_push_many)
{
	guard_push("queen.push_many()");
	disk_admit(Table::log_segments);

	const Name queue = queue_argument(fcinfo, Right::producer);
	const Batch batch = batch_arguments(fcinfo);
	const int count = batch.contents.count;
	const Size room = (Size) Min(count, slice_messages);
	auto *targets = (BufferedPartition **) palloc(sizeof(BufferedPartition *) * room);
	auto *lookups = batch.keys.is_given ? (KeyLookup *) palloc(sizeof(KeyLookup) * room) : nullptr;
	PushProgress progress = {
		push_target(queue, partition_of(&batch, 0), "Put messages into a work queue with queen.enqueue_array().")};
	core::Uuid *ids;
	const Datum result = id_array(count, &ids);

	progress.for_headers = AllocSetContextCreate(CurrentMemoryContext, "queen headers", ALLOCSET_DEFAULT_SIZES);
	progress.per_message = AllocSetContextCreate(CurrentMemoryContext, "queen push_many", ALLOCSET_DEFAULT_SIZES);
	progress.ms = message_id_time();

	MemoryContext caller = MemoryContextSwitchTo(progress.per_message);

	for (int first = 0; first < count; first += slice_messages)
	{
		const int size = Min(count - first, slice_messages);

		aim_slice(&batch, &progress, first, {targets, (Size) size}, lookups);
		for (int n = 0; n < size; n++)
		{
			const int i = first + n;

			CHECK_FOR_INTERRUPTS();
			ids[i] = push_element(&batch, &progress, i, targets[n], batch.keys.has(i) ? &lookups[n] : nullptr);
			MemoryContextReset(progress.per_message);
		}
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(progress.per_message);
	MemoryContextDelete(progress.for_headers);
	push_write_through();
	return result;
}

/* queen_proxy.check_push_many, with the same arguments: raises what they would, before a batch is split between nodes. */
SQL_FUNCTION(queen_check_push_many)
{
	const Batch batch = batch_arguments(fcinfo);
	MemoryContext per_message = AllocSetContextCreate(CurrentMemoryContext, "queen push_many", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(per_message);

	for (int i = 0; i < batch.contents.count; i++)
	{
		CHECK_FOR_INTERRUPTS();
		(void) partition_of(&batch, i);
		if (batch.keys.has(i))
			(void) name_element(&batch.keys, i, "dedup_key");
		(void) content_element(&batch.contents, i, headers_element(&batch.headers, i));
		MemoryContextReset(per_message);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(per_message);
	PG_RETURN_VOID();
}

} // namespace queen
