/*
 * redrive.cpp: queen.retry_dead, which sends dead letters again.
 *
 * Raises. Waits for an erasure, locks the queue's row, and waits for seeks; then waits for and locks the letters, in dead_id order.
 */

#include "admin/dead_order.h"
#include "admin/dead_selection.h"
#include "message/erase_lock.h"
#include "log/catalog/groups.h"
#include "log/push/push_message.h"
#include "message/redriven.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "server/rights/guards.h"
#include "server/settings.h"
#include "timer_store/timer_rows.h"
#include "workqueue/end/cleaner.h"
#include "workqueue/end/ending.h"
#include "workqueue/put/moves.h"

namespace queen
{

namespace
{

/* Upper bounds of what the header queen_redriven adds to a message: with one group, and for each further one. */
constexpr Size max_header_bytes = 1024;
constexpr Size max_group_bytes = max_name_bytes + 8;

/* The state of a call. */
struct Redrive
{
	DeadSelection selection;
	int64 most;
	bool to_group_only;
	int64 delay; /* of jobs */
	bool out_of_order;
	Entrance entrance;
	DeadScan scan;
	int64 left; /* jobs that have lost a need */
};

/*
 * Lock the queue that letters return to. If only letters have its name, create it as a push would, or an enqueue if one
 * has a priority. Returns false if it is missing and no letter is chosen.
 */
bool
hold_queue(DeadChoice *choice, QueueRow *queue)
{
	bool wanted = true;
	QueueKind kind;

	while (wanted && !queue_hold(choice->tenant, choice->queue, queue))
	{
		if (!setting_auto_create || !dead_letters_wait_for(choice->tenant, choice->queue))
			raise_queue_not_found(choice->queue);
		choice->queue_id = dead_of_no_queue;
		wanted = dead_letters_any(choice, &kind);
		if (wanted)
			queue_ensure(choice->tenant, choice->queue, true, queue, kind);
	}
	if (wanted)
		choice->queue_id = queue->queue_id;
	return wanted;
}

/* A dead letter without its message. */
struct Letter
{
	ItemPointerData tid;
	int64 dead_id;
	int64 msg_offset; /* 0 unless it comes from a log */
	core::Uuid message_id;
	char *partition;
	char *group;	 /* null: it was a timer's, or a work queue's */
	char *timer_key; /* of a timer */
	int16 priority;	 /* of a work queue, 0: none */
	Size spare;		 /* bytes left under the size limit for the names of more groups */
};

/* Push order, which also brings the letters of one message together. */
bool
letter_precedes(const Letter &a, const Letter &b)
{
	if (const int order = strcmp(a.partition, b.partition); order != 0)
		return order < 0;
	if (a.msg_offset != b.msg_offset)
		return a.msg_offset < b.msg_offset;
	if (const int order = memcmp(a.message_id.bytes, b.message_id.bytes, UUID_LEN); order != 0)
		return order < 0;
	return a.dead_id < b.dead_id;
}

bool
is_same_message(const Letter *a, const Letter *b)
{
	return strcmp(a->partition, b->partition) == 0 && a->message_id == b->message_id;
}

Letter
letter_of(TupleTableSlot *slot)
{
	Letter letter = {};
	const char *kind;

	slot_getallattrs(slot);
	kind = TextDatumGetCString(slot_datum(slot, dead_col_kind));
	letter.dead_id = slot_int8(slot, dead_col_dead_id);
	letter.tid = slot->tts_tid;
	letter.partition = slot_cstring(slot, dead_col_partition);
	letter.group = slot_cstring(slot, dead_col_consumer_group);
	letter.timer_key = slot_cstring(slot, dead_col_timer_key);
	letter.message_id = uuid_from_datum(slot_datum(slot, dead_col_message_id));
	if (!slot->tts_isnull[dead_col_msg_offset])
		letter.msg_offset = slot_int8(slot, dead_col_msg_offset);
	if (!slot->tts_isnull[dead_col_priority])
		letter.priority = DatumGetInt16(slot_datum(slot, dead_col_priority));
	if ((slot->tts_isnull[dead_col_message] && slot->tts_isnull[dead_col_payload]) ||
		(letter.group == nullptr) != slot->tts_isnull[dead_col_msg_offset] ||
		(strcmp(kind, "work") == 0
			 ? letter.group != nullptr
			 : letter.partition == nullptr || (letter.group == nullptr) != (letter.timer_key != nullptr)))
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
						errmsg("dead letter %lld has no message of a %s queue", (long long) letter.dead_id, kind),
						errhint("Remove it with queen.delete_dead().")));
	/* a timer's queue may turn out to be of the other kind */
	if (letter.partition == nullptr)
		letter.partition = name_to_cstring(default_partition);
	return letter;
}

/* Does one of these letters name the group? After a seek, a group can give up on a message twice. */
bool
names_group(const Letter *letters, int count, const char *group)
{
	for (int i = 0; i < count; i++)
		if (strcmp(letters[i].group, group) == 0)
			return true;
	return false;
}

/* The headers of the letter in the slot, plus the origin of the message that gets new_id. */
Jsonb *
redriven_headers(TupleTableSlot *slot, const core::Uuid &new_id, const Letter *letters, int count, bool addressed)
{
	Jsonb *headers = slot->tts_isnull[dead_col_headers] ? nullptr : DatumGetJsonbP(slot->tts_values[dead_col_headers]);
	const core::Uuid first_id = earlier_ids(letters[0].message_id, PointerGetDatum(headers)).first;
	StringInfoData origin;

	initStringInfo(&origin);
	appendStringInfo(&origin, "{\"%s\": \"%s\", \"%s\": \"%s\", \"%s\": \"%s\"", redriven_previous_id,
					 uuid_text(letters[0].message_id), redriven_first_id, uuid_text(first_id), redriven_own_id,
					 uuid_text(new_id));
	if (letters[0].timer_key != nullptr)
		appendStringInfo(&origin, ", \"timer_key\": %s", json_string(letters[0].timer_key));
	else if (letters[0].group != nullptr)
	{
		appendStringInfo(&origin, ", \"msg_offset\": %lld, \"consumer_groups\": [", (long long) letters[0].msg_offset);
		for (int i = 0; i < count; i++)
			if (!names_group(letters, i, letters[i].group))
				appendStringInfo(&origin, "%s%s", i > 0 ? ", " : "", json_string(letters[i].group));
		appendStringInfoString(&origin, addressed ? "], \"to_group_only\": true" : "]");
	}
	appendStringInfoChar(&origin, '}');
	return jsonb_with(headers, redriven_header, origin.data);
}

/* The size of a column's value, without reading it. */
Size
size_of(TupleTableSlot *slot, DeadColumn column)
{
	return slot->tts_isnull[column] ? 0 : toast_raw_datum_size(slot->tts_values[column]) - VARHDRSZ;
}

/* Does the message stay within the size limit with its new header? If not, warns. Sets letter->spare. */
bool
check_room(TupleTableSlot *slot, Letter *letter, bool to_group_only)
{
	const Size content_size = size_of(slot, dead_col_message) + size_of(slot, dead_col_payload);
	Size size = content_size + size_of(slot, dead_col_headers) + max_header_bytes;

	/* build the header only where the estimate does not settle it */
	if (size > core::frame_max_payload)
		size = content_size + VARSIZE_ANY_EXHDR(redriven_headers(slot, letter->message_id, letter, 1, to_group_only));
	letter->spare = core::frame_max_payload - Min(size, core::frame_max_payload);
	if (size > core::frame_max_payload)
		ereport(WARNING,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("dead letter %lld is too large to be redriven", (long long) letter->dead_id),
				 errdetail("With the header %s, message %s would have %zu bytes; the limit is %zu.", redriven_header,
						   uuid_text(letter->message_id), size, core::frame_max_payload),
				 errhint("Read it with queen.search_dead() and send it yourself, then call queen.delete_dead().")));
	return size <= core::frame_max_payload;
}

/* Delete the selected letters, waiting for concurrent deletions. Messages may be large and are not read yet. */
LocalArray<Letter>
take_letters(Redrive *redrive, const QueueRow *queue)
{
	const bool may_be_cancelled = queue->kind == QueueKind::work;
	DeadScan *scan = &redrive->scan;
	LocalArray<Letter> letters = {};

	PushActiveSnapshot(scan->snapshot);
	while (letters.count < redrive->most && dead_scan_next(scan))
	{
		if (!dead_is_selected(&redrive->selection, scan->slot))
			continue;

		Letter letter = letter_of(scan->slot);

		/* a retry of all that died in an outage must not ship an order whose charge was cancelled */
		if (dead_flow(scan->slot) != 0 && job_has_lost_need({queue->queue_id, letter.message_id}))
		{
			redrive->left++;
			continue;
		}

		/* it may have been buried while it was being cancelled; a cancellation locks the note before the letter */
		const bool cancelled = may_be_cancelled && job_note_await_cancel(queue->log_id, letter.message_id) &&
							   !job_note_spares(queue->log_id, letter.message_id, dead_flow(scan->slot));

		/* letters are locked in the order of their ids, so that two calls cannot deadlock */
		Assert(letters.count == 0 || letters.items[letters.count - 1].dead_id <= letter.dead_id);
		if ((queue->kind == QueueKind::log && !check_room(scan->slot, &letter, redrive->to_group_only)) ||
			!delete_row_unless_changed(scan->table, &letter.tid, scan->snapshot))
			continue;
		if (cancelled)
			job_end_dead(queue, scan->slot, JobEnd::cancelled);
		else
			letters.append(letter);
	}
	PopActiveSnapshot();
	if (const int64 left = redrive->left; left > 0)
		ereport(WARNING, (errcode(ERRCODE_WARNING),
						  errmsg_plural("%lld job stays dead, because a job that it needs is gone",
										"%lld jobs stay dead, because jobs that they need are gone",
										(unsigned long) left, (long long) left),
						  errhint("queen.run_job() runs such a job all the same.")));
	return letters;
}

/*
 * Push the message that these letters share, or enqueue it if work is set. Their rows are deleted, but the scan's
 * snapshot still sees them.
 */
void
push_again(Redrive *redrive, PutTarget *work, const Letter *letters, int count)
{
	const DeadScan *scan = &redrive->scan;
	/* a timer's letter has no group */
	const bool addressed = redrive->to_group_only && letters[0].group != nullptr;
	TupleTableSlot *slot = scan->slot;
	ItemPointerData tid = letters[0].tid;
	/* an event needs a new id, since the log may still hold the original */
	const core::Uuid id = work != nullptr ? letters[0].message_id : message_id_mint(message_id_time());
	Jsonb *headers = nullptr;
	Datum content;
	Size size;
	bool raw;

	if (!table_tuple_fetch_row_version(scan->table, &tid, scan->snapshot, slot))
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR),
						errmsg("dead letter %lld no longer exists", (long long) letters[0].dead_id)));
	slot_getallattrs(slot);
	raw = slot->tts_isnull[dead_col_message];
	content = PointerGetDatum(PG_DETOAST_DATUM_PACKED(slot->tts_values[raw ? dead_col_payload : dead_col_message]));
	if (work == nullptr)
		headers = redriven_headers(slot, id, letters, count, addressed);
	else if (!slot->tts_isnull[dead_col_headers])
		headers = DatumGetJsonbP(slot->tts_values[dead_col_headers]);
	size = VARSIZE_ANY_EXHDR(DatumGetPointer(content));
	if (work != nullptr)
	{
		headers = job_admit(redrive->entrance, {content, value_form(raw), headers, {}, JobOrigin::stored});

		WorkMessage message = {id, letters[0].priority, 0, raw, content, headers};

		message.postponed_by = redrive->delay;
		message.flow = dead_flow(slot);
		message.dedup_hash = dead_dedup_hash(slot);
		job_move_from_dead(work, message, redrive->out_of_order);
	}
	else
	{
		message_check_size(size, headers);
		push_buffer_add(push_target(scan->choice->queue, name_from_cstring(letters[0].partition)), &id, raw, headers,
						VARDATA_ANY(DatumGetPointer(content)), size, nullptr, addressed);
	}
	ExecClearTuple(slot);
}

/* A message addressed to a missing group would never be delivered. */
void
check_groups(const QueueRow *queue, const Letter *letters, int count)
{
	const char *known = "";

	for (int i = 0; i < count; i++)
	{
		const char *name = letters[i].group;
		GroupRow group;

		if (name == nullptr || strcmp(name, known) == 0)
			continue;
		if (!group_find(queue->queue_id, name_from_cstring(name), &group))
			raise_unknown_group(queue->name, name_from_cstring(name));
		known = name;
	}
}

/* Leave out the sorted letters whose messages a replay is about to deliver. Returns how many are left. */
int
keep_needed(const Redrive *redrive, const QueueRow *queue, Letter *letters, int count)
{
	DeadOrder order;
	int needed = 0;

	dead_order_open(&order, queue, &redrive->scan, redrive->out_of_order);
	for (const Letter &letter : std::span(letters, (Size) count))
		if (letter.group == nullptr ||
			dead_order_needs_copy(&order, letter.group, letter.partition, {letter.msg_offset, letter.message_id}))
			letters[needed++] = letter;
	dead_order_close(&order);
	return needed;
}

void
push_all(Redrive *redrive, const QueueRow *queue, Letter *letters, int count)
{
	MemoryContext per_message = AllocSetContextCreate(CurrentMemoryContext, "queen redrive", ALLOCSET_DEFAULT_SIZES);
	PutTarget target;
	PutTarget *work = queue->kind == QueueKind::work ? &target : nullptr;
	int next;

	if (work != nullptr)
		put_open(work, &queue->tenant, redrive->selection.choice.queue, false);
	std::sort(letters, letters + count, letter_precedes);
	if (work == nullptr)
		count = keep_needed(redrive, queue, letters, count);
	for (int i = 0; i < count; i = next)
	{
		MemoryContext caller = MemoryContextSwitchTo(per_message);

		CHECK_FOR_INTERRUPTS();
		for (next = i + 1; next < count && is_same_message(&letters[i], &letters[next]); next++)
			if ((Size) (next - i) * max_group_bytes > letters[i].spare)
				break;
		push_again(redrive, work, &letters[i], next - i);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_message);
	}
	if (work != nullptr)
		put_close(work);
	MemoryContextDelete(per_message);
}

/* Returns the number of letters that were sent. */
int64
send_again(Redrive *redrive)
{
	DeadChoice *choice = &redrive->selection.choice;
	LocalArray<Letter> letters;
	QueueRow queue;

	lock_wait(erase_lock_tag(choice->tenant, choice->queue), ShareLock);
	/*
	 * After a concurrent drop, our pushes would recreate the queue. Holding it before any letter also avoids a deadlock
	 * with a session that has created it and then redrives.
	 */
	if (!hold_queue(choice, &queue))
		return 0;
	if (redrive->delay > 0)
		queue_check_kind(&queue, QueueKind::work, "Leave out delay, which is for work queues.");
	if (queue.kind == QueueKind::log)
		lock_wait(replay_lock_tag(queue.queue_id), ShareLock);
	else if (!choice->has_ids)
		exhausted_bury_all(&queue);
	dead_scan_open(&redrive->scan, choice, RowExclusiveLock);
	letters = take_letters(redrive, &queue);
	if (redrive->to_group_only)
		check_groups(&queue, letters.items, letters.count);
	push_all(redrive, &queue, letters.items, letters.count);
	dead_scan_close(&redrive->scan);
	if (letters.count == 0)
		notice_unknown_group(choice);
	CommandCounterIncrement();
	push_write_through();
	return letters.count;
}

} // namespace

/* queen.retry_dead(the arguments of a selection, max_rows, to_group_only, delay, dead_ids, out_of_order) returns bigint */
SQL_FUNCTION(queen_retry_dead)
{
	guard_write("queen.retry_dead()");
	if (PG_ARGISNULL(arg_after_selection + 1))
		raise_null_argument("to_group_only");

	Redrive redrive = {dead_selection_arguments(fcinfo, arg_after_selection + 3, true),
					   limit_argument(fcinfo, arg_after_selection),
					   PG_GETARG_BOOL(arg_after_selection + 1),
					   postponement_argument(fcinfo, arg_after_selection + 2),
					   has_argument(fcinfo, arg_after_selection + 4) && PG_GETARG_BOOL(arg_after_selection + 4),
					   entrance_of_call(fcinfo, Right::admin)};
	const int64 count = send_again(&redrive);

	if (count + redrive.left == 0)
		notice_no_match(&redrive.selection);
	return Int64GetDatum(count);
}

} // namespace queen
