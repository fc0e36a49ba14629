/*
 * event_row.cpp: queen.event_row, which reads what row_format.cpp writes.
 *
 * Raises. No locks. Runs in backends.
 */
#include "capture/output_settings.h"
#include "server/calls/errors.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"

namespace queen
{

namespace
{

/* What lasts from one call of an expression to the next. */
struct RowReader
{
	Oid type;
	uint32 settings;
	FmgrInfo populate;
};

RowReader *
reader_of(FunctionCallInfo fcinfo)
{
	FmgrInfo *function = fcinfo->flinfo;

	if (function->fn_extra != nullptr)
		return (RowReader *) function->fn_extra;

	const Oid type = getBaseType(get_fn_expr_argtype(function, 0));

	if (get_typtype(type) != TYPTYPE_COMPOSITE)
		ereport(ERROR, (errcode(ERRCODE_DATATYPE_MISMATCH), errmsg("type %s is not a row type", format_type_be(type)),
						errhint("Pass a null of the copy's type, such as NULL::order_copy.")));

	auto *reader = (RowReader *) MemoryContextAlloc(function->fn_mcxt, sizeof(RowReader));

	*reader = {type, output_settings_of(type) & settings_of_input};
	fmgr_info_cxt(F_JSONB_POPULATE_RECORD, &reader->populate, function->fn_mcxt);
	fmgr_info_set_expr(function->fn_expr, &reader->populate);
	return (RowReader *) (function->fn_extra = reader);
}

/* Null unless the member is an object. */
Jsonb *
object_in(Jsonb *object, const char *name)
{
	JsonbValue *value = jsonb_member(object, name);

	return value != nullptr && value->type == jbvBinary && JsonContainerIsObject(value->val.binary.data)
			   ? JsonbValueToJsonb(value)
			   : nullptr;
}

/* Put the exact values into the base row, and take them out of the JSON. A column of another type gets the JSON. */
Datum
with_exact_values(Oid type, NullableDatum base, Jsonb *exact, Jsonb **row)
{
	TupleDesc columns = lookup_rowtype_tupdesc_copy(type, -1);
	auto *values = (Datum *) palloc0(sizeof(Datum) * (Size) columns->natts);
	auto *nulls = (bool *) palloc(sizeof(bool) * (Size) columns->natts);

	for (int i = 0; i < columns->natts; i++)
	{
		const auto *column = TupleDescAttr(columns, i);
		Jsonb *found = column->attisdropped ? nullptr : object_in(exact, NameStr(column->attname));
		const char *of_type = jsonb_cstring(found, "type");
		char *text = jsonb_cstring(found, "text");
		Oid input;
		Oid parameter;

		nulls[i] = true;
		if (text != nullptr && of_type != nullptr &&
			strcmp(of_type, format_type_be_qualified(getBaseType(column->atttypid))) == 0)
		{
			getTypeInputInfo(column->atttypid, &input, &parameter);
			values[i] = OidInputFunctionCall(input, text, parameter, column->atttypmod);
			nulls[i] = false;
			*row = jsonb_without(*row, NameStr(column->attname));
		}
		else if (!base.isnull)
			values[i] = GetAttributeByNum(DatumGetHeapTupleHeader(base.value), column->attnum, &nulls[i]);
	}
	return HeapTupleGetDatum(heap_form_tuple(columns, values, nulls));
}

} // namespace

/* queen.event_row(base anyelement, event jsonb, options) returns anyelement */
SQL_FUNCTION(queen_event_row)
{
	check_no_options(fcinfo);

	RowReader *reader = reader_of(fcinfo);
	Jsonb *event = PG_ARGISNULL(1) ? nullptr : PG_GETARG_JSONB_P(1);
	const JsonbValue *after = jsonb_member(event, "after");
	const char *side = after != nullptr && after->type != jbvNull ? "after" : "before";
	Jsonb *row = object_in(event, side);
	LOCAL_FCINFO(call, 2);

	if (event != nullptr && jsonb_member(event, "op") == nullptr)
		raise_invalid(errmsg("%s is not a captured event", json_excerpt(event)),
					  errhint("Pass the whole message, which has the member \"op\"."));
	if (row == nullptr)
		PG_RETURN_NULL();

	const char *locale =
		(reader->settings & setting_of_money) != 0 ? jsonb_cstring(object_in(event, "source"), "lc_monetary") : nullptr;
	const int level = output_settings_fix(reader->settings, locale != nullptr ? locale : "C");

	InitFunctionCallInfoData(*call, &reader->populate, 2, InvalidOid, nullptr, nullptr);
	call->args[0] = fcinfo->args[0];
	if (Jsonb *exact = object_in(object_in(event, "exact"), side))
		call->args[0] = {with_exact_values(reader->type, fcinfo->args[0], exact, &row), false};
	call->args[1] = {JsonbPGetDatum(row), false};

	const Datum result = FunctionCallInvoke(call);

	output_settings_restore(level);
	return result;
}

} // namespace queen
