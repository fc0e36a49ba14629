/*
 * steering.cpp: following a job while others move it. See steering.h.
 *
 * Raises. Locks: a job's rule, timer or dead letter, to the end of the transaction. Runs in backends.
 */
#include "jobs/steering.h"

#include "server/calls/uuids.h"

namespace queen
{

Datum
steered_datum(Steered verdict)
{
	constexpr const char *names[] = {"cancelled", "cancelling", "ready", "scheduled", "running",  "finished",
									 "absent",	  "waiting",	"dead",	 "signalled", "too_late", "kept"};

	Assert(verdict != Steered::moved);
	return CStringGetTextDatum(names[(int) verdict]);
}

bool
job_lock_timer(JobReader *reader, const Job *job, TimerRow *row)
{
	/* queen.schedule() may have given its key to another message */
	return timer_lock(&reader->timers, &job->timer, row, RowWait::everybody) == TimerLock::locked &&
		   uuid_from_datum(row->values[timer_col_message_id]) == job->id;
}

bool
job_lock_occurrence(JobReader *reader, const Job *job, Occurrence *occurrence, TimerRow *row)
{
	if (!occurrence_await(occurrence, &job->timer, slot_int8(job->slot, timer_col_deliver_at)))
		return false;
	/* any change of the rule gives its occurrence a new id */
	if (job_lock_timer(reader, job, row))
		return true;
	occurrence_close(occurrence);
	return false;
}

bool
job_lock_letter(JobReader *reader, const Job *job)
{
	return lock_row(reader->dead, &job->slot->tts_tid, reader->snapshot, true) == TM_Ok;
}

void
job_delete_letter(JobReader *reader, const Job *job)
{
	if (!delete_row_unless_changed(reader->dead, &job->slot->tts_tid, reader->snapshot))
		raise_wrong_state(
			errmsg("could not remove dead letter %lld because a trigger keeps it", (long long) job->dead_id),
			errhint("Disable the BEFORE DELETE trigger on queen.dead_letters."));
	CommandCounterIncrement();
}

bool
job_has_arrived(JobReader *reader, const core::Uuid &id, JobPlace place)
{
	IndexScan scan;
	bool found;

	if (place == JobPlace::timer)
	{
		index_scan_open_dirty(&scan, reader->timers.table, reader->timers.by_key);
		found = index_scan_first(&scan, {reader->tenant, reader->name, name_from_cstring(uuid_text(id))});
	}
	else if (place == JobPlace::message)
	{
		index_scan_open_dirty(&scan, reader->messages.table, reader->messages.by_id);
		found = index_scan_first(&scan, {&id}) && slot_int8(scan.slot, message_col_log_id) == reader->queue.log_id;
	}
	else
	{
		index_scan_open_dirty(&scan, reader->dead, reader->dead_by_id);
		found = index_scan_first(&scan, {&id});
	}
	found = found && !table_tuple_satisfies_snapshot(scan.table, scan.slot, reader->snapshot);
	if (found && TransactionIdIsValid(scan.dirty.xmin))
		wait_for_row_owner(&scan);
	index_scan_close(&scan);
	return found;
}

Steered
job_not_found(JobReader *reader, const core::Uuid &id)
{
	/* a producer may pass the id on before it commits */
	if (job_has_arrived(reader, id, JobPlace::timer) || job_has_arrived(reader, id, JobPlace::message))
		return Steered::moved;
	job_reader_require_queue(reader);
	return Steered::absent;
}

void
raise_job_locked(Name queue, const core::Uuid &id)
{
	ereport(ERROR,
			(errcode(errcode_flush_timeout),
			 errmsg("could not lock job %s of queue \"%s\" within queen.flush_timeout", uuid_text(id),
					name_to_cstring(queue)),
			 errdetail("Another open transaction has added or changed the job, or is erasing messages of the queue."),
			 errhint("Retry the transaction.")));
}

} // namespace queen
