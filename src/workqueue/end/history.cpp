/*
 * history.cpp: rows of queen.finished_jobs and queen.job_attempts. See history.h.
 *
 * Raises. Locks: only tables. Runs in backends and workers.
 */
#include "workqueue/end/history.h"

#include "message/dead_letters.h"
#include "message/printable.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "workqueue/rows/message_content.h"

namespace queen
{

namespace
{

/* A row whose columns are null until they are set. */
template <typename Column, int count>
struct NewRow
{
	Datum values[count] = {};
	bool nulls[count];

	NewRow()
	{
		memset(nulls, true, sizeof(nulls));
	}

	void
	set(Column column, Datum value, bool null = false)
	{
		values[column] = value;
		nulls[column] = null;
	}

	/* Copy the columns that pairs of {to, from} name. */
	void
	copy(const Datum *from, const bool *from_nulls, std::initializer_list<std::pair<Column, int>> pairs)
	{
		for (auto [to, column] : pairs)
			set(to, from[column], from_nulls[column]);
	}

	void
	insert(Table which) const
	{
		Relation table = open_table(which, RowExclusiveLock);

		insert_row(table, count, values, nulls);
		table_close(table, NoLock);
	}
};

using FinishedRow = NewRow<FinishedColumn, finished_cols>;
using AttemptRow = NewRow<AttemptColumn, attempt_cols>;

/* The role that logged in or was set, and not the owner of a SECURITY DEFINER function. */
Datum
own_role_name()
{
	const char *name = GetUserNameFromId(GetOuterUserId(), true);

	return CStringGetTextDatum(name != nullptr ? name : "");
}

FinishedRow
finished_row(const QueueRow *queue, const char *state, int32 attempts)
{
	FinishedRow job;

	job.set(finished_col_queue_id, Int64GetDatum(queue->queue_id));
	job.set(finished_col_state, CStringGetTextDatum(state));
	job.set(finished_col_finished_at, TimestampTzGetDatum(GetCurrentTimestamp()));
	job.set(finished_col_attempts, Int16GetDatum((int16) Min(attempts, PG_INT16_MAX)));
	return job;
}

/* The caller frees its message. */
FinishedRow
finished_message(const QueueRow *queue, const MessageRow *row, const char *state, int32 attempts)
{
	const Datum message = message_jsonb(row);
	FinishedRow job = finished_row(queue, state, attempts);

	job.set(finished_col_message, message, message == 0);
	job.copy(row->values, row->nulls,
			 {{finished_col_message_id, message_col_id},
			  {finished_col_enqueued_at, message_col_enqueued_at},
			  {finished_col_started_at, message_col_delivered_at},
			  {finished_col_priority, message_col_priority},
			  {finished_col_payload, message_col_payload},
			  {finished_col_headers, message_col_headers},
			  {finished_col_last_error, message_col_last_error}});
	return job;
}

AttemptRow
attempt_row(int32 attempt, const char *outcome, TimestampTz ended_at)
{
	AttemptRow row;

	row.set(attempt_col_attempt, Int32GetDatum(attempt));
	row.set(attempt_col_outcome, CStringGetTextDatum(outcome));
	row.set(attempt_col_ended_at, TimestampTzGetDatum(ended_at));
	return row;
}

/* The lock on the job's row keeps others from drawing the same serial. */
void
insert_attempt(const QueueRow *queue, const MessageRow *job, AttemptRow *row)
{
	const core::Uuid id = uuid_from_datum(job->values[message_col_id]);
	int64 serial = 1;
	IndexScan scan;

	attempts_open(&scan, nullptr, RowExclusiveLock);
	if (index_scan_first(&scan, {queue->queue_id, &id}, BackwardScanDirection))
		serial += slot_int8(scan.slot, attempt_col_serial);
	index_scan_close(&scan);
	row->set(attempt_col_queue_id, Int64GetDatum(queue->queue_id));
	row->set(attempt_col_message_id, job->values[message_col_id]);
	row->set(attempt_col_serial, Int64GetDatum(serial));
	row->insert(Table::job_attempts);
}

/* Append the attempt to a JSON array that has been begun. */
void
append_attempt(StringInfo json, const Datum *values, const bool *nulls)
{
	constexpr struct
	{
		const char *key;
		AttemptColumn column;
		Oid type;
	} members[] = {
		{"attempt", attempt_col_attempt, INT4OID},
		{"outcome", attempt_col_outcome, TEXTOID},
		{"error", attempt_col_error, TEXTOID},
		{"started_at", attempt_col_started_at, TIMESTAMPTZOID},
		{"ended_at", attempt_col_ended_at, TIMESTAMPTZOID},
		{"pid", attempt_col_pid, INT4OID},
		{"application_name", attempt_col_application_name, TEXTOID},
		{"role_name", attempt_col_role_name, TEXTOID},
	};
	const char *before = json->len > 1 ? ", {" : "{";

	for (auto [key, column, type] : members)
	{
		appendStringInfo(json, "%s\"%s\": ", before, key);
		before = ", ";
		if (nulls[column])
			appendStringInfoString(json, "null");
		else if (type == INT4OID)
			appendStringInfo(json, "%d", DatumGetInt32(values[column]));
		else
			escape_json(json, type == TEXTOID ? TextDatumGetCString(values[column])
											  : JsonEncodeDateTime(nullptr, values[column], type, nullptr));
	}
	appendStringInfoChar(json, '}');
}

} // namespace

void
history_add_completed(CompletedJobs *jobs, const QueueRow *queue, const MessageRow *row, Datum result)
{
	if (!keeps_history(queue))
		return;
	result_check_printable(result);
	if (!jobs->open)
	{
		MemoryContext caller = MemoryContextSwitchTo(jobs->context);

		table_writer_open(&jobs->writer, open_table(Table::finished_jobs, RowExclusiveLock), finished_cols, false);
		jobs->application_name = CStringGetTextDatum(application_name);
		jobs->role_name = own_role_name();
		jobs->open = true;
		MemoryContextSwitchTo(caller);
	}

	FinishedRow job = finished_message(queue, row, "completed", row->attempts);

	job.set(finished_col_result, result, result == 0);
	job.set(finished_col_pid, Int32GetDatum(MyProcPid));
	job.set(finished_col_application_name, jobs->application_name);
	job.set(finished_col_role_name, jobs->role_name);
	table_writer_add(&jobs->writer, &jobs->batch, job.values, job.nulls);
	message_json_free(row, job.values[finished_col_message]);
}

void
history_close_completed(CompletedJobs *jobs)
{
	if (!jobs->open)
		return;
	table_writer_flush(&jobs->writer, &jobs->batch);
	row_batch_close(&jobs->batch);
	table_writer_close(&jobs->writer);
	table_close(jobs->writer.table, NoLock);
}

void
history_add_message(const QueueRow *queue, const MessageRow *row, const char *state, int32 deliveries)
{
	if (!keeps_history(queue))
		return;

	FinishedRow job = finished_message(queue, row, state, deliveries);

	job.insert(Table::finished_jobs);
	message_json_free(row, job.values[finished_col_message]);
}

void
history_add_delayed(const QueueRow *queue, const TimerRow *timer, const char *state)
{
	if (!keeps_history(queue))
		return;

	const Datum message = timer_jsonb(timer->values, timer->nulls);
	FinishedRow job = finished_row(queue, state, 0);

	job.set(finished_col_message, message, message == 0);
	job.copy(timer->values, timer->nulls,
			 {{finished_col_message_id, timer_col_message_id},
			  {finished_col_enqueued_at, timer_col_created_at},
			  {finished_col_priority, timer_col_priority},
			  {finished_col_payload, timer_col_payload},
			  {finished_col_headers, timer_col_headers},
			  {finished_col_last_error, timer_col_last_error}});
	if (job.nulls[finished_col_priority])
		job.set(finished_col_priority, Int16GetDatum(priority_medium));
	job.insert(Table::finished_jobs);
}

void
history_add_letter(const QueueRow *queue, TupleTableSlot *letter, const char *state)
{
	if (!keeps_history(queue))
		return;

	FinishedRow job = finished_row(queue, state, DatumGetInt32(slot_datum(letter, dead_col_attempts)));

	slot_getallattrs(letter);
	job.copy(letter->tts_values, letter->tts_isnull,
			 {{finished_col_message_id, dead_col_message_id},
			  {finished_col_enqueued_at, dead_col_enqueued_at},
			  {finished_col_priority, dead_col_priority},
			  {finished_col_message, dead_col_message},
			  {finished_col_payload, dead_col_payload},
			  {finished_col_headers, dead_col_headers},
			  {finished_col_last_error, dead_col_error}});
	if (job.nulls[finished_col_priority])
		job.set(finished_col_priority, Int16GetDatum(priority_medium));
	job.insert(Table::finished_jobs);
}

void
history_add_failure(const QueueRow *queue, const MessageRow *row, Datum error)
{
	if (!keeps_history(queue))
		return;

	AttemptRow attempt = attempt_row(row->attempts, "failed", GetCurrentTimestamp());

	attempt.set(attempt_col_started_at, row->values[message_col_delivered_at]);
	attempt.set(attempt_col_error, error, error == 0);
	attempt.set(attempt_col_pid, Int32GetDatum(MyProcPid));
	attempt.set(attempt_col_application_name, CStringGetTextDatum(application_name));
	attempt.set(attempt_col_role_name, own_role_name());
	insert_attempt(queue, row, &attempt);
}

void
history_add_cancelled(const QueueRow *queue, const MessageRow *row)
{
	if (!keeps_history(queue))
		return;

	AttemptRow attempt = attempt_row(row->attempts, "cancelled", GetCurrentTimestamp());

	attempt.set(attempt_col_started_at, row->values[message_col_delivered_at]);
	insert_attempt(queue, row, &attempt);
}

void
history_add_unreported(const QueueRow *queue, const MessageRow *row, int32 deliveries)
{
	if (!keeps_history(queue))
		return;

	const TimestampTz now = GetCurrentTimestamp();

	if (!row->nulls[message_col_receipt])
	{
		AttemptRow attempt = attempt_row(row->attempts, "timed_out", Min(row->visible_at, now));

		attempt.set(attempt_col_started_at, row->values[message_col_delivered_at]);
		insert_attempt(queue, row, &attempt);
	}
	for (int32 number = row->attempts + 1; number <= deliveries; number++)
	{
		AttemptRow attempt = attempt_row(number, "rolled_back", now);

		insert_attempt(queue, row, &attempt);
	}
}

void
finished_open_by_id(IndexScan *scan, Snapshot snapshot, LOCKMODE mode)
{
	index_scan_open(scan, Table::finished_jobs, {finished_col_message_id + 1}, mode, snapshot, false);
}

void
finished_open_by_time(IndexScan *scan, Snapshot snapshot, LOCKMODE mode)
{
	index_scan_open(
		scan, Table::finished_jobs,
		{finished_col_queue_id + 1, finished_col_state + 1, finished_col_finished_at + 1, finished_col_message_id + 1},
		mode, snapshot, false);
}

bool
finished_find(IndexScan *scan, int64 queue_id, const core::Uuid &id)
{
	return index_scan_first(scan, {&id}) && slot_int8(scan->slot, finished_col_queue_id) == queue_id;
}

void
attempts_open(IndexScan *scan, Snapshot snapshot, LOCKMODE mode)
{
	index_scan_open(scan, Table::job_attempts,
					{attempt_col_queue_id + 1, attempt_col_message_id + 1, attempt_col_serial + 1}, mode, snapshot,
					false);
}

Datum
attempts_as_jsonb(IndexScan *scan, int64 queue_id, const core::Uuid &id, TupleTableSlot *finished)
{
	StringInfo json = makeStringInfo();

	appendStringInfoChar(json, '[');
	index_scan_start(scan, {queue_id, &id});
	while (index_scan_next(scan))
	{
		slot_getallattrs(scan->slot);
		append_attempt(json, scan->slot->tts_values, scan->slot->tts_isnull);
	}
	if (finished != nullptr && strcmp(TextDatumGetCString(slot_datum(finished, finished_col_state)), "completed") == 0)
	{
		AttemptRow last = attempt_row(DatumGetInt16(slot_datum(finished, finished_col_attempts)), "completed",
									  slot_int8(finished, finished_col_finished_at));

		slot_getallattrs(finished);
		last.copy(finished->tts_values, finished->tts_isnull,
				  {{attempt_col_started_at, finished_col_started_at},
				   {attempt_col_pid, finished_col_pid},
				   {attempt_col_application_name, finished_col_application_name},
				   {attempt_col_role_name, finished_col_role_name}});
		append_attempt(json, last.values, last.nulls);
	}
	appendStringInfoChar(json, ']');
	return json->len > 2 ? jsonb_parse(json->data) : 0;
}

} // namespace queen
