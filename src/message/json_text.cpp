/*
 * json_text.cpp: JSON messages that are stored as text. See json_text.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include <algorithm>

#include "message/json_text.h"

namespace queen
{

namespace
{

/* Within these bounds, a conversion to jsonb is far from the limits of jsonb, of numeric, and of the smallest stack. */
constexpr Size plain_max_bytes = 1024 * 1024;
constexpr int plain_max_depth = 100;
constexpr int plain_max_number_length = 1000;
constexpr int plain_max_exponent_digits = 3;

/* Names in all the objects that are open at one time. This bounds the search for a name that repeats. */
constexpr int plain_max_names = 512;

struct OpenObject
{
	int first_name;
	uint64 endings; /* a bit for the last two bytes of each name, which spares most names the search */
};

struct Check
{
	JsonLexContext *lex;
	bool is_storable;
	int object_count;
	int name_count;
	OpenObject objects[plain_max_depth];
	const char *names[plain_max_names]; /* their closing quotes */
};

bool
number_json_is_storable_as_text(const char *start, const char *end)
{
	const char *digits = end;

	if (end - start > plain_max_number_length)
		return false;
	while (digits > start && digits[-1] >= '0' && digits[-1] <= '9')
		digits--;
	/* the last digits are an exponent unless they begin the number, or follow its sign or its point */
	return end - digits <= plain_max_exponent_digits || digits <= start + 1 || digits[-1] == '.';
}

/* No action is called for a number that is the whole of a valid text. Only such a text ends with a digit. */
bool
lone_number_json_is_storable_as_text(core::ByteView json)
{
	const char *start = (const char *) json.data();
	const char *end = start + json.size();

	while (end[-1] == ' ' || end[-1] == '\t' || end[-1] == '\n' || end[-1] == '\r')
		end--;
	return end[-1] < '0' || end[-1] > '9' || number_json_is_storable_as_text(start, end);
}

/*
 * The parser calls these with the first token of a value. An action for scalars would make it copy each of them. Result
 * is what the server's version expects: nothing, or an error code whose 0 is success.
 */
template <typename Result>
Result
element_starts(void *state, bool)
{
	Check *check = (Check *) state;
	const JsonLexContext *lex = check->lex;

	if (lex->lex_level > plain_max_depth || (lex->token_type == JSON_TOKEN_NUMBER &&
											 !number_json_is_storable_as_text(lex->token_start, lex->token_terminator)))
		check->is_storable = false;
	return Result();
}

template <typename Result>
Result
object_starts(void *state)
{
	Check *check = (Check *) state;

	if (check->object_count == plain_max_depth)
		check->is_storable = false;
	if (check->is_storable)
		check->objects[check->object_count++] = {check->name_count, 0};
	return Result();
}

template <typename Result>
Result
object_ends(void *state)
{
	Check *check = (Check *) state;

	if (check->is_storable)
		check->name_count = check->objects[--check->object_count].first_name;
	return Result();
}

/* Names are given by their closing quotes. Those with a quote inside may pass for equal, which only makes the text jsonb. */
bool
names_are_equal(const char *a, const char *b)
{
	while (*--a == *--b)
		if (*a == '"')
			return true;
	return false;
}

/* The closing quote of the current value's name. If the parser has unescaped the name, this is in a quoted copy. */
const char *
name_end(const JsonLexContext *lex, const char *unescaped)
{
	if (unescaped != nullptr)
	{
		const Size length = strlen(unescaped);
		char *quoted = (char *) palloc(length + 2);

		*std::copy_n(unescaped, length, quoted + 1) = quoted[0] = '"';
		return quoted + 1 + length;
	}

	const char *end = lex->token_start;

	/* only a colon and white space lie between */
	while (*--end != '"')
		;
	return end;
}

/* Note a name of the innermost object. False if that may have had it before. */
bool
name_is_new(Check *check, const char *name)
{
	OpenObject *object = &check->objects[check->object_count - 1];

	if (check->name_count == plain_max_names)
		return false;

	const uint64 ending = UINT64CONST(1) << (name[-1] == '"' ? 0 : ((uint8) name[-1] + 7 * (uint8) name[-2]) % 64);

	if ((object->endings & ending) != 0)
		for (int i = object->first_name; i < check->name_count; i++)
			if (names_are_equal(check->names[i], name))
				return false;
	object->endings |= ending;
	check->names[check->name_count++] = name;
	return true;
}

template <typename Result>
Result
field_starts(void *state, char *name, bool is_null)
{
	Check *check = (Check *) state;

	check->is_storable = check->is_storable && check->lex->token_type != JSON_TOKEN_END &&
						 name_is_new(check, name_end(check->lex, name));
	if (name != nullptr)
		pfree(name);
	return element_starts<Result>(state, is_null);
}

/* Without \u and \/, each string has only one spelling. */
bool
has_optional_escape(core::ByteView json)
{
	const uint8 *end = json.data() + json.size();

	for (const uint8 *at = json.data(); end - at > 1; at += 2)
	{
		at = (const uint8 *) memchr(at, '\\', (Size) (end - at - 1));
		if (at == nullptr)
			return false;
		if (at[1] == 'u' || at[1] == '/')
			return true;
	}
	return false;
}

/*
 * Is the text valid and within the bounds? False leaves the decision to jsonb itself. Only by unescaping does the lexer
 * find \u0000 and lone surrogates.
 */
bool
json_is_storable_as_text(core::ByteView json, bool unescape)
{
	JsonSemAction actions = {};
	Check check; /* its arrays are too large to clear for each message */

	check.lex =
		makeJsonLexContextCstringLen(nullptr, (const char *) json.data(), json.size(), GetDatabaseEncoding(), unescape);
	check.is_storable = true;
	check.object_count = check.name_count = 0;
	actions.semstate = &check;
	actions.array_element_start = element_starts;
	actions.object_start = object_starts;
	actions.object_field_start = field_starts;
	actions.object_end = object_ends;
	if (pg_parse_json(check.lex, &actions) != JSON_SUCCESS || !lone_number_json_is_storable_as_text(json))
		check.is_storable = false;
	freeJsonLexContext(check.lex);
	return check.is_storable;
}

constexpr Size escape_length = 6;

/* The value of a \uXXXX. */
pg_wchar
escaped_code(const uint8 *escape)
{
	uint8 bytes[2];

	(void) hex_decode((const char *) escape + 2, 4, (char *) bytes);
	return (pg_wchar) (bytes[0] << 8 | bytes[1]);
}

/*
 * A valid text with the escapes beyond ASCII replaced by their characters in UTF-8. A restore then treats them as it
 * treats those of a jsonb. As escapes, they could arrive in a database whose encoding lacks them.
 */
const struct varlena *
with_characters(core::ByteView json)
{
	auto *result = (struct varlena *) palloc(VARHDRSZ + json.size());
	uint8 *to = (uint8 *) VARDATA(result);
	const uint8 *from = json.data();
	const uint8 *end = from + json.size();

	while (from < end)
	{
		pg_wchar code = from[0] == '\\' && from[1] == 'u' ? escaped_code(from) : 0;

		if (code < 0x80)
		{
			/* an escaped backslash begins no escape */
			if (*from == '\\')
				*to++ = *from++;
			*to++ = *from++;
			continue;
		}
		from += escape_length;
		if (is_utf16_surrogate_first(code))
		{
			code = surrogate_pair_to_codepoint(code, escaped_code(from));
			from += escape_length;
		}
		(void) unicode_to_utf8(code, to);
		to += pg_utf_mblen(to);
	}
	SET_VARSIZE(result, to - (uint8 *) result);
	return result;
}

} // namespace

CheckedJson
json_text_check(core::ByteView json)
{
	if (!json.empty() && json.size() <= plain_max_bytes)
	{
		const bool unescape = has_optional_escape(json);

		if ((!unescape || GetDatabaseEncoding() == PG_UTF8) && json_is_storable_as_text(json, unescape))
			return {unescape ? with_characters(json) : nullptr, true};
	}
	return {(const struct varlena *) json_text_to_jsonb(json), false};
}

Jsonb *
json_text_to_jsonb(core::ByteView json)
{
	/* the parser's tree takes many times the memory of its result */
	MemoryContext parsing = AllocSetContextCreate(CurrentMemoryContext, "queen JSON text", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(parsing);
	char *terminated = (char *) palloc(json.size() + 1);
	Datum parsed;

	if (!json.empty())
		memcpy(terminated, json.data(), json.size());
	terminated[json.size()] = '\0';
	parsed = DirectFunctionCall1(jsonb_in, CStringGetDatum(terminated));
	MemoryContextSwitchTo(caller);
	parsed = datumCopy(parsed, false, -1);
	MemoryContextDelete(parsing);
	return (Jsonb *) DatumGetPointer(parsed);
}

Jsonb *
json_datum_to_jsonb(Datum json)
{
	text *plain = DatumGetTextPP(json);
	Jsonb *result = json_text_to_jsonb({(const uint8 *) VARDATA_ANY(plain), VARSIZE_ANY_EXHDR(plain)});

	if (PointerGetDatum(plain) != json)
		pfree(plain);
	return result;
}

Jsonb *
stored_jsonb(core::ByteView bytes, bool is_text)
{
	if (is_text)
		return json_text_to_jsonb(bytes);
	/* a frame holds a jsonb without its length and alignment */
	return (Jsonb *) cstring_to_text_with_len((const char *) bytes.data(), (int) bytes.size());
}

} // namespace queen
