/*
 * json_escapes.cpp: Unicode escapes that jsonb would refuse. See json_escapes.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "server/calls/json_escapes.h"

#include "server/calls/json.h"

namespace queen
{

namespace
{

constexpr int escape_size = sizeof("\\u0000") - 1;

/* The type json has checked that four digits follow. */
pg_wchar
code_at(const char *escape)
{
	const char digits[] = {escape[2], escape[3], escape[4], escape[5], '\0'};

	return (pg_wchar) strtoul(digits, nullptr, 16);
}

/* Append a character that is not ASCII in the database's encoding. Returns false if that lacks it. */
bool
append_character(StringInfo out, pg_wchar code)
{
	const int encoding = GetDatabaseEncoding();
	unsigned char utf8[MAX_MULTIBYTE_CHAR_LEN + 1] = {};
	unsigned char converted[MAX_UNICODE_EQUIVALENT_STRING + 1] = {};
	const int size = pg_utf_mblen(unicode_to_utf8(code, utf8));

	if (encoding == PG_UTF8 || encoding == PG_SQL_ASCII)
	{
		appendStringInfoString(out, (const char *) utf8);
		return true;
	}

	const Oid conversion = FindDefaultConversionProc(PG_UTF8, encoding);

	if (!OidIsValid(conversion) || pg_do_encoding_conversion_buf(conversion, PG_UTF8, encoding, utf8, size, converted,
																 sizeof(converted), true) != size)
		return false;
	appendStringInfoString(out, (const char *) converted);
	return true;
}

/* Returns the size of the escape. */
int
append_escape(StringInfo out, const char *escape)
{
	if (escape[1] != 'u')
	{
		appendBinaryStringInfo(out, escape, 2);
		return 2;
	}

	const pg_wchar code = code_at(escape);
	const pg_wchar next = strncmp(escape + escape_size, "\\u", 2) == 0 ? code_at(escape + escape_size) : 0;

	if (is_utf16_surrogate_first(code) && is_utf16_surrogate_second(next) &&
		append_character(out, surrogate_pair_to_codepoint(code, next)))
		return 2 * escape_size;
	if (code > 0x7f && !is_utf16_surrogate_first(code) && !is_utf16_surrogate_second(code) &&
		append_character(out, code))
		return escape_size;
	if (code == 0 || code > 0x7f)
		appendStringInfoChar(out, '\\');
	appendBinaryStringInfo(out, escape, escape_size);
	return escape_size;
}

Jsonb *
json_to_jsonb_leniently(const char *json)
{
	const char *rest = json;
	StringInfoData out;

	initStringInfo(&out);
	while (const char *escape = strchr(rest, '\\'))
	{
		CHECK_FOR_INTERRUPTS();
		appendBinaryStringInfo(&out, rest, (int) (escape - rest));
		rest = escape + append_escape(&out, escape);
	}
	appendStringInfoString(&out, rest);
	return DatumGetJsonbP(jsonb_parse(out.data));
}

} // namespace

JsonbValue
json_value_leniently(std::string_view json)
{
	JsonbValue value = {};

	if (json.starts_with('"') && json.find('\\') == std::string_view::npos)
		value = json_string_value({json.data() + 1, (int) json.size() - 2});
	else if (Jsonb *parsed = json_to_jsonb_leniently(pnstrdup(json.data(), json.size()));
			 !JsonbExtractScalar(&parsed->root, &value))
		JsonbToJsonbValue(parsed, &value);
	return value;
}

} // namespace queen
