/*
 * row_walk.cpp: see row_walk.h.
 *
 * Raises. Locks: the rows of one batch FOR SHARE. Runs in backends and in the keeper.
 */
#include "capture/row_walk.h"

#include "capture/sender.h"
#include "server/clock.h"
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
send_batch(RowWalk *walk, const Capture &capture, const char *group, Relation table)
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

	sender.open_for_rows(capture, table, group);
	scan.open(capture, table);
	/* a new index may have another order */
	if (walk->index != RelationGetRelid(scan.index) ||
		walk->last_key.count != IndexRelationGetNumberOfKeyAttributes(scan.index))
		walk->last_key = {};

	LocalArray<Datum> after = {};

	/* reading an array or a row may run the checks of a domain */
	as_owner_of(capture.source, [&] { after = parse_key(scan, walk->last_key); });

	/* beyond (a, b) lie the rows with that a and a greater b, and then those with a greater a */
	for (int columns = after.count; !is_cut && columns >= Min(after.count, 1); columns--)
		for (scan.start(GetActiveSnapshot(), {after.items, (Size) columns}, BTGreaterStrategyNumber);
			 !is_cut && scan.next();)
		{
			/* a row that enters the condition later sends its own event */
			TM_Result result = sender.wants(scan.slot) ? lock_newest(scan, LockWaitSkip, locked) : TM_Invisible;

			/* a wait with rows locked would hold up their writers, or deadlock */
			if (result == TM_WouldBlock && rows == 0)
				result = lock_after_wait(scan, locked);
			is_cut = result == TM_WouldBlock;
			if (is_cut)
			{
				walk->blocker = row_locker(locked);
				break;
			}
			ExecCopySlot(last, scan.slot);
			if (result == TM_Ok && sender.wants(locked))
			{
				with_row_context(per_row, [&] { sender.send('r', nullptr, locked); });
				rows++;
			}

			const core::Micros now = monotonic_now();

			deadline = Min(deadline, now + max_batch_time);
			is_cut = rows == max_batch_rows || sender.bytes >= max_batch_bytes || now >= deadline;
		}
	walk->rows += rows;
	walk->index = RelationGetRelid(scan.index);
	walk->last_key =
		TTS_EMPTY(last) ? print_key(scan, {after.items, (Size) after.count}) : print_key(scan, scan.key_of(last));
	output_settings_restore(level);
	scan.close();
	ExecDropSingleTupleTableSlot(last);
	ExecDropSingleTupleTableSlot(locked);
	return is_cut;
}

} // namespace

bool
RowWalk::send_next(const Capture &capture, const char *group)
{
	int64 next = PG_INT64_MAX;

	for (const Oid table : leaves_of(capture.source))
		if (table >= leaf)
			next = Min(next, table);
	if (next == PG_INT64_MAX)
		return false;
	leaf = next;

	Relation table = try_table_open((Oid) next, RowShareLock);
	const LocalArray<Capture> captures = table != nullptr ? captures_of((Oid) next) : LocalArray<Capture>{};
	/* it may have been declared anew while we waited, or a partition of a partition may have been detached */
	const Capture *current = std::ranges::find(captures, capture.trigger, &Capture::trigger);

	/* only now: an older snapshot would find a table empty that was rewritten while we waited for it */
	PushActiveSnapshot(GetLatestSnapshot());
	if (current == captures.end() || !send_batch(this, *current, group, table))
	{
		leaf++;
		last_key = {};
	}
	PopActiveSnapshot();
	if (table != nullptr)
		table_close(table, NoLock);
	return true;
}

} // namespace queen
