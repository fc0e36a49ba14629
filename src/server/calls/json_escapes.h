/*
 * json_escapes.h: reading JSON whose strings may have characters that the database cannot store. Raises; takes no locks.
 */
#ifndef QUEEN_SERVER_CALLS_JSON_ESCAPES_H
#define QUEEN_SERVER_CALLS_JSON_ESCAPES_H

#include "server/calls/json_split.h"
#include "server/pg.h"

namespace queen
{

/*
 * Convert a part of a value of type json, to which the result may point. The escape of a null, of half a surrogate pair,
 * or of a character that the database's encoding lacks stays in its string as six characters.
 */
JsonbValue json_value_leniently(std::string_view json);

/* Call visit(name, JSON) for each member of such a part, if it is an object. That costs less than converting it. */
template <typename Visit>
void
json_each_member(std::string_view rest, Visit visit)
{
	for (bool more = json_take(&rest, '{') && !json_take(&rest, '}'); more; more = json_take(&rest, ','))
	{
		const JsonbValue name = json_value_leniently(json_take_value(&rest));

		CHECK_FOR_INTERRUPTS();
		(void) json_take(&rest, ':');
		visit(std::string_view(name.val.string.val, (Size) name.val.string.len), json_take_value(&rest));
	}
}

} // namespace queen

#endif
