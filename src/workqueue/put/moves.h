/*
 * moves.h: the two ways in which a job that exists already enters queen.messages. Both raise.
 *
 * Call them before the old row is deleted, or with a snapshot that sees it: the content may point into its TOAST table.
 */
#ifndef QUEEN_WORKQUEUE_PUT_MOVES_H
#define QUEEN_WORKQUEUE_PUT_MOVES_H

#include "timer_store/timer_rows.h"
#include "workqueue/end/waiting_jobs.h"
#include "workqueue/put/dedup.h"
#include "workqueue/rows/job_notes.h"

namespace queen
{

inline WorkMessage
job_of_timer(const TimerMessage *timer)
{
	WorkMessage job = {timer->id, timer->priority, timer->ttl, timer->raw, timer->content, timer->headers};

	job.is_text = timer->is_text;
	job.dedup_hash = timer->dedup_hash;
	return job;
}

/* A timer's job, which holds its dedup_key already. */
inline void
job_move_from_timer(PutTarget *target, const WorkMessage &job)
{
	put_message(target, &job);
}

/* A dead job starts anew. It must not have been cancelled. Without out_of_order, see work_dedup_insist. */
inline void
job_move_from_dead(PutTarget *target, const WorkMessage &job, bool out_of_order)
{
	job_notes_clear(target->queue.log_id, job.id);
	/* one that compensates has given its key up */
	if ((job.flow & flow_cancelled) == 0)
		(out_of_order ? work_dedup_reclaim : work_dedup_insist)(target, job.dedup_hash, job.id);
	put_message(target, &job);
	if (job.flow == 0)
		return;
	message_table_flush(&target->messages);
	job_rejoin_flow({target->queue.queue_id, job.id}, job.flow, job.postponed_by);
}

} // namespace queen

#endif
