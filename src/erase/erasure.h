/*
 * erasure.h: a call of queen.erase, and its steps. All functions raise; those named erase_… commit.
 */
#ifndef QUEEN_ERASE_ERASURE_H
#define QUEEN_ERASE_ERASURE_H

#include "erase/leftovers.h"
#include "message/filter.h"
#include "server/calls/errors.h"
#include "server/rights/guards.h"
#include "server/tables/table_access.h"
#include "server/transactions/audit.h"

namespace queen
{

struct Erasure
{
	pg_uuid_t tenant;
	Name queue; /* terminated */
	Filter filter;
	Leftovers *leftovers;
	int compression;
	int64 erased;
	IdSet row_ids; /* of the timers, jobs and dead letters that were erased, and their earlier ids */
	LocalArray<int64> letter_partitions; /* of the dead letters that were erased, with repetitions */
	bool name_is_known;					 /* something has the queue's name */
	MemoryContext per_step;
};

/* The work that a step has done. */
struct EraseStep
{
	static constexpr int max_visits = 10000;
	static constexpr int max_changes = 200;
	int visits;	 /* messages or rows */
	int changes; /* rows; a step that has changed one waits for no consumer */

	/* Count a visit. Returns false if the step must end instead. */
	bool
	may_go_on()
	{
		CHECK_FOR_INTERRUPTS();
		return visits++ < max_visits && changes < max_changes;
	}

	/* Delete a row. Returns false if the next step must look at it again. */
	bool
	try_delete(Relation table, ItemPointerData tid, Snapshot snapshot)
	{
		return changes++ == 0 ? delete_row_unless_changed(table, &tid, snapshot)
							  : delete_row_unless_locked(table, &tid, snapshot);
	}
};

/* Call work(step) and commit, until it returns false. Each step has its own memory context. */
template <typename Work>
void
erase_in_steps(Erasure *erasure, Work work)
{
	for (bool more = true; more;)
	{
		MemoryContext caller = MemoryContextSwitchTo(erasure->per_step);
		const int64 erased_before = erasure->erased;
		EraseStep step = {};

		CHECK_FOR_INTERRUPTS();
		guard_write("queen.erase()");
		/* for TOAST */
		PushActiveSnapshot(GetTransactionSnapshot());
		more = work(&step);
		/* the call may fail before it logs its total */
		if (erased_before == 0 && erasure->erased > 0)
			audit_queue("began to erase messages of", erasure->queue);
		PopActiveSnapshot();
		MemoryContextSwitchTo(caller);
		SPI_commit();
		MemoryContextReset(erasure->per_step);
	}
}

/* rows.cpp. Here and below, queue_id is 0 for a log that was purged. */
void erase_rules(Erasure *erasure);
void erase_timers(Erasure *erasure);
void erase_work_messages(Erasure *erasure, int64 log_id, int64 queue_id);
void erase_dead_letters(Erasure *erasure, int64 queue_id);

/* Erase finished jobs, and then the attempts of all jobs that no longer exist. */
void erase_history(Erasure *erasure, int64 queue_id);

/* steps.cpp: the steps of erased jobs, and the results that they have given or were given. */
void erase_job_steps(Erasure *erasure, int64 queue_id);

/* results.cpp: the results that the jobs of these queues have written, and those under the name. */
void erase_results(Erasure *erasure, std::span<const int64> queue_ids);

/* segments.cpp */
void erase_log_messages(Erasure *erasure, int64 log_id, int64 queue_id);

/* A partition with erased messages. */
struct ErasedPartition
{
	int64 partition_id;
	const char *name;
	bool is_rewritten; /* by this call, not only by an earlier one */
};

/*
 * traces.cpp: forget the errors and retry delays of a partition's consumers for messages that are gone. Waits for all
 * consumers if it was rewritten, and otherwise only for those that have such an error or delay.
 */
void erase_errors(Erasure *erasure, const ErasedPartition *partition, int64 queue_id);

/* Delete the dedup_keys of these messages: from log_txns by partition id, or from job_keys by log id. */
void erase_dedup_keys(Erasure *erasure, Table table, int64 owner_id, const IdSet *ids);

} // namespace queen

#endif
