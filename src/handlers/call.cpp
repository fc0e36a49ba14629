/*
 * call.cpp: calling a handler's function. See call.h.
 *
 * Raises, and locks, what the function does. Runs in handlers' processes and backends.
 */
#include "handlers/call.h"

#include "handlers/watchdog.h"
#include "log/push/push_buffer.h"
#include "server/calls/clipping.h"
#include "server/calls/sql_call.h"
#include "server/calls/uuids.h"
#include "workqueue/end/history.h"
#include "workqueue/rows/receipts.h"

namespace queen
{

namespace
{

Datum
input_of(const BatchItem &item, HandlerInput input)
{
	if (input != HandlerInput::json)
		return item.row;
	if (item.message == 0)
		ereport(ERROR,
				(errcode(ERRCODE_DATATYPE_MISMATCH), errmsg("the message has bytes, and the handler takes JSON"),
				 errhint("Let the function take queen.delivery or queen.message, and read its column payload.")));
	return item.message;
}

List *
arguments_of(const HandlerSignature *signature, BatchItems items)
{
	if (signature->input == HandlerInput::none)
		return NIL;

	Oid type = handler_input_type(signature->input);
	Datum value = input_of(items[0], signature->input);

	if (signature->is_array)
	{
		LocalArray<Datum> elements = {};

		for (const BatchItem &item : items)
			elements.append(input_of(item, signature->input));
		value = PointerGetDatum(construct_array(elements.items, elements.count, type, -1, false,
												type == JSONBOID ? TYPALIGN_INT : TYPALIGN_DOUBLE));
		type = get_array_type(type);
	}
	return lappend(NIL, makeConst(type, -1, InvalidOid, -1, value, false, false));
}

/* By its OID, since a name could come to mean another function. The executor checks EXECUTE, and counts the call. */
Datum
evaluate(const HandlerRow *row, const HandlerTarget *target, BatchItems items)
{
	const Oid type = get_func_rettype(target->function);
	const bool keeps_result = type != VOIDOID && !row->is_of_log() && !target->signature->is_array &&
							  (keeps_history(&target->queue) || items[0].is_needed);
	FuncExpr *call = makeFuncExpr(target->function, type, arguments_of(target->signature, items), InvalidOid,
								  InvalidOid, COERCE_EXPLICIT_CALL);
	ExprContext *context = CreateStandaloneExprContext();
	bool is_null;

	if (keeps_result)
		call = makeFuncExpr(F_TO_JSONB, JSONBOID, lappend(NIL, call), InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL);

	const Datum result = ExecEvalExpr(ExecInitExpr((Expr *) call, nullptr), context, &is_null);

	FreeExprContext(context, true);
	return keeps_result && !is_null ? result : 0;
}

/* Unless the function has given the job a verdict of its own. */
void
warn_of_unreached_wait(const HandlerRow *row, const BatchItem &item, const char *step)
{
	ReceiptReader reader;

	receipt_reader_open(&reader);
	if (receipt_find(&reader, &item.id, &item.lease))
		ereport(WARNING, (errcode(ERRCODE_WARNING),
						  errmsg("job %s of queue \"%s\" has completed without coming back to its wait \"%s\"",
								 uuid_text(&item.id), row->queue, step_name_shown(step)),
						  errhint("After a wait, the function runs again from its start. Check for an early RETURN.")));
	receipt_reader_close(&reader);
}

/* A function that takes several jobs goes on with the next one after a wait, so only its failures are watched. */
Datum
evaluate_watched(const HandlerRow *row, const HandlerTarget *target, BatchItems items, StepWatch *watch)
{
	const bool is_single_job = !row->is_of_log() && !target->signature->is_array;
	Datum result = 0;

	watch->queue = row->queue;
	watch->count_pushes = push_buffer_count;
	watch->limit_time = watchdog_limit_step;
	watch->ignore_cancellations = watchdog_ignore_cancellations;
	for (const BatchItem &item : items)
		if (item.has_steps)
		{
			const char *woken_by =
				step_watch_add_job(watch, {target->queue.queue_id, uuid_from_datum(UUIDPGetDatum(&item.id))});

			watch->unreached = is_single_job ? woken_by : nullptr;
		}
	step_watch_run(watch, [&] { result = evaluate(row, target, items); });
	for (const BatchItem &item : items)
		step_watch_check_end(watch, &item.id, &item.lease);
	if (is_single_job)
		step_watch_check_wait(watch);
	if (watch->unreached != nullptr)
		warn_of_unreached_wait(row, items[0], watch->unreached);
	return result;
}

/* Aggregates the commands that would remove the session's objects, except for those in an array. */
const char *
removals(const char *aggregate, const char *except)
{
	constexpr const char *commands =
		"SELECT 1, format('CLOSE %I', name) FROM pg_cursor() WHERE name <> ''"
		" UNION ALL SELECT 2, format('DEALLOCATE %I', name) FROM pg_prepared_statement() WHERE from_sql"
		" UNION ALL SELECT 3, format('DROP %s IF EXISTS %s CASCADE', type, identity)"
		" FROM pg_depend, pg_identify_object(classid, objid, 0)"
		" WHERE refclassid = 'pg_namespace'::regclass AND refobjid = pg_my_temp_schema()"
		" AND type IN ('table', 'view', 'sequence', 'function', 'type')";
	const int level = NewGUCNestLevel();

	(void) set_config_option("search_path", "pg_catalog, pg_temp", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
							 false);

	const char *result = sql_call(
		psprintf("SELECT %s FROM (%s) c (step, command) WHERE command <> ALL ($1::text[])", aggregate, commands),
		{{TEXTOID, CStringGetTextDatum(except)}});

	AtEOXact_GUC(true, level);
	return result;
}

} // namespace

Datum
handler_call(const HandlerRow *row, const HandlerTarget *target, BatchItems items, bool is_last, StepWatch *watch)
{
	const int level = NewGUCNestLevel();

	Assert(GetAuthenticatedUserId() == target->role && (target->signature->is_array || items.size() == 1));
	/* each change makes the server resolve the path again */
	if (strcmp(namespace_search_path, row->search_path) != 0)
		(void) set_config_option("search_path", row->search_path, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
								 false);
	/* an earlier call may have chosen the seed */
	(void) DirectFunctionCall1(setseed, Float8GetDatum(pg_prng_double(&pg_global_prng_state)));

	const Datum result = evaluate_watched(row, target, items, watch);

	CommandCounterIncrement();
	if (is_last)
		AfterTriggerSetState(makeNode(ConstraintsSetStmt));
	AtEOXact_GUC(false, level);
	return result;
}

void
handler_reset_session()
{
	PortalHashTableDeleteAll();
	DropAllPreparedStatements();
	LockReleaseSession(USER_LOCKMETHOD);
	ResetTempTableNamespace();
	ResetSequenceCaches();
}

const char *
handler_session_objects()
{
	return removals("coalesce(array_agg(command), '{}')", "{}");
}

void
handler_drop_new_objects(const char *earlier)
{
	/* a sequence can be dropped only with its table, which comes first in this order */
	if (const char *commands = removals("string_agg(command, ';' ORDER BY step, command DESC)", earlier))
		(void) sql_call(commands, {});
}

const char *
handler_error_text(const ErrorData *error)
{
	constexpr int max_part = 4000;
	StringInfoData text;
	const auto add = [&](const char *label, const char *part) {
		if (part != nullptr)
			appendStringInfo(&text, "%s%.*s", label, clipped_length(part, (int) strlen(part), max_part), part);
	};

	initStringInfo(&text);
	add("", error->message);
	add("\nSQLSTATE: ", unpack_sql_state(error->sqlerrcode));
	add("\nDETAIL: ", error->detail);
	add("\nHINT: ", error->hint);
	add("\nCONTEXT: ", error->context);
	return text.data;
}

} // namespace queen
