/*
 * invoke.cpp: see invoke.h. Raises. Locks: those of the functions. Runs in backends and workers.
 */
#include "invoke.h"

#include "server/calls/call_site.h"

namespace queen::cluster
{

namespace
{

Expr *
make_call(const Function &function, Arguments arguments)
{
	List *constants = NIL;
	FuncExpr *call;

	if (arguments.size() != function.argument_types.size())
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("function %s does not take %zu arguments",
																get_func_name(function.oid), arguments.size())));
	for (size_t i = 0; i < arguments.size(); i++)
	{
		const Oid type = function.argument_types[i];
		int16 length;
		bool by_value;

		get_typlenbyval(type, &length, &by_value);
		constants = lappend(constants,
							makeConst(type, -1, InvalidOid, length, arguments[i].value, arguments[i].isnull, by_value));
	}
	call = makeFuncExpr(function.oid, function.result_type, constants, InvalidOid, DEFAULT_COLLATION_OID,
						call_with_checked_filters);
	call->funcretset = function.returns_set;
	return (Expr *) call;
}

} // namespace

Function
function_find(const char *schema, const char *name)
{
	const Oid schema_id = LookupExplicitNamespace(schema, false);
	CatCList *candidates = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum(name));
	Function function = {};

	for (int i = 0; i < candidates->n_members; i++)
		if (auto *form = (Form_pg_proc) GETSTRUCT(&candidates->members[i]->tuple); form->pronamespace == schema_id)
		{
			const oidvector *types = buildoidvector(form->proargtypes.values, form->pronargs);

			function = {form->oid, form->prorettype, form->proretset, {types->values, (size_t) form->pronargs}};
		}
	ReleaseSysCacheList(candidates);
	if (!OidIsValid(function.oid))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION), errmsg("function %s.%s does not exist", schema, name)));
	return function;
}

TupleDesc
function_columns(const Function &function)
{
	TupleDesc columns;

	if (get_func_result_type(function.oid, nullptr, &columns) == TYPEFUNC_COMPOSITE)
		return columns;
	columns = CreateTemplateTupleDesc(1);
	TupleDescInitEntry(columns, 1, "result", function.result_type, -1, 0);
	TupleDescFinalize(columns);
	return columns;
}

NullableDatum
function_call(const Function &function, Arguments arguments)
{
	ExprContext *context = CreateStandaloneExprContext();
	NullableDatum result;

	Assert(!function.returns_set);
	result.value = ExecEvalExpr(ExecInitExpr(make_call(function, arguments), nullptr), context, &result.isnull);
	FreeExprContext(context, true);
	return result;
}

NullableDatum
proxy_function_call(const char *name, std::initializer_list<NullableDatum> arguments)
{
	return function_call(function_find("queen_proxy", name), arguments);
}

Tuplestorestate *
function_rows(const Function &function, Arguments arguments, TupleDesc columns)
{
	ExprContext *context = CreateStandaloneExprContext();
	MemoryContext of_arguments =
		AllocSetContextCreate(CurrentMemoryContext, "queen_cluster call", ALLOCSET_DEFAULT_SIZES);
	SetExprState *call = ExecInitTableFunctionResult(make_call(function, arguments), context, nullptr);
	Tuplestorestate *rows = ExecMakeTableFunctionResult(call, context, of_arguments, columns, false);

	tuplestore_rescan(rows);
	FreeExprContext(context, true);
	MemoryContextDelete(of_arguments);
	return rows;
}

Datum
queen_call(QueenFunction function, std::initializer_list<NullableDatum> arguments)
{
	constexpr const char *symbols[] = {"queen_bucket",	   "queen_node_hint_channel", "queen_node_tenant",
									   "queen_node_enter", "queen_node_routed",		  "queen_node_hint_is_wanted"};
	constexpr size_t max_arguments = 4;
	static constinit PGFunction addresses[lengthof(symbols)] = {};
	PGFunction &address = addresses[(int) function];
	LOCAL_FCINFO(fcinfo, max_arguments);

	Assert(arguments.size() <= max_arguments);
	if (address == nullptr)
		address = (PGFunction) load_external_function("$libdir/queen", symbols[(int) function], true, nullptr);
	InitFunctionCallInfoData(*fcinfo, nullptr, (short) arguments.size(), InvalidOid, nullptr, nullptr);
	memcpy(fcinfo->args, arguments.begin(), sizeof(NullableDatum) * arguments.size());
	return address(fcinfo);
}

} // namespace queen::cluster
