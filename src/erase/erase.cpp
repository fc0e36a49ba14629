/*
 * erase.cpp: CALL queen.erase(). README.md explains the order of its phases.
 *
 * Raises. Locks: the queue's name against redrives, until the call ends. Runs in backends.
 */

#include "message/erase_lock.h"
#include "erase/erasure.h"
#include "limits/overrides.h"
#include "message/dead_letters.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/transactions/locks.h"
#include "upkeep/dropped.h"
#include "workqueue/rows/keys.h"
#include "workqueue/stats/type_table.h"

namespace queen
{

namespace
{

/* A log that has, or had, the queue's name. */
struct Target
{
	int64 log_id;
	int64 queue_id;
	bool may_be_work;
};

void
note_untestable(void *leftovers, int code, const char *message, const char *hint)
{
	leftover_note((Leftovers *) leftovers, code, message, hint);
}

Filter
criteria_arguments(FunctionCallInfo fcinfo, Leftovers *leftovers)
{
	Filter filter = filter_arguments(fcinfo, {1, 2, 3, 4, 5, 6, 7, "To delete all messages, use queen.purge_queue()."});

	if (!filter.is_given)
		raise_invalid(errmsg("queen.erase() requires a criterion"),
					  errhint("Pass message_ids, partition, key, containing, headers or matching."));
	filter.untestable = note_untestable;
	filter.owner = leftovers;
	return filter;
}

/* A criterion for the other kind of queue would silently select nothing. */
void
check_kind(const Erasure *erasure)
{
	QueueRow queue;

	if (!queue_find(&erasure->tenant, erasure->queue, &queue))
		return;
	if (erasure->filter.partition != nullptr)
		queue_check_kind(&queue, QueueKind::log, "A work queue has no partitions; select its messages by key.");
	if (erasure->filter.key != nullptr)
		queue_check_kind(&queue, QueueKind::work, "A log queue has no keys; select its messages by partition.");
}

/* The queue is read first, so that a concurrent drop or purge cannot hide its log. */
void
find_targets(Erasure *erasure, LocalArray<Target> *targets)
{
	QueueRow queue;

	if (queue_find(&erasure->tenant, erasure->queue, &queue))
	{
		targets->append({queue.log_id, queue.queue_id, queue.kind == QueueKind::work});
		erasure->compression = (int) queue.options.compression;
	}
	for (const DroppedLog &log : dropped_logs_of(&erasure->tenant, erasure->queue.data))
		targets->append({log.log_id, log.queue_id, true});
}

/* A dead letter outlives its segment, so the pass over its partition may not have seen its id. */
void
erase_keys_of_letters(Erasure *erasure)
{
	int64 *first = erasure->letter_partitions.begin();

	std::sort(first, erasure->letter_partitions.end());
	for (const int64 partition_id : std::span(first, std::unique(first, erasure->letter_partitions.end())))
		erase_dedup_keys(erasure, Table::log_txns, partition_id, &erasure->row_ids);
}

/* The row names the key. It goes last, or the jobs of a key that is held would be delivered before they are erased. */
void
erase_key_limits(Erasure *erasure)
{
	const Filter &filter = erasure->filter;
	bool removed = false;

	if (!filter_is_whole_key(&filter))
		return;
	erase_in_steps(erasure, [&](EraseStep *) {
		removed = override_remove(&erasure->tenant, erasure->queue, key_hash_of(name_from_cstring(filter.key)));
		return false;
	});
	if (removed)
		ereport(NOTICE, (errmsg("the key's own limits were removed, too"),
						 errhint("If they must still apply, call queen.configure_key() again.")));
}

void
erase_everywhere(Erasure *erasure)
{
	LocalArray<Target> targets = {};
	LocalArray<int64> queue_ids = {};

	Assert(holds_lock(erase_lock_tag(&erasure->tenant, erasure->queue), ExclusiveLock));
	erase_rules(erasure);
	erase_timers(erasure);
	/* only now, since a timer may have created the queue */
	targets.reserve(1);
	erase_in_steps(erasure, [&](EraseStep *) {
		find_targets(erasure, &targets);
		return false;
	});
	for (const Target &target : targets)
	{
		erase_log_messages(erasure, target.log_id, target.queue_id);
		if (target.may_be_work)
			erase_work_messages(erasure, target.log_id, target.queue_id);
	}
	for (const Target &target : targets)
		erase_dead_letters(erasure, target.queue_id);
	for (const Target &target : targets)
		if (target.may_be_work)
		{
			erase_history(erasure, target.queue_id);
			erase_job_steps(erasure, target.queue_id);
			queue_ids.append(target.queue_id);
		}
	if (targets.count == 0 || queue_ids.count > 0)
		erase_results(erasure, {queue_ids.items, (Size) queue_ids.count});
	for (const Target &target : targets)
		erase_dedup_keys(erasure, Table::job_keys, target.log_id, &erasure->row_ids);
	erase_keys_of_letters(erasure);
	erase_key_limits(erasure);
	if (targets.count > 0)
		return;
	erase_dead_letters(erasure, dead_of_no_queue);
	if (!erasure->name_is_known)
		raise_queue_not_found(erasure->queue);
}

/* The lock belongs to the session, to outlast the commits. So an abort does not release it. */
void
erase_under_lock(Erasure *erasure)
{
	const LOCKTAG tag = erase_lock_tag(&erasure->tenant, erasure->queue);

	/* wait on behalf of the transaction, lest a cancel that coincides with the grant leave the lock behind */
	lock_wait(tag, ExclusiveLock);
	(void) LockAcquire(&tag, ExclusiveLock, true, false);
	PG_TRY();
	{
		erase_everywhere(erasure);
	}
	PG_FINALLY();
	{
		(void) LockRelease(&tag, ExclusiveLock, true);
	}
	PG_END_TRY();
}

} // namespace

/* CALL queen.erase(queue, message_ids, partition, key, containing, headers, matching, vars, INOUT erased) */
SQL_FUNCTION(queen_erase)
{
	/* first, because the procedure may be dropped between two steps */
	TupleDesc desc = result_row_type(fcinfo);
	Erasure erasure = {};

	guard_procedure(fcinfo, "queen.erase()", "It commits after each step: CALL it on its own.");
	guard_write("queen.erase()");
	(void) SPI_connect_ext(SPI_OPT_NONATOMIC);
	/* SPI's context outlives the commits */
	erasure.queue = name_from_cstring(name_to_cstring(queue_argument(fcinfo, Right::admin)));
	erasure.tenant = *setting_tenant();
	erasure.leftovers = leftovers_create();
	erasure.filter = criteria_arguments(fcinfo, erasure.leftovers);
	erasure.compression = core::zstd_level_default;
	erasure.per_step = AllocSetContextCreate(CurrentMemoryContext, "queen erase step", ALLOCSET_DEFAULT_SIZES);
	erasure.row_ids.create("queen erased rows");
	erasure.letter_partitions.reserve(1);
	check_kind(&erasure);
	erase_under_lock(&erasure);
	/* an error may quote a job, even one that has been completed since */
	if (QueueRow queue; queue_find(&erasure.tenant, erasure.queue, &queue))
		type_table_forget(own_install_id(), queue.queue_id, Forget::errors);
	leftovers_raise(erasure.leftovers, erasure.erased);
	if (erasure.erased > 0)
		audit_queue("erased messages of", erasure.queue, erasure.erased);
	SPI_finish();
	return make_row(desc, {erasure.erased});
}

} // namespace queen
