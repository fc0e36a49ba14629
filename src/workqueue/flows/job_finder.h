/*
 * job_finder.h: where the jobs of any tenant are, in one snapshot. All functions raise; they work on a standby.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_JOB_FINDER_H
#define QUEEN_WORKQUEUE_FLOWS_JOB_FINDER_H

#include "queue/queues.h"
#include "server/memory/containers.h"
#include "workqueue/steps/link_rows.h"

namespace queen
{

struct JobFinder
{
	struct KnownQueue
	{
		int64 queue_id;
		bool exists;
		QueueRow row;
	};

	MemoryContext context;
	Snapshot snapshot;
	IndexScan steps;
	IndexScan messages;
	IndexScan letters;
	LocalHash<KnownQueue> queues;
};

/* Lock the tables for reading, and take the latest snapshot. */
void job_finder_open(JobFinder *finder);
void job_finder_close(JobFinder *finder);

/* Null if it was dropped. */
const QueueRow *job_finder_queue(JobFinder *finder, int64 queue_id);
const char *job_finder_queue_name(JobFinder *finder, int64 queue_id);

/* If so, its row is in finder->messages.slot. */
bool job_is_queued(JobFinder *finder, const JobRef &job);

/* If so, its letter is in finder->letters.slot. */
bool job_is_dead(JobFinder *finder, const JobRef &job);

/* Queued or dead. */
bool job_is_unfinished(JobFinder *finder, const JobRef &job);

/* Neither unfinished nor delayed. Lock the timers before opening the finder. */
bool job_has_ended(JobFinder *finder, const JobRef &job);

/* It has not ended, or is in the history. Lock that, too. */
bool job_is_kept(JobFinder *finder, const JobRef &job);

/* How a needed job has ended, or "dead", or null if it is queued. One that has left no trace is said to be `untraced`. */
const char *need_fate(JobFinder *finder, const JobRef &need, const char *untraced = "deleted");

/* The result of a needed job that has completed: a jsonb that may be toasted, or 0. */
Datum need_result(JobFinder *finder, const JobRef &need);

inline bool
fate_is(const char *fate, const char *word)
{
	return fate != nullptr && strcmp(fate, word) == 0;
}

/* Has the link yet to learn of this fate of its need? */
inline bool
link_is_behind(const JobLink &link, const char *fate)
{
	if (link.need_end != nullptr)
		return false;
	if (link.dead_since != DT_NOEND)
		return !fate_is(fate, "dead");
	return fate != nullptr;
}

} // namespace queen

#endif
