/*
 * import_rows.cpp: importing jobs with their keys and history, timers, cron rules and dead letters. See import.h.
 *
 * Raises. Locks: the rows that it writes. Runs in backends.
 */

#include "core/uuid7.h"
#include "message/dead_letters.h"
#include "message/json_text.h"
#include "queue/event_counts.h"
#include "server/calls/uuids.h"
#include "timer_store/delayed.h"
#include "timers/occurrences.h"
#include "timers/recurrence.h"
#include "timers/rule_options.h"
#include "transfer/fields.h"
#include "transfer/import.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/history.h"
#include "workqueue/put/dedup.h"
#include "workqueue/put/key_holder.h"
#include "workqueue/rows/keys.h"
#include "workqueue/rows/message_content.h"
#include "workqueue/rows/receipts.h"
#include "workqueue/steps/news.h"

namespace queen
{

namespace
{

enum IdTable : int
{
	ids_of_jobs,
	ids_of_timers,
	ids_of_finished,
	ids_of_letters,
};

enum class Holder
{
	nobody,
	this_queue,
	other_queue,
};

/*
 * Add to the random bits of an id, as one number with its time. That keeps ids in their order, in which timers with the
 * same time fire.
 */
core::Uuid
uuid_add(core::Uuid id, uint64 by)
{
	for (int i = UUID_LEN - 1; i >= 0; i--)
	{
		/* the version and the variant stay */
		const int bits = i == 6 ? 4 : i == 8 ? 6 : 8;
		const uint64 mask = (1U << bits) - 1;

		by += id.bytes[i] & mask;
		id.bytes[i] = (uint8) ((id.bytes[i] & ~mask) | (by & mask));
		by >>= bits;
	}
	return id;
}

/* Give a column the id that it has here, and return that. */
core::Uuid
take_id(const Import *in, Line *line, int column)
{
	const core::Uuid id = import_id(in, uuid_from_datum(line->values[column]));

	line->set(column, uuid_to_datum(id));
	return id;
}

/* The same for a timer or its letter. The key of a delayed message is its id. */
core::Uuid
take_timer_id(const Import *in, Line *line, int column, int key_column)
{
	const bool is_delayed =
		line->has(key_column) && strcmp(line->cstring(key_column), uuid_text(DatumGetUUIDP(line->values[column]))) == 0;
	const core::Uuid id = take_id(in, line, column);

	if (is_delayed)
		line->set(key_column, CStringGetTextDatum(uuid_text(id)));
	return id;
}

/* Whose is the row in this scan? What a drop or purge has left to the cleanup is deleted now, if it is in the way. */
Holder
holder_of(Import *in, IdTable table)
{
	const QueueRow *own = &in->queue;
	IndexScan *scan = &in->ids[table];
	TupleTableSlot *slot = scan->slot;
	const bool is_committed = !TransactionIdIsValid(in->dirty.xmin);
	bool is_own;
	QueueRow other;

	if (table == ids_of_letters && !slot_attisnull(slot, dead_col_consumer_group + 1))
		return Holder::nobody;
	if (table == ids_of_timers)
		is_own = memcmp(DatumGetUUIDP(slot_datum(slot, timer_col_tenant)), &own->tenant, UUID_LEN) == 0 &&
				 strcmp(TextDatumGetCString(slot_datum(slot, timer_col_queue)), own->name) == 0;
	else if (table == ids_of_letters)
		is_own = dead_is_of(slot, own->queue_id, &own->tenant, name_from_cstring(own->name));
	else
		is_own = table == ids_of_jobs ? slot_int8(slot, message_col_log_id) == own->log_id
									  : slot_int8(slot, finished_col_queue_id) == own->queue_id;
	if (is_own)
		return Holder::this_queue;
	if (table == ids_of_timers || !is_committed)
		return Holder::other_queue;
	if (table == ids_of_letters)
	{
		const int64 queue_id = slot_int8(slot, dead_col_queue_id);

		return queue_id == dead_of_no_queue || queue_find_by_id(queue_id, &other) ? Holder::other_queue
																				  : Holder::nobody;
	}
	if (table == ids_of_jobs ? queue_find_by_log(slot_int8(slot, message_col_log_id), &other)
							 : queue_find_by_id(slot_int8(slot, finished_col_queue_id), &other))
		return Holder::other_queue;

	Snapshot snapshot = register_latest_snapshot();

	(void) delete_row_unless_changed(scan->table, &slot->tts_tid, snapshot);
	UnregisterSnapshot(snapshot);
	return Holder::nobody;
}

/* Timers and dead letters become jobs with their ids, so an id must be unique among all of these, in all queues. */
void
claim_id(Import *in, const core::Uuid &id)
{
	/* jobs are written in batches, which the scans do not see yet; usually the ids rise, so none of them can match */
	if (in->greatest_unwritten != core::Uuid{} && !core::uuid7_less(in->greatest_unwritten, id))
	{
		message_table_flush(&in->jobs.messages);
		in->greatest_unwritten = {};
	}
	for (IdTable table : {ids_of_jobs, ids_of_timers, ids_of_finished, ids_of_letters})
		for (index_scan_start(&in->ids[table], {&id}); index_scan_next(&in->ids[table]);)
		{
			const Holder holder = holder_of(in, table);

			if (holder == Holder::other_queue)
				ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION),
								errmsg("id %s is in use in another queue of this database", uuid_text(id)),
								errhint("Import with the option new_ids.")));
			if (holder == Holder::this_queue)
				raise_already_there(in, id);
		}
	import_forget_steps(in, id);
}

/* Each group that gave up on a message of a log has a letter of its own, or more after a seek. */
void
check_letter_absent(Import *in, const Line *line)
{
	const core::Uuid id = uuid_from_datum(line->values[dead_col_message_id]);
	IndexScan *scan = &in->ids[ids_of_letters];

	for (index_scan_start(scan, {&id}); index_scan_next(scan);)
		if (slot_int8(scan->slot, dead_col_queue_id) == in->queue.queue_id && !row_is_own(scan->slot) &&
			slot_int8(scan->slot, dead_col_dead_at) == line->int8(dead_col_dead_at))
			raise_already_there(in, id);
}

/* Set a row's state from the line's. A running job's attempt is undone, as by queen.requeue. */
void
take_state(const Import *in, const Line *line, MessageRow *row)
{
	const JobLineState state = (JobLineState) line_word(line, message_col_state, job_line_states);
	const bool was_started = state == JobLineState::running || state == JobLineState::retrying;
	const bool waits = state >= JobLineState::retrying;
	const TimestampTz started_at = line->int8(message_col_delivered_at, DT_NOBEGIN);
	const auto is_fresh = [&] { return row->attempts == 0 && !line->has(message_col_last_error); };

	row->attempts = DatumGetInt16(line->values[message_col_attempts]);
	row->in_flight = waits;
	row->visible_at = line->int8(message_col_visible_at);
	if (line->has(message_col_delivered_at) != was_started || line->has(message_col_visible_at) != waits ||
		(was_started && row->attempts == 0) || (waits && row->visible_at < started_at) ||
		(state == JobLineState::ready && row->key_hash == 0 && !is_fresh()))
		raise_bad_line(psprintf("attempts, started_at, run_at or last_error do not fit state \"%s\"",
								job_line_states[(int) state]));
	if (line->has(message_col_awaited_step) != (state == JobLineState::waiting))
		raise_bad_line("awaited_step and state \"waiting\" need each other");
	row->tag.unreported = DatumGetInt32(line->values[job_line_crashes]);
	row->returns = {DatumGetInt32(line->values[job_line_uncounted]), line->is_true(job_line_requeued),
					line->is_true(job_line_regained)};
	if (line->is_true(job_line_once))
	{
		if (!was_started)
			raise_bad_line("once is only for a job that has started");
		row->in_flight = true;
		row->visible_at = Min(started_at, in->jobs.now);
		row->values[message_col_delivered_at] = TimestampTzGetDatum(row->visible_at);
	}
	if (state != JobLineState::running || line->is_true(job_line_once))
		return;
	row->attempts--;
	row->in_flight = !is_fresh();
	row->visible_at = Min(started_at, in->jobs.now);
	row->nulls[message_col_delivered_at] = true;
}

/* Give an inserted job the ended lease of a worker that has promised to run it once, so that it becomes a dead letter. */
void
forbid_restart(Import *in, const core::Uuid &id)
{
	MessageTable *messages = &in->jobs.messages;

	message_table_flush(messages);
	CommandCounterIncrement();
	(void) find_row(messages->table, messages->by_id, {&id}, [&](TupleTableSlot *slot) {
		MessageRow before;
		pg_uuid_t receipt;

		message_row_read(slot, &before);

		MessageRow row = before;

		receipt_mint(&receipt);
		row.values[message_col_receipt] = UUIDPGetDatum(&receipt);
		row.nulls[message_col_receipt] = false;
		row.tag = {.unreported = Max(before.tag.unreported, 1), .phase = DeliveryPhase::once};
		row.values[message_col_last_error] = job_timeout_error(&row);
		row.nulls[message_col_last_error] = false;
		(void) message_update_unless_locked(messages, &before, &row, in->queue.queue_id);
	});
}

/* The line as a row of timers or rules of the queue. */
KeyedRow
keyed_row_of(const Import *in, const Line *line)
{
	KeyedRow row = {};

	std::copy_n(line->values, max_named_columns, row.values);
	std::copy_n(line->nulls, max_named_columns, row.nulls);
	keyed_row_put(&row, timer_col_tenant, UUIDPGetDatum(&in->queue.tenant));
	keyed_row_put(&row, timer_col_queue, CStringGetTextDatum(in->queue.name));
	return row;
}

void
insert_timer(TimerRow *row, const char *key, bool is_text = false)
{
	const bool raw = !row->nulls[timer_col_payload];
	const TimerColumn content = raw ? timer_col_payload : timer_col_message;
	TimerTable timers;

	timer_table_open(&timers, RowExclusiveLock);
	if (!row->nulls[content])
		delayed_set_content(&timers, row, value_form(raw, is_text), row->values[content]);
	if (!timer_insert(&timers, row))
		ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION), errmsg("the queue already has a timer \"%s\"", key),
						errhint("Cancel that timer, or import under another name.")));
	timer_table_close(&timers);
}

void
check_rule(Line *line)
{
	constexpr const char *misfires[] = {"once", "skip"};
	LOCAL_FCINFO(given, 1);
	Recurrence recurrence;

	(void) line_word(line, rule_col_misfire, misfires);
	recurrence_arguments(DatumGetTextPP(line->values[rule_col_cron]), line->name(rule_col_timezone),
						 line->int8(rule_col_anchor_at), &recurrence);
	InitFunctionCallInfoData(*given, nullptr, 1, InvalidOid, nullptr, nullptr);
	given->args[0] = {line->values[rule_col_options], !line->has(rule_col_options)};

	Jsonb *options = rule_options_argument(given, 0);

	line->set(rule_col_options, JsonbPGetDatum(options), options == nullptr);
}

} // namespace

core::Uuid
import_id(const Import *in, const core::Uuid &exported)
{
	return uuid_add(exported, in->state->id_shift);
}

bool
import_is_unfinished(Import *in, const core::Uuid &id)
{
	message_table_flush(&in->jobs.messages);
	for (IdTable table : {ids_of_jobs, ids_of_timers, ids_of_letters})
		for (index_scan_start(&in->ids[table], {&id}); index_scan_next(&in->ids[table]);)
			if (holder_of(in, table) == Holder::this_queue)
				return true;
	return false;
}

bool
import_row(Table which, int columns, const Line *line)
{
	Relation table = open_table(which, RowExclusiveLock);
	const bool inserted = insert_row_unless_exists(table, columns, line->values, line->nulls);

	table_close(table, NoLock);
	return inserted;
}

void
raise_already_there(const Import *in, const core::Uuid &id)
{
	ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION),
					errmsg("queue \"%s\" already has message %s", in->queue.name, uuid_text(id)),
					errdetail("It is in the export twice, or came with an earlier import.")));
}

/* The snapshot is dirty, so that two imports of one file see each other. */
void
import_ids_open(Import *in)
{
	InitDirtySnapshot(in->dirty);
	index_scan_open(&in->ids[ids_of_jobs], Table::messages, {message_col_id + 1}, RowExclusiveLock, &in->dirty);
	index_scan_open(&in->ids[ids_of_timers], Table::log_timers, {timer_col_message_id + 1}, RowExclusiveLock,
					&in->dirty, false);
	finished_open_by_id(&in->ids[ids_of_finished], &in->dirty, RowExclusiveLock);
	index_scan_open(&in->ids[ids_of_letters], Table::dead_letters, {dead_col_message_id + 1}, RowExclusiveLock,
					&in->dirty, false);
}

void
import_ids_close(Import *in)
{
	for (IndexScan &scan : in->ids)
		index_scan_close(&scan);
}

void
import_job(Import *in, Line *line)
{
	PutTarget *target = &in->jobs;
	Jsonb *headers = line->jsonb(message_col_headers);
	const bool raw = line->has(message_col_payload);
	const Datum content = line->values[raw ? message_col_payload : message_col_message];
	MessageRow row = {};

	if (line->int8(message_col_expires_at) <= line->int8(message_col_enqueued_at))
		raise_bad_line("expires_at is not after enqueued_at");
	row.flow = import_flow_of(in, line, message_col_id);

	const core::Uuid id = take_id(in, line, message_col_id);

	claim_id(in, id);
	line->set(message_col_shard, Int16GetDatum(0));
	line->nulls[message_col_log_id] = line->nulls[message_col_order] = false;
	std::copy_n(line->values, message_cols, row.values);
	std::copy_n(line->nulls, message_cols, row.nulls);
	message_set_content(&target->messages, &row, value_form(raw, line->message_is_text), content);
	row.log_id = in->queue.log_id;
	row.priority = DatumGetInt16(line->values[message_col_priority]);
	row.key_hash = key_hash_of(key_of(headers));
	row.order = put_next_order(target) + (row.key_hash != 0 ? keyed_orders : 0);
	message_set_expiry(&row,
					   line->is_true(message_col_ttl_chosen) ? line->int8(message_col_expires_at) : expires_never);
	take_state(in, line, &row);
	message_insert(&target->messages, &row, in->queue.queue_id);
	in->greatest_unwritten = id;
	if (line->is_true(job_line_once))
		forbid_restart(in, id);
	/* so that the error of a user's constraint or trigger names the right line */
	if (table_is_altered(target->messages.table))
		message_table_flush(&target->messages);
	event_note_work(target->messages.install_id, in->queue.queue_id, row.priority, Event::added, 1);
	event_note_work(target->messages.install_id, in->queue.queue_id, row.priority, Event::bytes,
					VARSIZE_ANY_EXHDR(DatumGetPointer(content)) +
						(headers != nullptr ? VARSIZE_ANY_EXHDR(headers) : 0));
}

/* A key that the queue knows stays with its own job, if that still rejects duplicates. */
void
import_job_key(Import *in, Line *line)
{
	static_assert((int) dedup_line_partition == job_key_col_log_id && dedup_line_at + 1 == job_key_cols);
	const core::Uuid id = take_id(in, line, dedup_line_message_id);
	const core::Uuid hash = uuid_from_datum(line->values[dedup_line_hash]);
	IndexScan keys;

	line->set(job_key_col_log_id, Int64GetDatum(in->queue.log_id));
	if (import_row(Table::job_keys, job_key_cols, line))
		return;

	MemoryContext caller = MemoryContextSwitchTo(in->context);

	message_table_flush(&in->jobs.messages);
	work_dedup_reclaim(&in->jobs, hash, id);
	MemoryContextSwitchTo(caller);
	CommandCounterIncrement();
	index_scan_open(&keys, Table::job_keys, {job_key_col_log_id + 1, job_key_col_hash + 1}, RowExclusiveLock);
	if (!index_scan_first(&keys, {in->queue.log_id, &hash}) || job_key_read(keys.slot).id != id)
		in->state->keys_left_out++;
	index_scan_close(&keys);
}

void
import_job_note(Import *in, Line *line)
{
	const JobNote note = job_notes[line_word(line, note_line_note, job_note_words)];
	const core::Uuid id = take_id(in, line, note_line_message_id);

	if (note == JobNote::cancelled)
	{
		job_note_cancel(in->queue.log_id, id);
		job_news_append({NewsTopic::job_cancelling, {in->queue.queue_id, id}});
	}
	else
		job_note_add(in->queue.log_id, id, note);
}

void
import_finished_job(Import *in, Line *line)
{
	(void) line_word(line, finished_col_state, finished_states);
	claim_id(in, take_id(in, line, finished_col_message_id));
	line->set(finished_col_queue_id, Int64GetDatum(in->queue.queue_id));
	(void) import_row(Table::finished_jobs, finished_cols, line);
}

/* After a purge, the queue may still have the attempts of the jobs that come back. */
void
import_attempt(Import *in, Line *line)
{
	constexpr const char *outcomes[] = {"failed", "timed_out", "rolled_back", "cancelled"};

	(void) line_word(line, attempt_col_outcome, outcomes);
	(void) take_id(in, line, attempt_col_message_id);
	line->set(attempt_col_queue_id, Int64GetDatum(in->queue.queue_id));
	(void) import_row(Table::job_attempts, attempt_cols, line);
}

void
import_timer(Import *in, Line *line)
{
	if (DatumGetInt32(line->values[timer_col_attempts]) > 0 &&
		!(line->has(timer_col_retry_at) && line->has(timer_col_last_error)))
		raise_bad_line("a timer that has failed needs retry_at and last_error");
	claim_id(in, take_timer_id(in, line, timer_col_message_id, timer_col_key));
	/* without a priority it may go to a log queue, whose timers hold jsonb */
	if (line->message_is_text && !line->has(timer_col_priority))
	{
		line->set(timer_col_message, JsonbPGetDatum(json_datum_to_jsonb(line->values[timer_col_message])));
		line->message_is_text = false;
	}

	TimerRow row = keyed_row_of(in, line);

	insert_timer(&row, line->cstring(timer_col_key), line->message_is_text);
}

void
import_cron(Import *in, Line *line)
{
	const char *key = line->cstring(rule_col_key);
	RuleTable rules;
	TimerRow timer;

	check_rule(line);
	if (line->has(rule_col_last_id) && in->queue.kind == QueueKind::work)
		(void) take_id(in, line, rule_col_last_id);

	const RuleRow rule = keyed_row_of(in, line);

	rule_table_open(&rules, RowExclusiveLock);

	const bool is_new = keyed_row_insert(&rules, &rule);

	rule_table_close(&rules);
	/* applications declare their rules when they start */
	if (!is_new)
		ereport(WARNING, (errmsg("queue \"%s\" keeps its own cron rule \"%s\"", in->queue.name, key)));
	else if (!line->has(rule_col_next_at))
		cron_run_add(rule_name_of(&rule), {GetCurrentTimestamp(), RunOutcome::paused});
	if (!is_new || !line->has(rule_col_next_at))
		return;
	occurrence_fill(&rule, line->int8(rule_col_next_at), &timer);
	if (line->has(cron_line_next_id))
	{
		claim_id(in, take_id(in, line, cron_line_next_id));
		keyed_row_put(&timer, timer_col_message_id, line->values[cron_line_next_id]);
	}
	insert_timer(&timer, key);
}

void
import_dead_letter(Import *in, Line *line)
{
	const bool of_work = line_word(line, dead_col_kind, kind_words) != 0;
	const bool has_group = line->has(dead_col_consumer_group);
	PartitionRow partition;

	if (has_group != line->has(dead_col_msg_offset) || (has_group && (of_work || in->queue.kind != QueueKind::log)) ||
		(!of_work && (!line->has(dead_col_partition) || has_group == line->has(dead_col_timer_key))))
		raise_bad_line("partition, consumer_group, msg_offset or timer_key do not fit the kind of the dead letter");
	if (const int16 flow = import_flow_of(in, line, dead_col_message_id))
		line->set(dead_col_flow, Int16GetDatum(flow));
	if (has_group)
		check_letter_absent(in, line);
	else
		claim_id(in, take_timer_id(in, line, dead_col_message_id, dead_col_timer_key));
	if (has_group && partition_find(&in->partitions, in->queue.log_id, line->name(dead_col_partition), &partition))
		line->set(dead_col_partition_id, Int64GetDatum(partition.partition_id));
	line->set(dead_col_dead_id, Int64GetDatum(next_id(Sequence::dead_ids)));
	/* the expiry of letters stops at the first that is too young */
	line->set(dead_col_dead_at, TimestampTzGetDatum(Min(line->int8(dead_col_dead_at), in->state->began)));
	line->set(dead_col_tenant, UUIDPGetDatum(&in->queue.tenant));
	line->set(dead_col_queue_id, Int64GetDatum(in->queue.queue_id));
	line->set(dead_col_queue, CStringGetTextDatum(in->queue.name));
	if (!import_row(Table::dead_letters, dead_cols, line))
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("the next dead_id is already in use"),
						errhint("Run queen.verify(repair => true).")));
}

} // namespace queen
