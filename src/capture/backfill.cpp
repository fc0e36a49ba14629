/*
 * backfill.cpp: CALL queen.backfill, which sends the rows that a table has.
 *
 * Raises, and commits. Locks: the rows of one batch FOR SHARE; in other transactions, the queue's row. Runs in backends.
 */
#include <utility>

#include "capture/sender.h"
#include "log/catalog/groups.h"
#include "queue/queues.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/clock.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/transactions/timed_wait.h"

namespace queen
{

namespace
{

/* Writers of its rows wait for a batch, so it ends at the first of these limits. */
constexpr int max_batch_rows = 4000;
constexpr Size max_batch_bytes = Size{4} << 20;
constexpr int64 max_batch_time = USECS_PER_SEC / 20;

/* Well below deadlock_timeout. */
constexpr int max_row_wait_ms = 200;

/* Saving the position changes the queue's row, which makes all sessions look up its names again. */
constexpr int batches_per_save = 32;

/* The member of the queue's row that holds the positions of unfinished backfills. */
constexpr const char *backfills_extra = "backfills";
constexpr const char *position_name = "%u/%lld/%lld";

struct Backfill
{
	FunctionCallInfo call;
	const char *group; /* null: all */
	char name[64];	   /* of its position; a new capture, log or group makes it another backfill */

	/* Partitions are read in the order of their OIDs. */
	int64 leaf;
	int64 index; /* the primary key that the last row was found by; 0 if none was yet */
	Names last_key;
	int64 rows;
	TransactionId blocker; /* holds the next row */

	/* Each transaction looks these up again. */
	Capture capture;
	QueueRow queue;
};

void
look_up(Backfill *backfill)
{
	const Name queue = name_argument(backfill->call, 1, "queue");
	GroupRow group = {};

	guard_write("queen.backfill()");
	check_queue_right(backfill->call, Right::producer, queue, nullptr);
	LockRelationOid(source_argument(backfill->call), AccessShareLock);

	const Oid source = source_argument(backfill->call);
	const bool is_first = backfill->name[0] == '\0';

	if (!capture_find(source, queue, &backfill->capture))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("table \"%s\" is not captured into queue \"%s\"", get_rel_name(source), name_to_cstring(queue)),
				 errhint("Call queen.declare_capture() first.")));
	if (is_first && !capture_is_enabled(backfill->capture))
		CaptureObstacle{ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, capture_is_disabled,
						"Call queen.declare_capture() again."}
			.raise_if_any(backfill->capture);
	if (is_first)
		capture_create_queue(backfill->capture);
	queue_get(&backfill->capture.tenant, queue, &backfill->queue);
	if (backfill->group != nullptr && !group_find(backfill->queue.queue_id, name_from_cstring(backfill->group), &group))
		raise_unknown_group(backfill->queue.name, name_from_cstring(backfill->group));

	const char *name = psprintf(position_name, backfill->capture.trigger, (long long) backfill->queue.log_id,
								(long long) group.group_id);

	if (!is_first && strcmp(name, backfill->name) != 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("backfill into queue \"%s\" is out of date", backfill->queue.name),
				 errdetail("The queue was purged, or the queue, group or capture was dropped and created again."),
				 errhint("Call queen.backfill() again.")));
	strlcpy(backfill->name, name, sizeof(backfill->name));
}

/* ---- the position ---- */

constexpr JsonField position_fields[] = {
	{"leaf", INT8OID}, {"index", INT8OID}, {"rows", INT8OID}, {"key", JSONBOID}, {"run", INT8OID}};

void
load_position(Backfill *backfill)
{
	JsonbValue *stored = jsonb_member(queue_extra(&backfill->queue, backfills_extra), backfill->name);
	NullableDatum values[lengthof(position_fields)];

	if (stored == nullptr)
		return;
	json_object_read(JsonbValueToJsonb(stored), "position", position_fields, values);
	backfill->leaf = DatumGetInt64(values[0].value);
	backfill->index = DatumGetInt64(values[1].value);
	backfill->rows = DatumGetInt64(values[2].value);
	backfill->last_key = names_option(values[3], "key");
	ereport(NOTICE, (errmsg("resuming the backfill after %lld rows", (long long) backfill->rows)));
}

/* Remove the positions that nothing can resume, since their capture, log or group is gone. */
Jsonb *
without_stale_positions(const QueueRow *queue)
{
	Jsonb *all = queue_extra(queue, backfills_extra);

	if (all != nullptr)
		jsonb_each_member(all, [&](const char *name, JsonbValue *) {
			Oid trigger;
			long long log_id;
			long long group_id;
			GroupRow group;

			if (sscanf(name, position_name, &trigger, &log_id, &group_id) != 3 || log_id != queue->log_id ||
				!OidIsValid(capture_of_trigger(trigger).trigger) ||
				(group_id != 0 && !group_find_by_id(group_id, &group)))
				all = jsonb_without(all, name);
		});
	return all;
}

enum class Save
{
	first,
	later,
	last,
};

/* Of two backfills that run at once, only the one that began later saves: the other's rows may have been thrown away. */
void
save_position(Backfill *backfill, int64 run, Save save)
{
	StringInfo json = makeStringInfo();
	QueueTable queues;
	QueueRow *queue = &backfill->queue;

	queue_table_open(&queues, RowExclusiveLock);
	if (!queue_lock(&queues, &backfill->capture.tenant, name_from_cstring(backfill->capture.queue), queue))
		raise_unknown_queue(name_from_cstring(backfill->capture.queue));

	Jsonb *all = without_stale_positions(queue);
	JsonbValue *stored = jsonb_member(all, backfill->name);
	JsonbValue *stored_run = stored != nullptr ? jsonb_member(JsonbValueToJsonb(stored), "run") : nullptr;

	if (save == Save::first || (stored_run != nullptr && atoll(json_of(stored_run)) == run))
	{
		appendStringInfo(json, "{\"run\": %lld, \"leaf\": %lld, \"index\": %lld, \"rows\": %lld", (long long) run,
						 (long long) backfill->leaf, (long long) backfill->index, (long long) backfill->rows);
		append_names(json, "key", backfill->last_key);
		appendStringInfoChar(json, '}');
		all = save == Save::last ? jsonb_without(all, backfill->name) : jsonb_with(all, backfill->name, json->data);
		queue_set_extra(queue, backfills_extra,
						JB_ROOT_COUNT(all) > 0 ? JsonbToCString(nullptr, &all->root, 0) : nullptr);
		queue_write_locked(&queues, queue);
	}
	queue_table_close(&queues);
}

Oid
key_type(const KeyScan &scan, int column)
{
	return getBaseType(
		TupleDescAttr(RelationGetDescr(scan.table), scan.index->rd_index->indkey.values[column] - 1)->atttypid);
}

/* Text outlives the transaction, and any change of the table. */
Names
print_key(const KeyScan &scan, std::span<const Datum> key)
{
	Names texts = {};
	Oid output;
	bool is_varlena;

	for (const Datum value : key)
	{
		getTypeOutputInfo(key_type(scan, texts.count), &output, &is_varlena);
		texts.append(OidOutputFunctionCall(output, value));
	}
	return texts;
}

LocalArray<Datum>
parse_key(const KeyScan &scan, const Names &texts)
{
	LocalArray<Datum> values = {};
	Oid input;
	Oid parameter;

	for (const char *text : texts)
	{
		getTypeInputInfo(key_type(scan, values.count), &input, &parameter);
		values.append(OidInputFunctionCall(input, pstrdup(text), parameter, -1));
	}
	return values;
}

/* ---- batches ---- */

/*
 * Lock the newest version of the scan's row, and store it in `locked`. Its writer has pushed by the time it releases the
 * row, and the next one waits until we have, so the events of a key stay in order.
 */
TM_Result
lock_newest(const KeyScan &scan, LockWaitPolicy wait, TupleTableSlot *locked)
{
	TM_FailureData failure = {scan.slot->tts_tid};
	TM_Result result;

	/* TUPLE_LOCK_FLAG_FIND_LAST_VERSION would fail at a row that has moved to another partition */
	do
	{
		ItemPointerData version = failure.ctid;

		result = table_tuple_lock(scan.table, &version, GetActiveSnapshot(), locked, GetCurrentCommandId(true),
								  LockTupleShare, wait, 0, &failure);
	} while (result == TM_Updated && !ItemPointerIndicatesMovedPartitions(&failure.ctid));
	return result;
}

/*
 * Like lock_newest, but join the queue of a row that is never free. The wait is short, because the row's writer may go on
 * to alter the table, which we have locked.
 */
TM_Result
lock_after_wait(const KeyScan &scan, TupleTableSlot *locked)
{
	/* a subtransaction must release its own pins, and no others */
	ExecClearTuple(locked);

	ErrorData *error = try_without_waiting(
		[&] {
			(void) lock_newest(scan, LockWaitBlock, locked);
			ExecClearTuple(locked);
		},
		max_row_wait_ms);

	if (error != nullptr && error->sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE)
		ReThrowError(error);
	return lock_newest(scan, LockWaitSkip, locked);
}

/* Send the next rows of a table, and move the position. Returns whether there may be more. */
bool
send_batch(Backfill *backfill, Relation table)
{
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen backfill row", ALLOCSET_DEFAULT_SIZES);
	TupleTableSlot *locked = table_slot_create(table, nullptr);
	TupleTableSlot *last = table_slot_create(table, nullptr);
	const int level = output_settings_fix();
	int64 deadline = PG_INT64_MAX;
	bool is_cut = false;
	int rows = 0;
	Sender sender;
	KeyScan scan;

	sender.open(backfill->capture, table, backfill->group);
	scan.open(backfill->capture, table);
	/* a new index may have another order */
	if (backfill->index != RelationGetRelid(scan.index) ||
		backfill->last_key.count != IndexRelationGetNumberOfKeyAttributes(scan.index))
		backfill->last_key = {};

	const LocalArray<Datum> after = parse_key(scan, backfill->last_key);

	/* beyond (a, b) lie the rows with that a and a greater b, and then those with a greater a */
	for (int columns = after.count; !is_cut && columns >= Min(after.count, 1); columns--)
		for (scan.start(GetActiveSnapshot(), {after.items, (Size) columns}, BTGreaterStrategyNumber);
			 !is_cut && scan.next();)
		{
			TM_Result result = lock_newest(scan, LockWaitSkip, locked);

			/* a wait with rows locked would hold up their writers, or deadlock */
			if (result == TM_WouldBlock && rows == 0)
				result = lock_after_wait(scan, locked);
			is_cut = result == TM_WouldBlock;
			if (is_cut)
			{
				backfill->blocker = row_locker(locked);
				break;
			}
			ExecCopySlot(last, scan.slot);
			if (result != TM_Ok)
				continue;
			with_row_context(per_row, [&] { sender.send('r', nullptr, locked); });
			deadline = rows++ == 0 ? monotonic_now() + max_batch_time : deadline;
			is_cut = rows == max_batch_rows || sender.bytes >= max_batch_bytes || monotonic_now() >= deadline;
		}
	backfill->rows += rows;
	backfill->index = RelationGetRelid(scan.index);
	backfill->last_key =
		TTS_EMPTY(last) ? print_key(scan, {after.items, (Size) after.count}) : print_key(scan, scan.key_of(last));
	output_settings_restore(level);
	scan.close();
	ExecDropSingleTupleTableSlot(last);
	ExecDropSingleTupleTableSlot(locked);
	return is_cut;
}

/* Returns false at the end. A partition that is attached meanwhile sends its own rows. */
bool
send_next(Backfill *backfill)
{
	int64 next = PG_INT64_MAX;

	for (const Oid leaf : leaves_of(backfill->capture.source))
		if (leaf >= backfill->leaf)
			next = Min(next, leaf);
	if (next == PG_INT64_MAX)
		return false;
	backfill->leaf = next;

	Relation table = try_table_open((Oid) next, RowShareLock);
	const auto is_ours = [&](const Capture &capture) { return capture.trigger == backfill->capture.trigger; };

	/* only now: an older snapshot would find a table empty that was rewritten while we waited for it */
	PushActiveSnapshot(GetLatestSnapshot());
	/* our lock on the source does not keep a partition of a partition from being detached */
	if (table == nullptr || std::ranges::none_of(captures_of((Oid) next), is_ours) || !send_batch(backfill, table))
	{
		backfill->leaf++;
		backfill->last_key = {};
	}
	PopActiveSnapshot();
	if (table != nullptr)
		table_close(table, NoLock);
	return true;
}

} // namespace

QUEEN_FUNCTION(queen_backfill)

/* CALL queen.backfill(source, queue, options) */
Datum
queen_backfill(PG_FUNCTION_ARGS)
{
	constexpr JsonField fields[] = {{"consumer_group", TEXTOID, true}, {"resume", BOOLOID}};
	NullableDatum options[lengthof(fields)];
	Backfill backfill = {fcinfo};
	const int64 run = GetCurrentTimestamp();
	bool has_more = true;

	guard_procedure(fcinfo, "queen.backfill()",
					"It commits after each batch of rows. Send the CALL by itself, in autocommit mode.");
	json_object_read(json_field_jsonb(fcinfo->args[2]), "options", fields, options, "option");
	if (!options[0].isnull)
		backfill.group = name_to_cstring(json_field_name(options[0], "consumer_group"));
	look_up(&backfill);
	if (json_option_flag(options[1]))
		load_position(&backfill);
	save_position(&backfill, run, Save::first);
	SPI_connect_ext(SPI_OPT_NONATOMIC);

	/* each batch reads the key that the previous one has left */
	MemoryContext contexts[] = {AllocSetContextCreate(CurrentMemoryContext, "queen backfill", ALLOCSET_DEFAULT_SIZES),
								AllocSetContextCreate(CurrentMemoryContext, "queen backfill", ALLOCSET_DEFAULT_SIZES)};

	for (int64 batch = 1; has_more; batch++)
	{
		SPI_commit();
		if (TransactionIdIsValid(backfill.blocker))
			XactLockTableWait(std::exchange(backfill.blocker, InvalidTransactionId), nullptr, nullptr, XLTW_None);
		MemoryContextReset(contexts[batch % 2]);
		MemoryContextSwitchTo(contexts[batch % 2]);
		PushActiveSnapshot(GetLatestSnapshot());
		look_up(&backfill);
		has_more = send_next(&backfill);
		PopActiveSnapshot();
		if (has_more && batch % batches_per_save != 0)
			continue;
		SPI_commit();
		PushActiveSnapshot(GetLatestSnapshot());
		save_position(&backfill, run, has_more ? Save::later : Save::last);
		PopActiveSnapshot();
	}
	SPI_finish();
	PG_RETURN_VOID();
}

} // namespace queen
