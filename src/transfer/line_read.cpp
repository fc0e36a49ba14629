/*
 * line_read.cpp: a line of an export from its JSON, which anybody may have written. See lines.h.
 *
 * The line is only split here, and the server's parsers read the values. It cannot be parsed as a whole, because with its
 * fields, or in base64, the largest message is too large for a jsonb.
 *
 * Raises. No locks. Runs in backends.
 */

#include "core/uuid7.h"
#include "message/json_text.h"
#include "message/printable.h"
#include "queue/priorities.h"
#include "server/calls/clipping.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/json_split.h"
#include "server/calls/uuids.h"
#include "transfer/fields.h"
#include "workqueue/steps/step_names.h"

namespace queen
{

namespace
{

using Text = std::string_view;

constexpr int max_members = 2 * max_line_columns;
constexpr const char *priority_words[] = {"low", "medium", "high"};
constexpr const char *hint_for_newer = "The file may be damaged, or come from a later version of queen.";

constexpr TimestampTz year_1970 = (UNIX_EPOCH_JDATE - POSTGRES_EPOCH_JDATE) * USECS_PER_DAY;
constexpr TimestampTz year_10000 = 2921940 * USECS_PER_DAY;

/* Both with their quotes, if they have any. */
struct Member
{
	Text name;
	Text value;
};

char *
shown(Text value)
{
	return pnstrdup(value.data(), (Size) clipped_length(value.data(), (int) value.size(), 64));
}

[[noreturn]] void
raise_syntax()
{
	raise_bad_line("not a complete JSON object",
				   "An export has one object in each line. The file may be truncated, or no export.");
}

Text
take_value(Text *rest)
{
	const Text value = json_take_value(rest);

	if (value.empty())
		raise_syntax();
	return value;
}

std::span<const Member>
split(Text rest, Member *members)
{
	Size count = 0;

	if (!json_take(&rest, '{'))
		raise_syntax();
	do
	{
		if (count == max_members)
			raise_bad_line("too many fields", hint_for_newer);
		members[count].name = take_value(&rest);
		if (!json_take(&rest, ':'))
			raise_syntax();
		members[count++].value = take_value(&rest);
	} while (json_take(&rest, ','));
	if (!json_take(&rest, '}') || rest.find_first_not_of(" \t\r") != Text::npos)
		raise_syntax();
	return {members, count};
}

bool
is_quoted(Text value, Text word)
{
	return value.size() == word.size() + 2 && value.front() == '"' && value.back() == '"' &&
		   Text(value.data() + 1, word.size()) == word;
}

Text
value_of(std::span<const Member> members, const char *name)
{
	for (const Member &member : members)
		if (is_quoted(member.name, name))
			return member.value;
	return {};
}

[[noreturn]] void
raise_not(Text value, const char *expected)
{
	raise_bad_line(psprintf("%s is not %s", shown(value), expected));
}

Jsonb *
json_from(Text value)
{
	return DatumGetJsonbP(jsonb_parse(pnstrdup(value.data(), value.size())));
}

text *
string_from(Text value)
{
	JsonbValue scalar;

	if (value.size() < 2 || value.front() != '"' || value.back() != '"')
		raise_not(value, "a string");

	const Text inner(value.data() + 1, value.size() - 2);

	if (std::ranges::none_of(inner, [](unsigned char c) { return c == '\\' || c == '"' || c < ' '; }))
		return cstring_to_text_with_len(inner.data(), (int) inner.size());
	(void) JsonbExtractScalar(&json_from(value)->root, &scalar);
	return cstring_to_text_with_len(scalar.val.string.val, scalar.val.string.len);
}

Datum
typed_from(Text value, PGFunction input)
{
	return DirectFunctionCall3(input, CStringGetDatum(text_to_cstring(string_from(value))),
							   ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1));
}

Datum
id_from(Text value)
{
	const Datum id = typed_from(value, uuid_in);

	if (!core::uuid7_is_one(uuid_from_datum(id)))
		raise_not(value, "a UUID of version 7");
	return id;
}

Datum
time_from(Text value, TimestampTz least, TimestampTz end)
{
	const Datum at = typed_from(value, timestamptz_in);

	if (DatumGetTimestampTz(at) < least || DatumGetTimestampTz(at) >= end)
		raise_bad_line(psprintf("%s is out of range", shown(value)));
	return at;
}

int64
number_from(Text value, const Field &field)
{
	const bool is_duration = field.kind == FieldKind::seconds;
	Datum number = CStringGetDatum(pnstrdup(value.data(), value.size()));

	if (value.find_first_not_of(is_duration ? "-+.eE0123456789" : "-0123456789") != Text::npos)
		raise_not(value, is_duration ? "a number of seconds" : "an integer");
	if (is_duration)
	{
		number = DirectFunctionCall3(numeric_in, number, ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1));
		number = DirectFunctionCall2(numeric_mul, number, NumericGetDatum(int64_to_numeric(USECS_PER_SEC)));
	}

	const int64 result = DatumGetInt64(DirectFunctionCall1(is_duration ? numeric_int8 : int8in, number));

	if (result < field.least || result > field.most)
		raise_bad_line(psprintf("%s is out of range", shown(value)));
	return result;
}

int
word_from(const char *given, std::span<const char *const> words)
{
	const char *valid = "";

	for (Size i = 0; i < words.size(); i++)
	{
		if (strcmp(given, words[i]) == 0)
			return (int) i;
		valid = psprintf("%s%s%s", valid, i > 0 ? ", " : "", words[i]);
	}
	raise_bad_line(psprintf("unknown value \"%s\"", shown(given)), psprintf("Valid values are: %s.", valid));
}

Datum
datum_from(Text value, const Field &field)
{
	switch (field.kind)
	{
		case FieldKind::name:
			return name_datum(name_from_text(string_from(value), "name"));
		case FieldKind::step:
			step_name_check(string_from(value));
			[[fallthrough]];
		case FieldKind::text:
			return PointerGetDatum(string_from(value));
		case FieldKind::object:
			if (value.front() != '{')
				raise_not(value, "an object");
			[[fallthrough]];
		case FieldKind::message:
		case FieldKind::json:
			return JsonbPGetDatum(json_from(value));
		case FieldKind::payload:
			return DirectFunctionCall2(binary_decode, PointerGetDatum(string_from(value)),
									   CStringGetTextDatum("base64"));
		case FieldKind::uuid:
			return typed_from(value, uuid_in);
		case FieldKind::id:
			return id_from(value);
		case FieldKind::time:
			return time_from(value, year_1970, year_10000);
		case FieldKind::far_time:
			return time_from(value, MIN_TIMESTAMP, END_TIMESTAMP);
		case FieldKind::smallint:
			return Int16GetDatum((int16) number_from(value, field));
		case FieldKind::integer:
			return Int32GetDatum((int32) number_from(value, field));
		case FieldKind::bigint:
		case FieldKind::seconds:
			return Int64GetDatum(number_from(value, field));
		case FieldKind::boolean:
			if (value != "true" && value != "false")
				raise_not(value, "true or false");
			return BoolGetDatum(value == "true");
		case FieldKind::priority:
			return Int16GetDatum(
				(int16) (priority_low + word_from(text_to_cstring(string_from(value)), priority_words)));
	}
	pg_unreachable();
}

/* Messages stay text where they can be stored so. */
void
set_field(Line *line, const Field &field, Text value)
{
	if (field.kind != FieldKind::message ||
		(line->type != LineType::message && line->type != LineType::job && line->type != LineType::timer))
		return line->set(field.column, datum_from(value, field));

	const CheckedJson checked = json_text_check({(const uint8 *) value.data(), value.size()});

	line->message_is_text = checked.is_text;
	line->set(field.column, checked.replacement != nullptr
								? PointerGetDatum(checked.replacement)
								: PointerGetDatum(cstring_to_text_with_len(value.data(), (int) value.size())));
}

template <typename Read>
void
naming_field(const Field &field, Read read)
{
	amend_errors(read, [&](ErrorData *error) {
		error->message = psprintf("invalid field \"%s\": %s", field.name, error->message);
	});
}

LineType
type_of(std::span<const Member> members)
{
	const Text type = value_of(members, "type");

	for (Size i = 0; i < lengthof(line_fields); i++)
		if (is_quoted(type, line_fields[i].type))
			return (LineType) i;
	if (type.empty())
		raise_bad_line("field \"type\" is missing", "To load messages that are no export, use \"queen send\".");
	raise_bad_line(psprintf("unknown type %s", shown(type)), hint_for_newer);
}

/* Before any other field, which a later version may have changed. */
void
check_version(std::span<const Member> members)
{
	const Text version = value_of(members, "version");

	if (!is_quoted(value_of(members, "format"), export_format) || version.empty())
		raise_bad_line("not the first line of an export");
	if (version != psprintf("%d", export_version))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("version %s of the export format is not supported", shown(version)),
						errdetail("This server reads version %d.", export_version),
						errhint("Install a later version of queen on this server.")));
}

void
check_complete(const Line *line, std::span<const Field> fields)
{
	bool takes_content = false;
	int contents = 0;

	for (const Field &field : fields)
	{
		if (field.required && !line->has(field.column))
			raise_bad_line(psprintf("field \"%s\" is missing", field.name));
		if (field.kind == FieldKind::object && strcmp(field.name, "headers") == 0)
			continue;
		if (field.kind == FieldKind::json || field.kind == FieldKind::object)
			result_check_printable(PointerGetDatum(line->jsonb(field.column)));
		else if (field.kind == FieldKind::text && line->has(field.column))
			error_check_printable(line->values[field.column]);
		if (field.kind != FieldKind::message && field.kind != FieldKind::payload)
			continue;
		takes_content = true;
		contents += line->has(field.column);
	}
	if (takes_content && contents != 1)
		raise_bad_line("exactly one of the fields \"message\" and \"payload\" is needed");
}

} // namespace

Jsonb *
Line::jsonb(int column) const
{
	return has(column) ? DatumGetJsonbP(values[column]) : nullptr;
}

const char *
Line::cstring(int column) const
{
	return has(column) ? TextDatumGetCString(values[column]) : nullptr;
}

Name
Line::name(int column) const
{
	const text *value = DatumGetTextPP(values[column]);

	return {VARDATA_ANY(value), (int) VARSIZE_ANY_EXHDR(value)};
}

Line
line_read(const char *begin, const char *end)
{
	Member room[max_members];
	const std::span<const Member> members = split({begin, end}, room);
	Line line(type_of(members));
	const std::span<const Field> fields = line_fields[(int) line.type].fields;

	if (line.type == LineType::queue)
		check_version(members);
	for (const Member &member : members)
	{
		const auto field = std::ranges::find_if(fields, [&](const Field &f) { return is_quoted(member.name, f.name); });

		if (field == fields.end() && is_quoted(member.name, "type"))
			continue;
		if (field == fields.end())
			raise_bad_line(psprintf("unknown field %s", shown(member.name)), hint_for_newer);
		if (line.has(field->column))
			raise_bad_line(psprintf("field \"%s\" is given twice", field->name));
		if (member.value != "null" || field->kind == FieldKind::message || field->kind == FieldKind::json)
			naming_field(*field, [&] { set_field(&line, *field, member.value); });
	}
	check_complete(&line, fields);
	return line;
}

int
line_word(const Line *line, int column, std::span<const char *const> words)
{
	int position = 0;

	naming_field(*std::ranges::find(line_fields[(int) line->type].fields, column, &Field::column),
				 [&] { position = word_from(line->cstring(column), words); });
	return position;
}

void
raise_bad_line(const char *message, const char *hint)
{
	raise_invalid(errmsg_internal("%s", message), hint != nullptr ? errhint("%s", hint) : 0);
}

} // namespace queen
