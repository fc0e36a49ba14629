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
	bool applies;
	Sender sender;
};

/*
 * Triggers fire when their statement ends, so the events of a statement that it has started, as from another trigger,
 * overtake its own. Has that possibly happened to the current one?
 */
bool
may_be_overtaken()
{
	static constinit TransactionId transaction = InvalidTransactionId;
	static constinit CommandId newest = FirstCommandId;
	const CommandId own = GetActiveSnapshot()->curcid;

	newest = transaction == GetTopTransactionId() ? Max(newest, own) : own;
	transaction = GetTopTransactionId();
	return newest > own;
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
	if (present.next() && has_same_key(sender->format, row, present.slot))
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
		const Capture capture = capture_of_trigger(call->tg_trigger->tgoid);

		statement->applies = OidIsValid(capture.trigger) && capture_applies(capture);
		if (statement->applies)
			statement->sender.open(capture, call->tg_relation);
		fcinfo->flinfo->fn_extra = statement;
		MemoryContextSwitchTo(caller);
	}
	return (CapturedStatement *) fcinfo->flinfo->fn_extra;
}

} // namespace

QUEEN_FUNCTION(queen_capture)

/* queen.capture() returns trigger */
Datum
queen_capture(PG_FUNCTION_ARGS)
{
	const auto *call = (const TriggerData *) fcinfo->context;

	if (!CALLED_AS_TRIGGER(fcinfo) ||
		!(TRIGGER_FIRED_FOR_ROW(call->tg_event) || TRIGGER_FIRED_BY_TRUNCATE(call->tg_event)))
		ereport(ERROR, (errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
						errmsg("queen.capture() can only be called by the triggers of a capture"),
						errhint("Use queen.declare_capture().")));

	const TriggerEvent event = call->tg_event;
	const bool is_insert = TRIGGER_FIRED_BY_INSERT(event);
	const bool is_update = TRIGGER_FIRED_BY_UPDATE(event);

	if (TRIGGER_FIRED_BY_TRUNCATE(event))
		for (const Capture &capture : captures_of(RelationGetRelid(call->tg_relation)))
			send_all_rows(capture, RelationGetRelid(call->tg_relation), 'd');
	else if (CapturedStatement *statement = statement_of(fcinfo, call);
			 statement->applies && statement->sender.capture.has(is_insert	 ? "insert"
																 : is_update ? "update"
																			 : "delete"))
		send_change(&statement->sender, call->tg_relation, is_insert ? nullptr : call->tg_trigslot,
					is_insert	? call->tg_trigslot
					: is_update ? call->tg_newslot
								: nullptr);
	return (Datum) 0;
}

} // namespace queen
