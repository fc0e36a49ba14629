/*
 * reader.cpp: finding a job, and telling its state. See reader.h.
 *
 * Raises. Locks: only tables. Runs in backends, also on a standby.
 */
#include "jobs/reader.h"

#include "core/uuid7.h"
#include "message/dead_letters.h"
#include "message/failed_deliveries.h"
#include "message/job_type.h"
#include "message/json_text.h"
#include "server/tables/rewrites.h"
#include "server/calls/uuids.h"
#include "server/settings.h"
#include "timers/occurrences.h"
#include "timers/recurrence.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/history.h"

namespace queen
{

namespace
{

/* These read a column of a slot whose attributes have all been extracted. */
Datum
datum_or_0(const TupleTableSlot *slot, int column)
{
	return slot->tts_isnull[column] ? (Datum) 0 : slot->tts_values[column];
}

TimestampTz
time_or_none(const TupleTableSlot *slot, int column)
{
	return slot->tts_isnull[column] ? DT_NOEND : DatumGetTimestampTz(slot->tts_values[column]);
}

Name
name_in(const TupleTableSlot *slot, int column)
{
	const text *name = DatumGetTextPP(slot->tts_values[column]);

	return {VARDATA_ANY(name), (int) VARSIZE_ANY_EXHDR(name)};
}

/* A delayed job's key is only its id. */
Name
given_key(const Job *job, Name key)
{
	if (is_occurrence(key))
		return {key.data + 1, key.size - 1};
	return same_name(key, name_from_cstring(uuid_text(job->id))) ? Name{} : key;
}

/* An occurrence has its content in its rule. Without the rule, it will be dropped. */
bool
read_rule(const JobReader *reader, Job *job, TimerMessage *message)
{
	const TimerName name = {reader->tenant, reader->name, given_key(job, job->timer.key)};
	Occurrence occurrence = {};
	Recurrence recurrence;

	rule_table_open(&occurrence.rules, AccessShareLock);

	const bool found = keyed_row_find(&occurrence.rules, &name, reader->snapshot, &occurrence.rule);

	rule_table_close(&occurrence.rules);
	if (!found)
		return false;
	occurrence.at = slot_int8(job->slot, timer_col_deliver_at);
	if (!recurrence_of_rule(&occurrence.rule, &recurrence) ||
		!recurrence_next(&recurrence, Max(reader->now, occurrence.at), &occurrence.next))
		occurrence.next = DT_NOEND;
	occurrence_message(&occurrence, job->id, message);
	return true;
}

bool
read_timer(const JobReader *reader, Job *job)
{
	TupleTableSlot *slot = job->slot;
	TimerMessage message;

	job->timer = {DatumGetUUIDP(slot->tts_values[timer_col_tenant]), name_in(slot, timer_col_queue),
				  name_in(slot, timer_col_key)};
	if (memcmp(job->timer.tenant, reader->tenant, UUID_LEN) != 0 || !same_name(job->timer.queue, reader->name) ||
		!is_default_partition(name_in(slot, timer_col_partition)))
		return false;
	job->id = uuid_from_datum(slot->tts_values[timer_col_message_id]);
	if (!is_occurrence(job->timer.key))
		timer_message_read(slot, &message);
	else if (!read_rule(reader, job, &message))
		return false;
	/* such a timer would create a log queue */
	if (!reader->has_queue && message.priority == 0)
		return false;
	job->state = JobState::scheduled;
	job->dedup_hash = message.dedup_hash;
	job->priority = message.priority != 0 ? message.priority : priority_medium;
	(message.raw ? job->payload : message.is_text ? job->message_text : job->message) = message.content;
	job->headers = PointerGetDatum(message.headers);
	job->last_error = datum_or_0(slot, timer_col_last_error);
	job->enqueued_at = time_or_none(slot, timer_col_created_at);
	job->run_at = time_or_none(slot, timer_col_visible_at);
	if (const TimestampTz at = expiry_of_new(&reader->queue, message.ttl, Max(job->run_at, reader->now));
		at < expires_never)
		job->expires_at = at;
	job->timer_key = given_key(job, job->timer.key);
	job->held = row_is_locked(slot);
	return true;
}

/*
 * Has a transaction that the snapshot does not see delivered the job? Then only a later version of its row says so.
 * That transaction may have committed meanwhile; the job was running at the time of the snapshot all the same.
 */
bool
read_open_delivery(const JobReader *reader, Job *job)
{
	const Datum seen = datum_or_0(job->slot, message_col_receipt);
	IndexScan scan;

	message_scan_open(&scan, &reader->messages, MarkedIndex::none, SnapshotAny);
	index_scan_start(&scan, {&job->id});
	while (index_scan_next(&scan))
	{
		const TransactionId inserter = row_inserter(scan.slot);

		if (slot_attisnull(scan.slot, message_col_receipt + 1) || !TransactionIdIsNormal(inserter) ||
			!XidInMVCCSnapshot(inserter, reader->snapshot) || TransactionIdIsCurrentTransactionId(inserter) ||
			!(TransactionIdIsInProgress(inserter) || TransactionIdDidCommit(inserter)))
			continue;

		const pg_uuid_t *receipt = DatumGetUUIDP(slot_datum(scan.slot, message_col_receipt));

		if (seen != 0 && memcmp(DatumGetUUIDP(seen), receipt, UUID_LEN) == 0)
			continue;
		job->uncommitted = true;
		job->receipt = *receipt;
		job->delivery = scan.slot->tts_tid;
		job->attempts = DatumGetInt16(slot_datum(scan.slot, message_col_attempts));
		job->started_at = slot_int8(scan.slot, message_col_delivered_at);
	}
	index_scan_close(&scan);
	return job->uncommitted;
}

/* The state of a message that no consumer has, as a dequeue would find it. */
JobState
state_of_idle(const JobReader *reader, Job *job)
{
	const MessageRow *row = &job->row;
	const JobClaim claim = job_note_claim(&reader->messages, job->slot);
	TimestampTz not_before;

	job->run_at = row->in_flight ? row->visible_at : job->enqueued_at;
	job->rollbacks = failed_delivery_message(reader->messages.install_id, row->log_id, row->order,
											 row_is_own(job->slot), &not_before);
	job->attempts += job->rollbacks;
	if (job->rollbacks > 0)
		job->run_at = Max(job->run_at, not_before);
	job->held |= claim == JobClaim::held;

	const JobEnd end = job_due_end(&reader->queue, row, claim, job->attempts, reader->now);

	if (end == JobEnd::none && (!row->in_flight || row->visible_at <= reader->now))
		return JobState::ready;
	if (message_waits_endlessly(row))
		job->run_at = DT_NOEND;
	if (end == JobEnd::none && message_is_waiting(row, reader->now))
		return JobState::waiting;
	if (end == JobEnd::none)
		return message_is_postponed(row) ? JobState::scheduled : JobState::retrying;
	job->run_at = DT_NOEND;
	if (end == JobEnd::expired)
	{
		job->finished_at = row->expires_at;
		return JobState::expired;
	}
	return end == JobEnd::replaced	  ? JobState::replaced
		   : end == JobEnd::cancelled ? JobState::cancelled
									  : JobState::dead;
}

bool
read_message(const JobReader *reader, Job *job)
{
	TupleTableSlot *slot = job->slot;
	MessageRow *row = &job->row;

	message_row_read(slot, row);
	if (!reader->has_queue || row->log_id != reader->queue.log_id)
		return false;
	job->id = uuid_from_datum(row->values[message_col_id]);
	job->dedup_hash = uuid_or_nil(row->values, row->nulls, message_col_dedup_hash);
	job->priority = row->priority;
	job->flow = row->flow;
	job->message = datum_or_0(slot, message_col_message);
	job->message_text = row->nulls[message_col_message_text] ? 0 : row->values[message_col_message_text];
	job->payload = datum_or_0(slot, message_col_payload);
	job->headers = datum_or_0(slot, message_col_headers);
	job->last_error = datum_or_0(slot, message_col_last_error);
	job->attempts = row->attempts;
	job->enqueued_at = time_or_none(slot, message_col_enqueued_at);
	job->started_at = time_or_none(slot, message_col_delivered_at);
	job->expires_at = row->expires_at == expires_never ? DT_NOEND : row->expires_at;
	job->held = row_is_locked(slot);
	job->state = JobState::running;
	if (message_is_leased(row, reader->now))
	{
		job->receipt = *DatumGetUUIDP(row->values[message_col_receipt]);
		job->visible_until = row->visible_at;
	}
	else if (!row_is_replaced(slot) || !read_open_delivery(reader, job))
	{
		job->state = state_of_idle(reader, job);
		/* every verdict removes the receipt */
		if (!row->nulls[message_col_receipt])
			job->last_error = job_timeout_error(row);
	}
	return true;
}

bool
read_letter(const JobReader *reader, Job *job)
{
	TupleTableSlot *slot = job->slot;
	const bool has_priority = !slot->tts_isnull[dead_col_priority];

	if (!dead_is_of(slot, reader->queue.queue_id, reader->tenant, reader->name) || !(reader->has_queue || has_priority))
		return false;
	job->state = JobState::dead;
	job->id = uuid_from_datum(slot->tts_values[dead_col_message_id]);
	job->dedup_hash = dead_dedup_hash(slot);
	job->flow = dead_flow(slot);
	job->dead_id = slot_int8(slot, dead_col_dead_id);
	job->priority = has_priority ? DatumGetInt16(slot->tts_values[dead_col_priority]) : priority_medium;
	job->message = datum_or_0(slot, dead_col_message);
	job->payload = datum_or_0(slot, dead_col_payload);
	job->headers = datum_or_0(slot, dead_col_headers);
	job->last_error = datum_or_0(slot, dead_col_error);
	job->attempts = DatumGetInt32(slot->tts_values[dead_col_attempts]);
	job->enqueued_at = time_or_none(slot, dead_col_enqueued_at);
	job->finished_at = time_or_none(slot, dead_col_dead_at);
	if (!slot->tts_isnull[dead_col_timer_key])
		job->timer_key = given_key(job, name_in(slot, dead_col_timer_key));
	return true;
}

bool
read_finished(const JobReader *reader, Job *job)
{
	TupleTableSlot *slot = job->slot;

	if (slot_int8(slot, finished_col_queue_id) != reader->queue.queue_id)
		return false;
	job->state = JobState::completed;
	for (JobState state : {JobState::cancelled, JobState::expired, JobState::replaced})
		if (same_name(name_in(slot, finished_col_state), name_from_cstring(job_state_name(state))))
			job->state = state;
	job->id = uuid_from_datum(slot->tts_values[finished_col_message_id]);
	job->priority = DatumGetInt16(slot->tts_values[finished_col_priority]);
	job->message = datum_or_0(slot, finished_col_message);
	job->payload = datum_or_0(slot, finished_col_payload);
	job->headers = datum_or_0(slot, finished_col_headers);
	job->last_error = datum_or_0(slot, finished_col_last_error);
	job->attempts = DatumGetInt16(slot->tts_values[finished_col_attempts]);
	job->enqueued_at = time_or_none(slot, finished_col_enqueued_at);
	job->started_at = time_or_none(slot, finished_col_started_at);
	job->finished_at = time_or_none(slot, finished_col_finished_at);
	return true;
}

void
end_lookup(JobReader *reader)
{
	if (reader->has_lookup)
		index_scan_close(&reader->lookup);
	reader->has_lookup = false;
}

/* The scan outlives the caller's memory context, if that is one for each job. */
template <typename Open>
bool
look_up(JobReader *reader, JobPlace place, Open open, IndexKeys keys, const core::Uuid &id, Job *job)
{
	MemoryContext caller = MemoryContextSwitchTo(reader->context);
	IndexScan *scan = &reader->lookup;

	end_lookup(reader);
	open(scan);
	reader->has_lookup = true;
	MemoryContextSwitchTo(caller);
	for (bool more = index_scan_first(scan, keys); more;
		 more = !scan->index->rd_index->indisunique && index_scan_next(scan))
		if (job_read(reader, place, scan->slot, job) && job->id == id)
			return true;
	return false;
}

void
take_snapshot(JobReader *reader)
{
	reader->snapshot = register_latest_snapshot();
	reader->now = GetCurrentTimestamp();
	/* after the snapshot, which may see jobs whose timers have just created the queue */
	reader->has_queue = queue_find(reader->tenant, reader->name, &reader->queue);
	if (reader->has_queue)
		queue_check_kind(&reader->queue, QueueKind::work, reader->hint_for_log);
	else
		reader->queue = {.queue_id = dead_of_no_queue, .kind = QueueKind::work};
}

} // namespace

const char *
job_state_name(JobState state)
{
	constexpr const char *names[job_state_count] = {"scheduled", "ready",	  "running",   "retrying", "waiting",
													"dead",		 "completed", "cancelled", "expired",  "replaced"};

	return names[(int) state];
}

void
job_reader_open(JobReader *reader, Name queue, LOCKMODE mode, const char *hint_for_log)
{
	reader->context = CurrentMemoryContext;
	reader->hint_for_log = hint_for_log != nullptr
							   ? hint_for_log
							   : "Only work queues have jobs. queen.list_messages() shows the messages of a log queue.";
	reader->tenant = setting_tenant();
	reader->name = queue;
	reader->has_lookup = false;
	reader->dead = open_table(Table::dead_letters, mode);
	reader->dead_by_id = open_index(reader->dead, {dead_col_message_id + 1}, mode, false);
	timer_table_open(&reader->timers, mode);
	reader->timers_by_id = open_index(reader->timers.table, {timer_col_message_id + 1}, mode, false);
	message_table_open(&reader->messages, mode);
	lock_tables(
		{Table::log_timer_rules, Table::finished_jobs, Table::job_attempts, Table::job_steps, Table::job_links});
	take_snapshot(reader);
}

void
job_reader_refresh(JobReader *reader)
{
	end_lookup(reader);
	UnregisterSnapshot(reader->snapshot);
	take_snapshot(reader);
}

void
job_reader_close(JobReader *reader)
{
	end_lookup(reader);
	UnregisterSnapshot(reader->snapshot);
	message_table_close(&reader->messages);
	index_close(reader->timers_by_id, NoLock);
	timer_table_close(&reader->timers);
	index_close(reader->dead_by_id, NoLock);
	table_close(reader->dead, NoLock);
}

void
job_reader_require_queue(const JobReader *reader)
{
	if (!reader->has_queue &&
		!find_row(
			reader->timers.table, reader->timers.by_queue, {reader->tenant, reader->name}, [](TupleTableSlot *) {},
			reader->snapshot) &&
		!dead_letters_wait_for(reader->tenant, reader->name))
		raise_queue_not_found(reader->name);
}

bool
job_read(JobReader *reader, JobPlace place, TupleTableSlot *slot, Job *job)
{
	*job = {.place = place, .slot = slot};
	slot_getallattrs(slot);
	switch (place)
	{
		case JobPlace::timer:
			return read_timer(reader, job);
		case JobPlace::message:
			return read_message(reader, job);
		case JobPlace::dead:
			return read_letter(reader, job);
		case JobPlace::finished:
			return read_finished(reader, job);
	}
	pg_unreachable();
}

bool
job_find(JobReader *reader, const core::Uuid &id, Job *job)
{
	const TimerTable *timers = &reader->timers;
	const auto in = [&](JobPlace place, Relation table, Relation index, IndexKeys keys) {
		return look_up(
			reader, place, [&](IndexScan *scan) { index_scan_open(scan, table, index, reader->snapshot); }, keys, id,
			job);
	};
	const auto open_history = [&](IndexScan *scan) { finished_open_by_id(scan, reader->snapshot); };

	return in(JobPlace::message, reader->messages.table, reader->messages.by_id, {&id}) ||
		   in(JobPlace::timer, timers->table, reader->timers_by_id, {&id}) ||
		   in(JobPlace::dead, reader->dead, reader->dead_by_id, {&id}) ||
		   look_up(reader, JobPlace::finished, open_history, {&id}, id, job);
}

Name
job_type_of(const Job *job)
{
	const Name type = type_in_headers(job->headers != 0 ? DatumGetJsonbP(job->headers) : nullptr);

	if (type.data != nullptr)
		return type;
	if (job->message_text != 0)
		return type_in_message(JsonbPGetDatum(json_datum_to_jsonb(job->message_text)));
	return job->message != 0 ? type_in_message(job->message) : type_in_payload(job->payload);
}

core::Uuid
message_id_argument(FunctionCallInfo fcinfo, int argno)
{
	require_argument(fcinfo, argno, "message_id");

	const core::Uuid id = uuid_from_datum(PG_GETARG_DATUM(argno));

	/* an empty result would hide the caller's mistake */
	if (!core::uuid7_is_one(id))
		raise_invalid(errmsg("%s is not a message id", uuid_text(id)),
					  errhint("Message ids are UUIDs of version 7; queen.push() and queen.enqueue() return them."));
	return id;
}

} // namespace queen
