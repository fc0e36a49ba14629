/*
 * push_message.cpp: one message into the push buffer. See push_message.h.
 *
 * Raises. Locks only the extension's tables: everything is buffered until PRE_COMMIT. Runs in backends.
 */
#include "log/push/push_message.h"

#include "core/key_hash.h"
#include "log/push/flush.h"
#include "log/push/known_names.h"
#include "message/encryption.h"
#include "queue/node.h"
#include "queue/quotas.h"
#include "server/settings.h"
#include "server/tables/altered_tables.h"
#include "server/tables/relations.h"
#include "server/transactions/xact.h"

namespace queen
{

bool
push_check_kind(Name queue, QueueOptions *options, const char *kind_hint)
{
	QueueRow row;
	const bool found = queue_find(setting_tenant(), queue, &row);

	if (found)
		queue_check_kind(&row, QueueKind::log, kind_hint);
	else
		node_check_may_create(queue);
	*options = found ? row.options : QueueOptions{};
	quota_check_queues(setting_tenant(), queue);
	return found;
}

BufferedPartition *
push_target(Name queue, Name partition, const char *kind_hint)
{
	BufferedPartition *target;
	BufferedQueue *buffered;
	KnownName known;
	QueueOptions options;
	uint64 generation;
	Oid install_id;

	/*
	 * Lock all that the flush will need now. Then only this transaction can drop the tables before the flush, and a
	 * waiting DROP EXTENSION cannot cause a deadlock.
	 */
	install_id = lock_for_push();
	node_check_bucket(queue, partition);
	target = push_buffer_partition(install_id, setting_tenant(), queue, partition);
	buffered = target->queue;
	generation = names_generation();
	if (buffered->looked && buffered->looked_in == generation && setting_auto_create)
		return target;
	if (known_queue_find(buffered, &known))
	{
		buffered->record_producer = known.record_producer;
		buffered->encrypted = known.encrypted;
		return target;
	}
	/* Report a work queue, or a missing queue with auto_create off, in this call. The flush checks again. */
	if (!push_check_kind(queue, &options, kind_hint) && !setting_auto_create)
		raise_unknown_queue(queue);
	buffered->record_producer = options.record_producer;
	buffered->encrypted = options.encrypted;
	buffered->looked = true;
	buffered->looked_in = generation;
	return target;
}

BufferedPartition *
push_target_beside(const BufferedPartition *target, Name partition)
{
	node_check_bucket(target->queue->name, partition);
	return push_buffer_partition_of(target->queue, partition);
}

BufferedPartition *
push_target_of_capture(const pg_uuid_t *tenant, Name queue, Name partition)
{
	BufferedPartition *target = push_buffer_partition(lock_for_push(), tenant, queue, partition);

	node_check_bucket(queue, partition);
	target->queue->is_captured = target->queue->may_create = true;
	return target;
}

bool
push_check_capture(BufferedQueue *queue)
{
	KnownName known;
	QueueRow row;

	if (known_queue_find(queue, &known))
		return known.record_producer;
	if (!queue_find(&queue->tenant, queue->name, &row))
		return false;
	queue_check_kind(&row, QueueKind::log, "A table can only be captured into a log queue.");
	return row.options.record_producer;
}

KeyLookup
push_key(const BufferedPartition *target, Name key, uint32 window_ms)
{
	return {target, {core::key_hash({(const uint8 *) key.data, (Size) key.size}), window_ms}};
}

bool
push_is_duplicate(const KeyLookup *lookup, Name key, core::Uuid *earlier)
{
	const BufferedPartition *target = lookup->partition;
	const core::Uuid *own = lookup->applies ? push_buffer_find_key(target, &lookup->key.hash) : nullptr;

	if (own == nullptr && !lookup->taken)
		return false;

	const KeyOwner owner = own != nullptr ? KeyOwner{*own, pushed_just_now} : lookup->owner;

	if (lookup->is_error)
		raise_duplicate(name_to_cstring(target->queue->name), name_to_cstring(target->name),
						psprintf("dedup_key \"%s\"", name_to_cstring(key)), &owner);
	*earlier = owner.message_id;
	return true;
}

void
push_check_encryption(BufferedQueue *queue, StoredValue content)
{
	if (encryption_check(queue->name, queue->encrypted, content) && !queue->begins_encrypted)
		queue->begins_encrypted = !encryption_begin(&queue->tenant, queue->name);
}

core::Uuid
push_message(BufferedPartition *target, uint64 ms, bool raw, const Jsonb *headers, const void *payload, Size size,
			 const PushKey *key, bool addressed)
{
	const StoredValue content = {{(const uint8 *) payload, size}, value_form(raw)};
	core::Uuid id;

	message_check_printable(content, stored_value(headers));
	/* a table's writes must not fail for this */
	if (!target->queue->is_captured)
		push_check_encryption(target->queue, content);
	id = message_id_mint(ms);
	push_buffer_add(target, &id, raw, headers, payload, size, key, addressed);
	return id;
}

void
push_write_through()
{
	if (!transaction_flushing())
		return;
	flush_pushes();
	/* run the triggers of these rows; the earlier flush has run its own */
	altered_fire(false);
}

} // namespace queen
