/*
 * call_site.cpp: how the caller wrote an argument. See call_site.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "server/calls/call_site.h"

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

/*
 * Does the expression depend only on constants and bound parameters? A custom plan folds such an expression into a
 * constant, so a generic plan must accept it too, or a prepared statement would fail from its sixth execution on.
 */
bool
is_given(const void *expression)
{
	const Node *node = (const Node *) expression;

	check_stack_depth();
	if (node == nullptr)
		return true;
	switch (nodeTag(node))
	{
		case T_Const:
		case T_CaseTestExpr:
			return true;
		case T_Param:
			return ((const Param *) node)->paramkind == PARAM_EXTERN;
		case T_List:
			for (int i = 0; i < list_length((const List *) node); i++)
				if (!is_given(list_nth((const List *) node, i)))
					return false;
			return true;
		case T_FuncExpr:
		{
			const FuncExpr *call = (const FuncExpr *) node;
			const bool is_cast = call->funcformat == COERCE_EXPLICIT_CAST || call->funcformat == COERCE_IMPLICIT_CAST;

			return (is_cast || func_volatile(call->funcid) == PROVOLATILE_IMMUTABLE) && is_given(call->args);
		}
		case T_OpExpr:
		case T_NullIfExpr:
			return is_given(((const OpExpr *) node)->args);
		case T_BoolExpr:
			return is_given(((const BoolExpr *) node)->args);
		case T_CoalesceExpr:
			return is_given(((const CoalesceExpr *) node)->args);
		case T_CaseExpr:
		{
			const CaseExpr *choice = (const CaseExpr *) node;

			return is_given(choice->arg) && is_given(choice->args) && is_given(choice->defresult);
		}
		case T_CaseWhen:
			return is_given(((const CaseWhen *) node)->expr) && is_given(((const CaseWhen *) node)->result);
		case T_NullTest:
			return is_given(((const NullTest *) node)->arg);
		case T_RelabelType:
			return is_given(((const RelabelType *) node)->arg);
		case T_CoerceViaIO:
			return is_given(((const CoerceViaIO *) node)->arg);
		case T_ArrayCoerceExpr:
			return is_given(((const ArrayCoerceExpr *) node)->arg);
		case T_CoerceToDomain:
			return is_given(((const CoerceToDomain *) node)->arg);
		case T_CollateExpr:
			return is_given(((const CollateExpr *) node)->arg);
		default:
			return false;
	}
}

} // namespace

bool
is_null_from_query(FunctionCallInfo fcinfo, int argno)
{
	return argno < PG_NARGS() && PG_ARGISNULL(argno) && !is_given(argument_expression(fcinfo, argno));
}

bool
has_filter(FunctionCallInfo fcinfo, int argno, const char *what)
{
	if (is_null_from_query(fcinfo, argno))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("the expression for %s returned null", what),
				 errdetail("A null %s would not restrict the call.", what),
				 errhint("Skip the call if the query finds nothing. Omit %s only if you mean no restriction.", what)));
	return argno < PG_NARGS() && !PG_ARGISNULL(argno);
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
