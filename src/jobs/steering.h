/*
 * steering.h: what cancelling a job and running it have in common: following it while others move it. See README.md.
 *
 * All functions raise.
 */
#ifndef QUEEN_JOBS_STEERING_H
#define QUEEN_JOBS_STEERING_H

#include "jobs/reader.h"
#include "server/transactions/timed_wait.h"
#include "timers/occurrences.h"

namespace queen
{

/* The answers of queen.cancel_job, run_job and signal_job. */
enum class Steered
{
	cancelled,
	cancelling,
	ready,
	scheduled,
	running,
	finished,
	absent,
	waiting,
	dead,
	signalled,
	too_late,
	kept,
	moved, /* no answer yet: the job has changed since it was read */
};

Datum steered_datum(Steered verdict);

/* Lock the timer of a job, waiting even for the firing process. Returns false if the job has left it. */
bool job_lock_timer(JobReader *reader, const Job *job, TimerRow *row);

/* The same for the next occurrence of a cron rule, and for its rule. If this returns true, occurrence_pass must follow. */
bool job_lock_occurrence(JobReader *reader, const Job *job, Occurrence *occurrence, TimerRow *row);

/* Lock the dead letter of a job, waiting if necessary. Returns false if it is gone. */
bool job_lock_letter(JobReader *reader, const Job *job);

/* Delete it once it is locked. Raises 55000 if a user's trigger keeps it, because a job cannot be in two places. */
void job_delete_letter(JobReader *reader, const Job *job);

/* Has a job come to this place since the reader's snapshot? Waits for an open transaction that has put it there. */
bool job_has_arrived(JobReader *reader, const core::Uuid &id, JobPlace place);

/* The verdict for an id that the reader has not found. 42704 if nothing has the queue's name. */
Steered job_not_found(JobReader *reader, const core::Uuid &id);

[[noreturn]] void raise_job_locked(Name queue, const core::Uuid &id);

/* Call act(job) until its verdict is not "moved". Each wait ends after queen.flush_timeout (QN002). */
template <typename Act>
Steered
job_steer(JobReader *reader, const core::Uuid &id, Act act)
{
	Steered verdict = Steered::moved;
	const auto follow = [&] {
		for (;;)
		{
			Job job;

			if (!job_find(reader, id, &job))
				verdict = job_not_found(reader, id);
			else
				verdict = act(&job);
			if (verdict != Steered::moved)
				return;
			CHECK_FOR_INTERRUPTS();
			CommandCounterIncrement();
			job_reader_refresh(reader);
		}
	};

	if (!within_flush_timeout(follow))
		raise_job_locked(reader->name, id);
	return verdict;
}

} // namespace queen

#endif
