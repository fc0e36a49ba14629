/*
 * rows.cpp: erases messages that have a row each: rules, timers, messages of work queues, dead letters, finished jobs.
 *
 * Raises. Locks: the rows that a step deletes; it waits only for the first. Runs in backends.
 */
#include "erase/erasure.h"
#include "message/dead_letters.h"
#include "message/redriven.h"
#include "server/calls/uuids.h"
#include "timer_store/cron_runs.h"
#include "timer_store/timer_rules.h"
#include "timer_store/timer_wakeup.h"
#include "upkeep/history_expiry.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/history.h"
#include "workqueue/rows/message_content.h"

namespace queen
{

namespace
{

constexpr PartColumns rule_parts = {no_column, rule_col_partition, rule_col_message, rule_col_headers,
									rule_col_payload};
constexpr PartColumns timer_parts = {timer_col_message_id, timer_col_partition, timer_col_message,
									 timer_col_headers,	   timer_col_payload,	timer_col_message_text};
constexpr PartColumns dead_parts = {dead_col_message_id, dead_col_partition, dead_col_message, dead_col_headers,
									dead_col_payload};
constexpr PartColumns finished_parts = {finished_col_message_id, no_column, finished_col_message, finished_col_headers,
										finished_col_payload};

bool
is_selected(Erasure *erasure, const PartColumns *columns, TupleTableSlot *slot)
{
	erasure->name_is_known = true;
	slot_getallattrs(slot);
	return filter_match_row(&erasure->filter, columns, slot->tts_values, slot->tts_isnull);
}

/* The dedup_key of a redriven message is still filed under its first id. */
void
note_erased(Erasure *erasure, const PartColumns *columns, const Datum *values, const bool *nulls)
{
	const core::Uuid id = uuid_from_datum(values[columns->id]);
	const EarlierIds earlier = earlier_ids(id, nulls[columns->headers] ? (Datum) 0 : values[columns->headers]);

	for (const core::Uuid &each : {id, earlier.previous, earlier.first})
		(void) erasure->row_ids.enter(each);
	erasure->erased++;
}

/* The next three functions delete a selected row. They return false if the next step must look at it again. */
bool
delete_rule(Erasure *erasure, EraseStep *step, RuleTable *rules, const TimerName *name)
{
	const TimerName occurrence = occurrence_name(name);
	TimerTable timers;
	TimerRow timer;
	RuleRow rule;

	if (step->changes++ > 0)
		return false;
	if (rule_lock(rules, name, &rule, RowWait::everybody) != TimerLock::locked ||
		!filter_match_row(&erasure->filter, &rule_parts, rule.values, rule.nulls))
		return true;
	timer_table_open(&timers, RowExclusiveLock);
	if (timer_lock(&timers, &occurrence, &timer, RowWait::everybody) == TimerLock::locked)
		timer_delete(&timers, &timer);
	timer_table_close(&timers);
	delete_row(rules->table, &rule.tid);
	cron_runs_delete(*name);
	erasure->erased++;
	return true;
}

bool
delete_timer(Erasure *erasure, EraseStep *step, TimerTable *timers, const TimerName *name)
{
	TimerRow timer;
	const TimerLock lock =
		keyed_row_lock(timers, name, step->changes == 0 ? RowWait::everybody : RowWait::nobody, &timer);

	if (lock != TimerLock::locked)
		return lock == TimerLock::absent;
	step->changes++;
	/* the pulse may skip the row while we hold it */
	timer_wakeup_note(DatumGetTimestampTz(timer.values[timer_col_visible_at]));
	/* it may have been scheduled again, with another message */
	if (filter_match_row(&erasure->filter, &timer_parts, timer.values, timer.nulls))
	{
		job_end_delayed(&timer, JobEnd::erased);
		timer_delete(timers, &timer);
		note_erased(erasure, &timer_parts, timer.values, timer.nulls);
	}
	return true;
}

bool
delete_message(Erasure *erasure, EraseStep *step, MessageTable *messages, const IndexScan *scan, int64 queue_id)
{
	MessageRow row;

	message_row_read(scan->slot, &row);
	if (!message_delete_unless_locked(messages, &row, scan->snapshot, queue_id))
	{
		if (step->changes > 0 || !message_lock(messages, &row, scan->snapshot, queue_id))
			return false;
		message_delete(messages, &row, queue_id);
	}
	step->changes++;
	/* those of a purged log have ended already */
	if (QueueRow queue; queue_find_by_log(row.log_id, &queue))
		job_end(messages, &queue, &row, JobEnd::erased, row.attempts);

	note_erased(erasure, &message_parts, row.values, row.nulls);
	return true;
}

enum class Removal
{
	deleted,
	kept, /* by a trigger */
	again,
};

/* what names the row in an error. */
Removal
remove_row(Erasure *erasure, EraseStep *step, Relation table, TupleTableSlot *slot, Snapshot snapshot, const char *what)
{
	if (step->try_delete(table, slot->tts_tid, snapshot))
		return Removal::deleted;
	/* with its lock, only a trigger can keep the row */
	if (lock_row(table, &slot->tts_tid, snapshot, false) != TM_Ok)
		return Removal::again;
	if (step->try_delete(table, slot->tts_tid, snapshot))
		return Removal::deleted;
	leftover_note(erasure->leftovers, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
				  psprintf("could not erase %s because a trigger keeps it", what),
				  psprintf("Disable the BEFORE DELETE trigger on queen.%s.", RelationGetRelationName(table)));
	return Removal::kept;
}

Removal
remove_of_history(Erasure *erasure, EraseStep *step, const IndexScan *scan, int id_column)
{
	return remove_row(erasure, step, scan->table, scan->slot, scan->snapshot,
					  psprintf("the history of job %s", uuid_text(uuid_from_datum(slot_datum(scan->slot, id_column)))));
}

/* This and the next function return false if the next step must look at the row again. */
bool
delete_finished(Erasure *erasure, EraseStep *step, const IndexScan *scan)
{
	const Removal removal = remove_of_history(erasure, step, scan, finished_col_message_id);

	if (removal == Removal::deleted)
		note_erased(erasure, &finished_parts, scan->slot->tts_values, scan->slot->tts_isnull);
	return removal != Removal::again;
}

bool
delete_letter(Erasure *erasure, EraseStep *step, const DeadScan *scan)
{
	const Removal removal =
		remove_row(erasure, step, scan->table, scan->slot, scan->snapshot,
				   psprintf("dead letter %lld", (long long) slot_int8(scan->slot, dead_col_dead_id)));

	if (removal != Removal::deleted)
		return removal == Removal::kept;
	if (QueueRow queue; queue_find_by_id(scan->choice->queue_id, &queue))
		job_end_dead(&queue, scan->slot, JobEnd::erased);
	note_erased(erasure, &dead_parts, scan->slot->tts_values, scan->slot->tts_isnull);
	if (!scan->slot->tts_isnull[dead_col_partition_id])
		erasure->letter_partitions.append(slot_int8(scan->slot, dead_col_partition_id));
	return true;
}

/* Could this uncommitted letter be selected? Its TOAST rows vanish if it is rolled back, so they are not read. */
bool
may_be_selected(Erasure *erasure, TupleTableSlot *slot)
{
	slot_getallattrs(slot);
	for (const int column : {dead_col_message, dead_col_headers})
		if (!slot->tts_isnull[column] && VARATT_IS_EXTERNAL(DatumGetPointer(slot->tts_values[column])))
			return true;
	return is_selected(erasure, &dead_parts, slot);
}

/* A step over timers or rules. Returns true if another must follow, and leaves its first key in from. */
template <typename Rows, typename Delete>
bool
named_step(Erasure *erasure, EraseStep *step, Rows *table, const PartColumns *columns, StringInfo from, Delete remove)
{
	IndexScan scan;
	bool more = false;

	named_scan_start(&scan, table, nullptr, &erasure->tenant, erasure->queue,
					 from->len > 0 ? Name{from->data, from->len} : first_timer_key);
	while (!more && index_scan_next(&scan))
	{
		const TimerName name = {&erasure->tenant, erasure->queue, keyed_row_key(scan.slot)};

		resetStringInfo(from);
		appendBinaryStringInfo(from, name.key.data, name.key.size);
		more = !step->may_go_on() || (is_selected(erasure, columns, scan.slot) && !remove(erasure, step, table, &name));
	}
	index_scan_close(&scan);
	return more;
}

void
erase_finished(Erasure *erasure, int64 queue_id, Name state)
{
	TimestampTz from = DT_NOBEGIN;
	TimestampTz last = DT_NOBEGIN; /* at the first step, so that workers cannot keep the scan going */

	erase_in_steps(erasure, [&](EraseStep *step) {
		const TimestampTz first = from;
		IndexScan scan;
		bool more = false;

		finished_open_by_time(&scan, nullptr, RowExclusiveLock);
		if (last == DT_NOBEGIN && index_scan_first(&scan, {queue_id, state}, BackwardScanDirection))
			last = slot_int8(scan.slot, finished_col_finished_at);
		index_scan_start(&scan, {queue_id, state, {key_from, first}, {key_up_to, last}});
		while (!more && index_scan_next(&scan))
		{
			from = slot_int8(scan.slot, finished_col_finished_at);
			/* end only between distinct times, or each step could visit the same rows */
			more = (!step->may_go_on() && from > first) ||
				   (is_selected(erasure, &finished_parts, scan.slot) && !delete_finished(erasure, step, &scan));
		}
		index_scan_close(&scan);
		return more;
	});
}

/* An attempt has no message to test. But its error may quote one, also if a purge or an earlier call has deleted that. */
void
erase_attempts(Erasure *erasure, int64 queue_id)
{
	core::Uuid from = {};
	core::Uuid last = {};

	erase_in_steps(erasure, [&](EraseStep *step) {
		const core::Uuid first = from;
		IndexScan scan;
		bool more = false;

		attempts_open(&scan, nullptr, RowExclusiveLock);
		if (last == core::Uuid{} && index_scan_first(&scan, {queue_id}, BackwardScanDirection))
			last = uuid_from_datum(slot_datum(scan.slot, attempt_col_message_id));
		index_scan_start(&scan, {queue_id, {key_from, &first}, {key_up_to, &last}});
		while (!more && index_scan_next(&scan))
		{
			from = uuid_from_datum(slot_datum(scan.slot, attempt_col_message_id));
			more = (!step->may_go_on() && from != first) ||
				   (!attempt_has_job(&scan) &&
					remove_of_history(erasure, step, &scan, attempt_col_message_id) == Removal::again);
		}
		index_scan_close(&scan);
		return more;
	});
}

} // namespace

void
erase_history(Erasure *erasure, int64 queue_id)
{
	if (queue_id == 0)
		return;
	for (const char *state : finished_states)
		erase_finished(erasure, queue_id, name_from_cstring(state));
	erase_attempts(erasure, queue_id);
}

void
erase_rules(Erasure *erasure)
{
	StringInfo from = makeStringInfo();

	erase_in_steps(erasure, [&](EraseStep *step) {
		RuleTable rules;
		bool more;

		rule_table_open(&rules, RowExclusiveLock);
		more = named_step(erasure, step, &rules, &rule_parts, from, delete_rule);
		rule_table_close(&rules);
		return more;
	});
}

void
erase_timers(Erasure *erasure)
{
	StringInfo from = makeStringInfo();

	erase_in_steps(erasure, [&](EraseStep *step) {
		TimerTable timers;
		bool more;

		timer_table_open(&timers, RowExclusiveLock);
		more = named_step(erasure, step, &timers, &timer_parts, from, delete_timer);
		timer_table_close(&timers);
		return more;
	});
}

/* Scans all work queues by id. In the indexes of a single queue, a delivery could move a message behind the scan. */
void
erase_work_messages(Erasure *erasure, int64 log_id, int64 queue_id)
{
	core::Uuid from = {};
	core::Uuid last = {}; /* at the first step, so that producers cannot keep the scan going */

	erase_in_steps(erasure, [&](EraseStep *step) {
		const core::Uuid first = from;
		MessageTable messages;
		IndexScan scan;
		bool more = false;

		message_table_open(&messages, RowExclusiveLock);
		index_scan_open(&scan, messages.table, messages.by_id);
		if (last == core::Uuid{} && index_scan_first(&scan, {{key_from, &first}}, BackwardScanDirection))
			last = uuid_from_datum(slot_datum(scan.slot, message_col_id));
		index_scan_start(&scan, {{key_from, &first}, {key_up_to, &last}});

		while (!more && index_scan_next(&scan))
		{
			from = uuid_from_datum(slot_datum(scan.slot, message_col_id));
			more = !step->may_go_on() || (slot_int8(scan.slot, message_col_log_id) == log_id &&
										  is_selected(erasure, &message_parts, scan.slot) &&
										  !delete_message(erasure, step, &messages, &scan, queue_id));
		}
		index_scan_close(&scan);
		message_table_close(&messages);
		return more;
	});
}

void
erase_dead_letters(Erasure *erasure, int64 queue_id)
{
	int64 after = 0;

	/* wait for open burials: if retention has deleted their messages, no earlier step has */
	erase_in_steps(erasure, [&](EraseStep *step) {
		IndexScan scan;
		bool more = false;

		InitDirtySnapshot(scan.dirty);
		index_scan_open(&scan, Table::dead_letters, {dead_col_queue_id + 1, dead_col_dead_id + 1}, AccessShareLock,
						&scan.dirty, false);
		index_scan_start(&scan, {queue_id, {key_above, after}});
		while (!more && index_scan_next(&scan))
		{
			const bool must_wait = TransactionIdIsValid(scan.dirty.xmin) && may_be_selected(erasure, scan.slot);

			after = slot_int8(scan.slot, dead_col_dead_id);
			more = !step->may_go_on() || must_wait;
			if (must_wait)
				wait_for_row_owner(&scan);
		}
		index_scan_close(&scan);
		return more;
	});
	after = 0;
	erase_in_steps(erasure, [&](EraseStep *step) {
		DeadChoice choice = {queue_id, &erasure->tenant, erasure->queue};
		DeadScan scan;
		bool more = false;

		choice.after = after;
		dead_scan_open(&scan, &choice, RowExclusiveLock);
		while (!more && dead_scan_next(&scan))
		{
			after = slot_int8(scan.slot, dead_col_dead_id) - 1;
			more = !step->may_go_on() ||
				   (is_selected(erasure, &dead_parts, scan.slot) && !delete_letter(erasure, step, &scan));
		}
		dead_scan_close(&scan);
		return more;
	});
}

} // namespace queen
