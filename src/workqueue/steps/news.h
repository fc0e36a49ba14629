/*
 * news.h: rows of queen.job_news, and telling other processes of a transaction's news and ends. See ../flows/README.md.
 *
 * All functions raise unless they say otherwise.
 */
#ifndef QUEEN_WORKQUEUE_STEPS_NEWS_H
#define QUEEN_WORKQUEUE_STEPS_NEWS_H

#include "wakeup/gates.h"
#include "workqueue/rows/scan_marks.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

extern const TransactionParticipant job_news_participant;

/* The values are stored. */
enum class NewsTopic : int16
{
	need_changed,	/* a needed job has ended, died or been revived */
	step_changed,	/* a waiting job may be able to go on */
	job_cancelled,	/* or it has begun to compensate */
	queue_emptied,	/* by a purge or drop */
	job_cancelling, /* it has the note, which its consumer may have missed */
	results_failed, /* of these two, from_id is the tenant, and from_step the header and, on a new line, the error */
	results_cancelled,
	signals_unread,	   /* by a job that has ended */
	signals_cancelled, /* the same, but nobody misses them */
};

/* News may be repeated, and read in any order. Except for results, they only say where to look. */
struct JobNews
{
	NewsTopic topic;
	JobRef job;			/* for queue_emptied, the need at which to go on */
	core::Uuid from_id; /* these two name the link at which to go on */
	const char *from_step;
	int16 tries; /* that have met a lock */
	TimestampTz due_at;
};

/* News that have met a lock are put off for at most so long. */
inline constexpr int64 max_news_delay = USECS_PER_SEC;

void job_news_append(const JobNews &news);

/* Open a scan by due_at, whose mark this is. */
void job_news_open(IndexScan *scan, LOCKMODE mode, Snapshot snapshot = nullptr);
MarkKey job_news_mark();
JobNews job_news_read(TupleTableSlot *slot);

/* Have the pulse read the news from this time on, after the commit. */
void job_news_announce(TimestampTz due_at);

/* For queen.wait_job. A null id stands for any number of jobs. Never raises. */
void job_end_announce(Oid install_id, const core::Uuid *id);

/* Be woken by that. Call it before each look. */
void job_end_listen(const core::Uuid &id);

} // namespace queen

#endif
