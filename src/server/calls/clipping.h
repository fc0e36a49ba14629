/*
 * clipping.h: cutting a text between two characters. Never raises.
 */
#ifndef QUEEN_SERVER_CALLS_CLIPPING_H
#define QUEEN_SERVER_CALLS_CLIPPING_H

#include "server/pg.h"

namespace queen
{

/* Like pg_mbcliplen. SQL_ASCII mostly holds UTF-8, and half a character would fail every query that returns it. */
inline int
clipped_length(const char *data, int size, int limit)
{
	const int encoding = GetDatabaseEncoding();

	return size < limit ? size
						: pg_encoding_mbcliplen(encoding == PG_SQL_ASCII ? PG_UTF8 : encoding, data, size, limit);
}

/* As much of a value as an error message shows. */
inline const char *
excerpt(const char *value)
{
	const int size = (int) strlen(value);

	return size <= 64 ? value : psprintf("%.*s...", clipped_length(value, size, 64), value);
}

/* For interval_in and timestamptz_in, which reject a longer text anyway, but quote all of it. */
inline const char *
datetime_input(const char *value)
{
	return strlen(value) <= 256 ? value : excerpt(value);
}

/* The server's input functions quote all of a value that they reject. A name of full length still fits here. */
inline void
clip_error(ErrorData *error)
{
	constexpr int most = 500;

	for (char **text : {&error->message, &error->detail})
		if (*text != nullptr && strlen(*text) > most)
			*text = psprintf("%.*s...", clipped_length(*text, (int) strlen(*text), most), *text);
}

} // namespace queen

#endif
