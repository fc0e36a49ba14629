/*
 * revival.cpp: see news_batch.h.
 *
 * Raises. Locks: the log, the queue's name against an erasure, the dead letter, then a step. Runs in the pulse and in backends.
 */
#include "workqueue/flows/news_batch.h"

#include "message/dead_letters.h"
#include "message/erase_lock.h"
#include "server/calls/uuids.h"
#include "workqueue/flows/job_finder.h"
#include "workqueue/put/moves.h"

namespace queen
{

namespace
{

WorkMessage
job_of_letter(TupleTableSlot *letter)
{
	slot_getallattrs(letter);

	const Datum *values = letter->tts_values;
	const bool raw = letter->tts_isnull[dead_col_message];

	return {.id = uuid_from_datum(values[dead_col_message_id]),
			.priority = DatumGetInt16(values[dead_col_priority]),
			.ttl = option_off,
			.raw = raw,
			.content = values[raw ? dead_col_payload : dead_col_message],
			.headers = letter->tts_isnull[dead_col_headers] ? nullptr : DatumGetJsonbP(values[dead_col_headers]),
			.flow = (int16) (dead_flow(letter) | flow_cancelled)};
}

} // namespace

void
job_revive_to_compensate(const JobRef &job)
{
	JobFinder finder;
	PutTarget target;

	job_finder_open(&finder);
	if (job_is_dead(&finder, job))
	{
		const QueueRow *queue = job_finder_queue(&finder, job.queue_id);
		const Name name = name_from_cstring(queue->name);
		Relation letters = open_table(Table::dead_letters, RowExclusiveLock);

		put_open(&target, &queue->tenant, name, false);
		/* an erasure passes the messages before the dead letters, so it would miss the job */
		lock_wait(erase_lock_tag(&queue->tenant, name), ShareLock);
		if (target.queue.queue_id == job.queue_id &&
			delete_row_unless_changed(letters, &finder.letters.slot->tts_tid, finder.snapshot))
		{
			job_keep_lost_need(job);
			job_move_from_dead(&target, job_of_letter(finder.letters.slot), true);
		}
		put_close(&target);
		table_close(letters, NoLock);
	}
	job_finder_close(&finder);
}

} // namespace queen
