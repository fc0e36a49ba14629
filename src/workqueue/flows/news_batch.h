/*
 * news_batch.h: what news do to links, steps and jobs. See README.md. All functions raise; none waits for a row.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_NEWS_BATCH_H
#define QUEEN_WORKQUEUE_FLOWS_NEWS_BATCH_H

#include "workqueue/flows/job_finder.h"
#include "workqueue/steps/news.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

struct StepKey
{
	JobRef job;
	char name[max_name_bytes + 1];
};

/* A step whose links the batch counts. It is written once, at the end. */
struct StepTally
{
	StepKey key;
	StepLock lock;
	bool is_changed;
	JobStep step;
};

struct NewsBatch
{
	JobFinder finder;
	IndexScan by_need;
	TableWriter links;
	LocalHash<StepTally, StepKey> tallies;
	LocalArray<JobNews> resumptions;
	LocalArray<JobNews> revivals;
	int work; /* in links */

	/* It then has taken some ten milliseconds, for which timers wait. */
	bool
	is_full() const
	{
		return work >= 1000;
	}
};

/* Open it after taking the snapshot that sees the news. */
void news_batch_open(NewsBatch *batch);

/* What cannot be done now is appended as news again. */
void news_batch_apply(NewsBatch *batch, const JobNews &news);
void news_batch_close(NewsBatch *batch);

/* ---- revival.cpp: running a cancelled dead letter that has asked to compensate. Raises ---- */

/* Does nothing unless the job is still dead. The caller must bound its waits. */
void job_revive_to_compensate(const JobRef &job);

} // namespace queen

#endif
