/*
 * line_write.cpp: a line of an export as JSON, whatever the session's settings are. See lines.h.
 *
 * Raises. No locks. Runs in backends, also on a standby.
 */

#include "message/printable.h"
#include "queue/priorities.h"
#include "server/calls/json.h"
#include "server/calls/json_writer.h"
#include "server/calls/uuids.h"
#include "transfer/fields.h"

namespace queen
{

namespace
{

void
append_scalar(JsonWriter *out, const JsonbValue *value)
{
	if (value->type == jbvString)
		out->append_string({value->val.string.val, (Size) value->val.string.len});
	else if (value->type == jbvNumeric)
		out->append(DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(value->val.numeric))));
	else
		out->append(value->type == jbvNull ? "null" : value->val.boolean ? "true" : "false");
}

/* As jsonb_out prints it. That copies each string and escapes it byte by byte, which is most of an export's time. */
void
write_jsonb(JsonWriter *out, const char *key, Jsonb *json)
{
	JsonbIterator *iterator = JsonbIteratorInit(&json->root);
	const char *separator = "";
	JsonbValue value;

	out->raw(key, "");
	if (JB_ROOT_IS_SCALAR(json) && JsonbExtractScalar(&json->root, &value))
		return append_scalar(out, &value);
	for (JsonbIteratorToken token; (token = JsonbIteratorNext(&iterator, &value, false)) != WJB_DONE;)
	{
		const bool begins = token == WJB_BEGIN_OBJECT || token == WJB_BEGIN_ARRAY;
		const bool ends = token == WJB_END_OBJECT || token == WJB_END_ARRAY;

		out->append(ends ? "" : separator);
		if (begins)
			out->append(token == WJB_BEGIN_OBJECT ? "{" : "[");
		else if (ends)
			out->close(token == WJB_END_OBJECT ? '}' : ']');
		else
			append_scalar(out, &value);
		separator = begins ? "" : token == WJB_KEY ? ": " : ", ";
	}
}

/* In valid JSON a line break is only white space. An import drops what surrounds a value, so this does too. */
void
write_json_text(JsonWriter *out, const char *key, std::string_view json)
{
	constexpr const char *space = " \t\r\n";
	const int start = out->text.len;

	json = json.substr(0, json.find_last_not_of(space) + 1);
	json.remove_prefix(Min(json.find_first_not_of(space), json.size()));
	out->raw(key, json);
	for (const char line_break : {'\n', '\r'})
		if (json.find(line_break) != std::string_view::npos)
			std::replace(out->text.data + start, out->text.data + out->text.len, line_break, ' ');
}

void
write_value(JsonWriter *out, const char *key, FieldKind kind, Datum value)
{
	constexpr int utc = 0;
	char time[MAXDATELEN + 1];

	switch (kind)
	{
		case FieldKind::name:
		case FieldKind::step:
		case FieldKind::text:
			return out->string(key, varlena_bytes(value));
		case FieldKind::message:
		case FieldKind::json:
		case FieldKind::object:
			return write_jsonb(out, key, DatumGetJsonbP(value));
		case FieldKind::payload:
			return out->base64(key, varlena_bytes(value));
		case FieldKind::uuid:
		case FieldKind::id:
			return out->uuid(key, DatumGetUUIDP(value));
		case FieldKind::time:
		case FieldKind::far_time:
			return out->string(key, JsonEncodeDateTime(time, value, TIMESTAMPTZOID, &utc));
		case FieldKind::smallint:
			return out->integer(key, DatumGetInt16(value));
		case FieldKind::integer:
			return out->integer(key, DatumGetInt32(value));
		case FieldKind::bigint:
			return out->integer(key, DatumGetInt64(value));
		case FieldKind::seconds:
			out->integer(key, DatumGetInt64(value) / USECS_PER_SEC);
			if (const int fraction = (int) (DatumGetInt64(value) % USECS_PER_SEC); fraction != 0)
				out->append(psprintf(".%06d", fraction));
			return;
		case FieldKind::boolean:
			return out->flag(key, DatumGetBool(value));
		case FieldKind::priority:
			return out->string(key, priority_text(DatumGetInt16(value)));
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
	JsonWriter out;

	out.begin();
	out.string("type", of.type);
	for (const Field &field : of.fields)
		if (!is_left_out(line, field))
		{
			check_printable(line, of.fields, field);
			if (field.kind == FieldKind::message && line->message_is_text)
				write_json_text(&out, field.name, varlena_bytes(line->values[field.column]));
			else
				write_value(&out, field.name, field.kind, line->values[field.column]);
		}
	out.close('}');
	return (text *) DatumGetPointer(out.finish());
}

} // namespace queen
