/*
 * json_writer.h: writing a large JSON document as a value of type json. Raises for memory only; takes no locks.
 *
 * Commas are added where they are needed. Keys are literals that need no escapes; a null key stands for an array's element.
 */
#ifndef QUEEN_SERVER_CALLS_JSON_WRITER_H
#define QUEEN_SERVER_CALLS_JSON_WRITER_H

#include "server/pg.h"

namespace queen
{

/* The bytes of a text, json or bytea value, which may be toasted. */
inline std::string_view
varlena_bytes(Datum datum)
{
	const varlena *value = PG_DETOAST_DATUM_PACKED(datum);

	return {VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)};
}

struct JsonWriter
{
	StringInfoData text; /* stays in the memory context of begin */

	/* Opens the outermost value, which the caller closes before it finishes. */
	void begin(char bracket = '{');
	Datum finish();

	void open(const char *key, char bracket);
	void close(char bracket);

	void raw(const char *key, std::string_view json);
	void string(const char *key, std::string_view value);
	void base64(const char *key, std::string_view bytes);
	void uuid(const char *key, const void *bytes);
	void integer(const char *key, int64 value);

	/* Writes nothing unless it is true. */
	void flag(const char *key, bool value);

	/* The members sqlstate, error and, if there is one, hint. */
	void error(const ErrorData *data);

	/* These continue a value that raw has begun, so they add no comma. */
	void append(std::string_view json);
	void append_string(std::string_view value);
};

} // namespace queen

#endif
