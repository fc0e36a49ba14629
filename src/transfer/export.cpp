/*
 * export.cpp: queen.export_queue, which returns one line for each call and keeps its scans open in between.
 *
 * Raises. Locks: only tables, to read. Runs in backends, also on a standby.
 */

#include "admin/declarations.h"
#include "admin/key_limits.h"
#include "log/catalog/groups.h"
#include "log/push/dedup_runs.h"
#include "log/segments/cursors.h"
#include "log/segments/log_reader.h"
#include "log/segments/messages.h"
#include "log/segments/replay.h"
#include "log/segments/starts.h"
#include "message/arguments.h"
#include "message/dead_letters.h"
#include "message/failed_deliveries.h"
#include "server/calls/uuids.h"
#include "server/rights/rights.h"
#include "timer_store/timer_rules.h"
#include "transfer/export_flows.h"
#include "transfer/fields.h"
#include "workqueue/end/ending.h"
#include "workqueue/counts/in_flight_scan.h"
#include "workqueue/end/history.h"
#include "workqueue/rows/message_content.h"

namespace queen
{

namespace
{

/* The parts of an export, in their order. Jobs that were delivered come first, as they do in a dequeue. */
enum class Part
{
	queue,
	groups,
	partitions,
	key_limits,
	running,
	retrying,
	postponed,
	ready,
	finished,
	attempts,
	job_keys,
	job_notes,
	timers,
	crons,
	early_letters, /* of timers that failed before there was a queue */
	letters,
	steps,
	end,
	done,
};

enum class PartitionPart
{
	none,
	messages,
	positions,
	keys,
};

/* Columns of queen.log_partitions, from 0. */
constexpr int partition_col_id = 0;
constexpr int partition_col_log_id = 1;
constexpr int partition_col_name = 2;

/* The scans are by partition_id, and start again for each partition. */
struct LogExport
{
	bool open;
	PartitionPart part;
	int64 partition_id;
	char partition[max_name_bytes + 1];
	int64 last_offset; /* that has been exported */
	int64 last_copy;   /* the same of the copies that redrives have made, or -1 */
	IndexScan starts;
	IndexScan segments;
	IndexScan cursors;
	IndexScan keys;
	Size next_key; /* in the run that is the current row of keys; 0: that row is done */
	LogReader segment;
	SegmentFrames frames;
	bool has_frames;
	GroupRow *groups; /* by id */
	int group_count;
	int next_group;
};

struct Export : ExportSource
{
	MemoryContext context; /* of all that outlasts a call */
	Part part;
	IndexScan scan; /* of the part */
	bool has_scan;
	MessageTable jobs;
	bool has_jobs;
	LogExport log;
	FlowExport *flows;
	LineCounts counts;
};

void
open_scan(const Export *out, IndexScan *scan, Table table, std::initializer_list<AttrNumber> key, bool unique = true)
{
	index_scan_open(scan, table, key, AccessShareLock, out->snapshot, unique);
}

Line
line_of_row(LineType type, TupleTableSlot *slot, int columns)
{
	Line line(type);

	read_columns(slot, columns, line.values, line.nulls);
	return line;
}

Line
queue_line(const Export *out)
{
	const QueueRow *queue = &out->queue;
	Line line(LineType::queue);

	line.set(queue_line_format, CStringGetTextDatum(export_format));
	line.set(queue_line_version, Int32GetDatum(export_version));
	line.set(queue_line_export_id, uuid_to_datum(message_id_mint(message_id_time())));
	line.set(queue_line_exported_at, TimestampTzGetDatum(out->now));
	line.set(queue_line_name, CStringGetTextDatum(queue->name));
	line.set(queue_line_kind, CStringGetTextDatum(kind_words[queue->kind == QueueKind::work]));
	if (!out->exists)
		return line;

	Jsonb *declared = queue_extra(queue, declared_extra);

	line.set(queue_line_created_at, TimestampTzGetDatum(queue->created_at));
	line.set(queue_line_options, JsonbPGetDatum(declaration_overruled(queue)));
	line.set(queue_line_declared, JsonbPGetDatum(declared), declared == nullptr || JB_ROOT_COUNT(declared) == 0);
	if (Jsonb *defaults = library_defaults_print(queue_extra(queue, library_extra)))
		line.set(queue_line_library_defaults, JsonbPGetDatum(defaults));
	line.set(queue_line_paused, BoolGetDatum(queue->paused));
	if (queue->kind == QueueKind::log)
		(void) find_row(
			Table::log_starts, {start_col_partition_id + 1}, AccessShareLock, {log_start_of_new(queue->log_id)},
			[&](TupleTableSlot *slot) {
				line.set(queue_line_first_offset, Int64GetDatum(slot_int8(slot, start_col_log_start)));
			},
			out->snapshot);
	return line;
}

Line
group_line(const GroupRow *group)
{
	Line line(LineType::group);

	line.set(group_line_name, CStringGetTextDatum(group->name));
	line.set(group_line_start_at, TimestampTzGetDatum(group->start_at), !group->has_start);
	if (Jsonb *defaults = library_defaults_print(group->library_defaults))
		line.set(group_line_library_defaults, JsonbPGetDatum(defaults));
	line.set(group_line_paused, BoolGetDatum(group->paused));
	line.set(group_line_expires, Int64GetDatum(group->expires), group->expires == 0);
	return line;
}

void
close_frames(LogExport *log)
{
	if (log->has_frames)
		segment_frames_close(&log->frames);
	log->has_frames = false;
}

bool
next_message(Export *out, Line *line)
{
	LogExport *log = &out->log;
	core::Frame frame;
	FrameDatums parts;
	int64 offset;

	while (!log->has_frames || !segment_frames_next_any(&log->frames, &frame, &offset))
	{
		if (log->has_frames)
			segment_frames_check(&log->frames);
		close_frames(log);
		if (!index_scan_next(&log->segments))
			return false;

		MemoryContext caller = MemoryContextSwitchTo(out->context);

		log_reader_take(&log->segment, log->segments.slot);
		segment_frames_open(&log->frames, &log->segment, log->segment.base, out->queue.name, log->partition);
		log->has_frames = true;
		MemoryContextSwitchTo(caller);
	}
	log->last_offset = offset;
	if (place_of_original(&frame, offset).offset >= 0)
		log->last_copy = offset;
	frame_datums(&frame, &parts, true);
	*line = Line(frame.erased ? LineType::erased : LineType::message);
	line->set(message_line_partition, CStringGetTextDatum(log->partition));
	line->set(message_line_offset, Int64GetDatum(offset));
	line->set(message_line_id, parts.message_id);
	line->set(message_line_enqueued_at, TimestampTzGetDatum(log->segment.created_at));
	line->set(message_line_to_group_only, BoolGetDatum(frame.has_headers && segment_is_addressed(&log->segment)));
	line->set(message_line_headers, parts.headers, parts.headers_null);
	line->set(message_line_message, parts.message, parts.message_null);
	line->message_is_text = parts.message_is_text;
	line->set(message_line_payload, parts.payload, parts.payload_null);
	return true;
}

/* The open lease of a plain pop or dequeue is no crash. */
void
set_crashes(Line *line, int column, const DeliveryTag &tag, bool leased)
{
	if (tag.unreported > (leased && tag.worker == 0 ? 1 : 0))
		line->set(column, Int32GetDatum(tag.unreported));
}

/* Deliveries that were rolled back are counted in memory, which also knows of messages after the snapshot. */
void
add_rollbacks(const LogExport *log, int64 group_id, Cursor *cursor)
{
	Cursor counted = *cursor;

	cursor_show_failures(log->partition_id, group_id, &counted);
	counted.delivered_to = Min(counted.delivered_to, log->last_offset);
	if (counted.attempt_offset <= log->last_offset)
		*cursor = counted;
}

bool
next_position(Export *out, Line *line)
{
	LogExport *log = &out->log;
	const std::span<const GroupRow> groups(log->groups, (Size) log->group_count);

	while (index_scan_next(&log->cursors))
	{
		int64 keys[2];
		Cursor cursor;

		cursor_read_slot(log->cursors.slot, keys, &cursor);

		const auto group = std::ranges::lower_bound(groups, keys[1], {}, &GroupRow::group_id);

		/* the cursors of a group that was unsubscribed are deleted later */
		if (group == groups.end() || group->group_id != keys[1])
			continue;
		if (cursor.leased && cursor.lease_until > out->now)
			cursor_uncount_delivery(&cursor);
		else
			add_rollbacks(log, group->group_id, &cursor);
		*line = Line(LineType::position);
		line->set(position_line_partition, CStringGetTextDatum(log->partition));
		line->set(position_line_group, CStringGetTextDatum(group->name));
		line->set(position_line_committed, Int64GetDatum(cursor.committed));
		line->set(position_line_has_completed, BoolGetDatum(cursor.has_last_lease));
		/* counts of completed messages mean nothing */
		line->set(position_line_attempt_offset, Int64GetDatum(cursor.attempt_offset),
				  cursor.attempt_offset <= cursor.committed);
		line->set(position_line_attempts, Int64GetDatum(cursor.attempts), cursor.attempt_offset <= cursor.committed);
		line->set(position_line_delivered_to, Int64GetDatum(cursor.delivered_to),
				  cursor.delivered_to <= cursor.committed);
		if (cursor.attempt_offset > cursor.committed)
			set_crashes(line, position_line_crashes, cursor.tag, cursor.leased);
		line->set(position_line_retry_at, TimestampTzGetDatum(cursor.blocked_until), !cursor.blocked);
		line->set(position_line_last_error, PointerGetDatum(cursor.last_error), cursor.last_error == nullptr);
		/* only while the replay is under way */
		if (cursor.replay.from <= log->last_offset && cursor.committed < Min(cursor.replay.to, log->last_copy))
		{
			line->set(position_line_replay_from, Int64GetDatum(cursor.replay.from));
			line->set(position_line_replay_to, Int64GetDatum(cursor.replay.to), cursor.replay.to == replay_end_unknown);
		}
		return true;
	}
	return false;
}

Line
begin_partition(LogExport *log, TupleTableSlot *slot)
{
	Line line(LineType::partition);
	LogStart start;

	log->partition_id = slot_int8(slot, partition_col_id);
	text_to_cstring_buffer(DatumGetTextPP(slot_datum(slot, partition_col_name)), log->partition,
						   sizeof(log->partition));
	log_start_find(&log->starts, log->partition_id, &start);
	index_scan_start(&log->segments, {log->partition_id, {key_from, start.offset}});
	index_scan_start(&log->cursors, {log->partition_id});
	index_scan_start(&log->keys, {log->partition_id});
	log->last_offset = start.offset - 1;
	log->last_copy = -1;
	log->part = PartitionPart::messages;
	line.set(partition_line_name, CStringGetTextDatum(log->partition));
	line.set(partition_line_first_offset, Int64GetDatum(start.offset));
	line.set(partition_line_deleted_until, TimestampTzGetDatum(start.last_created_at));
	return line;
}

/* A run becomes a line for each of its keys. */
bool
next_key(LogExport *log, Line *line)
{
	core::RunView run;

	if (log->next_key == 0 && !index_scan_next(&log->keys))
		return false;
	*line = line_of_row(LineType::dedup_key, log->keys.slot, dedup_line_at + 1);
	line->set(dedup_line_partition, CStringGetTextDatum(log->partition));
	if (run_of_row(log->keys.slot, &run))
	{
		line->set(dedup_line_hash, uuid_to_datum(run.hash(log->next_key)));
		line->set(dedup_line_message_id, uuid_to_datum(run.message_id(log->next_key)));
		log->next_key = (log->next_key + 1) % run.count;
	}
	return true;
}

bool
next_of_partitions(Export *out, Line *line)
{
	LogExport *log = &out->log;

	if (log->part == PartitionPart::messages && !next_message(out, line))
		log->part = PartitionPart::positions;
	if (log->part == PartitionPart::positions && !next_position(out, line))
		log->part = PartitionPart::keys;
	if (log->part == PartitionPart::messages || log->part == PartitionPart::positions)
		return true;
	if (log->part == PartitionPart::keys && next_key(log, line))
		return true;
	if (!index_scan_next(&out->scan))
		return false;
	*line = begin_partition(log, out->scan.slot);
	return true;
}

/* Deliveries that were rolled back may be counted only in memory. Show the job as job_store_rollbacks will leave it. */
void
add_rollbacks(const Export *out, TupleTableSlot *slot, const MessageRow *row, Line *line)
{
	TimestampTz not_before;
	const int32 aborted =
		failed_delivery_message(out->jobs.install_id, row->log_id, row->order, row_is_own(slot), &not_before);

	if (aborted == 0 || message_is_leased(row, out->now) || message_is_waiting(row, out->now))
		return;

	const int32 attempts = row->attempts - delivery_is_no_attempt(row->tag) + aborted;

	line->set(message_col_state, CStringGetTextDatum(job_line_states[(int) JobLineState::retrying]));
	line->set(message_col_attempts, Int16GetDatum((int16) Min(attempts, max_attempts_limit)));
	line->set(message_col_delivered_at, TimestampTzGetDatum(Min(out->now, not_before)));
	line->set(message_col_visible_at, TimestampTzGetDatum(not_before));
	line->set(message_col_last_error, CStringGetTextDatum(rollback_error));
	line->nulls[message_col_awaited_step] = true;
}

Line
job_line(const Export *out, TupleTableSlot *slot)
{
	Line line = line_of_row(LineType::job, slot, message_cols);
	JobLineState state = JobLineState::ready;
	MessageRow row;

	message_row_read(slot, &row);
	if (message_is_leased(&row, out->now) || delivery_is_no_attempt(row.tag))
		state = JobLineState::running;
	else if (line.has(message_col_awaited_step))
		state = JobLineState::waiting;
	else if (row.in_flight)
		state = message_is_postponed(&row) ? JobLineState::postponed : JobLineState::retrying;
	if (state == JobLineState::retrying)
		job_record_timeout(&row);
	line.set(message_col_last_error, row.values[message_col_last_error], row.nulls[message_col_last_error]);
	line.set(job_line_once, BoolGetDatum(row.tag.phase == DeliveryPhase::once));
	line.set(job_line_uncounted, Int32GetDatum(row.returns.uncounted), row.returns.uncounted == 0);
	line.set(job_line_requeued, BoolGetDatum(row.returns.requeued));
	line.set(job_line_regained, BoolGetDatum(row.returns.regained));
	line_set_flow(&line, row.flow);
	line.set(job_line_wakes_on_any, BoolGetDatum((row.flow & flow_wakes_on_any) != 0));
	row.tag.unreported -= state == JobLineState::running;
	set_crashes(&line, job_line_crashes, row.tag, !row.nulls[message_col_receipt]);
	line.message_is_text = !row.nulls[message_col_message_text];
	if (line.message_is_text)
		line.set(message_col_message, message_json(&row));
	line.set(message_col_state, CStringGetTextDatum(job_line_states[(int) state]));
	line.set(message_col_expires_at, TimestampTzGetDatum(row.expires_at));
	line.set(message_col_ttl_chosen, BoolGetDatum(row.expires_at != expires_never));
	line.nulls[message_col_visible_at] |= state == JobLineState::running;
	add_rollbacks(out, slot, &row, &line);
	return line;
}

Line
note_line(TupleTableSlot *slot)
{
	Line line(LineType::job_note);

	line.set(note_line_message_id, slot_datum(slot, job_key_col_message_id));
	for (Size i = 0; i < lengthof(job_notes); i++)
		if (job_note_is_row(slot, job_notes[i]))
			line.set(note_line_note, CStringGetTextDatum(job_note_words[i]));
	return line;
}

Line
cron_line(const Export *out, TupleTableSlot *slot)
{
	const TimerName name = {&out->queue.tenant, name_from_cstring(out->queue.name), keyed_row_key(slot)};
	Line line(LineType::cron);
	RuleTable rules;
	RuleRow rule;

	rule_table_open(&rules, AccessShareLock);
	keyed_row_copy(&rules, slot, &rule);
	rule_table_close(&rules);
	std::copy_n(rule.values, rule_cols, line.values);
	std::copy_n(rule.nulls, rule_cols, line.nulls);
	(void) find_row(
		Table::log_timers, {1, 2, 3}, AccessShareLock, {name.tenant, name.queue, occurrence_name(&name).key},
		[&](TupleTableSlot *timer) {
			line.set(cron_line_next_id, uuid_to_datum(uuid_from_datum(slot_datum(timer, timer_col_message_id))));
		},
		out->snapshot);
	return line;
}

/* The line for a row of the part's scan. Returns false if the row is not for this part. */
bool
line_of_scan(const Export *out, TupleTableSlot *slot, Line *line)
{
	switch (out->part)
	{
		case Part::key_limits:
			*line = Line(LineType::key_limit);
			line->set(key_limit_line_key, slot_datum(slot, key_limit_col_key));
			line->set(key_limit_line_options, key_options_jsonb(override_from_slot(slot)));
			return true;
		case Part::finished:
			*line = line_of_row(LineType::finished_job, slot, finished_cols);
			return true;
		case Part::attempts:
			*line = line_of_row(LineType::attempt, slot, attempt_cols);
			return true;
		case Part::job_keys:
			*line = line_of_row(LineType::dedup_key, slot, job_key_cols);
			line->nulls[dedup_line_partition] = true;
			return !job_note_is_row(slot);
		case Part::job_notes:
			if (!job_note_is_row(slot))
				return false;
			*line = note_line(slot);
			return true;
		case Part::timers:
			*line = line_of_row(LineType::timer, slot, timer_cols);
			line->message_is_text = line->has(timer_col_message_text);
			if (line->message_is_text)
				line->set(timer_col_message, line->values[timer_col_message_text]);
			return true;
		case Part::crons:
			*line = cron_line(out, slot);
			return true;
		case Part::early_letters:
		case Part::letters:
			*line = line_of_row(LineType::dead_letter, slot, dead_cols);
			line_set_flow(line, dead_flow(slot));
			return dead_is_of(slot, out->queue.queue_id, &out->queue.tenant, name_from_cstring(out->queue.name));
		default:
			*line = job_line(out, slot);
			return true;
	}
}

void
begin_scan(Export *out, Table table, std::initializer_list<AttrNumber> key, IndexKeys keys, bool unique = true)
{
	open_scan(out, &out->scan, table, key, unique);
	out->has_scan = true;
	index_scan_start(&out->scan, keys);
}

/* An import creates them in this order, so that the copy's positions come in the same order, too. */
void
begin_groups(Export *out)
{
	LogExport *log = &out->log;

	log->groups = group_list(out->queue.queue_id, out->snapshot, &log->group_count);
	std::ranges::sort(log->groups, log->groups + log->group_count, {}, &GroupRow::group_id);
}

void
begin_partitions(Export *out)
{
	LogExport *log = &out->log;

	open_scan(out, &log->starts, Table::log_starts, {1});
	open_scan(out, &log->segments, Table::log_segments, {1, 2});
	open_scan(out, &log->cursors, Table::log_cursors, {1, 2, 3});
	open_scan(out, &log->keys, Table::log_txns, {1, 2});
	log->open = true;
	begin_scan(out, Table::log_partitions, {partition_col_log_id + 1, partition_col_name + 1}, {out->queue.log_id});
}

void
begin_jobs(Export *out)
{
	if (!out->has_jobs)
		message_table_open(&out->jobs, AccessShareLock);
	out->has_jobs = true;
	if (out->part == Part::ready)
		message_scan_open(&out->scan, &out->jobs, MarkedIndex::ready, out->snapshot);
	else
		in_flight_scan_open(&out->scan, out->jobs.table,
							out->part == Part::running	  ? in_flight_leased
							: out->part == Part::retrying ? in_flight_retrying
														  : in_flight_postponed,
							out->snapshot);
	out->has_scan = true;
	index_scan_start(&out->scan, {out->queue.log_id});
}

/* Open what the part reads. A part that does not apply gets no scan. */
void
open_export_part(Export *out)
{
	const QueueRow *queue = &out->queue;
	const Name name = name_from_cstring(queue->name);
	const Part part = out->part;

	if (part == Part::timers || part == Part::crons)
		begin_scan(out, part == Part::timers ? Table::log_timers : Table::log_timer_rules, {1, 2, 3},
				   {&queue->tenant, name, {key_from, first_timer_key}});
	else if (part == Part::early_letters || (part == Part::letters && out->exists))
		begin_scan(out, Table::dead_letters, {dead_col_queue_id + 1, dead_col_dead_id + 1},
				   {part == Part::letters ? queue->queue_id : dead_of_no_queue}, false);
	else if (!out->exists || (part <= Part::partitions) != (queue->kind == QueueKind::log))
		return;
	else if (part == Part::groups)
		begin_groups(out);
	else if (part == Part::partitions)
		begin_partitions(out);
	else if (part == Part::key_limits)
		begin_scan(out, Table::key_limits, {key_limit_col_queue_id + 1, key_limit_col_key + 1}, {queue->queue_id});
	else if (part <= Part::ready)
		begin_jobs(out);
	else if (part == Part::job_keys || part == Part::job_notes)
		begin_scan(out, Table::job_keys, {job_key_col_log_id + 1, job_key_col_hash + 1}, {queue->log_id});
	else if (part == Part::finished || part == Part::attempts)
	{
		(part == Part::finished ? finished_open_by_time : attempts_open)(&out->scan, out->snapshot, AccessShareLock);
		out->has_scan = true;
		index_scan_start(&out->scan, {queue->queue_id});
	}
}

void
end_part(Export *out)
{
	LogExport *log = &out->log;

	close_frames(log);
	if (log->open)
		for (IndexScan *scan : {&log->starts, &log->segments, &log->cursors, &log->keys})
			index_scan_close(scan);
	if (out->has_scan)
		index_scan_close(&out->scan);
	log->open = out->has_scan = false;
}

void
advance(Export *out)
{
	MemoryContext caller = MemoryContextSwitchTo(out->context);

	end_part(out);
	out->part = (Part) ((int) out->part + 1);
	open_export_part(out);
	MemoryContextSwitchTo(caller);
}

bool
next_of_part(Export *out, Line *line)
{
	LogExport *log = &out->log;

	if (out->part == Part::groups && log->next_group < log->group_count)
	{
		*line = group_line(&log->groups[log->next_group++]);
		return true;
	}
	if (out->part == Part::steps)
		return flow_export_next(out->flows, line);
	if (out->has_scan && out->part == Part::partitions)
		return next_of_partitions(out, line);
	while (out->has_scan && index_scan_next(&out->scan))
		if (line_of_scan(out, out->scan.slot, line))
			return true;
	return false;
}

Line
next_line(Export *out)
{
	Line line(LineType::end);

	if (out->part == Part::queue)
	{
		advance(out);
		return queue_line(out);
	}
	for (; out->part != Part::end; advance(out))
		if (next_of_part(out, &line))
		{
			out->counts.of[(int) line.type]++;
			return line;
		}
	export_source_check(out);
	out->part = Part::done;
	line = Line(LineType::end);
	line.set(end_line_counts, JsonbPGetDatum(line_counts_jsonb(&out->counts)));
	return line;
}

/* Also called if the query stops early. After an error, the resource owner does this. */
void
finish(Datum arg)
{
	Export *out = (Export *) DatumGetPointer(arg);

	end_part(out);
	flow_export_close(out->flows);
	if (out->has_jobs)
		message_table_close(&out->jobs);
	UnregisterSnapshot(out->snapshot);
}

} // namespace

/* queen.export_queue(queue) returns setof text */
SQL_FUNCTION(queen_export_queue)
{
	const ReturnSetInfo *result = (const ReturnSetInfo *) fcinfo->resultinfo;

	if (SRF_IS_FIRSTCALL())
	{
		const Name name = queue_argument(fcinfo, Right::admin);
		FuncCallContext *first = SRF_FIRSTCALL_INIT();
		MemoryContext caller = MemoryContextSwitchTo(first->multi_call_memory_ctx);
		Export *out = (Export *) palloc0(sizeof(Export));

		first->user_fctx = out;
		out->context = CurrentMemoryContext;
		export_source_open(out, name);
		out->flows = flow_export_open(out);
		RegisterExprContextCallback(result->econtext, finish, PointerGetDatum(out));
		MemoryContextSwitchTo(caller);
	}

	FuncCallContext *call = SRF_PERCALL_SETUP();
	Export *out = (Export *) call->user_fctx;

	if (out->part == Part::done)
	{
		UnregisterExprContextCallback(result->econtext, finish, PointerGetDatum(out));
		finish(PointerGetDatum(out));
		SRF_RETURN_DONE(call);
	}

	const Line line = next_line(out);

	SRF_RETURN_NEXT(call, PointerGetDatum(line_write(&line)));
}

} // namespace queen
