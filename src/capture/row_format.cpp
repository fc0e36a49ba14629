/*
 * row_format.cpp: a captured row as JSON. See row_format.h.
 *
 * The result is that of to_json, except that no cast to json is used: its author could run code as each writer.
 * Raises. No locks. Runs in backends.
 */
#include "capture/row_format.h"

#include "core/json_scan.h"
#include "core/key_hash.h"
#include "server/calls/json.h"
#include "server/calls/json_escapes.h"
#include "server/transactions/subtransaction.h"

namespace queen
{

struct CapturedColumn
{
	Form_pg_attribute attribute;
	const char *name; /* escaped for JSON */
	Oid type;		  /* below any domains */
	bool is_nested;	  /* an array or a row, whose output is to_json */
	FmgrInfo output;
};

namespace
{

constexpr Oid float_types[] = {FLOAT4OID, FLOAT8OID,  POINTOID, LSEGOID,  PATHOID,
							   BOXOID,	  POLYGONOID, LINEOID,	CIRCLEOID};
constexpr Oid time_types[] = {TIMESTAMPTZOID, TIMESTAMPOID, DATEOID};
constexpr Oid name_types[] = {REGCLASSOID,	   REGTYPEOID,	   REGPROCOID,	   REGPROCEDUREOID,
							  REGOPEROID,	   REGOPERATOROID, REGCONFIGOID,   REGDICTIONARYOID,
							  REGCOLLATIONOID, REGROLEOID,	   REGNAMESPACEOID};
constexpr Oid other_types[] = {INTERVALOID, BYTEAOID, MONEYOID};

/* The settings that output functions read, and the types that do so. */
constexpr struct
{
	const char *name;
	const char *value;
	std::span<const Oid> types;
} output_settings[] = {
	{"extra_float_digits", "1", float_types},  {"TimeZone", "UTC", time_types},
	{"DateStyle", "ISO, MDY", time_types},	   {"IntervalStyle", "postgres", other_types},
	{"bytea_output", "hex", other_types},	   {"lc_monetary", "C", std::span(other_types).last(1)},
	{"search_path", "pg_catalog", name_types}, {"quote_all_identifiers", "off", name_types},
};

/* Add the settings that a type and its parts need. Returns whether to_json would use a cast for any of them. */
bool
inspect_type(Oid declared, uint32 *settings)
{
	const Oid type = getBaseType(declared);
	bool has_cast = SearchSysCacheExists2(CASTSOURCETARGET, ObjectIdGetDatum(type), ObjectIdGetDatum(JSONOID)) &&
					type >= FirstNormalObjectId;

	for (Size i = 0; i < lengthof(output_settings); i++)
		if (std::ranges::count(output_settings[i].types, type) > 0)
			*settings |= 1U << i;
	/* an extension's type may print floating-point numbers */
	*settings |= type >= FirstNormalObjectId ? 1U : 0U;
	for (const Oid inner : {get_element_type(type), get_range_subtype(type), get_multirange_range(type)})
		if (OidIsValid(inner))
			has_cast |= inspect_type(inner, settings);
	if (type_is_rowtype(type))
	{
		TupleDesc fields = lookup_rowtype_tupdesc_copy(type, -1);

		for (int i = 0; i < fields->natts; i++)
			if (!TupleDescAttr(fields, i)->attisdropped)
				has_cast |= inspect_type(TupleDescAttr(fields, i)->atttypid, settings);
	}
	return has_cast;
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
make_column(Form_pg_attribute attribute, uint32 *settings)
{
	auto *column = (CapturedColumn *) palloc0(sizeof(CapturedColumn));
	const Oid type = getBaseType(attribute->atttypid);
	const char *name = json_string(NameStr(attribute->attname));
	Oid output;
	bool is_varlena;

	*column = {attribute, pnstrdup(name + 1, strlen(name) - 2), type};
	if (!is_date_or_time(type) && !inspect_type(type, settings))
		column->is_nested = type_is_array(type) || type_is_rowtype(type);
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

/* The type json accepts escapes and numbers that a message must not have. Returns false for such a number. */
bool
make_storable(std::string_view *json)
{
	const core::JsonScan scan = core::json_scan({(const uint8 *) json->data(), json->size()});

	if (scan.is_plain && !scan.has_wide_escape)
		return true;

	ErrorData *error = try_in_subtransaction([&] {
		JsonbValue accepted = json_value_leniently(*json);

		*json = json_of(&accepted);
	});

	if (error != nullptr && error->sqlerrcode != ERRCODE_NUMERIC_VALUE_OUT_OF_RANGE)
		ReThrowError(error);
	return error == nullptr;
}

void
write_value(JsonWriter *out, CapturedColumn *column, Datum value)
{
	std::string_view text = value_text(column, value);
	const bool is_json = (column->is_nested || column->type == JSONOID) && make_storable(&text);

	/* NaN and Infinity become strings */
	if (is_json || column->type == JSONBOID || column->type == BOOLOID ||
		(is_number(column->type) && isdigit((unsigned char) text.back())))
		out->raw(column->name, text);
	else
		out->string(column->name, text);
}

} // namespace

void
RowFormat::open(const Capture &capture, Relation table)
{
	const Names primary_key = primary_key_of(capture.source);
	TupleDesc attributes = CreateTupleDescCopyConstr(RelationGetDescr(table));

	*this = {};
	for (int i = 0; i < attributes->natts; i++)
	{
		Form_pg_attribute attribute = TupleDescAttr(attributes, i);
		const char *name = NameStr(attribute->attname);
		const bool is_key = names_have(primary_key, name) || names_have(capture.partition_by, name);

		if (!is_stored(attribute) || !(is_key || capture.columns.count == 0 || names_have(capture.columns, name)))
			continue;
		columns.append(make_column(attribute, &settings));
		if (is_key)
			key.append(columns.items[columns.count - 1]);
	}
	for (const char *name : capture.partition_by)
		for (CapturedColumn *column : key)
			if (strcmp(NameStr(column->attribute->attname), name) == 0)
				partition_by.append(column);
	/* a cascading drop can get past the checks of ALTER TABLE */
	if (primary_key.count == 0 || partition_by.count != capture.partition_by.count)
		capture_check_table(capture).raise_if_any(capture);
}

int
output_settings_fix(uint32 settings)
{
	int level = 0;

	for (Size i = 0; i < lengthof(output_settings); i++)
	{
		const auto &setting = output_settings[i];

		if ((settings & 1U << i) == 0 || strcmp(GetConfigOption(setting.name, false, false), setting.value) == 0)
			continue;
		level = level != 0 ? level : NewGUCNestLevel();
		(void) set_config_option(setting.name, setting.value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
								 false);
	}
	return level;
}

void
output_settings_restore(int level)
{
	if (level != 0)
		AtEOXact_GUC(true, level);
}

void
row_write(JsonWriter *out, const char *name, const LocalArray<CapturedColumn *> &columns, TupleTableSlot *row)
{
	if (row == nullptr)
		return out->raw(name, "null");
	out->open(name, '{');
	for (CapturedColumn *column : columns)
	{
		bool is_null;
		const Datum value = slot_getattr(row, column->attribute->attnum, &is_null);

		if (is_null)
			out->raw(column->name, "null");
		else
			write_value(out, column, value);
	}
	out->close('}');
}

std::string_view
row_key_text(const LocalArray<CapturedColumn *> &columns, TupleTableSlot *row)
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
row_key_hash(const LocalArray<CapturedColumn *> &columns, TupleTableSlot *row)
{
	const std::string_view text = row_key_text(columns, row);
	uint64 hash;

	memcpy(&hash, core::key_hash({(const uint8 *) text.data(), text.size()}).bytes, sizeof(hash));
	return pg_ntoh64(hash);
}

bool
rows_are_identical(const LocalArray<CapturedColumn *> &columns, TupleTableSlot *a, TupleTableSlot *b)
{
	slot_getallattrs(a);
	slot_getallattrs(b);
	return std::ranges::all_of(columns, [&](const CapturedColumn *column) {
		const int i = column->attribute->attnum - 1;

		if (a->tts_isnull[i] || b->tts_isnull[i])
			return a->tts_isnull[i] == b->tts_isnull[i];
		return datum_image_eq(a->tts_values[i], b->tts_values[i], column->attribute->attbyval,
							  column->attribute->attlen);
	});
}

} // namespace queen
