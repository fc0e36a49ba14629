/*
 * line_write.cpp: a line of an export as JSON, whatever the session's settings are. See lines.h.
 *
 * Raises. No locks. Runs in backends, also on a standby.
 */
#include <algorithm>
#include <string_view>

#include "message/printable.h"
#include "queue/priorities.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "transfer/fields.h"

namespace queen
{

namespace
{

/* The server's encode() breaks lines. */
void
append_base64(StringInfo out, const bytea *value)
{
	constexpr char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
	const uint8 *from = (const uint8 *) VARDATA_ANY(value);
	const int size = (int) VARSIZE_ANY_EXHDR(value);

	enlargeStringInfo(out, (size + 2) / 3 * 4);

	char *to = out->data + out->len;

	for (int left = size; left > 0; left -= 3, from += 3)
	{
		const int bits = from[0] << 16 | (left > 1 ? from[1] << 8 : 0) | (left > 2 ? from[2] : 0);

		*to++ = digits[bits >> 18];
		*to++ = digits[bits >> 12 & 63];
		*to++ = left > 1 ? digits[bits >> 6 & 63] : '=';
		*to++ = left > 2 ? digits[bits & 63] : '=';
	}
	out->len = (int) (to - out->data);
}

/* For a text that needs no escapes. */
void
append_quoted(StringInfo out, std::string_view plain)
{
	enlargeStringInfo(out, (int) plain.size() + 2);
	out->data[out->len++] = '"';
	memcpy(out->data + out->len, plain.data(), plain.size());
	out->len += (int) plain.size();
	out->data[out->len++] = '"';
}

void
append_string(StringInfo out, std::string_view string)
{
	if (std::ranges::any_of(string, [](unsigned char c) { return c < ' ' || c == '"' || c == '\\'; }))
		escape_json(out, pnstrdup(string.data(), string.size()));
	else
		append_quoted(out, string);
}

void
append_scalar(StringInfo out, const JsonbValue *value)
{
	if (value->type == jbvString)
		append_string(out, {value->val.string.val, (Size) value->val.string.len});
	else if (value->type == jbvNumeric)
		appendStringInfoString(out,
							   DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(value->val.numeric))));
	else
		appendStringInfoString(out, value->type == jbvNull ? "null" : value->val.boolean ? "true" : "false");
}

/* As jsonb_out prints it. That copies each string and escapes it byte by byte, which is most of an export's time. */
void
append_jsonb(StringInfo out, Jsonb *json)
{
	JsonbIterator *iterator = JsonbIteratorInit(&json->root);
	const char *separator = "";
	JsonbValue value;

	if (JB_ROOT_IS_SCALAR(json) && JsonbExtractScalar(&json->root, &value))
		return append_scalar(out, &value);
	for (JsonbIteratorToken token; (token = JsonbIteratorNext(&iterator, &value, false)) != WJB_DONE;)
	{
		const bool begins = token == WJB_BEGIN_OBJECT || token == WJB_BEGIN_ARRAY;
		const bool ends = token == WJB_END_OBJECT || token == WJB_END_ARRAY;

		for (const char *c = ends ? "" : separator; *c != '\0'; c++)
			appendStringInfoCharMacro(out, *c);
		if (begins)
			appendStringInfoChar(out, token == WJB_BEGIN_OBJECT ? '{' : '[');
		else if (ends)
			appendStringInfoChar(out, token == WJB_END_OBJECT ? '}' : ']');
		else
			append_scalar(out, &value);
		separator = begins ? "" : token == WJB_KEY ? ": " : ", ";
	}
}

/* In valid JSON a line break is only white space. An import drops what surrounds a value, so this does too. */
void
append_json_text(StringInfo out, const text *json)
{
	constexpr const char *space = " \t\r\n";
	std::string_view value(VARDATA_ANY(json), VARSIZE_ANY_EXHDR(json));
	const int start = out->len;

	value = value.substr(0, value.find_last_not_of(space) + 1);
	value.remove_prefix(Min(value.find_first_not_of(space), value.size()));
	appendBinaryStringInfo(out, value.data(), (int) value.size());
	for (const char line_break : {'\n', '\r'})
		if (value.find(line_break) != std::string_view::npos)
			std::replace(out->data + start, out->data + out->len, line_break, ' ');
}

void
append_integer(StringInfo out, int64 value)
{
	char digits[MAXINT8LEN + 1];

	appendBinaryStringInfo(out, digits, pg_lltoa(value, digits));
}

void
append_value(StringInfo out, FieldKind kind, Datum value)
{
	constexpr int utc = 0;
	char time[MAXDATELEN + 1];

	switch (kind)
	{
		case FieldKind::name:
		case FieldKind::text:
			return append_string(out, TextDatumGetCString(value));
		case FieldKind::message:
		case FieldKind::json:
		case FieldKind::object:
			return append_jsonb(out, DatumGetJsonbP(value));
		case FieldKind::payload:
			appendStringInfoChar(out, '"');
			append_base64(out, DatumGetByteaPP(value));
			return appendStringInfoChar(out, '"');
		case FieldKind::uuid:
		case FieldKind::id:
			return append_quoted(out, uuid_text(DatumGetUUIDP(value)));
		case FieldKind::time:
		case FieldKind::far_time:
			return append_quoted(out, JsonEncodeDateTime(time, value, TIMESTAMPTZOID, &utc));
		case FieldKind::smallint:
			return append_integer(out, DatumGetInt16(value));
		case FieldKind::integer:
			return append_integer(out, DatumGetInt32(value));
		case FieldKind::bigint:
			return append_integer(out, DatumGetInt64(value));
		case FieldKind::seconds:
			append_integer(out, DatumGetInt64(value) / USECS_PER_SEC);
			if (const int fraction = (int) (DatumGetInt64(value) % USECS_PER_SEC); fraction != 0)
				appendStringInfo(out, ".%06d", fraction);
			return;
		case FieldKind::boolean:
			return appendStringInfoString(out, DatumGetBool(value) ? "true" : "false");
		case FieldKind::priority:
			return append_quoted(out, priority_text(DatumGetInt16(value)));
	}
}

/* A stored -infinity means that there is no such time, and false is the default of every flag. */
bool
is_left_out(const Line *line, const Field &field)
{
	if (field.kind == FieldKind::time || field.kind == FieldKind::far_time)
		return line->int8(field.column, DT_NOBEGIN) == DT_NOBEGIN;
	return field.kind == FieldKind::boolean ? !line->is_true(field.column) : !line->has(field.column);
}

void
check_printable(const Line *line, std::span<const Field> fields, const Field &field)
{
	const Datum value = line->values[field.column];
	const bool is_jsonb = field.kind == FieldKind::json || field.kind == FieldKind::object ||
						  (field.kind == FieldKind::message && !line->message_is_text);

	if (!is_jsonb || toast_raw_datum_size(value) <= surely_printable)
		return;
	if (const auto id = std::ranges::find(fields, FieldKind::id, &Field::kind);
		id != fields.end() && line->has(id->column))
		stored_check_printable(stored_value(value, ValueForm::jsonb), uuid_from_datum(line->values[id->column]));
}

} // namespace

Jsonb *
line_counts_jsonb(const LineCounts *counts)
{
	Jsonb *object = DatumGetJsonbP(jsonb_parse("{}"));

	for (int type = (int) LineType::queue + 1; type < (int) LineType::end; type++)
		if (counts->of[type] > 0)
			object = jsonb_with(object, line_fields[type].type, psprintf("%lld", (long long) counts->of[type]));
	return object;
}

text *
line_write(const Line *line)
{
	const LineFields &of = line_fields[(int) line->type];
	StringInfoData out;

	initStringInfo(&out);
	appendStringInfoSpaces(&out, VARHDRSZ);
	appendStringInfoString(&out, "{\"type\":");
	append_quoted(&out, of.type);
	for (const Field &field : of.fields)
		if (!is_left_out(line, field))
		{
			check_printable(line, of.fields, field);
			appendStringInfoCharMacro(&out, ',');
			append_quoted(&out, field.name);
			appendStringInfoCharMacro(&out, ':');
			if (field.kind == FieldKind::message && line->message_is_text)
				append_json_text(&out, DatumGetTextPP(line->values[field.column]));
			else
				append_value(&out, field.kind, line->values[field.column]);
		}
	appendStringInfoChar(&out, '}');
	SET_VARSIZE(out.data, out.len);
	return (text *) out.data;
}

} // namespace queen
