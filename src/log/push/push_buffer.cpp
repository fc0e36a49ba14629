/*
 * push_buffer.cpp: what this transaction has pushed and not yet written. See push_buffer.h.
 *
 * Raises for memory and I/O, but never in the savepoint functions. No locks. Runs in backends.
 */
#include "log/push/push_buffer.h"

#include "queue/node.h"
#include "server/memory/containers.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* An entry of a table of names or keys: chained in its bucket. */
struct NameEntry
{
	NameEntry *next;
	uint32 hash;
};

/*
 * A hash table of names in the buffer's context. It lasts one transaction and usually holds one name, so creating a
 * LocalHash, which has its own context, would cost more than all lookups.
 */
struct NameTable
{
	NameEntry **buckets;
	uint32 size; /* a power of two */
	uint32 count;
};

struct QueueEntry
{
	NameEntry entry;
	BufferedQueue queue;
};

struct PartitionEntry
{
	NameEntry entry;
	BufferedPartition partition;
};

/* From this count on, frames belong to this sub-transaction or to one inside it. */
struct Savepoint
{
	SubTransactionId id;
	uint64 count;
	uint64 keyed;
	FilePosition position; /* where the file ended then; known once these frames are in the file */
};

/* Restores a queue's void_below if the subtransaction rolls back. */
struct VoidRecord
{
	VoidRecord *previous;
	BufferedQueue *queue;
	uint64 was;
	SubTransactionId id;
};

/* Lets a push see that its dedup_key is already buffered. Only an aid, of bounded size: the flush checks the table. */
struct PushedKey
{
	NameEntry entry;
	const BufferedPartition *partition;
	core::Uuid hash;
	core::Uuid message_id;
	uint64 frame; /* its number */
	PushedKey *previous;
};

struct Buffer
{
	NameTable queues;
	NameTable partitions;
	QueueEntry *last_queue; /* the last push went there, and the next usually does, too */
	BufferedFrame *last;	/* in memory */
	uint64 count;			/* in memory and in the file */
	Size bytes;				/* in memory */
	uint64 keyed;			/* frames with a dedup_key, in memory and in the file */
	NameTable keys;
	PushedKey *last_key;
	VoidRecord *voided; /* the newest */
	FrameFile file;
	LocalArray<Savepoint> savepoints;
	MemoryContext frames; /* null while there are few */
};

constinit Buffer buffer = {};

/* Kept for the backend's life and emptied between transactions, so that an ordinary batch needs no malloc. */
constinit MemoryContext buffer_context = nullptr;
constexpr Size context_keeps = 64 * 1024;

void
open_buffer()
{
	/* a generation context does not round sizes up to powers of two, and frames are freed newest first */
	if (buffer_context == nullptr)
		buffer_context =
			GenerationContextCreate(TopMemoryContext, "queen push buffer", 0, context_keeps, ALLOCSET_DEFAULT_MAXSIZE);
}

/* Many frames get a context of their own: a name between them would keep their block from being freed by a spill. */
MemoryContext
context_for_frame(Size size)
{
	/* the other contexts would keep its block after it has spilled */
	if (size > core::segment_target_raw)
		return TopTransactionContext;
	if (buffer.frames == nullptr && buffer.bytes > context_keeps * 3 / 4)
		buffer.frames = GenerationContextCreate(buffer_context, "queen push buffer frames", 0, context_keeps,
												ALLOCSET_DEFAULT_MAXSIZE);
	return buffer.frames != nullptr ? buffer.frames : buffer_context;
}

uint32
hash_name(uint32 scope, Name name)
{
	return hash_combine(scope, hash_bytes((const unsigned char *) name.data, name.size));
}

/* The chain in which an entry with this hash is. */
NameEntry *
name_chain(const NameTable *table, uint32 hash)
{
	return table->size == 0 ? nullptr : table->buckets[hash & (table->size - 1)];
}

/* Make room for one more entry. This may raise, so call it before filling the entry. */
void
name_table_room(NameTable *table)
{
	constexpr uint32 least = 16;
	const uint32 size = Max(least, table->size * 2);
	NameEntry **buckets;

	if (table->count < table->size)
		return;
	buckets = (NameEntry **) MemoryContextAllocExtended(buffer_context, sizeof(NameEntry *) * size,
														MCXT_ALLOC_HUGE | MCXT_ALLOC_ZERO);
	for (uint32 i = 0; i < table->size; i++)
	{
		NameEntry *next;

		for (NameEntry *entry = table->buckets[i]; entry != nullptr; entry = next)
		{
			next = entry->next;
			entry->next = buckets[entry->hash & (size - 1)];
			buckets[entry->hash & (size - 1)] = entry;
		}
	}
	if (table->buckets != nullptr)
		pfree(table->buckets);
	table->buckets = buckets;
	table->size = size;
}

void
name_table_add(NameTable *table, NameEntry *entry, uint32 hash)
{
	NameEntry **bucket = &table->buckets[hash & (table->size - 1)];

	Assert(table->count < table->size);
	*entry = {*bucket, hash};
	*bucket = entry;
	table->count++;
}

/* Never raises. */
void
name_table_remove(NameTable *table, const NameEntry *entry)
{
	NameEntry **link = &table->buckets[entry->hash & (table->size - 1)];

	while (*link != entry)
		link = &(*link)->next;
	*link = entry->next;
	table->count--;
}

/* Allocate an entry followed by a copy of the name, and point *name to that copy. */
void *
make_entry(Size size, Name *name)
{
	char *entry = (char *) MemoryContextAlloc(buffer_context, size + (Size) name->size);

	memcpy(entry + size, name->data, (Size) name->size);
	name->data = entry + size;
	return entry;
}

bool
is_queue(const BufferedQueue *queue, Oid install_id, const pg_uuid_t *tenant, Name name)
{
	return queue->install_id == install_id && memcmp(&queue->tenant, tenant, sizeof(*tenant)) == 0 &&
		   same_name(queue->name, name);
}

uint32
hash_queue(Oid install_id, const pg_uuid_t *tenant, Name name)
{
	return hash_name(hash_combine(install_id, hash_bytes(tenant->data, UUID_LEN)), name);
}

QueueEntry *
look_for_queue(uint32 hash, Oid install_id, const pg_uuid_t *tenant, Name name)
{
	for (NameEntry *entry = name_chain(&buffer.queues, hash); entry != nullptr; entry = entry->next)
		if (entry->hash == hash && is_queue(&((QueueEntry *) entry)->queue, install_id, tenant, name))
			return (QueueEntry *) entry;
	return nullptr;
}

QueueEntry *
find_queue(Oid install_id, const pg_uuid_t *tenant, Name name)
{
	const uint32 hash = hash_queue(install_id, tenant, name);
	QueueEntry *made;

	if (QueueEntry *found = look_for_queue(hash, install_id, tenant, name))
		return found;
	name_table_room(&buffer.queues);
	made = (QueueEntry *) make_entry(sizeof(QueueEntry), &name);
	made->queue = {install_id, *tenant, name};
	made->queue.hash = hash;
	name_table_add(&buffer.queues, &made->entry, hash);
	return made;
}

int
compare_names(Name a, Name b)
{
	int common = memcmp(a.data, b.data, (Size) Min(a.size, b.size));

	return common != 0 ? common : a.size - b.size;
}

bool
partition_precedes(const BufferedPartition *a, const BufferedPartition *b)
{
	int result = memcmp(a->queue->tenant.data, b->queue->tenant.data, UUID_LEN);

	if (result == 0)
		result = compare_names(a->queue->name, b->queue->name);
	if (result == 0)
		result = compare_names(a->name, b->name);
	return result < 0;
}

/* A key's hash is evenly distributed already. */
uint32
hash_key(const BufferedPartition *partition, const core::Uuid *key_hash)
{
	uint32 part;

	memcpy(&part, key_hash->bytes, sizeof(part));
	return part ^ partition->hash;
}

void
remember_key(const BufferedFrame *frame)
{
	PushedKey *key;

	/* the first message keeps the key */
	if (buffer.keys.count >= Min((Size) setting_push_buffer_size * 1024 / sizeof(PushedKey), (Size) PG_INT32_MAX) ||
		push_buffer_find_key(frame->partition, &frame->key.hash) != nullptr)
		return;
	name_table_room(&buffer.keys);
	key = (PushedKey *) MemoryContextAlloc(buffer_context, sizeof(PushedKey));
	*key = {{}, frame->partition, frame->key.hash, frame->frame.message_id, frame->number, buffer.last_key};
	name_table_add(&buffer.keys, &key->entry, hash_key(frame->partition, &frame->key.hash));
	buffer.last_key = key;
}

/* Forget the keys of this frame and later ones. Never raises. */
void
forget_keys(uint64 frame)
{
	while (buffer.last_key != nullptr && buffer.last_key->frame >= frame)
	{
		PushedKey *key = buffer.last_key;

		buffer.last_key = key->previous;
		name_table_remove(&buffer.keys, &key->entry);
		pfree(key);
	}
}

/* Forget the newest frame in memory. Never raises. */
void
drop_last()
{
	BufferedFrame *frame = buffer.last;

	Assert(frame->number == buffer.count - 1);
	Assert(frame->partition->last == frame && frame->partition->count > 0);
	frame->partition->last = frame->previous_of_partition;
	frame->partition->count--;
	buffer.last = frame->previous;
	buffer.count--;
	buffer.bytes -= frame->size;
	pfree(frame);
}

/* Append all frames in memory to the file, in their order, and forget them in memory. */
void
spill()
{
	const uint64 in_memory = buffer.count - buffer.file.count;
	const FrameFile before = buffer.file;
	BufferedFrame **frames =
		(BufferedFrame **) MemoryContextAllocHuge(buffer_context, sizeof(BufferedFrame *) * in_memory);
	int savepoint = 0;
	uint64 i = in_memory;

	for (BufferedFrame *f = buffer.last; f != nullptr; f = f->previous)
		frames[--i] = f;
	/* memory holds exactly the frames after the file's count */
	Assert(i == 0);
	while (savepoint < buffer.savepoints.count && buffer.savepoints.items[savepoint].count < before.count)
		savepoint++;
	PG_TRY();
	{
		for (i = 0; i < in_memory; i++)
		{
			for (; savepoint < buffer.savepoints.count && buffer.savepoints.items[savepoint].count == buffer.file.count;
				 savepoint++)
				buffer.savepoints.items[savepoint].position = buffer.file.end;
			frame_file_append(&buffer.file, frames[i]->partition->number, &frames[i]->frame,
							  frames[i]->keyed ? &frames[i]->key : nullptr);
		}
	}
	PG_CATCH();
	{
		/*
		 * Leave the buffer as it was, for a handler that catches a full disk, say. If the file accepts no more writes,
		 * the commit fails too, so nothing is written in part.
		 */
		frame_file_cut(&buffer.file, before.end, before.count);
		PG_RE_THROW();
	}
	PG_END_TRY();
	for (; savepoint < buffer.savepoints.count; savepoint++)
		buffer.savepoints.items[savepoint].position = buffer.file.end;

	for (i = in_memory; i > 0; i--)
	{
		frames[i - 1]->partition->last = nullptr;
		frames[i - 1]->partition->count = 0;
		pfree(frames[i - 1]);
	}
	Assert(buffer.file.count == buffer.count);
	pfree(frames);
	buffer.last = nullptr;
	buffer.bytes = 0;
}

/* Note the savepoint that a frame added now belongs to. */
void
note_savepoint()
{
	SubTransactionId id = GetCurrentSubTransactionId();
	int n = buffer.savepoints.count;

	if (id == TopSubTransactionId || (n > 0 && buffer.savepoints.items[n - 1].id == id))
		return;
	Assert(n == 0 || (buffer.savepoints.items[n - 1].id < id && buffer.savepoints.items[n - 1].count <= buffer.count));
	buffer.savepoints.reserve(16, buffer_context);
	buffer.savepoints.append({id, buffer.count, buffer.keyed, buffer.file.end});
}

} // namespace

BufferedPartition *
push_buffer_partition(Oid install_id, const pg_uuid_t *tenant, Name queue_name, Name name)
{
	QueueEntry *queue = buffer.last_queue;

	node_note_work(tenant, queue_name);
	open_buffer();
	if (queue == nullptr || !is_queue(&queue->queue, install_id, tenant, queue_name))
		queue = find_queue(install_id, tenant, queue_name);
	buffer.last_queue = queue;
	queue->queue.may_create |= setting_auto_create;
	return push_buffer_partition_of(&queue->queue, name);
}

BufferedPartition *
push_buffer_partition_of(BufferedQueue *queue, Name name)
{
	const uint32 hash = hash_name(queue->hash, name);
	PartitionEntry *made;

	for (NameEntry *entry = name_chain(&buffer.partitions, hash); entry != nullptr; entry = entry->next)
	{
		BufferedPartition *partition = &((PartitionEntry *) entry)->partition;

		if (entry->hash == hash && partition->queue == queue && same_name(partition->name, name))
			return partition;
	}
	name_table_room(&buffer.partitions);
	made = (PartitionEntry *) make_entry(sizeof(PartitionEntry), &name);
	made->partition = {queue, name, hash, buffer.partitions.count, nullptr, 0};
	name_table_add(&buffer.partitions, &made->entry, hash);
	return &made->partition;
}

void
push_buffer_add(BufferedPartition *partition, const core::Uuid *id, bool raw, const Jsonb *headers, const void *payload,
				Size payload_size, const PushKey *key, bool addressed)
{
	core::Frame frame = {*id, raw};

	frame_set_headers(&frame, headers);
	frame.payload = {(const uint8 *) payload, payload_size};
	frame.addressed = addressed;
	push_buffer_add_frame(partition, &frame, key);
}

void
push_buffer_add_frame(BufferedPartition *partition, const core::Frame *given, const PushKey *key)
{
	const Size headers_size = given->headers.size();
	const Size payload_size = given->payload.size();
	BufferedFrame *frame;
	uint8 *bytes;

	Assert(!given->addressed || given->has_headers);
	Assert(!given->erased);
	note_savepoint();
	frame = (BufferedFrame *) MemoryContextAlloc(context_for_frame(payload_size),
												 sizeof(BufferedFrame) + headers_size + payload_size);
	bytes = (uint8 *) (frame + 1);
	if (headers_size > 0)
		memcpy(bytes, given->headers.data(), headers_size);
	if (payload_size > 0)
		memcpy(bytes + headers_size, given->payload.data(), payload_size);
	frame->frame = *given;
	frame->frame.headers = {bytes, headers_size};
	frame->frame.payload = {bytes + headers_size, payload_size};
	frame->partition = partition;
	frame->number = buffer.count;
	frame->size = sizeof(BufferedFrame) + headers_size + payload_size;
	frame->keyed = key != nullptr;
	if (frame->keyed)
	{
		frame->key = *key;
		buffer.keyed++;
		remember_key(frame);
	}
	frame->previous = buffer.last;
	frame->previous_of_partition = partition->last;
	buffer.last = frame;
	partition->last = frame;
	partition->count++;
	buffer.count++;
	buffer.bytes += frame->size;
	if (buffer.bytes > (Size) setting_push_buffer_size * 1024)
		spill();
}

BufferedQueue *
push_buffer_find_queue(Oid install_id, const pg_uuid_t *tenant, Name name)
{
	QueueEntry *found = look_for_queue(hash_queue(install_id, tenant, name), install_id, tenant, name);

	return found != nullptr ? &found->queue : nullptr;
}

void
push_buffer_skip(BufferedQueue *queue)
{
	auto *record = (VoidRecord *) MemoryContextAlloc(buffer_context, sizeof(VoidRecord));

	*record = {buffer.voided, queue, queue->void_below, GetCurrentSubTransactionId()};
	buffer.voided = record;
	queue->void_below = buffer.count;
}

void
push_buffer_void(const pg_uuid_t *tenant, Name name)
{
	for (uint32 i = 0; i < buffer.queues.size; i++)
		for (NameEntry *entry = buffer.queues.buckets[i]; entry != nullptr; entry = entry->next)
		{
			BufferedQueue *queue = &((QueueEntry *) entry)->queue;

			if (is_queue(queue, queue->install_id, tenant, name))
				push_buffer_skip(queue);
		}
	/* some of the keys are void now, and it is safe to forget all */
	forget_keys(0);
}

uint64
push_buffer_count()
{
	return buffer.count;
}

const core::Uuid *
push_buffer_find_key(const BufferedPartition *partition, const core::Uuid *key_hash)
{
	const uint32 hash = hash_key(partition, key_hash);

	for (const NameEntry *entry = name_chain(&buffer.keys, hash); entry != nullptr; entry = entry->next)
	{
		const PushedKey *key = (const PushedKey *) entry;

		if (entry->hash == hash && key->partition == partition && key->hash == *key_hash)
			return &key->message_id;
	}
	return nullptr;
}

uint64
push_buffer_keyed()
{
	return buffer.keyed;
}

const BufferedFrame *
push_buffer_last()
{
	return buffer.last;
}

BufferedPartition **
push_buffer_sorted(int *count)
{
	const NameTable *table = &buffer.partitions;
	BufferedPartition **sorted = (BufferedPartition **) palloc_extended(
		sizeof(BufferedPartition *) * ((Size) table->count + 1), MCXT_ALLOC_HUGE);
	int n = 0;

	for (uint32 i = 0; i < table->size; i++)
		for (NameEntry *entry = table->buckets[i]; entry != nullptr; entry = entry->next)
			sorted[n++] = &((PartitionEntry *) entry)->partition;
	Assert((uint32) n == table->count);
	std::sort(sorted, sorted + n, partition_precedes);
	*count = n;
	return sorted;
}

uint32
push_buffer_partitions()
{
	return buffer.partitions.count;
}

FrameFile *
push_buffer_file()
{
	if (buffer.file.file == nullptr)
		return nullptr;
	if (buffer.last != nullptr)
		spill();
	return &buffer.file;
}

void
push_buffer_close()
{
	if (buffer.file.file != nullptr)
		BufFileClose(buffer.file.file);
	push_buffer_forget();
}

void
push_buffer_forget()
{
	/* the resource owner closes the file */
	if (buffer_context != nullptr)
		MemoryContextReset(buffer_context);
	buffer = {};
}

void
push_buffer_sub_committed(SubTransactionId self, SubTransactionId parent)
{
	int n = buffer.savepoints.count;

	for (VoidRecord *record = buffer.voided; record != nullptr && record->id == self; record = record->previous)
		record->id = parent;
	if (n == 0 || buffer.savepoints.items[n - 1].id != self)
		return;
	if (parent == TopSubTransactionId || (n > 1 && buffer.savepoints.items[n - 2].id == parent))
		buffer.savepoints.count = n - 1;
	else
		buffer.savepoints.items[n - 1].id = parent;
}

void
push_buffer_sub_aborted(SubTransactionId self)
{
	int n = buffer.savepoints.count;

	for (; buffer.voided != nullptr && buffer.voided->id == self; buffer.voided = buffer.voided->previous)
		buffer.voided->queue->void_below = buffer.voided->was;
	if (n == 0 || buffer.savepoints.items[n - 1].id != self)
		return;
	while (buffer.last != nullptr && buffer.count > buffer.savepoints.items[n - 1].count)
		drop_last();
	if (buffer.count > buffer.savepoints.items[n - 1].count)
	{
		Assert(buffer.count == buffer.file.count && buffer.bytes == 0);
		frame_file_cut(&buffer.file, buffer.savepoints.items[n - 1].position, buffer.savepoints.items[n - 1].count);
		buffer.count = buffer.file.count;
	}
	buffer.keyed = buffer.savepoints.items[n - 1].keyed;
	forget_keys(buffer.savepoints.items[n - 1].count);
	buffer.savepoints.count = n - 1;
}

} // namespace queen
