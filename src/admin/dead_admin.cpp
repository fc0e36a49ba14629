/*
 * dead_admin.cpp: queen.list_dead, purge_dead and redrive.
 *
 * Raises. purge_dead and redrive wait for and lock the rows that they delete, in dead_id order; redrive first waits for
 * an erasure and locks the queue's row. list_dead also works on a standby.
 */
#include <algorithm>

#include "erase/erase_lock.h"
#include "log/catalog/groups.h"
#include "log/push/push_message.h"
#include "message/dead_letters.h"
#include "message/redriven.h"
#include "queue/priorities.h"
#include "queue/queues.h"
#include "server/call_site.h"
#include "server/containers.h"
#include "server/errors.h"
#include "server/guards.h"
#include "server/json.h"
#include "server/result_rows.h"
#include "server/rights.h"
#include "server/settings.h"
#include "server/uuids.h"
#include "timer_store/timer_rows.h"
#include "workqueue/put.h"

namespace queen
{

namespace
{

constexpr int64 most_rows = 100000;

/* The defaults of max_rows, as in sql/65_dead.sql. */
constexpr int32 list_default_rows = 100;
constexpr int32 redrive_default_rows = 1000;

/* Upper bounds of what the header queen_redriven adds to a message: with one group, and for each further one. */
constexpr Size most_header_bytes = 1024;
constexpr Size most_group_bytes = max_name_bytes + 8;

/* Read the arguments queue, consumer_group and dead_ids; null means any. list_dead has no ids_arg. Does not set queue_id. */
DeadChoice
choice_arguments(FunctionCallInfo fcinfo, int group_arg, int ids_arg)
{
	DeadChoice choice = {};
	Datum *elements;
	bool *nulls;
	int64 *ids;
	int count;

	choice.tenant = setting_tenant();
	choice.queue = queue_argument(fcinfo, Right::admin);
	choice.after = PG_INT64_MIN;
	choice.has_ids = ids_arg >= 0 && has_filter(fcinfo, ids_arg, "dead_ids");
	/* a row of list_dead is passed back as its group and id, and a job's or timer's letter has no group */
	choice.without_group = choice.has_ids && is_null_from_query(fcinfo, group_arg);
	choice.has_group =
		ids_arg < 0 || choice.has_ids ? !PG_ARGISNULL(group_arg) : has_filter(fcinfo, group_arg, "consumer_group");
	if (choice.has_group)
		choice.group = name_argument(fcinfo, group_arg, "consumer_group");
	if (!choice.has_ids)
		return choice;
	deconstruct_array(PG_GETARG_ARRAYTYPE_P(ids_arg), INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE,
					  &elements, &nulls, &count);
	ids = (int64 *) palloc(sizeof(int64) * (Size) Max(count, 1));
	for (int i = 0; i < count; i++)
	{
		if (nulls[i])
			raise_null_argument("an element of dead_ids");
		ids[i] = DatumGetInt64(elements[i]);
	}
	std::sort(ids, ids + count);
	choice.id_count = (int) (std::unique(ids, ids + count) - ids);
	choice.ids = ids;
	return choice;
}

/*
 * Lock the queue that letters return to. If only letters have its name, create it as a push would, or an enqueue if one
 * has a priority. Returns false if it is missing and no letter is chosen.
 */
bool
hold_queue(DeadChoice *choice, QueueRow *queue)
{
	bool wanted = true;
	QueueTable queues;
	QueueKind kind;

	queue_table_open(&queues, RowExclusiveLock);
	while (wanted && !queue_hold(&queues, choice->tenant, choice->queue, queue))
	{
		if (!setting_auto_create || !dead_letters_wait_for(choice->tenant, choice->queue))
			raise_unknown_queue(choice->queue);
		choice->queue_id = dead_of_no_queue;
		wanted = dead_letters_any(choice, &kind);
		if (wanted)
			queue_ensure(&queues, choice->tenant, choice->queue, true, queue, kind);
	}
	queue_table_close(&queues);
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

char *
text_of(TupleTableSlot *slot, DeadColumn which)
{
	return slot->tts_isnull[which] ? nullptr : TextDatumGetCString(slot->tts_values[which]);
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
	letter.partition = text_of(slot, dead_col_partition);
	letter.group = text_of(slot, dead_col_consumer_group);
	letter.timer_key = text_of(slot, dead_col_timer_key);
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
						errhint("Remove it with queen.purge_dead().")));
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
	Size size = content_size + size_of(slot, dead_col_headers) + most_header_bytes;

	/* build the header only where the estimate does not settle it */
	if (size > core::frame_max_payload)
		size = content_size + VARSIZE_ANY_EXHDR(redriven_headers(slot, letter->message_id, letter, 1, to_group_only));
	letter->spare = core::frame_max_payload - Min(size, core::frame_max_payload);
	if (size > core::frame_max_payload)
		ereport(
			WARNING,
			(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
			 errmsg("dead letter %lld is too large to be redriven", (long long) letter->dead_id),
			 errdetail("With the header %s, message %s would have %zu bytes; the limit is %zu.", redriven_header,
					   uuid_text(letter->message_id), size, core::frame_max_payload),
			 errhint("Read it with queen.list_dead() and send it yourself, then delete it with queen.purge_dead().")));
	return size <= core::frame_max_payload;
}

/* Delete up to `most` chosen letters, waiting for concurrent deletions. Messages may be large and are not read yet. */
LocalArray<Letter>
take_letters(DeadScan *scan, int64 most, bool to_group_only)
{
	LocalArray<Letter> letters = {};

	PushActiveSnapshot(scan->snapshot);
	while (letters.count < most && dead_scan_next(scan))
	{
		Letter letter = letter_of(scan->slot);

		/* letters are locked in the order of their ids, so that two calls cannot deadlock */
		Assert(letters.count == 0 || letters.items[letters.count - 1].dead_id <= letter.dead_id);
		if (!check_room(scan->slot, &letter, to_group_only) ||
			!delete_row_unless_changed(scan->table, &letter.tid, scan->snapshot))
			continue;
		letters.append(letter);
	}
	PopActiveSnapshot();
	return letters;
}

/*
 * Push the message that these letters share, or enqueue it if work is set. Their rows are deleted, but the scan's
 * snapshot still sees them.
 */
void
push_again(DeadScan *scan, PutTarget *work, const Letter *letters, int count, bool to_group_only)
{
	/* a timer's letter has no group */
	const bool addressed = to_group_only && letters[0].group != nullptr;
	TupleTableSlot *slot = scan->slot;
	ItemPointerData tid = letters[0].tid;
	const core::Uuid id = message_id_mint(message_id_time());
	Jsonb *headers;
	Datum content;
	Size size;
	bool raw;

	if (!table_tuple_fetch_row_version(scan->table, &tid, scan->snapshot, slot))
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR),
						errmsg("dead letter %lld no longer exists", (long long) letters[0].dead_id)));
	slot_getallattrs(slot);
	raw = slot->tts_isnull[dead_col_message];
	content = PointerGetDatum(PG_DETOAST_DATUM_PACKED(slot->tts_values[raw ? dead_col_payload : dead_col_message]));
	headers = redriven_headers(slot, id, letters, count, addressed);
	size = VARSIZE_ANY_EXHDR(DatumGetPointer(content));
	message_check_size(size, headers);
	if (work != nullptr)
	{
		const WorkMessage message = {id, letters[0].priority, 0, raw, content, headers};

		put_message(work, &message);
	}
	else
		push_buffer_add(push_target(scan->choice->queue, name_from_cstring(letters[0].partition)), &id, raw, headers,
						VARDATA_ANY(DatumGetPointer(content)), size, nullptr, addressed);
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

void
push_all(DeadScan *scan, const QueueRow *queue, Letter *letters, int count, bool to_group_only)
{
	MemoryContext per_message = AllocSetContextCreate(CurrentMemoryContext, "queen redrive", ALLOCSET_DEFAULT_SIZES);
	PutTarget target;
	PutTarget *work = queue->kind == QueueKind::work ? &target : nullptr;
	int next;

	if (work != nullptr)
		put_open(work, &queue->tenant, scan->choice->queue, false);
	std::sort(letters, letters + count, letter_precedes);
	for (int i = 0; i < count; i = next)
	{
		MemoryContext caller = MemoryContextSwitchTo(per_message);

		CHECK_FOR_INTERRUPTS();
		for (next = i + 1; next < count && is_same_message(&letters[i], &letters[next]); next++)
			if ((Size) (next - i) * most_group_bytes > letters[i].spare)
				break;
		push_again(scan, work, &letters[i], next - i, to_group_only);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_message);
	}
	if (work != nullptr)
		put_close(work);
	MemoryContextDelete(per_message);
}

/* When nothing was found, point out a mistyped group. Version 1.0 accepted it, so this is not an error. */
void
notice_unknown_group(const DeadChoice *choice)
{
	GroupRow group;

	if (choice->has_group && choice->queue_id != dead_of_no_queue &&
		!group_find(choice->queue_id, choice->group, &group))
		ereport(NOTICE, (errcode(ERRCODE_UNDEFINED_OBJECT),
						 errmsg("queue \"%s\" has no consumer group \"%s\"", name_to_cstring(choice->queue),
								name_to_cstring(choice->group))));
}

} // namespace

QUEEN_FUNCTION(queen_list_dead)
QUEEN_FUNCTION(queen_purge_dead)
QUEEN_FUNCTION(queen_redrive)

/* queen.list_dead(queue, consumer_group, after_id, max_rows) returns setof record */
Datum
queen_list_dead(PG_FUNCTION_ARGS)
{
	DeadChoice choice = choice_arguments(fcinfo, 1, -1);
	int64 left = count_argument(fcinfo, 3, "max_rows", 1, most_rows);
	bool found = !PG_ARGISNULL(2);
	QueueRow queue;
	DeadScan scan;

	if (!PG_ARGISNULL(2))
		choice.after = PG_GETARG_INT64(2);
	(void) dead_queue_find(choice.tenant, choice.queue, &queue);
	choice.queue_id = queue.queue_id;
	InitMaterializedSRF(fcinfo, 0);
	dead_scan_open(&scan, &choice, AccessShareLock);
	for (; left > 0 && dead_scan_next(&scan); left--)
	{
		const auto cell = [&](DeadColumn column) { return slot_cell(scan.slot, column); };
		const Cell priority = cell(dead_col_priority);

		put_row(fcinfo, {cell(dead_col_dead_id), cell(dead_col_partition), cell(dead_col_consumer_group),
						 cell(dead_col_msg_offset), cell(dead_col_message_id), cell(dead_col_message),
						 cell(dead_col_payload), cell(dead_col_headers), cell(dead_col_attempts), cell(dead_col_error),
						 cell(dead_col_enqueued_at), cell(dead_col_dead_at), cell(dead_col_timer_key),
						 priority.null ? nullptr : priority_text(DatumGetInt16(priority.datum))});
		found = true;
	}
	if (left == 0 && is_defaulted(fcinfo, 3, list_default_rows) && dead_scan_next(&scan))
		notice_default_limit(fcinfo, 3, "max_rows",
							 "A WHERE clause sees only these. Pass max_rows, or continue with after_id.");
	dead_scan_close(&scan);
	if (!found)
		notice_unknown_group(&choice);
	return (Datum) 0;
}

/* queen.purge_dead(queue, consumer_group, dead_ids, before) returns bigint */
Datum
queen_purge_dead(PG_FUNCTION_ARGS)
{
	TimestampTz before = DT_NOEND;
	DeadChoice choice;
	QueueRow queue;
	DeadScan scan;
	int64 count = 0;

	guard_write("queen.purge_dead()");
	choice = choice_arguments(fcinfo, 1, 2);
	if (has_filter(fcinfo, 3, "before"))
		before = PG_GETARG_TIMESTAMPTZ(3);
	(void) dead_queue_find(choice.tenant, choice.queue, &queue);
	choice.queue_id = queue.queue_id;
	dead_scan_open(&scan, &choice, RowExclusiveLock);
	PushActiveSnapshot(scan.snapshot);
	while (dead_scan_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;

		if (slot_int8(scan.slot, dead_col_dead_at) < before &&
			delete_row_unless_changed(scan.table, &tid, scan.snapshot))
			count++;
	}
	PopActiveSnapshot();
	dead_scan_close(&scan);
	CommandCounterIncrement();
	return Int64GetDatum(count);
}

/* queen.redrive(queue, consumer_group, dead_ids, max_rows, to_group_only) returns bigint; 1.0 lacks the last one */
Datum
queen_redrive(PG_FUNCTION_ARGS)
{
	DeadChoice choice;
	QueueRow queue;
	DeadScan scan;
	LocalArray<Letter> letters;
	int64 most;
	bool to_group_only;

	guard_write("queen.redrive()");
	choice = choice_arguments(fcinfo, 1, 2);
	most = count_argument(fcinfo, 3, "max_rows", 1, most_rows);
	if (PG_NARGS() > 4 && PG_ARGISNULL(4))
		raise_null_argument("to_group_only");
	to_group_only = PG_NARGS() > 4 && PG_GETARG_BOOL(4);
	lock_wait(erase_lock_tag(choice.tenant, choice.queue), ShareLock);
	/*
	 * After a concurrent drop, our pushes would recreate the queue. Holding it before any letter also avoids a deadlock
	 * with a session that has created it and then redrives.
	 */
	if (!hold_queue(&choice, &queue))
		return Int64GetDatum(0);
	dead_scan_open(&scan, &choice, RowExclusiveLock);
	letters = take_letters(&scan, most, to_group_only);
	if (letters.count == most && is_defaulted(fcinfo, 3, redrive_default_rows) && dead_scan_next(&scan))
		notice_default_limit(fcinfo, 3, "max_rows", "Call it again for the remaining dead letters, or pass max_rows.");
	if (to_group_only)
		check_groups(&queue, letters.items, letters.count);
	push_all(&scan, &queue, letters.items, letters.count, to_group_only);
	dead_scan_close(&scan);
	if (letters.count == 0)
		notice_unknown_group(&choice);
	CommandCounterIncrement();
	push_write_through();
	return Int64GetDatum(letters.count);
}

} // namespace queen
