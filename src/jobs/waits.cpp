/*
 * waits.cpp: why a job waits. See waits.h; the comment on type queen.job lists the reasons.
 *
 * Raises. Locks: only tables. Runs in backends, also on a standby.
 */
#include "jobs/waits.h"

#include "handlers/target.h"
#include "jobs/walk.h"
#include "queue/consumers.h"
#include "server/processes/agenda.h"
#include "server/processes/handler_slots.h"
#include "server/processes/worker_budget.h"
#include "server/settings.h"
#include "workqueue/rows/job_notes.h"
#include "workqueue/rows/leases.h"
#include "workqueue/steps/link_rows.h"
#include "workqueue/steps/step_names.h"
#include "workqueue/take/side_line.h"

namespace queen
{

namespace
{

/* The search for the first job gives up after so many that cannot be taken. */
constexpr int64 max_rows_examined = 100;

JobWait
wait_for_transaction(const Session *holder)
{
	if (holder == nullptr)
		return {"open_transaction", "An open transaction holds it."};
	return {"open_transaction", psprintf("An open transaction of process %d holds it.", holder->pid)};
}

JobWait
wait_of_timer(const JobReader *reader, const Job *job, const Session *holder)
{
	const bool is_due = job->run_at <= reader->now;

	if (job->held && is_due)
		return wait_for_transaction(holder);
	if (job->last_error != 0)
		return {"timer_failed", "It could not be moved into the queue; see last_error. That will be tried again.",
				is_due ? DT_NOEND : job->run_at};
	if (!is_due)
		return {"scheduled", "Its time has not come.", job->run_at};
	if (!RecoveryInProgress() && !(setting_timers && agenda_is_served()))
		return {
			"no_timer_worker",
			"It is due, but no background worker delivers timers. See queen.status(), or call queen.fire_timers()."};
	return {"due", "It is due, and is about to be moved into the queue."};
}

JobWait
wait_of_running(const JobReader *reader, const Job *job, const Session *holder)
{
	const JobClaim claim = job_note_claim(&reader->messages, job->slot);

	if (claim == JobClaim::cancelled)
		return {"cancelling", "It has been cancelled, and will not be delivered again.", job->visible_until};
	if (claim == JobClaim::compensation || (job->flow & flow_cancelled) != 0)
		return {"cancelling", "It has been cancelled, but may clean up first.", job->visible_until};
	if (claim == JobClaim::replaced)
		return {"replacing", "It has been replaced, and will not be delivered again.", job->visible_until};
	if (holder == nullptr && !job->uncommitted && !RecoveryInProgress())
		return {"session_ended",
				"The session that took it has ended. Its consumer can still finish it until the visibility timeout.",
				job->visible_until};
	return {};
}

/* The first dead job that holds up the step, or null. */
const char *
dead_need_of(const JobReader *reader, const JobStep &step)
{
	const char *words = nullptr;
	IndexScan scan;
	QueueRow queue;

	links_open_dead(&scan, reader->snapshot);
	for (index_scan_start(&scan, {step.job.queue_id, &step.job.id}); words == nullptr && index_scan_next(&scan);)
		if (const JobLink link = link_read(scan.slot); strcmp(link.step, step.name) == 0)
			words = link_need_in_words(link, queue_find_by_id(link.need.queue_id, &queue) ? queue.name : nullptr);
	index_scan_close(&scan);
	return words;
}

JobWait
wait_for_step(const JobReader *reader, const Job *job, const Session *holder)
{
	const char *name = TextDatumGetCString(job->row.values[message_col_awaited_step]);
	const char *unattended = RecoveryInProgress() || agenda_is_served()
								 ? ""
								 : " No background worker attends to flows here; call queen.maintain().";
	JobStep step = step_new({reader->queue.queue_id, job->id}, name, StepKind::signal);
	IndexScan scan;

	steps_open(&scan, AccessShareLock, reader->snapshot);
	(void) step_find(&scan, step.job, name, &step);
	index_scan_close(&scan);
	if (step.outcome != nullptr || step.dooms_job())
		return job->held ? wait_for_transaction(holder)
						 : JobWait{"due", psprintf("Its wait is about to end.%s", unattended)};
	if ((job->flow & flow_cancelled) != 0)
		return {"cancelling",
				psprintf("It has been cancelled, but its wait \"%s\" is not cancellable. With force, it ends at once.",
						 step_name_shown(name)),
				job->run_at};
	if (step.kind == StepKind::sleep)
		return {"sleep", psprintf("It sleeps in step \"%s\".", step_name_shown(name)), job->run_at};
	if (!step.has_links())
		return {"signal", psprintf("It waits for the signal \"%s\".", step_name_shown(name)), job->run_at};
	if (const char *dead = dead_need_of(reader, step))
		return {"needs_dead_job", psprintf("It needs %s, which is dead. Retry that to go on.", dead), job->run_at};
	return {"needs_jobs",
			psprintf("It waits for the jobs of step \"%s\": %d of %d have ended. queen.list_steps() shows them.%s",
					 name, step.ended, step.total, unattended),
			job->run_at};
}

JobWait
wait_for_limit(const LimitHold *hold)
{
	const char *rate = hold->interval != 0 ? psprintf(" in %s", interval_text(hold->interval)) : "";

	return {hold->option,
			psprintf("%s has reached %s %s of %lld%s.", hold->of_key ? "Its key" : "The queue",
					 hold->overridden ? "its own" : "the", hold->option, (long long) hold->value, rate),
			hold->until};
}

JobWait
wait_for_consumer(const QueueRow *queue)
{
	HandlerTarget target;
	HandlerRow handler;

	if (!handler_find(&queue->tenant, name_from_cstring(queue->name), name_from_cstring(""), &handler))
		return {"no_consumer", "No consumer is taking jobs from the queue."};

	const char *obstacle = handler_resolve(&handler, &target).message;

	if (obstacle == nullptr && (!setting_handlers || !worker_budget_allows_handlers() || !agenda_is_served()))
		return {"handlers_off", "The queue has a handler, but handlers do not run here. See queen.list_problems()."};
	if (obstacle == nullptr)
		obstacle = handler_trouble(handler.id, 3 * handler_retry_interval);
	if (obstacle != nullptr)
		return {"handler_blocked", psprintf("The queue's handler does not run, because %s.", obstacle)};
	return {"handler_waiting", "The queue's handler waits for a process."};
}

LimitHold
limit_of_job(WaitSurvey *look, const Job *job)
{
	return limit_holding(&look->limits, job->row.key_hash, job_is_past_rates(&look->reader->queue, &job->row));
}

void
look_at_queue(WaitSurvey *look)
{
	MemoryContext caller = MemoryContextSwitchTo(look->context);
	const JobChoice choice = {.states = state_bit(JobState::ready), .may_skip = true};
	JobReader *reader = look->reader;
	ListPage page = {1, max_rows_examined};
	JobWalk walk;
	Job job;

	limit_look_open(&look->limits, &reader->queue, read_work_leases);
	look->for_consumer = consumers_absent(reader->queue.queue_id) ? wait_for_consumer(&reader->queue) : JobWait{};
	job_walk_open(&walk, reader, &choice, &page);
	while (!look->has_first && job_walk_next(&walk, &job))
	{
		look->has_first = !job.held && (job.rollbacks == 0 || job.run_at <= reader->now) &&
						  limit_of_job(look, &job).option == nullptr;
		look->first_id = job.id;
		look->first_priority = job.priority;
	}
	job_walk_close(&walk);
	look->is_known = true;
	MemoryContextSwitchTo(caller);
}

JobWait
wait_of_ready(WaitSurvey *look, const Job *job, const Session *holder)
{
	if (job->held)
		return wait_for_transaction(holder);
	if (look->reader->queue.paused)
		return {"paused", "The queue is paused."};
	if (job->rollbacks > 0 && job->run_at > look->reader->now)
		return {"rolled_back", "The transaction that took it rolled back, so it waits for the queue's retry_delay.",
				job->run_at};
	if (!look->is_known)
		look_at_queue(look);

	const LimitHold hold = limit_of_job(look, job);

	if (hold.option != nullptr)
		return wait_for_limit(&hold);
	if (look->for_consumer.reason != nullptr)
		return look->for_consumer;
	if (look->has_first && look->first_id == job->id)
		return {"next", "It is next in line."};
	if (look->has_first && look->first_priority > job->priority)
		return {"higher_priority", "Jobs of a higher priority come first."};
	return {"in_line", job->row.key_hash != 0 ? "It waits for earlier jobs of its key, or for its key's turn."
											  : "Earlier jobs come first."};
}

} // namespace

JobWait
job_wait(WaitSurvey *look, const Job *job, const Session *holder)
{
	if (job->place == JobPlace::timer)
		return wait_of_timer(look->reader, job, holder);
	if (job->state == JobState::waiting)
		return wait_for_step(look->reader, job, holder);

	const char *end = job->expires_at <= job->run_at ? " It will expire before then." : "";

	if (job->state == JobState::scheduled)
		return {"postponed", psprintf("It has been postponed.%s", end), job->run_at};
	if (job->state == JobState::retrying)
		return {"retry_delay", psprintf("An attempt has failed, and the time of the next has not come.%s", end),
				job->run_at};
	if (job->state == JobState::running)
		return wait_of_running(look->reader, job, holder);
	return job->state == JobState::ready ? wait_of_ready(look, job, holder) : JobWait{};
}

} // namespace queen
