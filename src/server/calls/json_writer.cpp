/*
 * json_writer.cpp: writing a JSON document. See json_writer.h.
 *
 * Raises for memory only. No locks. Runs in backends.
 */
#include "server/calls/json_writer.h"

namespace queen
{

namespace
{

constexpr char hex_digits[] = "0123456789abcdef";

/* Returns the end of the text, with room for size more bytes. */
char *
room_for(StringInfo text, Size size)
{
	if (size >= (Size) (text->maxlen - text->len))
		enlargeStringInfo(text, (int) Min(size, MaxAllocSize));
	return text->data + text->len;
}

/* As escape_json spells it. Returns the end. */
char *
escape_control(char *to, char c)
{
	const Size known = std::string_view("\b\t\n\f\r").find(c);

	if (known == std::string_view::npos)
		return to + snprintf(to, sizeof("\\u0000"), "\\u%04x", (unsigned) c);
	*to++ = '\\';
	*to++ = "btnfr"[known];
	return to;
}

} // namespace

void
JsonWriter::append(std::string_view json)
{
	memcpy(room_for(&text, json.size()), json.data(), json.size());
	text.len += (int) json.size();
}

void
JsonWriter::begin(char bracket)
{
	initStringInfo(&text);
	text.len = VARHDRSZ;
	append({&bracket, 1});
}

Datum
JsonWriter::finish()
{
	SET_VARSIZE(text.data, text.len);
	return PointerGetDatum(text.data);
}

void
JsonWriter::open(const char *key, char bracket)
{
	raw(key, {&bracket, 1});
}

void
JsonWriter::close(char bracket)
{
	append({&bracket, 1});
}

void
JsonWriter::raw(const char *key, std::string_view json)
{
	const Size key_size = key != nullptr ? strlen(key) : 0;
	char *to = room_for(&text, key_size + json.size() + sizeof(",\"\":"));

	if (to[-1] != '{' && to[-1] != '[')
		*to++ = ',';
	if (key != nullptr)
	{
		*to++ = '"';
		to = std::copy_n(key, key_size, to);
		*to++ = '"';
		*to++ = ':';
	}
	text.len = (int) (std::ranges::copy(json, to).out - text.data);
}

void
JsonWriter::string(const char *key, std::string_view value)
{
	raw(key, "");
	append_string(value);
}

/* Before PostgreSQL 18, escape_json needs a terminated copy, and checks for room at each byte. */
void
JsonWriter::append_string(std::string_view value)
{
	constexpr Size piece = 4096;

	append("\"");
	for (; !value.empty(); value.remove_prefix(Min(piece, value.size())))
	{
		const std::string_view bytes(value.data(), Min(piece, value.size()));
		char *to = room_for(&text, bytes.size() * sizeof("\\u0000"));

		for (const char c : bytes)
			if ((uint8) c < ' ')
				to = escape_control(to, c);
			else
			{
				*to = '\\';
				to += c == '"' || c == '\\';
				*to++ = c;
			}
		text.len = (int) (to - text.data);
	}
	append("\"");
}

void
JsonWriter::base64(const char *key, std::string_view bytes)
{
	const int size = pg_b64_enc_len((int) bytes.size());

	raw(key, "\"");
	text.len +=
		pg_b64_encode((const Base64Byte *) bytes.data(), (int) bytes.size(), room_for(&text, (Size) size), size);
	append("\"");
}

void
JsonWriter::uuid(const char *key, const void *bytes)
{
	char printed[] = "\"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx\"";
	char *to = printed + 1;

	for (const uint8 byte : std::span((const uint8 *) bytes, UUID_LEN))
	{
		to += *to == '-';
		*to++ = hex_digits[byte >> 4];
		*to++ = hex_digits[byte & 0x0f];
	}
	raw(key, {printed, sizeof(printed) - 1});
}

void
JsonWriter::integer(const char *key, int64 value)
{
	char digits[MAXINT8LEN + 1];

	raw(key, {digits, (Size) pg_lltoa(value, digits)});
}

void
JsonWriter::flag(const char *key, bool value)
{
	if (value)
		raw(key, "true");
}

void
JsonWriter::error(const ErrorData *data)
{
	string("sqlstate", unpack_sql_state(data->sqlerrcode));
	string("error", data->message);
	if (data->hint != nullptr)
		string("hint", data->hint);
}

} // namespace queen
