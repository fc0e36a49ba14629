/*
 * trigger.cpp: queen.capture(), the function of a capture's triggers.
 *
 * Raises. Locks: those of a push. Runs in whichever process writes the table, as the writer.
 */

#include "capture/sender.h"

namespace queen
{

namespace
{

/* What a trigger keeps for the rows of one statement. */
struct CapturedStatement
{
	Capture capture;
	bool is_open; /* an operation of the capture has been met */
	bool applies;
	Sender sender;
};

/* A row that an UPDATE has taken out of one partition, and is about to put into another. */
struct RowMove
{
	Oid trigger;
	CommandId command;
};

/* A table whose rows a TRUNCATE has sent, but not yet removed. */
struct Truncation
{
	Oid table;
	Oid file;
	SubTransactionId in;
};

/* What the triggers of one transaction tell each other. */
struct TriggerNews
{
	TransactionId transaction;
	CommandId newest;
	LocalArray<RowMove> moves;
	LocalArray<Truncation> truncations;
};

TriggerNews *
trigger_news()
{
	static constinit TriggerNews news = {};

	if (news.transaction != GetTopTransactionId())
		news = {GetTopTransactionId()};
	return &news;
}

/*
 * Triggers fire when their statement ends, so the events of a statement that it has started, as from another trigger,
 * overtake its own. Has that possibly happened to the current one?
 */
bool
may_be_overtaken()
{
	TriggerNews *news = trigger_news();
	const CommandId own = GetActiveSnapshot()->curcid;

	news->newest = Max(news->newest, own);
	return news->newest > own;
}

/* The server fires a deletion and then an insertion for a row that moves, and marks only the first. */
const char *
operation_of(const TriggerData *call, const Capture &capture)
{
	LocalArray<RowMove> &moves = trigger_news()->moves;
	const RowMove own = {capture.trigger, GetActiveSnapshot()->curcid};
	const auto is_own = [&](const RowMove &move) { return move.trigger == own.trigger && move.command == own.command; };
	const int others = (int) (std::remove_if(moves.begin(), moves.end(), is_own) - moves.begin());
	const bool was_moving = std::exchange(moves.count, others) > others;

	if (TRIGGER_FIRED_BY_INSERT(call->tg_event))
		return was_moving ? "update" : "insert";
	if (TRIGGER_FIRED_BY_UPDATE(call->tg_event))
		return "update";
	if (capture.table == capture.source || !ItemPointerIndicatesMovedPartitions(&call->tg_trigtuple->t_data->t_ctid))
		return "delete";
	moves.reserve(moves.count + 1, TopTransactionContext);
	moves.append(own);
	return "update";
}

void
send_truncation(Relation table)
{
	LocalArray<Truncation> &truncations = trigger_news()->truncations;

	for (const Capture &capture : captures_of(RelationGetRelid(table)))
		send_all_rows(capture, RelationGetRelid(table), 'd');
	/* a table that is new in this subtransaction keeps its file */
	if (table->rd_createSubid == GetCurrentSubTransactionId() || new_file_subid(table) == GetCurrentSubTransactionId())
		return;
	truncations.reserve(truncations.count + 1, TopTransactionContext);
	truncations.append({RelationGetRelid(table), table->rd_rel->relfilenode, GetCurrentSubTransactionId()});
}

/* Another trigger of a TRUNCATE could add a row that then vanishes without an event. */
void
refuse_during_truncation(Relation table)
{
	for (const Truncation &truncation : trigger_news()->truncations)
		if (truncation.table == RelationGetRelid(table) && truncation.file == table->rd_rel->relfilenode &&
			SubTransactionIsActive(truncation.in))
			raise_wrong_state(errmsg("cannot write captured table \"%s\" while it is being truncated",
									 RelationGetRelationName(table)),
							  errhint("Write it from an AFTER TRUNCATE trigger."));
}

bool
has_same_key(const RowFormat &format, TupleTableSlot *a, TupleTableSlot *b)
{
	if (rows_are_identical(format.key, a, b))
		return true;

	const int level = output_settings_fix(format.settings);
	const bool is_same = row_key_text(format.key, a) == row_key_text(format.key, b);

	output_settings_restore(level);
	return is_same;
}

/* An event has just said that this row exists, or is gone. If that is out of date, send the key's present state. */
void
send_correction(Sender *sender, Relation table, TupleTableSlot *row, bool said_exists)
{
	KeyScan present;

	present.open(sender->capture, table);
	present.start(SnapshotSelf, present.key_of(row), BTEqualStrategyNumber);
	if (present.next() && has_same_key(sender->format, row, present.slot) && sender->filter.passes(present.slot))
	{
		if (!said_exists ||
			(sender->capture.has("update") && !rows_are_identical(sender->format.columns, row, present.slot)))
			sender->send('r', nullptr, present.slot);
	}
	else if (said_exists && sender->capture.has("delete"))
		sender->send('d', row, nullptr);
	present.close();
}

/* One of the rows may be null. */
void
send_change(Sender *sender, Relation table, TupleTableSlot *before, TupleTableSlot *after)
{
	const bool is_update = before != nullptr && after != nullptr;

	if (is_update && !has_same_key(sender->format, before, after))
	{
		send_change(sender, table, before, nullptr);
		send_change(sender, table, nullptr, after);
	}
	else if (!is_update || !rows_are_identical(sender->format.columns, before, after))
	{
		sender->send(is_update ? 'u' : after != nullptr ? 'c' : 'd', before, after);
		if (may_be_overtaken())
			send_correction(sender, table, after != nullptr ? after : before, after != nullptr);
	}
}

CapturedStatement *
statement_of(FunctionCallInfo fcinfo, const TriggerData *call)
{
	if (fcinfo->flinfo->fn_extra == nullptr)
	{
		MemoryContext caller = MemoryContextSwitchTo(fcinfo->flinfo->fn_mcxt);
		auto *statement = (CapturedStatement *) palloc0(sizeof(CapturedStatement));

		statement->capture = capture_of_trigger(call->tg_trigger->tgoid);
		fcinfo->flinfo->fn_extra = statement;
		MemoryContextSwitchTo(caller);
	}
	return (CapturedStatement *) fcinfo->flinfo->fn_extra;
}

void
capture_row(FunctionCallInfo fcinfo, const TriggerData *call)
{
	CapturedStatement *statement = statement_of(fcinfo, call);
	const Capture &capture = statement->capture;
	const bool is_insert = TRIGGER_FIRED_BY_INSERT(call->tg_event);

	if (!OidIsValid(capture.trigger) || (capture.operations.count > 0 && !capture.has(operation_of(call, capture))))
		return;
	if (!std::exchange(statement->is_open, true))
	{
		MemoryContext caller = MemoryContextSwitchTo(fcinfo->flinfo->fn_mcxt);

		refuse_during_truncation(call->tg_relation);
		statement->applies = capture_applies(capture);
		if (statement->applies)
			statement->sender.open_for_changes(capture, call->tg_relation);
		MemoryContextSwitchTo(caller);
	}
	if (!statement->applies)
		return;

	/* a row that enters the condition is inserted, and one that leaves it is deleted */
	const auto if_wanted = [&](TupleTableSlot *row) {
		return row != nullptr && statement->sender.filter.passes(row) ? row : nullptr;
	};
	TupleTableSlot *before = if_wanted(is_insert ? nullptr : call->tg_trigslot);
	TupleTableSlot *after = if_wanted(is_insert									? call->tg_trigslot
									  : TRIGGER_FIRED_BY_UPDATE(call->tg_event) ? call->tg_newslot
																				: nullptr);

	if (before != nullptr || after != nullptr)
		send_change(&statement->sender, call->tg_relation, before, after);
}

} // namespace

/* queen.capture() returns trigger */
SQL_FUNCTION(queen_capture)
{
	const auto *call = (const TriggerData *) fcinfo->context;

	if (!CALLED_AS_TRIGGER(fcinfo) ||
		!(TRIGGER_FIRED_FOR_ROW(call->tg_event) || TRIGGER_FIRED_BY_TRUNCATE(call->tg_event)))
		ereport(ERROR, (errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
						errmsg("queen.capture() can only be called by the triggers of a capture"),
						errhint("Use queen.declare_capture().")));
	if (TRIGGER_FIRED_BY_TRUNCATE(call->tg_event))
		send_truncation(call->tg_relation);
	else
		capture_row(fcinfo, call);
	return (Datum) 0;
}

} // namespace queen
