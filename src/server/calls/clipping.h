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

} // namespace queen

#endif
