/*
 * dedup_runs.cpp: rows of many dedup_keys. See dedup_runs.h; README.md of this folder says why it holds.
 *
 * Raises. Locks: LockClass::keys, briefly. Waits up to queen.flush_timeout for a transaction whose run has a sought key.
 * Runs in backends and workers.
 */
#include "log/push/dedup_runs.h"

#include "server/calls/uuids.h"
#include "server/transactions/locks.h"

namespace queen
{

namespace
{

/* Others get the lock in between, and a summary that is interrupted goes on where it stopped. */
constexpr int runs_per_step = 1000;

core::Uuid
run_key(uint64 number)
{
	core::Uuid key;

	memset(key.bytes, 0xFF, sizeof(number));
	core::store_be(key.bytes + sizeof(number), number);
	return key;
}

uint64
number_of(TupleTableSlot *slot)
{
	return core::load_be<uint64>(DatumGetUUIDP(slot_datum(slot, txn_col_key_hash))->data + sizeof(uint64));
}

void
scan_runs_from(DedupTable *dedup, const KeyPartition *partition, const core::Uuid *first)
{
	index_scan_start(&dedup->scan, {partition->id, {key_from, first}});
}

bool
next_run(DedupTable *dedup, core::RunView *run)
{
	CHECK_FOR_INTERRUPTS();
	while (index_scan_next(&dedup->scan))
		if (run_of_row(dedup->scan.slot, run))
			return true;
	return false;
}

/* The values of a run's row. They point into this struct. */
struct RunRow
{
	static constexpr bool nulls[txn_cols] = {};
	Datum values[txn_cols];
	core::Uuid key;
	alignas(int32) uint8 blob[VARHDRSZ + core::run_max_bytes];

	RunRow(int64 partition_id, uint64 number, const core::EncodedRun *run, TimestampTz pushed_at)
		: values{Int64GetDatum(partition_id), PointerGetDatum(&key), PointerGetDatum(&run->least_id),
				 TimestampTzGetDatum(pushed_at), PointerGetDatum(blob)},
		  key(run_key(number))
	{
		SET_VARSIZE(blob, VARHDRSZ + run->size);
		memcpy(blob + VARHDRSZ, run->blob, run->size);
	}
};

struct Match
{
	SoughtKey *key;
	KeyOwner owner;
};

/* Owners are considered after the runs were read, since a wait begins the search again. */
struct Search
{
	DedupTable *dedup;
	KeyPartition *partition;
	LocalArray<Match> matches;

	/* The current row has the key at this position. Returns false after waiting for its writer. */
	bool
	found(SoughtKey *key, const core::RunView &run, Size position)
	{
		IndexScan *scan = &dedup->scan;

		/* a run that is being deleted still counts */
		if (dedup->use != DedupUse::read && TransactionIdIsValid(scan->dirty.xmin))
		{
			dedup_wait(partition, scan);
			return false;
		}
		matches.append({key, {run.message_id(position), slot_int8(scan->slot, txn_col_pushed_at)}});
		return true;
	}
};

/* Read each candidate's run once. */
bool
search_candidates(Search *search, LocalArray<RunCandidate> *candidates)
{
	std::ranges::sort(*candidates, {}, &RunCandidate::run);
	for (RunCandidate *first = candidates->begin(), *end; first != candidates->end(); first = end)
	{
		const core::Uuid key = run_key(first->run);
		core::RunView run;

		end = std::find_if(first, candidates->end(), [&](const RunCandidate &c) { return c.run != first->run; });
		index_scan_start(&search->dedup->scan, {search->partition->id, &key});
		/* a dirty scan returns both versions of a run that is being erased from */
		while (next_run(search->dedup, &run))
			for (const RunCandidate &candidate : std::span(first, end))
			{
				const Size position = run.find(candidate.key->hash);

				if (position < run.count && !search->found(candidate.key, run, position))
					return false;
			}
	}
	return true;
}

/* Read this run and all later ones. */
bool
search_rest(Search *search, core::RunView run, std::span<SoughtKey> keys, TimestampTz now)
{
	uint64 begins[1024] = {}; /* a bit for the first two bytes of each sought hash */
	const auto begin_of = [](const core::Uuid &hash) { return core::load_le<uint16>(hash.bytes); };

	std::ranges::sort(keys, hash_precedes, &SoughtKey::hash);
	for (const SoughtKey &key : keys)
		begins[begin_of(key.hash) / 64] |= UINT64CONST(1) << begin_of(key.hash) % 64;
	do
	{
		if (slot_int8(search->dedup->scan.slot, txn_col_pushed_at) <= now - search->partition->window)
			continue;
		for (Size position = 0; position < run.count; position++)
		{
			const core::Uuid hash = run.hash(position);

			if ((begins[begin_of(hash) / 64] >> begin_of(hash) % 64 & 1) == 0)
				continue;
			for (auto key = std::ranges::lower_bound(keys, hash, hash_precedes, &SoughtKey::hash);
				 key != keys.end() && !hash_precedes(hash, key->hash); ++key)
				if (!search->found(&*key, run, position))
					return false;
		}
	} while (next_run(search->dedup, &run));
	return true;
}

void
consider_matches(Search *search, TimestampTz now)
{
	for (const Match &match : search->matches)
	{
		CHECK_FOR_INTERRUPTS();
		dedup_consider(search->partition, match.key, match.owner, now);
	}
	search->matches.count = 0;
}

enum class Progress
{
	complete,
	more,
	full,
};

Progress
summarize_step(DedupTable *dedup, const KeyPartition *partition)
{
	const KeyCoverage coverage = key_memory_find(partition);
	const core::Uuid first = run_key(coverage.next_run);
	uint64 next = coverage.next_run;
	core::RunView run;

	if (coverage.complete)
		return Progress::complete;
	if (!coverage.summarized && !key_memory_begin(partition, has_rows_beside_runs(dedup, partition)))
		return Progress::full;
	scan_runs_from(dedup, partition, &first);
	for (int count = 0; next_run(dedup, &run); count++)
	{
		const uint64 number = number_of(dedup->scan.slot);

		if (count >= runs_per_step && number >= next)
		{
			key_memory_advance(partition, number, false);
			return Progress::more;
		}
		if (!key_memory_learn(partition, number, run, slot_int8(dedup->scan.slot, txn_col_pushed_at)))
			return Progress::full;
		next = number + 1;
	}
	key_memory_advance(partition, next, true);
	return Progress::complete;
}

} // namespace

bool
run_of_row(TupleTableSlot *slot, core::RunView *run)
{
	if (slot_attisnull(slot, txn_col_blob + 1))
		return false;

	const bytea *blob = DatumGetByteaPP(slot_datum(slot, txn_col_blob));

	if (!core::run_open(uuid_from_datum(slot_datum(slot, txn_col_message_id)),
						{(const uint8 *) VARDATA_ANY(blob), VARSIZE_ANY_EXHDR(blob)}, run))
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
						errmsg("row (%u,%u) of table \"log_txns\" has invalid dedup keys",
							   ItemPointerGetBlockNumber(&slot->tts_tid), ItemPointerGetOffsetNumber(&slot->tts_tid)),
						errhint("Delete the row. Duplicates of its messages will then be accepted.")));
	return true;
}

bool
has_rows_beside_runs(DedupTable *dedup, const KeyPartition *partition)
{
	const core::Uuid first = run_key(0);

	Assert(partition->locked == ExclusiveLock);
	return index_scan_first(&dedup->scan, {partition->id, {key_below, &first}});
}

RunSearch
runs_find(DedupTable *dedup, KeyPartition *partition, std::span<SoughtKey> keys, bool may_summarize,
		  KeyCoverage *coverage)
{
	LocalArray<RunCandidate> candidates = {};
	Search search = {dedup, partition, {}};
	core::RunView run;

	Assert(dedup->use == DedupUse::read || partition->locked != NoLock);
	*coverage = key_memory_find(partition, keys, &candidates);
	if (!search_candidates(&search, &candidates))
		return RunSearch::waited;
	consider_matches(&search, coverage->now);
	if (coverage->complete)
		return RunSearch::done;

	const core::Uuid first = run_key(coverage->next_run);

	scan_runs_from(dedup, partition, &first);
	if (!next_run(dedup, &run))
		return RunSearch::done;
	if (may_summarize && coverage->has_room)
		return RunSearch::behind;
	if (!search_rest(&search, run, keys, coverage->now))
		return RunSearch::waited;
	consider_matches(&search, coverage->now);
	return RunSearch::done;
}

bool
runs_summarize(DedupTable *dedup, KeyPartition *partition)
{
	Progress progress;

	Assert(dedup->use != DedupUse::read);
	do
	{
		dedup_lock(dedup, partition, ExclusiveLock);
		progress = summarize_step(dedup, partition);
		if (progress != Progress::complete)
			dedup_unlock(partition);
	} while (progress == Progress::more);
	return progress == Progress::complete;
}

Size
runs_write(DedupTable *dedup, const KeyPartition *partition, std::span<const SoughtKey> keys, TimestampTz now)
{
	for (Size done = 0;;)
	{
		core::RunKey fresh[core::run_max_keys];
		Size positions[core::run_max_keys];
		Size count = 0;
		core::EncodedRun encoded;
		core::RunView run;
		uint64 number;

		for (Size i = done; i < keys.size() && count < lengthof(fresh); i++)
			if (!keys[i].taken)
			{
				positions[count] = i;
				fresh[count++] = keys[i];
			}
		if (count == 0)
			return keys.size();
		core::run_encode({fresh, count}, &encoded);
		(void) core::run_open(encoded.least_id, {encoded.blob, encoded.size}, &run);
		/* memory first: after an error it then names a row too many, which does no harm */
		if (!key_memory_append(partition, run, now, &number))
			return done;

		const RunRow row(partition->id, number, &encoded, now);

		table_writer_insert(&dedup->writer, row.values, row.nulls);
		done = positions[encoded.count - 1] + 1;
	}
}

bool
run_lacks_memory(const KeyPartition *partition, TupleTableSlot *slot)
{
	if (slot_attisnull(slot, txn_col_blob + 1))
		return false;

	const KeyCoverage coverage = key_memory_find(partition);

	return !coverage.complete && !coverage.has_room && number_of(slot) >= coverage.next_run;
}

bool
run_unpack(DedupTable *dedup, KeyPartition *partition, TupleTableSlot *slot)
{
	const TimestampTz pushed_at = slot_int8(slot, txn_col_pushed_at);
	core::RunView run;
	bool stored = run_of_row(slot, &run) && dedup_try_lock(partition, ShareLock);

	for (Size i = 0; stored && i < run.count; i++)
		stored = dedup_store(dedup, partition->id, run.hash(i), {run.message_id(i), pushed_at});
	dedup_unlock(partition);
	return stored;
}

void
run_rewrite(Relation table, TupleTableSlot *slot, std::span<const core::RunKey> keys)
{
	const int64 partition_id = slot_int8(slot, txn_col_partition_id);
	const LOCKTAG tag = lock_tag(LockClass::keys, (uint64) partition_id);
	core::EncodedRun encoded;

	core::run_encode(keys, &encoded);
	Assert(encoded.count == keys.size());

	const RunRow row(partition_id, number_of(slot), &encoded, slot_int8(slot, txn_col_pushed_at));

	/* a dirty scan could miss a row that moves while it runs */
	lock_wait(tag, ExclusiveLock);
	update_row(table, slot->tts_tid, txn_cols, row.values, row.nulls);
	lock_release(tag, ExclusiveLock);
}

} // namespace queen
