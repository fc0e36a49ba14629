/*
 * key_phase.cpp: taking dedup_keys. See key_phase.h.
 *
 * Raises. Locks: what dedup_take holds to the end of the transaction. Runs in backends, in PRE_COMMIT.
 */
#include "log/push/key_phase.h"

#include "log/push/dedup.h"
#include "server/uuids.h"

namespace queen
{

namespace
{

/* Columns of the sort, from 0; all but the last are its key. Any order of hashes will do if all backends share it. */
enum SortColumn : int
{
	sort_rank,
	sort_hash_high,
	sort_hash_low,
	sort_frame, /* of two messages with one key the first one counts */
	sort_message_id,
};

} // namespace

void
key_phase_open(KeyPhase *phase, uint64 frames)
{
	phase->sort.open<sort_message_id>(UUIDOID);
	phase->duplicates = (uint8 *) palloc_extended(frames / 8 + 1, MCXT_ALLOC_HUGE | MCXT_ALLOC_ZERO);
}

void
key_phase_add(KeyPhase *phase, int rank, const core::Uuid *key_hash, const core::Uuid *message_id, uint64 frame)
{
	int64 halves[2];

	Assert(rank >= 0);
	memcpy(halves, key_hash->bytes, sizeof(halves));
	phase->sort.put({Int64GetDatum(rank), Int64GetDatum(halves[0]), Int64GetDatum(halves[1]),
					 Int64GetDatum((int64) frame), PointerGetDatum(message_id->bytes)});
}

void
key_phase_run(KeyPhase *phase, FlushTarget *targets)
{
	MemoryContext per_key = AllocSetContextCreate(CurrentMemoryContext, "queen flush key", ALLOCSET_DEFAULT_SIZES);
	DedupTable dedup;

	tuplesort_performsort(phase->sort.state);
	dedup_open(&dedup);
	phase->sort.drain([&](TupleTableSlot *slot) {
		MemoryContext caller = MemoryContextSwitchTo(per_key);
		FlushTarget *target = &targets[slot_int8(slot, sort_rank)];
		const int64 window = target->known.dedup_window;
		const char *queue_name = name_to_cstring(target->buffered->queue->name);
		const char *partition_name = name_to_cstring(target->buffered->name);
		const int64 halves[] = {slot_int8(slot, sort_hash_high), slot_int8(slot, sort_hash_low)};
		const uint64 frame = (uint64) slot_int8(slot, sort_frame);
		const core::Uuid message_id = uuid_from_datum(slot_datum(slot, sort_message_id));
		core::Uuid hash;
		KeyOwner owner;

		memcpy(hash.bytes, halves, sizeof(halves));
		if (window > 0)
			target->keyed = true;
		if (window > 0 && !dedup_take(&dedup, target->known.partition_id, &hash, &message_id, window, queue_name,
									  partition_name, &owner))
		{
			if (target->known.dedup_error)
				raise_duplicate(queue_name, partition_name, psprintf("message %s", uuid_text(message_id)), &owner);
			phase->duplicates[frame / 8] |= (uint8) (1U << (frame % 8));
		}
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_key);
	});
	dedup_close(&dedup);
	MemoryContextDelete(per_key);
}

} // namespace queen
