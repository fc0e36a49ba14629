/*
 * news_batch.cpp: what news do to links, steps and jobs. See news_batch.h.
 *
 * Raises. Locks: steps, links and jobs, without waiting. Runs in the pulse and in backends.
 */
#include "workqueue/flows/news_batch.h"

#include "core/uuid7.h"
#include "message/dead_letters.h"
#include "message/headers.h"
#include "server/calls/uuids.h"
#include "server/processes/agenda.h"
#include "server/processes/handler_slots.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/end/cleaner.h"
#include "workqueue/end/waiting_jobs.h"
#include "workqueue/flows/unread_signals.h"
#include "workqueue/results/result_writes.h"

namespace queen
{

namespace
{

/* Changing a job costs as much as counting so many links. */
constexpr int work_of_job = 5;

void
put_off(JobNews news)
{
	news.tries++;
	job_news_append(news);
}

StepTally *
tally_of(NewsBatch *batch, const JobLink &link)
{
	StepKey key = {link.job};

	strlcpy(key.name, link.step, sizeof(key.name));
	if (StepTally *known = batch->tallies.find(key))
		return known;

	StepTally *tally = batch->tallies.enter(key);

	tally->lock = step_lock(link.job, link.step, false, &tally->step);
	batch->work += work_of_job;
	return tally;
}

void
count_end(NewsBatch *batch, JobStep *step, const JobLink &link)
{
	step->ended++;
	if (fate_is(link.need_end, "completed"))
		step->completed++;
	else if (link.is_strict && step->failure == nullptr)
		step->failure =
			psprintf("a job that it needs %s %s: %s", fate_is(link.need_end, "expired") ? "has" : "was", link.need_end,
					 link_need_in_words(link, job_finder_queue_name(&batch->finder, link.need.queue_id)));
	if (step->ended >= step->total)
		step->write("ended");
}

bool
is_still_needed(NewsBatch *batch, const JobRef &need)
{
	/* Thousands of dependents may be cancelled together, mostly in their order. So go backwards, from the last find. */
	static constinit core::Uuid found = {};
	const core::Uuid start = found;

	for (const StrategyNumber side : {key_up_to, key_above})
	{
		index_scan_start(&batch->by_need, {need.queue_id, &need.id, {side, &start}});
		for (; index_scan_next(&batch->by_need, BackwardScanDirection); batch->work++)
			if (const JobRef job = link_read(batch->by_need.slot).job; job_is_unfinished(&batch->finder, job))
			{
				found = job.id;
				return true;
			}
	}
	return false;
}

/* This and the next three functions return false if another transaction is in the way. */
bool
update_link(NewsBatch *batch, JobLink link, const char *fate)
{
	StepTally *tally = tally_of(batch, link);
	/* the job may have read the states, and each replay must get the same */
	const bool is_late = tally->lock == StepLock::locked && tally->step.outcome != nullptr;
	const bool holds_up = !is_late && link.is_strict && fate_is(fate, "dead");

	link.need_end = is_late ? link.state() : holds_up ? nullptr : fate;
	link.dead_since = holds_up ? GetCurrentTimestamp() : DT_NOEND;
	if (tally->lock == StepLock::busy || !link_update_unless_locked(&batch->links, link))
		return false;
	if (tally->lock == StepLock::locked && link.need_end != nullptr && !is_late)
	{
		count_end(batch, &tally->step, link);
		tally->is_changed = true;
	}
	return true;
}

/* Return change(). What a user's trigger or constraint refuses for one job must not stop the other flows. */
template <typename Change>
bool
try_to_change(const NewsBatch *batch, const JobNews &news, Change change)
{
	bool done = false;

	if (!table_is_altered(batch->finder.messages.table) && !job_records_are_altered())
		return change();

	const ErrorData *error = try_without_waiting([&] {
		ConstraintsSetStmt *all = makeNode(ConstraintsSetStmt);

		done = change();
		if (!agenda_attends())
			return;
		/* AFTER triggers would otherwise fail the commit of the whole batch */
		AfterTriggerSetState(all);
		all->deferred = true;
		AfterTriggerSetState(all);
	});

	if (error != nullptr && news.tries == 0)
		ereport(WARNING,
				(errcode(error->sqlerrcode),
				 errmsg("the flow of job %s cannot go on: %s", uuid_text(news.job.id), error->message),
				 errhint("That is tried again each second. Check the triggers and constraints of queen's tables.")));
	return done && error == nullptr;
}

bool
cancel_need(NewsBatch *batch, const JobNews &news, const JobLink &link)
{
	JobFinder *finder = &batch->finder;
	const QueueRow *queue = job_finder_queue(finder, link.need.queue_id);
	TransactionId canceller;

	if (!job_is_unfinished(finder, link.need))
		return true;
	if (job_note_find_cancel(queue->log_id, link.need.id, &canceller))
		return !TransactionIdIsValid(canceller);
	if (strcmp(link.step, needs_step) == 0 && is_still_needed(batch, link.need))
		return true;
	/* the note ends a job that cannot be ended now */
	job_note_cancel(queue->log_id, link.need.id);

	const bool is_gone =
		try_to_change(batch, news, [&] { return noted_job_end(queue, link.need.id, JobNote::cancelled); });

	if (MessageRow row; !is_gone && job_is_queued(finder, link.need))
	{
		message_row_read(finder->messages.slot, &row);
		if ((row.flow & flow_compensates) == 0)
			handler_note_cancellation(row.tag.worker);
	}
	if (!is_gone)
		job_news_append({NewsTopic::job_cancelling, link.need});
	batch->work += work_of_job;
	return true;
}

/* Return false if fn has met a lock. Most other errors would only come again. */
template <typename Fn>
bool
try_once(NewsBatch *batch, const JobNews &news, const char *what, const char *hint, Fn fn)
{
	const ErrorData *error = try_without_waiting(fn, 1);

	batch->work += error != nullptr ? 20 * work_of_job : work_of_job;
	if (error != nullptr && error_is_passing(error))
		return false;
	if (error != nullptr)
		ereport(WARNING,
				(errcode(error->sqlerrcode),
				 errmsg("could not %s job %s: %s", what, uuid_text(news.job.id), error->message), errhint("%s", hint)));
	return true;
}

/*
 * No consumer comes back to a job that began to wait, or died, before the note was committed. Outside a flow, it holds
 * up no other job, and is left to the cleanup.
 */
bool
finish_cancellation(NewsBatch *batch, const JobNews &news)
{
	JobFinder *finder = &batch->finder;
	const QueueRow *queue = job_finder_queue(finder, news.job.queue_id);
	TransactionId canceller;

	if (queue == nullptr || !job_note_find_cancel(queue->log_id, news.job.id, &canceller) ||
		TransactionIdIsValid(canceller))
		return true;
	if (MessageRow row; job_is_queued(finder, news.job))
	{
		if (row_is_taken(finder->messages.slot))
			return false;
		message_row_read(finder->messages.slot, &row);
		if (row.flow == 0 || message_is_leased(&row, GetCurrentTimestamp()))
			return true;
	}
	else if (!job_is_dead(finder, news.job) || slot_attisnull(finder->letters.slot, dead_col_flow + 1))
		return true;
	else if (job_note_spares(queue->log_id, news.job.id, dead_flow(finder->letters.slot)))
	{
		/* not yet, because a tally may have its step */
		batch->revivals.append(news);
		return true;
	}
	batch->work += work_of_job;
	return try_to_change(batch, news, [&] { return noted_job_end(queue, news.job.id, JobNote::cancelled); });
}

/*
 * Call visit(link) for the scan's links until the batch is full. The rest become news again, and so does each link for
 * which it returns false. News that were put off are therefore about a single link.
 */
template <typename Visit>
bool
each_link(NewsBatch *batch, IndexScan *scan, JobNews news, Visit visit)
{
	for (bool is_first = true; (is_first || news.tries == 0) && index_scan_next(scan); is_first = false)
	{
		const JobLink link = link_read(scan->slot);

		news.from_id = news.topic == NewsTopic::need_changed ? link.job.id : link.need.id;
		news.from_step = link.step;
		if (!is_first && batch->is_full())
		{
			job_news_append(news);
			return false;
		}
		batch->work++;
		if (!visit(link))
			put_off(news);
	}
	return news.tries == 0;
}

void
tell_dependents(NewsBatch *batch, const JobNews &news, const char *untraced)
{
	const char *fate = need_fate(&batch->finder, news.job, untraced);
	IndexScan *scan = &batch->by_need;

	index_scan_start(scan, {news.job.queue_id, &news.job.id, {key_from, &news.from_id}});
	(void) each_link(batch, scan, news, [&](const JobLink &link) {
		return !link_is_behind(link, fate) || (!row_is_taken(scan->slot) && update_link(batch, link, fate));
	});
}

TimestampTz
cancellation_met_at(const JobRef &job)
{
	TimestampTz first = DT_NOEND;

	for (const JobStep &step : steps_of_job(job))
		if (step.has_outcome("cancelled"))
			first = Min(first, step.written_at);
	return first;
}

void
cancel_needs(NewsBatch *batch, const JobNews &news)
{
	const Name step = name_from_cstring(news.from_step != nullptr ? news.from_step : "");
	const TimestampTz met_at = cancellation_met_at(news.job);
	/* later children are part of its compensation */
	const auto is_spared = [&](const JobLink &link) {
		JobStep of_link;

		return met_at != DT_NOEND && step_find(&batch->finder.steps, link.job, link.step, &of_link) &&
			   of_link.created_at > met_at;
	};
	const auto cancel = [&](const JobLink &link) {
		return (link.need_end != nullptr && !link.is_late()) || is_spared(link) || cancel_need(batch, news, link);
	};
	IndexScan scan;

	links_open_by_job(&scan, RowExclusiveLock, batch->finder.snapshot);
	index_scan_start(&scan, {news.job.queue_id, &news.job.id, step, {key_from, &news.from_id}});
	if (each_link(batch, &scan, news, cancel))
	{
		index_scan_start(&scan, {news.job.queue_id, &news.job.id, {key_above, step}});
		(void) each_link(batch, &scan, news, cancel);
	}
	index_scan_close(&scan);
}

void
review_queue(NewsBatch *batch, JobNews news)
{
	while (index_scan_first(&batch->by_need, {news.job.queue_id, {key_above, &news.job.id}}))
	{
		news.job = link_read(batch->by_need.slot).need;
		tell_dependents(batch, {NewsTopic::need_changed, news.job}, "purged");
		if (batch->is_full())
			return job_news_append(news);
	}
}

} // namespace

void
news_batch_open(NewsBatch *batch)
{
	*batch = {};
	job_finder_open(&batch->finder);
	links_open_by_need(&batch->by_need, RowExclusiveLock, batch->finder.snapshot);
	table_writer_open_to_update(&batch->links, batch->by_need.table, link_cols);
	batch->tallies.create("queen steps");
}

void
news_batch_apply(NewsBatch *batch, const JobNews &news)
{
	batch->work++;
	switch (news.topic)
	{
		case NewsTopic::need_changed:
			return tell_dependents(batch, news, "deleted");
		case NewsTopic::job_cancelled:
			return cancel_needs(batch, news);
		case NewsTopic::job_cancelling:
			if (!finish_cancellation(batch, news))
				put_off(news);
			return;
		case NewsTopic::queue_emptied:
			return review_queue(batch, news);
		case NewsTopic::results_failed:
		case NewsTopic::results_cancelled:
			if (!try_once(batch, news, "end the results of", psprintf("Check its header %s.", results_header),
						  [&] { results_end(news); }))
				put_off(news);
			return;
		case NewsTopic::signals_unread:
		case NewsTopic::signals_cancelled:
			if (const QueueRow *queue = job_finder_queue(&batch->finder, news.job.queue_id);
				queue != nullptr &&
				!try_once(batch, news, "report the unread signals of", "The next cleanup tries again.", [&] {
					unread_signals_report(queue, news.job.id, news.topic == NewsTopic::signals_cancelled);
				}))
				put_off(news);
			return;
		case NewsTopic::step_changed:
			/* not yet, because a tally may have its step */
			batch->resumptions.append(news);
			batch->work += work_of_job;
	}
}

void
news_batch_close(NewsBatch *batch)
{
	CommandCounterIncrement();
	batch->tallies.each([&](const StepTally *tally) {
		if (!tally->is_changed)
			return;
		step_update(tally->step);
		if (tally->step.outcome != nullptr || tally->step.dooms_job())
			batch->resumptions.append({NewsTopic::step_changed, tally->step.job, {}, tally->step.name});
	});
	/* jobs that wake together keep their order */
	std::ranges::sort(batch->resumptions,
					  [](const JobNews &a, const JobNews &b) { return core::uuid7_less(a.job.id, b.job.id); });
	for (const JobNews &news : batch->resumptions)
		if (!try_to_change(batch, news, [&] { return job_try_resume(news.job, news.from_step); }))
			put_off(news);
	for (const JobNews &news : batch->revivals)
		if (!try_once(batch, news, "revive cancelled", "Retry or cancel it again, so that it cleans up.",
					  [&] { job_revive_to_compensate(news.job); }))
			put_off(news);
	batch->tallies.destroy();
	table_writer_close(&batch->links);
	index_scan_close(&batch->by_need);
	job_finder_close(&batch->finder);
}

} // namespace queen
