/*
 * reader.h: the one reader of a job, in whichever table holds it. See README.md.
 *
 * All functions raise. They lock only tables, write nothing, and work on a standby.
 */
#ifndef QUEEN_JOBS_READER_H
#define QUEEN_JOBS_READER_H

#include "queue/queues.h"
#include "timer_store/timer_rows.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

/* A job in the state dead or a later one has ended, even if its row still awaits the cleanup. */
enum class JobState
{
	scheduled,
	ready,
	running,
	retrying,
	waiting, /* for a step */
	dead,
	completed,
	cancelled,
	expired,
	replaced,
};

inline constexpr int job_state_count = (int) JobState::replaced + 1;

const char *job_state_name(JobState state);

/* The table that holds a job. */
enum class JobPlace
{
	timer,
	message,
	dead,
	finished, /* the history */
};

/* A job. Its pointers lead into its slot and the current memory context. Times that it lacks are DT_NOEND. */
struct Job
{
	JobPlace place;
	JobState state;
	TupleTableSlot *slot; /* its row in that table; valid until the scan moves */
	core::Uuid id;
	core::Uuid dedup_hash; /* nil: none, or the job has finished */
	int16 priority;
	int16 flow;			/* as in MessageRow; 0 once it has finished */
	Datum message;		/* these are 0 if null, and may be toasted */
	Datum message_text; /* the JSON of a timer or message may be here instead */
	Datum payload;
	Datum headers;
	Datum last_error;
	int32 attempts;	 /* a running one, and those that rolled back, included */
	int32 rollbacks; /* deliveries that are not counted in the row yet */
	TimestampTz enqueued_at = DT_NOEND;
	TimestampTz run_at = DT_NOEND; /* from when a waiting job can be delivered */
	TimestampTz started_at = DT_NOEND;
	TimestampTz visible_until = DT_NOEND; /* the end of a committed lease */
	TimestampTz finished_at = DT_NOEND;
	TimestampTz expires_at = DT_NOEND;
	bool held;				  /* another open transaction keeps consumers, or the firing process, from it */
	bool uncommitted;		  /* it is running in another transaction, which has not committed the delivery */
	pg_uuid_t receipt;		  /* of a running job; never to be shown */
	ItemPointerData delivery; /* the uncommitted version of its row */
	Name timer_key;			  /* as a user gave it to a timer or cron rule; its data is null otherwise */

	MessageRow row;	 /* in the place message */
	TimerName timer; /* in the place timer. The key is a delayed job's id, a user's own, or an occurrence's */
	int64 dead_id;	 /* in the place dead */
};

struct JobReader
{
	const pg_uuid_t *tenant;
	Name name;
	bool has_queue; /* false: it exists at most as delayed jobs, or their dead letters */
	QueueRow queue; /* without a queue, only the default options and dead_of_no_queue */
	Snapshot snapshot;
	TimestampTz now;
	MessageTable messages;
	TimerTable timers;
	Relation timers_by_id;
	Relation dead;
	Relation dead_by_id;
	IndexScan lookup; /* has the row that job_find returned last */
	bool has_lookup;
	MemoryContext context;
	const char *hint_for_log;
};

/*
 * Open the tables, and take the latest snapshot. With RowExclusiveLock the caller may write through reader->messages,
 * timers and dead. Raises 42809 for a log queue. A missing queue is no error, see job_reader_require_queue.
 */
void job_reader_open(JobReader *reader, Name queue, LOCKMODE mode, const char *hint_for_log = nullptr);
void job_reader_close(JobReader *reader);

/* Take a new snapshot and read the queue again, after a row has turned out to be changed. Invalidates the last job. */
void job_reader_refresh(JobReader *reader);

/* Raise 42704 if there is no such queue, nor a timer or dead letter with its name. */
void job_reader_require_queue(const JobReader *reader);

/* Find a job of the queue by index. It is valid until the next call. */
bool job_find(JobReader *reader, const core::Uuid &id, Job *job);

/* Read a row that a scan with the reader's snapshot has found. Returns false if it is no job of this queue. */
bool job_read(JobReader *reader, JobPlace place, TupleTableSlot *slot, Job *job);

/* As queen.job_type; its data is null if there is none. Allocates in the current memory context. */
Name job_type_of(const Job *job);

/* Has it failed? It can fail without an error, and its last error can be the reason for a mere postponement. */
inline bool
job_has_cause(const Job *job)
{
	if (job->state == JobState::retrying || job->state == JobState::dead)
		return true;
	if (job->place == JobPlace::message)
		return job->attempts > (job->state == JobState::running ? 1 : 0);
	return job->last_error != 0;
}

/* An argument that is a message id: not null (22004), and a UUID of version 7 (22023). */
core::Uuid message_id_argument(FunctionCallInfo fcinfo, int argno);

} // namespace queen

#endif
