/*
 * candidates.h: a pop's candidates when no ring supplies them: the partition it names, or all of the queue's.
 *
 * Raises. Takes no lock but the table's.
 */
#ifndef QUEEN_LOG_POP_CANDIDATES_H
#define QUEEN_LOG_POP_CANDIDATES_H

#include "log/catalog/partitions.h"
#include "log/pop/claim.h"
#include "server/transactions/test_mode.h"

namespace queen
{

/* Visit the partitions with first <= id <= last, taking a new snapshot for each page. Returns false if visit did. */
template <typename Visit>
bool
each_candidate_between(PartitionTable *partitions, int64 log_id, int64 first, int64 last, Visit visit)
{
	constexpr int page_size = 64;
	MemoryContext page = AllocSetContextCreate(CurrentMemoryContext, "queen candidates", ALLOCSET_DEFAULT_SIZES);
	PartitionRow rows[page_size];
	int count = page_size;
	bool more = true;

	while (more && count == page_size && first <= last)
	{
		MemoryContext caller = MemoryContextSwitchTo(page);
		Snapshot snapshot = register_latest_snapshot();

		count = partition_page(partitions, log_id, first, last, snapshot, rows, page_size);
		UnregisterSnapshot(snapshot);
		MemoryContextSwitchTo(caller);
		for (int i = 0; more && i < count; i++)
		{
			Candidate candidate = {rows[i].partition_id, rows[i].name};

			more = visit(&candidate);
			first = rows[i].partition_id + 1;
		}
		MemoryContextReset(page);
	}
	MemoryContextDelete(page);
	return more;
}

/*
 * Call visit(candidate) for the named partition or, if that is null, for each partition until it returns false. The
 * walk starts at the id `first` and wraps around. With 0 it starts at random, so that concurrent consumers spread out
 * and a busy partition cannot starve the others.
 */
template <typename Visit>
void
each_candidate(int64 log_id, const Name *partition, int64 first, Visit visit)
{
	PartitionTable partitions;
	PartitionRow row;

	partition_table_open(&partitions, AccessShareLock);
	if (partition == nullptr)
	{
		Snapshot snapshot = register_latest_snapshot();
		int64 least;
		int64 greatest;
		const bool any = partition_id_range(&partitions, log_id, snapshot, &least, &greatest);

		UnregisterSnapshot(snapshot);
		if (any && (first < least || first > greatest + 1))
			first = test_mode.is_on
						? least
						: (int64) pg_prng_uint64_range(&pg_global_prng_state, (uint64) least, (uint64) greatest);
		if (any && each_candidate_between(&partitions, log_id, first, greatest, visit))
			each_candidate_between(&partitions, log_id, least, first - 1, visit);
	}
	else if (partition_find(&partitions, log_id, *partition, &row))
		each_candidate_between(&partitions, log_id, row.partition_id, row.partition_id, visit);
	partition_table_close(&partitions);
}

} // namespace queen

#endif
