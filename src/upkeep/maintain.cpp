/*
 * maintain.cpp: CALL queen.maintain(), and the steps that it is made of. See maintain.h.
 *
 * Raises. Locks: see the steps' own files. Runs in backends and workers.
 */
#include "upkeep/maintain.h"

#include "log/push/dedup.h"
#include "message/dead_letters.h"
#include "queue/queues.h"
#include "server/processes/loading.h"
#include "server/rights/guards.h"
#include "server/settings.h"
#include "server/tables/expired_rows.h"
#include "upkeep/dropped.h"
#include "upkeep/retention.h"
#include "upkeep/retired_groups.h"
#include "workqueue/end/ending.h"
#include "workqueue/flows/fan_in.h"
#include "workqueue/flows/flow_sweep.h"
#include "workqueue/put/dedup.h"
#include "workqueue/results/result_rows.h"

namespace queen
{

namespace
{

/* Visit the queue's next partitions. Returns false after the last. */
bool
walk_partitions(MaintainPass *pass, const QueueRow *queue)
{
	const RetentionRules rules = retention_rules(&queue->options, pass->began);
	PartitionRow rows[retention_batch_size];
	RetentionVisit visits[retention_batch_size];
	PartitionTable partitions;

	partition_table_open(&partitions, AccessShareLock);

	Snapshot snapshot = register_latest_snapshot();
	const int count =
		partition_page(&partitions, queue->log_id, pass->partition_id, PG_INT64_MAX, snapshot, rows, lengthof(rows));

	UnregisterSnapshot(snapshot);
	partition_table_close(&partitions);
	for (int i = 0; i < count; i++)
		visits[i] = {rows[i].partition_id, true};

	const bool holds_locks = count > 0 && retention_step(queue, &rules, {visits, (Size) count}, RetentionWait::never);

	for (RetentionVisit &visit : std::span(visits, (Size) count))
	{
		using enum RetentionOutcome;

		pass->partition_id = visit.partition_id;
		if (visit.outcome == locked && !holds_locks)
		{
			(void) retention_step(queue, &rules, {&visit, 1}, RetentionWait::flush_timeout);
			if (visit.outcome == locked)
				retention_warn_locked(queue, visit.partition_id,
									  psprintf("Waited %d ms for it (queen.flush_timeout).", setting_flush_timeout));
			pass->partition_id += visit.outcome != more;
			return true;
		}
		if (visit.outcome == locked || visit.outcome == more || visit.outcome == not_reached)
			return true;
		pass->partition_id++;
	}
	return count == retention_batch_size;
}

/* Advance to the next selected phase. Returns false if there is none. */
bool
next_phase(MaintainPass *pass)
{
	pass->id = 0;
	pass->partition_id = 0;
	pass->block = 0;
	pass->history = {};
	do
		pass->phase = (MaintainPhase) ((int) pass->phase + 1);
	while (pass->phase != MaintainPhase::end && (pass->phases & maintain_phase(pass->phase)) == 0);
	return pass->phase != MaintainPhase::end;
}

/* A step for the pass's next queue; false when there is none. */
bool
segments_step(MaintainPass *pass)
{
	QueueRow queue;

	if (!queue_find_from(pass->id, &queue))
		return false;
	if (queue.queue_id != pass->id)
		pass->partition_id = 0;
	pass->id = queue.queue_id;
	if (!walk_partitions(pass, &queue))
	{
		/* partitions of the next queue may be older than this one's last */
		pass->id++;
		pass->partition_id = 0;
	}
	return true;
}

/*
 * A step for the next queue that has dead letters; false if there is none. Queues take turns, so that one's backlog
 * does not delay the others.
 */
bool
dead_letters_step(MaintainPass *pass)
{
	const DeadLetterExpired expired = [](const QueueRow *of, TupleTableSlot *letter) {
		job_end_dead(of, letter, JobEnd::deleted);
	};
	QueueRow queue;

	if (pass->id == dead_of_no_queue)
	{
		if (dead_letters_expire_of_no_queue(&pass->partition_id, pass->began, expired))
			return true;
		pass->id++;
	}
	if (!dead_letters_next_queue(pass->id, &pass->id) || (pass->round_end != 0 && pass->id > pass->round_end))
	{
		if (pass->first_unfinished == 0)
			return false;
		pass->id = pass->first_unfinished;
		pass->round_end = pass->last_unfinished;
		pass->first_unfinished = 0;
	}
	if (queue_find_by_id(pass->id, &queue) && queue.options.dead_retention != option_off &&
		dead_letters_expire_step(&queue, pass->began - queue.options.dead_retention, expired))
	{
		if (pass->first_unfinished == 0)
			pass->first_unfinished = pass->id;
		pass->last_unfinished = pass->id;
	}
	pass->id++;
	return true;
}

bool
messages_step(MaintainPass *pass)
{
	const bool first = pass->id == 0;
	TimestampTz next;

	pass->id = 1;
	return messages_expire_step(first, &next);
}

} // namespace

void
maintain_begin(MaintainPass *pass, uint32 phases)
{
	*pass = {};
	pass->phases = phases;
	pass->began = GetCurrentTimestamp();
	if ((phases & maintain_phase(pass->phase)) == 0)
		(void) next_phase(pass);
}

bool
maintain_step(MaintainPass *pass)
{
	bool more = false;

	switch (pass->phase)
	{
		case MaintainPhase::dropped:
			more = dropped_step(&pass->id, &pass->partition_id);
			break;
		case MaintainPhase::retired_groups:
			more = groups_expire_step() || retired_groups_step();
			break;
		case MaintainPhase::segments:
			more = segments_step(pass);
			break;
		case MaintainPhase::keys:
			more = dedup_expire_step(&pass->block);
			break;
		case MaintainPhase::job_keys:
			more = work_dedup_expire_step(&pass->block);
			break;
		case MaintainPhase::rates:
			more = rate_rows_expire_step(&pass->block);
			break;
		case MaintainPhase::dead_letters:
			more = dead_letters_step(pass);
			break;
		case MaintainPhase::exhausted:
			more = exhausted_bury_step(&pass->burial, pass->began);
			break;
		case MaintainPhase::messages:
			more = messages_step(pass);
			break;
		case MaintainPhase::finished:
			more = finished_expire_step(&pass->history, pass->began);
			break;
		case MaintainPhase::attempts:
			more = attempts_expire_step(&pass->history);
			break;
		case MaintainPhase::links:
			more = links_sweep_step(&pass->block);
			break;
		case MaintainPhase::results:
			more = results_expire_step(&pass->id, pass->began);
			break;
		case MaintainPhase::news:
			fan_in_settle();
			break;
		case MaintainPhase::steps:
			more = steps_sweep_step(&pass->block);
			break;
		case MaintainPhase::end:
			return false;
	}
	return more || next_phase(pass);
}

bool
maintain_pass_over(MaintainPass *pass)
{
	/* if the index is damaged, each attempt fails */
	constexpr int max_passed_over = 8;

	if (++pass->passed_over > max_passed_over)
		return next_phase(pass);
	/* each phase goes by one of these */
	pass->id += pass->phase == MaintainPhase::results ? USECS_PER_MINUTE : 1;
	pass->block += sweep_blocks;
	pass->history = {pass->history.queue_id + 1};
	return true;
}

/* CALL queen.maintain() */
SQL_FUNCTION(queen_maintain)
{
	MemoryContext per_step;
	MaintainPass pass;
	bool more = true;

	guard_procedure(fcinfo, "queen.maintain()", "It commits after each step: CALL it on its own.");
	guard_write("queen.maintain()");
	(void) SPI_connect_ext(SPI_OPT_NONATOMIC);
	/* SPI's context outlives the commits */
	per_step = AllocSetContextCreate(CurrentMemoryContext, "queen maintain", ALLOCSET_DEFAULT_SIZES);
	maintain_begin(&pass, maintain_all);
	while (more)
	{
		MemoryContext caller = MemoryContextSwitchTo(per_step);

		CHECK_FOR_INTERRUPTS();
		guard_write("queen.maintain()");
		if (!loading_hold_off())
		{
			ereport(NOTICE,
					(errmsg("a session is loading rows into queen's tables; nothing is cleaned up until it ends")));
			break;
		}
		/*
		 * A partition stays locked until the commit ends, so the commit must not wait for the disk. A crash that loses
		 * it also loses every later commit.
		 */
		(void) set_config_option("synchronous_commit", "off", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0,
								 false);
		more = maintain_step(&pass);
		MemoryContextSwitchTo(caller);
		SPI_commit();
		MemoryContextReset(per_step);
	}
	SPI_finish();
	return (Datum) 0;
}

} // namespace queen
