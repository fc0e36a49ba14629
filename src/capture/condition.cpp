/*
 * condition.cpp: see condition.h.
 *
 * Raises. Locks: the table, for reading. Runs in backends and in the keeper.
 */
#include "capture/condition.h"

#include "capture/output_settings.h"
#include "server/calls/json_fields.h"
#include "server/transactions/subtransaction.h"

namespace queen
{

namespace
{

/* Every writer and the keeper evaluate a condition, so it must run no code that a user has written. */
bool
is_unsuitable_function(Oid function, void *)
{
	if (func_volatile(function) != PROVOLATILE_IMMUTABLE ||
		(function >= FirstNormalObjectId &&
		 GetSysCacheOid1(PROCOID, Anum_pg_proc_prolang, ObjectIdGetDatum(function)) != ClanguageId &&
		 GetSysCacheOid1(PROCOID, Anum_pg_proc_prolang, ObjectIdGetDatum(function)) != INTERNALlanguageId))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("it calls %s", format_procedure(function)),
						errhint("Use only immutable functions of the server or of an extension.")));
	return false;
}

bool
check_node(Node *node, void *table)
{
	if (node == nullptr)
		return false;
	if (IsA(node, Var) &&
		(((const Var *) node)->varattno <= 0 ||
		 !is_stored(TupleDescAttr(RelationGetDescr((Relation) table), ((const Var *) node)->varattno - 1))))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("it can read only stored columns")));
	if (IsA(node, CoerceToDomain))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("it casts to a domain"),
						errhint("Cast to its base type.")));
	return check_functions_in_node(node, is_unsuitable_function, nullptr) || walk_expression(node, check_node, table);
}

Node *
parse_text(Oid table, const char *text)
{
	const auto *given = (const SelectStmt *) linitial_node(RawStmt, raw_parser(text, RAW_PARSE_PLPGSQL_EXPR))->stmt;
	SelectStmt *bare = makeNode(SelectStmt);

	bare->targetList = given->targetList;
	if (list_length(given->targetList) != 1 || linitial_node(ResTarget, given->targetList)->name != nullptr ||
		!equal(bare, given))
		ereport(ERROR, (errcode(ERRCODE_SYNTAX_ERROR), errmsg("it is not a single expression")));

	ParseState *state = make_parsestate(nullptr);
	Relation rows = table_open(table, AccessShareLock);

	addNSItemToQuery(state, addRangeTableEntryForRelation(state, rows, AccessShareLock, nullptr, false, true), false,
					 true, true);

	Node *expression =
		transformWhereClause(state, linitial_node(ResTarget, given->targetList)->val, EXPR_KIND_TRIGGER_WHEN, "WHERE");

	assign_expr_collations(state, expression);
	(void) check_node(expression, rows);
	if (contain_mutable_functions(expression))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("it depends on more than the row")));
	table_close(rows, AccessShareLock);
	return expression;
}

Node *
parse_condition(Oid table, const char *text)
{
	Node *expression = nullptr;

	amend_errors([&] { expression = parse_text(table, text); },
				 [&](ErrorData *error) {
					 error->message = psprintf("condition \"%s\" is not valid: %s", excerpt(text), error->message);
					 error->cursorpos = 0;
				 });
	return expression;
}

} // namespace

const char *
condition_as_stored(Oid table, const char *text)
{
	text = condition_print(table, parse_condition(table, text));

	/* the server prints some casts in another way once it has read them, as those of IN */
	const int level = output_settings_fix();

	text = condition_print(table, parse_condition(table, text));
	output_settings_restore(level);
	return text;
}

Node *
condition_parse(const Capture &capture, Oid table)
{
	Node *expression = nullptr;

	/* reading a constant may run the checks of a domain */
	if (capture.where != nullptr)
		as_owner_of(capture.source, [&] {
			(void) output_settings_fix();
			expression = parse_condition(table, capture.where);
		});
	return expression;
}

const char *
condition_print(Oid table, Node *expression)
{
	const int level = output_settings_fix();
	const char *text = deparse_expression(expression, deparse_context_for(get_rel_name(table), table), false, false);

	output_settings_restore(level);
	return text;
}

const char *
condition_error(const Capture &capture)
{
	if (capture.where == nullptr)
		return nullptr;

	ErrorData *error = try_in_subtransaction([&] { (void) condition_parse(capture, capture.source); });

	if (error != nullptr && ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_OPERATOR_INTERVENTION)
		ReThrowError(error);
	return error != nullptr ? error->message : nullptr;
}

bool
condition_reads(const Capture &capture, const char *column)
{
	Bitmapset *columns = nullptr;

	pull_varattnos(condition_parse(capture, capture.source), 1, &columns);
	return bms_is_member(get_attnum(capture.source, column) - FirstLowInvalidHeapAttributeNumber, columns);
}

void
RowFilter::open(const Capture &capture, Relation table)
{
	Expr *expression = (Expr *) condition_parse(capture, RelationGetRelid(table));

	*this = {};
	if (expression != nullptr)
		*this = {ExecInitQual(lappend(NIL, expression_planner(expression)), nullptr), CreateStandaloneExprContext()};
}

bool
RowFilter::passes(TupleTableSlot *row) const
{
	if (state == nullptr)
		return true;
	context->ecxt_scantuple = row;
	return ExecQualAndReset(state, context);
}

} // namespace queen
