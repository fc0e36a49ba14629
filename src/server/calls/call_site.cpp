/*
 * call_site.cpp: how the caller wrote an argument. See call_site.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "server/calls/call_site.h"

#include "server/catalog_version.h"

namespace queen
{

namespace
{

/* Null if the call has no expression, as with the fast-path protocol. */
const Node *
argument_expression(FunctionCallInfo fcinfo, int argno)
{
	const Node *call = fcinfo->flinfo != nullptr ? fcinfo->flinfo->fn_expr : nullptr;

	if (call == nullptr || !IsA(call, FuncExpr) || argno >= list_length(((const FuncExpr *) call)->args))
		return nullptr;
	return (const Node *) list_nth(((const FuncExpr *) call)->args, argno);
}

bool
is_optional(const Node *argument)
{
	if (!IsA(argument, FuncExpr))
		return false;

	const Oid function = ((const FuncExpr *) argument)->funcid;
	const char *name = get_func_name(function);

	return name != nullptr && strcmp(name, "optional") == 0 &&
		   get_func_namespace(function) == get_namespace_oid("queen", true);
}

bool
is_omitted(FunctionCallInfo fcinfo, int argno)
{
	const Node *argument = argument_expression(fcinfo, argno);

	/* as from varchar to text */
	if (argument != nullptr && IsA(argument, RelabelType))
		argument = (const Node *) ((const RelabelType *) argument)->arg;
	/* a call without an expression has no other way to omit an argument */
	if (argument == nullptr || ((const FuncExpr *) fcinfo->flinfo->fn_expr)->funcformat == call_with_checked_filters ||
		is_optional(argument))
		return true;
	/* until the update, the defaults are plain nulls, and wrappers pass them on as parameters */
	return (IsA(argument, Const) || (IsA(argument, Param) && ((const Param *) argument)->paramkind == PARAM_EXTERN)) &&
		   older_catalog_version() != nullptr;
}

} // namespace

/* queen.optional(value) returns its type */
SQL_FUNCTION(queen_optional)
{
	fcinfo->isnull = PG_ARGISNULL(0);
	return PG_GETARG_DATUM(0);
}

bool
has_filter(FunctionCallInfo fcinfo, int argno, const char *what)
{
	if (argno >= PG_NARGS())
		return false;
	if (PG_ARGISNULL(argno) && !is_omitted(fcinfo, argno))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("%s must not be null", what),
						errdetail("A null %s would not restrict the call.", what),
						errhint("Skip the call if there is no value. If you mean no restriction, omit the argument, "
								"or wrap it in queen.optional(), with a cast to its type.")));
	return !PG_ARGISNULL(argno);
}

bool
is_defaulted(FunctionCallInfo fcinfo, int argno, int32 default_value)
{
	const Node *node = argument_expression(fcinfo, argno);

	/* a default comes from the catalog, and so has no position in the statement */
	return node != nullptr && IsA(node, Const) && ((const Const *) node)->location < 0 &&
		   PG_GETARG_INT32(argno) == default_value;
}

void
notice_default_limit(FunctionCallInfo fcinfo, int argno, const char *what, const char *hint)
{
	ereport(NOTICE, (errmsg("%s() stopped after %d rows, the default of %s", get_func_name(fcinfo->flinfo->fn_oid),
							PG_GETARG_INT32(argno), what),
					 errhint("%s", hint)));
}

} // namespace queen
