/*
 * flush.cpp: writing the push buffer, in PRE_COMMIT. See flush.h.
 *
 * flush_pushes raises. The push has locked the tables. Further locks, in this order: the names of new queues, those of
 * new partitions, and dedup_keys, all to the end of the transaction; then one partition at a time, briefly. Runs in
 * backends.
 */
#include "log/push/flush.h"

#include "log/push/key_phase.h"
#include "log/push/push_buffer.h"
#include "log/push/pushed_partitions.h"
#include "log/push/segment_builder.h"
#include "log/push/targets.h"
#include "log/segments/tail_lock.h"
#include "server/settings.h"
#include "server/tables/relations.h"
#include "server/transactions/locks.h"
#include "server/transactions/timed_wait.h"

namespace queen
{

namespace
{

/* Remove partitions of other queues than only, and of tables that this transaction has dropped. Returns how many are left. */
int
drop_void(BufferedPartition **sorted, int count, const BufferedQueue *only)
{
	int left = 0;

	for (int i = 0; i < count; i++)
		if ((only == nullptr || sorted[i]->queue == only) && !install_was_dropped(sorted[i]->queue->install_id))
			sorted[left++] = sorted[i];
	return left;
}

/* Was the frame pushed before this transaction dropped its queue, or has a test written it? */
bool
is_void(const BufferedPartition *partition, uint64 number)
{
	return number < partition->queue->void_below;
}

/* How many frames of a partition in memory are to be written. */
uint64
count_frames(const BufferedPartition *partition)
{
	uint64 count = 0;

	if (partition->queue->void_below == 0)
		return partition->count;
	for (const BufferedFrame *f = partition->last; f != nullptr && !is_void(partition, f->number);
		 f = f->previous_of_partition)
		count++;
	return count;
}

/* Take the keys of the frames in memory. */
void
take_keys(KeyPhase *keys, const int *rank_of, FlushTarget *targets)
{
	key_phase_open(keys, push_buffer_count());
	for (const BufferedFrame *f = push_buffer_last(); f != nullptr; f = f->previous)
		if (f->keyed && rank_of[f->partition->number] >= 0 && !is_void(f->partition, f->number))
			key_phase_add(keys, rank_of[f->partition->number], &f->key, &f->frame.message_id, f->number);
	key_phase_run(keys, targets);
}

/* Map each partition's number in the buffer to its index in sorted, or to -1 if it is void. */
int *
ranks_of(BufferedPartition **sorted, int count)
{
	const uint32 numbers = push_buffer_partitions();
	int *rank_of = (int *) palloc(sizeof(int) * numbers);

	for (uint32 i = 0; i < numbers; i++)
		rank_of[i] = -1;
	for (int i = 0; i < count; i++)
		rank_of[sorted[i]->number] = i;
	return rank_of;
}

/* Everything is in memory: each partition's frames are a list. */
void
flush_memory(BufferedPartition **sorted, int count, bool preparing)
{
	uint64 *counts = (uint64 *) palloc(sizeof(uint64) * (Size) count);
	const bool keyed = push_buffer_keyed() > 0;
	KeyPhase keys;
	FlushTarget *targets;
	SegmentBuilder builder;

	for (int i = 0; i < count; i++)
		counts[i] = count_frames(sorted[i]);
	targets = targets_resolve(sorted, counts, count, preparing);
	if (keyed)
		take_keys(&keys, ranks_of(sorted, count), targets);
	segment_builder_open(&builder, preparing);
	for (int i = 0; i < count; i++)
	{
		uint64 left = counts[i];
		const BufferedFrame **frames =
			(const BufferedFrame **) MemoryContextAllocHuge(CurrentMemoryContext, sizeof(BufferedFrame *) * (left + 1));

		for (const BufferedFrame *f = sorted[i]->last; left > 0; f = f->previous_of_partition)
			frames[--left] = f;
		for (uint64 n = 0; n < counts[i]; n++)
		{
			/* offsets follow the order of the pushes */
			Assert(n == 0 || frames[n - 1]->number < frames[n]->number);
			if (keyed && key_phase_is_duplicate(&keys, frames[n]->number))
				continue;
			segment_builder_room(&builder, &targets[i], &frames[n]->frame);
			segment_builder_add(&builder, &frames[n]->frame);
		}
		/* the builder may still point to frames, never to this array */
		pfree(frames);
	}
	segment_builder_close(&builder);
}

/* The sort would hold two more copies of such a frame, so it gets only the frame's position in the file. */
bool
stays_in_file(const StoredFrame *head)
{
	return head->headers_size + head->payload_size > core::segment_target_raw;
}

/* Add a sorted frame, whose bytes will not last, by copying them into the segment's memory. */
void
add_copy(SegmentBuilder *builder, FlushTarget *target, FrameFile *file, const StoredFrame *head, const uint8 *bytes)
{
	Size size = head->headers_size + head->payload_size;
	uint8 *copy = nullptr;

	if (stays_in_file(head))
	{
		FilePosition position;

		memcpy(&position, bytes, sizeof(position));
		bytes = copy = (uint8 *) MemoryContextAllocHuge(CurrentMemoryContext, size);
		frame_file_body_at(file, position, head, copy);
	}

	core::Frame frame = frame_of(head, bytes);

	segment_builder_room(builder, target, &frame);
	frame = frame_of(head, (const uint8 *) memcpy(MemoryContextAllocHuge(builder->scratch, size + 1), bytes, size));
	if (copy != nullptr)
		pfree(copy);
	segment_builder_add(builder, &frame);
}

/* The buffer has spilled. Its file is in push order, so sort rows of (rank, number, frame) by partition. */
void
flush_file(BufferedPartition **sorted, int count, FrameFile *file, bool preparing)
{
	uint64 *counts = (uint64 *) palloc0(sizeof(uint64) * (Size) count);
	const int *rank_of = ranks_of(sorted, count);
	const bool keyed = push_buffer_keyed() > 0;
	KeyPhase keys;
	MemoryContext per_frame = AllocSetContextCreate(CurrentMemoryContext, "queen flush frame", ALLOCSET_DEFAULT_SIZES);
	FlushTarget *targets;
	SegmentBuilder builder;
	StoredFrame head;
	RowSort sort;

	Assert(push_buffer_last() == nullptr && file->count == push_buffer_count());
	sort.open<2>(BYTEAOID);
	if (keyed)
		key_phase_open(&keys, push_buffer_count());
	frame_file_rewind(file);
	for (int64 number = 0; frame_file_next(file, &head); number++)
	{
		const int rank = rank_of[head.partition];
		const FilePosition position = frame_file_tell(file);
		Size size = sizeof(head) + head.headers_size + head.payload_size;
		struct varlena *stored = (struct varlena *) MemoryContextAllocHuge(per_frame, VARHDRSZ + size);

		Assert(head.partition < push_buffer_partitions());
		Assert(keyed || !head.keyed);
		CHECK_FOR_INTERRUPTS();
		SET_VARSIZE(stored, VARHDRSZ + (stays_in_file(&head) ? sizeof(head) + sizeof(position) : size));
		memcpy(VARDATA(stored), &head, sizeof(head));
		frame_file_body(file, &head, (uint8 *) VARDATA(stored) + sizeof(head));
		if (stays_in_file(&head))
			memcpy(VARDATA(stored) + sizeof(head), &position, sizeof(position));
		if (rank >= 0 && !is_void(sorted[rank], (uint64) number))
		{
			counts[rank]++;
			sort.put({Int64GetDatum(rank), Int64GetDatum(number), PointerGetDatum(stored)});
			if (head.keyed)
				key_phase_add(&keys, rank, &head.key, &head.message_id, (uint64) number);
		}
		MemoryContextReset(per_frame);
	}
	tuplesort_performsort(sort.state);

	targets = targets_resolve(sorted, counts, count, preparing);
	if (keyed)
		key_phase_run(&keys, targets);
	segment_builder_open(&builder, preparing);
	sort.drain([&](TupleTableSlot *slot) {
		const struct varlena *stored = (const struct varlena *) DatumGetPointer(slot_datum(slot, 2));
		const uint8 *bytes = (const uint8 *) VARDATA_ANY(stored);

		if (keyed && key_phase_is_duplicate(&keys, (uint64) slot_int8(slot, 1)))
			return;
		memcpy(&head, bytes, sizeof(head));
		add_copy(&builder, &targets[slot_int8(slot, 0)], file, &head, bytes + sizeof(head));
	});
	segment_builder_close(&builder);
}

void
write_frames(BufferedQueue *only, bool preparing)
{
	MemoryContext context = AllocSetContextCreate(TopTransactionContext, "queen flush", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(context);
	BufferedPartition **sorted;
	FrameFile *file;
	int count;

	/* TOAST needs an active snapshot */
	PushActiveSnapshot(GetLatestSnapshot());
	sorted = push_buffer_sorted(&count);
	count = drop_void(sorted, count, only);
	file = push_buffer_file();
	if (count > 0 && file != nullptr)
		flush_file(sorted, count, file, preparing);
	else if (count > 0)
		flush_memory(sorted, count, preparing);
	if (only != nullptr)
		push_buffer_skip(only);
	else
		push_buffer_close();
	/* make the rows visible to later reads in this transaction */
	CommandCounterIncrement();
	PopActiveSnapshot();
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
}

/* Stays set after PRE_PREPARE, so that pushes from other libraries' callbacks create no names either. */
constinit bool being_prepared = false;

/* Write the frames of one queue, or with null of all. */
void
write_in_time(BufferedQueue *only)
{
	/* Expected waits have their own errors. This limits the others, such as for a lock on an index. */
	if (!within_flush_timeout([&] { write_frames(only, being_prepared); }))
		ereport(ERROR, (errcode(errcode_flush_timeout), errmsg("could not acquire a lock to write pushed messages"),
						errdetail("Waited %d ms for it (queen.flush_timeout).", setting_flush_timeout),
						errhint("Try again.")));
}

void
prepare()
{
	being_prepared = true;
	/* other pushes with these keys would have to wait until the second phase */
	if (push_buffer_keyed() > 0)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has pushed with a dedup_key"),
						errhint("Commit it in one phase, or push without a key.")));
	flush_pushes();
}

void
ended(bool committed)
{
	tail_unlock();
	/* after a failed PREPARE this is a harmless false alarm */
	pushed_partitions_tell(committed || being_prepared);
	being_prepared = false;
	push_buffer_forget();
	segment_builder_forget();
	forget_push_locks();
}

void
sub_aborted(SubTransactionId self)
{
	tail_unlock();
	push_buffer_sub_aborted(self);
	/* the rollback has released the table locks if they were taken since the savepoint */
	forget_push_locks();
}

} // namespace

const TransactionParticipant push_participant = {
	flush_pushes, prepare, ended, nullptr, push_buffer_sub_committed, sub_aborted,
};

void
flush_pushes()
{
	/* Even an empty buffer may have an open file, after a rollback to a savepoint. */
	if (push_buffer_count() == 0)
		push_buffer_close();
	else
		write_in_time(nullptr);
}

bool
has_unwritten_pushes(const pg_uuid_t *tenant, Name name)
{
	const BufferedQueue *queue = push_buffer_find_queue(own_install_id(), tenant, name);
	const BufferedFrame *frame = push_buffer_last();

	if (queue == nullptr)
		return false;
	for (uint64 left = push_buffer_count(); left > queue->void_below; left--, frame = frame->previous)
		if (frame == nullptr || frame->partition->queue == queue)
			return true;
	return false;
}

void
lock_log_for_test(const pg_uuid_t *tenant, Name queue)
{
	const uint64 hash =
		hash_bytes_extended((const unsigned char *) queue.data, queue.size, hash_bytes(tenant->data, UUID_LEN));

	lock_wait(lock_tag(LockClass::test, hash), ExclusiveLock);
}

void
flush_pushes_for_test(const pg_uuid_t *tenant, Name name)
{
	BufferedQueue *queue = push_buffer_find_queue(own_install_id(), tenant, name);

	if (queue == nullptr || queue->void_below == push_buffer_count())
		return;
	/* our messages would be out of reach behind those of another test */
	lock_log_for_test(tenant, name);
	write_in_time(queue);
}

} // namespace queen
