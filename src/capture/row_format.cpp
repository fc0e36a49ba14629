/*
 * row_format.cpp: a captured row as JSON. See row_format.h.
 *
 * The result is that of to_json, except that no cast to json is used: its author could run code as each writer.
 * Raises. No locks. Runs in backends and in the keeper.
 */
#include "capture/row_format.h"

#include "capture/keys.h"
#include "capture/obstacles.h"
#include "core/json_scan.h"
#include "core/key_hash.h"
#include "message/printable.h"
#include "server/calls/json.h"
#include "server/calls/json_escapes.h"
#include "server/transactions/subtransaction.h"

namespace queen
{

struct CapturedColumn
{
	Form_pg_attribute attribute;
	const char *name;
	const char *json_name; /* escaped */
	Oid type;			   /* below any domains */
	bool is_nested;		   /* an array or a row, whose output is to_json */
	bool is_ambiguous;	   /* different values of it may have the same JSON, in ways that are costly to tell */
	FmgrInfo output;
};

namespace
{

/* A value's place in an event. */
constexpr int value_depth = 2;

/* Would to_json use a cast for a base type, or for any part of it? */
bool
has_json_cast(Oid type)
{
	bool has = type >= FirstNormalObjectId &&
			   SearchSysCacheExists2(CASTSOURCETARGET, ObjectIdGetDatum(type), ObjectIdGetDatum(JSONOID));

	each_part_of_type(type, [&](Oid part, const char *) { has |= has_json_cast(part); });
	return has;
}

/* Within a value, JSON cannot tell its own null and arrays from those of SQL, and has no bounds of arrays. */
bool
is_ambiguous_type(Oid type, bool is_part)
{
	bool is = type == JSONOID || (is_part && (type == JSONBOID || type_is_array(type)));

	each_part_of_type(type, [&](Oid part, const char *) { is |= is_ambiguous_type(part, true); });
	return is;
}

bool
is_date_or_time(Oid type)
{
	return type == DATEOID || type == TIMESTAMPOID || type == TIMESTAMPTZOID;
}

bool
is_number(Oid type)
{
	return type == INT4OID || type == INT8OID || type == INT2OID || type == NUMERICOID || type == FLOAT8OID ||
		   type == FLOAT4OID;
}

CapturedColumn *
make_column(Form_pg_attribute attribute, const char *name, uint32 *settings)
{
	auto *column = (CapturedColumn *) palloc0(sizeof(CapturedColumn));
	const Oid type = getBaseType(attribute->atttypid);
	const char *quoted = json_string(name);
	Oid output;
	bool is_varlena;

	*column = {attribute, name, pnstrdup(quoted + 1, strlen(quoted) - 2), type};
	if (!is_date_or_time(type))
		*settings |= output_settings_of(type);
	column->is_nested = (type_is_array(type) || type_is_rowtype(type)) && !has_json_cast(type);
	column->is_ambiguous = (column->is_nested || type == JSONOID) && is_ambiguous_type(type, false);
	getTypeOutputInfo(type, &output, &is_varlena);
	fmgr_info(column->is_nested ? F_TO_JSON : output, &column->output);
	if (column->is_nested)
		fmgr_info_set_expr((Node *) makeFuncExpr(F_TO_JSON, JSONOID, list_make1(makeNullConst(type, -1, InvalidOid)),
												 InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL),
						   &column->output);
	return column;
}

/* A value without the quotes of a JSON string. */
std::string_view
value_text(CapturedColumn *column, Datum value)
{
	constexpr int utc = 0;

	if (column->type == TEXTOID || column->type == VARCHAROID || column->type == JSONOID)
		return varlena_bytes(value);
	if (column->type == BOOLOID)
		return DatumGetBool(value) ? "true" : "false";
	if (is_date_or_time(column->type))
		return JsonEncodeDateTime(nullptr, value, column->type, &utc);
	if (column->is_nested)
		return varlena_bytes(FunctionCall1(&column->output, value));
	return OutputFunctionCall(&column->output, value);
}

/* The type json accepts escapes, numbers and depths that a message must not have. Returns false for the last two. */
bool
write_json(EventWriter *out, const EventPath &path, const char *key, std::string_view json)
{
	const core::JsonScan scan = core::json_scan({(const uint8 *) json.data(), json.size()});
	Jsonb *accepted = nullptr;
	JsonbValue value;

	if (scan.is_plain && !scan.has_wide_escape)
	{
		out->raw(key, json);
		return true;
	}

	ErrorData *error = try_in_subtransaction([&] {
		value = json_value_leniently(json);
		accepted = JsonbValueToJsonb(&value);
	});

	if (error != nullptr && error->sqlerrcode != ERRCODE_NUMERIC_VALUE_OUT_OF_RANGE &&
		error->sqlerrcode != ERRCODE_STATEMENT_TOO_COMPLEX)
		ReThrowError(error);
	if (error != nullptr || !jsonb_may_be_nested(accepted, value_depth))
		return false;
	JsonbToJsonbValue(accepted, &value);
	out->jsonb_at(path, key, value);
	return true;
}

bool
has_other_bounds(Datum value)
{
	ArrayType *array = DatumGetArrayTypeP(value);

	return std::ranges::any_of(std::span(ARR_LBOUND(array), (Size) ARR_NDIM(array)),
							   [](int first) { return first != 1; });
}

/* Returns whether the JSON has all of the value. jsonb has no negative zero. */
bool
write_value(EventWriter *out, const char *side, CapturedColumn *column, Datum value)
{
	const EventPath path = {side, column->name};

	if (column->type == JSONBOID && toast_raw_datum_size(value) > surely_printable)
	{
		Jsonb *whole = DatumGetJsonbP(value);
		const bool fits = jsonb_may_be_nested(whole, value_depth);
		JsonbValue binary;

		JsonbToJsonbValue(whole, &binary);
		if (!fits)
			out->string_at(path, column->json_name, value_text(column, JsonbPGetDatum(whole)));
		else if (out->is_large_with(printed_size(stored_value(whole), 0)))
			out->jsonb_at(path, column->json_name, binary);
		else
			out->raw(column->json_name, value_text(column, JsonbPGetDatum(whole)));
		return fits;
	}

	const std::string_view text = value_text(column, value);

	if (column->is_nested || column->type == JSONOID)
	{
		const bool is_json = write_json(out, path, column->json_name, text);

		if (!is_json)
			out->string_at(path, column->json_name, text);
		return is_json && !column->is_ambiguous && !(type_is_array(column->type) && has_other_bounds(value)) &&
			   std::ranges::all_of(std::array{"-0,", "-0]", "-0}"},
								   [&](const char *zero) { return text.find(zero) == text.npos; });
	}
	/* NaN and Infinity become strings */
	if (column->type == JSONBOID || column->type == BOOLOID ||
		(is_number(column->type) && isdigit((unsigned char) text.back())))
	{
		out->raw(column->json_name, text);
		return text != "null" && text != "-0";
	}
	out->string_at(path, column->json_name, text);
	return true;
}

struct InexactValue
{
	const char *side;
	CapturedColumn *column;
	Datum value;
};

void
write_exact(EventWriter *out, const LocalArray<InexactValue> &values)
{
	const char *side = values.items[0].side;

	out->open("exact", '{');
	out->open(side, '{');
	for (const InexactValue &inexact : values)
	{
		const CapturedColumn *column = inexact.column;
		Oid output;
		bool is_varlena;

		if (strcmp(side, inexact.side) != 0)
		{
			side = inexact.side;
			out->close('}');
			out->open(side, '{');
		}
		getTypeOutputInfo(column->type, &output, &is_varlena);
		out->open(column->json_name, '{');
		out->string("type", format_type_be_qualified(column->type));
		out->string_at({"exact", inexact.side, column->name, "text"}, "text",
					   OidOutputFunctionCall(output, inexact.value));
		out->close('}');
	}
	out->append("}}");
}

} // namespace

bool
capture_sends(const Capture &capture, const Names &key, const FormData_pg_attribute *column)
{
	const char *name = NameStr(column->attname);

	return is_stored(column) && (capture.columns.count == 0 || names_have(capture.columns, name) ||
								 names_have(key, name) || names_have(capture.partition_by, name));
}

void
RowFormat::open(const Capture &capture, Relation table)
{
	const Names key_names = key_of(capture);
	TupleDesc attributes = CreateTupleDescCopyConstr(RelationGetDescr(table));

	*this = {};
	for (int i = 0; i < attributes->natts; i++)
	{
		Form_pg_attribute attribute = TupleDescAttr(attributes, i);
		const char *name = NameStr(attribute->attname);
		const auto add = [&](const char *as) {
			columns.append(make_column(attribute, as, &settings));
			if (names_have(key_names, name) || names_have(capture.partition_by, name))
				key.append(columns.items[columns.count - 1]);
		};

		if (!capture_sends(capture, key_names, attribute))
			continue;
		add(name);
		for (const ColumnAlias &alias : capture.renamed)
			if (strcmp(alias.name, name) == 0)
				add(alias.old_name);
	}
	for (const char *name : capture.partition_by)
		for (CapturedColumn *column : key)
			if (strcmp(column->name, name) == 0)
				partition_by.append(column);
	/* a trigger may have been created by hand */
	if (key_names.count == 0 || partition_by.count != capture.partition_by.count)
		capture_check_table(capture).raise_if_any(capture);
}

void
rows_write(EventWriter *out, std::initializer_list<EventRow> rows)
{
	LocalArray<InexactValue> inexact = {};

	for (const auto &[side, columns, row] : rows)
	{
		if (row == nullptr)
		{
			out->raw(side, "null");
			continue;
		}
		out->open(side, '{');
		for (CapturedColumn *column : *columns)
		{
			bool is_null;
			const Datum value = slot_getattr(row, column->attribute->attnum, &is_null);
			const Size size = !is_null && column->attribute->attlen == -1 ? toast_raw_datum_size(value) : 0;

			if (is_null)
				out->raw(column->json_name, "null");
			/* the refusal must not need the memory */
			else if (out->size() + size > core::frame_max_payload)
				out->deferred_size += size;
			else if (!write_value(out, side, column, value))
				inexact.append({side, column, value});
		}
		out->close('}');
	}
	if (inexact.count > 0 && out->size() <= core::frame_max_payload)
		write_exact(out, inexact);
}

std::string_view
row_key_text(const CapturedColumns &columns, TupleTableSlot *row)
{
	StringInfoData key;

	initStringInfo(&key);
	for (CapturedColumn *column : columns)
	{
		bool is_null;
		Datum value = slot_getattr(row, column->attribute->attnum, &is_null);

		if (!is_null && column->type == NUMERICOID)
			value = DirectFunctionCall1(numeric_trim_scale, value);

		std::string_view text = is_null ? "\x01" : value_text(column, value);

		if (column->type == BPCHAROID)
			text = text.substr(0, text.find_last_not_of(' ') + 1);
		appendBinaryStringInfo(&key, text.data(), (int) text.size());
		appendStringInfoChar(&key, '\0');
	}
	return {key.data, (Size) key.len};
}

uint64
row_key_hash(const CapturedColumns &columns, TupleTableSlot *row)
{
	const std::string_view text = row_key_text(columns, row);
	uint64 hash;

	memcpy(&hash, core::key_hash({(const uint8 *) text.data(), text.size()}).bytes, sizeof(hash));
	return pg_ntoh64(hash);
}

const char *
row_key_shown(const CapturedColumns &columns, TupleTableSlot *row)
{
	const char *names = "";
	const char *values = "";

	for (CapturedColumn *column : columns)
	{
		bool is_null;
		const Datum value = slot_getattr(row, column->attribute->attnum, &is_null);
		const std::string_view text = is_null ? "null" : value_text(column, value);
		const char *comma = names[0] != '\0' ? ", " : "";

		if (strcmp(column->name, NameStr(column->attribute->attname)) != 0)
			continue;
		names = psprintf("%s%s%s", names, comma, column->name);
		values = psprintf("%s%s%s", values, comma, excerpt(pnstrdup(text.data(), Min(text.size(), Size{256}))));
	}
	return psprintf("(%s)=(%s)", names, values);
}

bool
rows_are_identical(const CapturedColumns &columns, TupleTableSlot *a, TupleTableSlot *b)
{
	slot_getallattrs(a);
	slot_getallattrs(b);
	return std::ranges::all_of(columns, [&](const CapturedColumn *column) {
		const int i = column->attribute->attnum - 1;

		if (a->tts_isnull[i] || b->tts_isnull[i])
			return a->tts_isnull[i] == b->tts_isnull[i];
		/* an update leaves a value that it does not touch where it is, so that need not be read */
		return datumIsEqual(a->tts_values[i], b->tts_values[i], column->attribute->attbyval,
							column->attribute->attlen) ||
			   datum_image_eq(a->tts_values[i], b->tts_values[i], column->attribute->attbyval,
							  column->attribute->attlen);
	});
}

} // namespace queen
