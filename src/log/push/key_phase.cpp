/*
 * key_phase.cpp: taking dedup_keys. See key_phase.h.
 *
 * Raises. Locks: the keys of one partition at a time, briefly; the rows that it writes. Runs in backends, in PRE_COMMIT.
 */
#include "log/push/key_phase.h"

#include "log/push/dedup_runs.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"

namespace queen
{

namespace
{

/* Columns of the sort, from 0; all but the last are its key. */
enum SortColumn : int
{
	sort_rank,
	sort_hash_high,
	sort_hash_low,
	sort_frame, /* of two messages with one key the first one counts */
	sort_window,
	sort_message_id,
};

/* Makes bigints sort as hash_precedes does. */
constexpr uint64 sign_bit = UINT64CONST(1) << 63;

/* The most keys that are taken under one lock. */
constexpr Size chunk_size = 20 * core::run_max_keys;

/* Write a row for each key until one has to be waited for. Returns how many are done. */
Size
take_as_rows(DedupTable *dedup, KeyPartition *partition, std::span<SoughtKey> keys, TimestampTz now)
{
	Size done = 0;

	key_memory_note_rows(partition->id, true);
	while (done < keys.size() && (keys[done].taken || dedup_take(dedup, partition, &keys[done], now)))
		done++;
	return done;
}

/* Take keys of one partition, or find their owners. A wait gives up the lock, so the rest is then looked up again. */
void
take(DedupTable *dedup, KeyPartition *partition, std::span<SoughtKey> keys)
{
	/* a run has one time, and its summary one window */
	bool as_runs = std::ranges::none_of(keys, &SoughtKey::window_ms) && key_memory_wants(partition, keys.size());

	while (!keys.empty())
	{
		KeyCoverage coverage;

		as_runs = as_runs && runs_summarize(dedup, partition);
		if (!as_runs)
			dedup_lock(dedup, partition, ShareLock);
		/* runs first: one that is unpacked meanwhile is then found in the one form or the other */
		if (runs_find(dedup, partition, keys, false, &coverage) == RunSearch::waited)
			continue;
		if (as_runs && coverage.has_rows && !has_rows_beside_runs(dedup, partition))
			key_memory_note_rows(partition->id, coverage.has_rows = false);
		if (!as_runs)
			keys = keys.subspan(take_as_rows(dedup, partition, keys, coverage.now));
		else if (!coverage.has_rows || dedup_find(dedup, partition, keys, coverage.now))
		{
			keys = keys.subspan(runs_write(dedup, partition, keys, coverage.now));
			as_runs = false;
		}
		dedup_unlock(partition);
	}
}

/* Receives the keys in their order, and takes them a chunk at a time. */
struct Taker
{
	KeyPhase *phase;
	FlushTarget *targets;
	DedupTable dedup;
	MemoryContext per_chunk;
	SoughtKey *chunk;
	Size count;

	void
	reject(const SoughtKey &key, const KeyOwner &owner) const
	{
		const FlushTarget *target = &targets[key.group];

		if (target->known.dedup_error)
			raise_duplicate(name_to_cstring(target->buffered->queue->name), name_to_cstring(target->buffered->name),
							psprintf("message %s", uuid_text(key.message_id)), &owner);
		phase->duplicates[key.number / 8] |= (uint8) (1U << (key.number % 8));
	}

	void
	take_chunk()
	{
		if (count == 0)
			return;

		with_row_context(per_chunk, [&] {
			FlushTarget *target = &targets[chunk->group];
			KeyPartition partition = {target->known.partition_id,	 target->known.log_id,	 target->known.dedup_window,
									  target->buffered->queue->name, target->buffered->name, NoLock};

			target->keyed = true;
			take(&dedup, &partition, {chunk, count});
			for (const SoughtKey &key : std::span(chunk, count))
				if (key.taken)
					reject(key, key.owner);
			count = 0;
		});
	}

	void
	add(SoughtKey key)
	{
		const bool same_partition = count > 0 && chunk->group == key.group;

		if (targets[key.group].known.dedup_window == 0 && key.window_ms == 0)
			return;
		if (same_partition && chunk[count - 1].hash == key.hash)
			return reject(key, {chunk[count - 1].message_id, pushed_just_now});
		if (!same_partition || count == chunk_size)
			take_chunk();
		chunk[count++] = key;
	}
};

SoughtKey
key_of_row(TupleTableSlot *slot)
{
	SoughtKey key = {};

	core::store_be(key.hash.bytes, (uint64) slot_int8(slot, sort_hash_high) ^ sign_bit);
	core::store_be(key.hash.bytes + sizeof(uint64), (uint64) slot_int8(slot, sort_hash_low) ^ sign_bit);
	key.message_id = uuid_from_datum(slot_datum(slot, sort_message_id));
	key.number = (uint64) slot_int8(slot, sort_frame);
	key.group = (int) slot_int8(slot, sort_rank);
	key.window_ms = (uint32) slot_int8(slot, sort_window);
	return key;
}

bool
key_precedes(const SoughtKey &a, const SoughtKey &b)
{
	if (a.group != b.group)
		return a.group < b.group;
	return a.hash == b.hash ? a.number < b.number : hash_precedes(a.hash, b.hash);
}

} // namespace

void
key_phase_open(KeyPhase *phase, uint64 frames)
{
	const uint64 size = sizeof(SoughtKey) * push_buffer_keyed();

	phase->keys = size <= (uint64) work_mem * 1024 ? (SoughtKey *) palloc_extended(size, MCXT_ALLOC_HUGE) : nullptr;
	phase->count = 0;
	if (phase->keys == nullptr)
		phase->sort.open<sort_message_id>(UUIDOID);
	phase->duplicates = (uint8 *) palloc_extended(frames / 8 + 1, MCXT_ALLOC_HUGE | MCXT_ALLOC_ZERO);
}

void
key_phase_add(KeyPhase *phase, int rank, const PushKey *key, const core::Uuid *message_id, uint64 frame)
{
	const auto half = [&](Size at) {
		return Int64GetDatum((int64) (core::load_be<uint64>(key->hash.bytes + at) ^ sign_bit));
	};

	Assert(rank >= 0 && phase->count < push_buffer_keyed());
	if (phase->keys != nullptr)
		phase->keys[phase->count] = {{key->hash, *message_id}, frame, rank, key->window_ms, false, {}};
	else
		phase->sort.put({Int64GetDatum(rank), half(0), half(sizeof(uint64)), Int64GetDatum((int64) frame),
						 Int64GetDatum(key->window_ms), PointerGetDatum(message_id->bytes)});
	phase->count++;
}

void
key_phase_run(KeyPhase *phase, FlushTarget *targets)
{
	Taker taker = {phase, targets};

	taker.per_chunk = AllocSetContextCreate(CurrentMemoryContext, "queen flush keys", ALLOCSET_DEFAULT_SIZES);
	dedup_open(&taker.dedup, DedupUse::write);
	if (phase->keys != nullptr)
	{
		std::sort(phase->keys, phase->keys + phase->count, [](auto &a, auto &b) { return key_precedes(a, b); });
		/* a chunk never overtakes the keys that are still to be read */
		taker.chunk = phase->keys;
		for (const SoughtKey &key : std::span(phase->keys, phase->count))
			taker.add(key);
	}
	else
	{
		tuplesort_performsort(phase->sort.state);
		taker.chunk = (SoughtKey *) palloc(sizeof(SoughtKey) * chunk_size);
		phase->sort.drain([&](TupleTableSlot *slot) { taker.add(key_of_row(slot)); });
	}
	taker.take_chunk();
	dedup_close(&taker.dedup);
	MemoryContextDelete(taker.per_chunk);
}

} // namespace queen
