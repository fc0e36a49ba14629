/*
 * dedup_runs.h: rows of queen.log_txns that hold many keys of one flush (core/key_run.h). All functions raise.
 *
 * The key_hash of such a row is eight bytes 0xFF and the run's number, so a partition's runs follow its other rows in
 * the index, in the order in which they were written.
 */
#ifndef QUEEN_LOG_PUSH_DEDUP_RUNS_H
#define QUEEN_LOG_PUSH_DEDUP_RUNS_H

#include "log/push/dedup_memory.h"

namespace queen
{

/* Is this row of log_txns a run? The view lasts while the slot holds the row. */
bool run_of_row(TupleTableSlot *slot, core::RunView *run);

/* Does the partition have a row of one key, however old? Needs the exclusive lock of the keys. */
bool has_rows_beside_runs(DedupTable *dedup, const KeyPartition *partition);

enum class RunSearch
{
	done,
	waited, /* see dedup_wait; search again */
	behind, /* call runs_summarize, and search again */
};

/*
 * Look for the keys in the partition's runs. Those that the memory does not know are all read, which sorts the keys by
 * hash; with may_summarize, only if it has no room for them. Unless the use is read, the keys must be locked.
 */
RunSearch runs_find(DedupTable *dedup, KeyPartition *partition, std::span<SoughtKey> keys, bool may_summarize,
					KeyCoverage *coverage);

/* Take the exclusive lock of the keys, and complete their summary. Returns false, unlocked, if there is no room. */
bool runs_summarize(DedupTable *dedup, KeyPartition *partition);

/* After both: write the keys that are not taken. Returns how many keys it got through before memory was full. */
Size runs_write(DedupTable *dedup, const KeyPartition *partition, std::span<const SoughtKey> keys, TimestampTz now);

/* Would each push to the partition have to read this run, because the memory has no room for it? */
bool run_lacks_memory(const KeyPartition *partition, TupleTableSlot *slot);

/* Give each key of a run its own row. Returns false if that would have to wait; otherwise the run may be deleted. */
bool run_unpack(DedupTable *dedup, KeyPartition *partition, TupleTableSlot *slot);

/* Replace the run in the slot, which this transaction has locked, with one of some of its keys. */
void run_rewrite(Relation table, TupleTableSlot *slot, std::span<const core::RunKey> keys);

} // namespace queen

#endif
