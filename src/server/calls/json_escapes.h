/*
 * json_escapes.h: reading JSON whose strings may have characters that the database cannot store. Raises; takes no locks.
 */
#ifndef QUEEN_SERVER_CALLS_JSON_ESCAPES_H
#define QUEEN_SERVER_CALLS_JSON_ESCAPES_H

#include "server/pg.h"

namespace queen
{

/*
 * Convert a value of type json. The escape of a null, of half a surrogate pair, or of a character that the database's
 * encoding lacks stays in its string as six characters.
 */
Jsonb *json_to_jsonb_leniently(const char *json);

} // namespace queen

#endif
