/*
 * json_escapes.h: reading JSON whose strings may have characters that the database cannot store. Raises; takes no locks.
 */
#ifndef QUEEN_SERVER_CALLS_JSON_ESCAPES_H
#define QUEEN_SERVER_CALLS_JSON_ESCAPES_H

#include <string_view>

#include "server/pg.h"

namespace queen
{

/*
 * Convert a part of a value of type json, to which the result may point. The escape of a null, of half a surrogate pair,
 * or of a character that the database's encoding lacks stays in its string as six characters.
 */
JsonbValue json_value_leniently(std::string_view json);

} // namespace queen

#endif
