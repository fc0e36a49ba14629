/*
 * json_text.cpp: JSON messages that are stored as text. See json_text.h.
 *
 * Raises. No locks. Runs in backends.
 */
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

struct Check
{
	JsonLexContext *lex;
	bool is_plain;
};

bool
number_is_plain(const char *start, const char *end)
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
lone_number_is_plain(core::ByteView json)
{
	const char *start = (const char *) json.data();
	const char *end = start + json.size();

	while (end[-1] == ' ' || end[-1] == '\t' || end[-1] == '\n' || end[-1] == '\r')
		end--;
	return end[-1] < '0' || end[-1] > '9' || number_is_plain(start, end);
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

	if (lex->lex_level > plain_max_depth ||
		(lex->token_type == JSON_TOKEN_NUMBER && !number_is_plain(lex->token_start, lex->token_terminator)))
		check->is_plain = false;
	return Result();
}

template <typename Result>
Result
field_starts(void *state, char *name, bool is_null)
{
	if (name != nullptr)
		pfree(name);
	return element_starts<Result>(state, is_null);
}

bool
has_unicode_escape(core::ByteView json)
{
	const uint8 *backslash = (const uint8 *) memchr(json.data(), '\\', json.size());

	return backslash != nullptr &&
		   memmem(backslash, (Size) (json.data() + json.size() - backslash), "\\u", 2) != nullptr;
}

/*
 * Is the text valid and within the bounds? False leaves the decision to jsonb itself. Only by unescaping does the lexer
 * find \u0000 and lone surrogates.
 */
bool
is_plain(core::ByteView json, bool unescape)
{
	JsonSemAction actions = {};
	Check check = {nullptr, true};

	check.lex =
		makeJsonLexContextCstringLen(nullptr, (const char *) json.data(), json.size(), GetDatabaseEncoding(), unescape);
	actions.semstate = &check;
	actions.array_element_start = element_starts;
	actions.object_field_start = field_starts;
	if (pg_parse_json(check.lex, &actions) != JSON_SUCCESS || !lone_number_is_plain(json))
		check.is_plain = false;
	freeJsonLexContext(check.lex);
	return check.is_plain;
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
		if (!has_unicode_escape(json))
		{
			if (is_plain(json, false))
				return {nullptr, true};
		}
		else if (GetDatabaseEncoding() == PG_UTF8 && is_plain(json, true))
			return {with_characters(json), true};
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
