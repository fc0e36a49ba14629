/*
 * call_site.h: how the caller wrote an argument, as far as the call's expression still shows it.
 *
 * A null filter means "all". Written as a constant or bound to a parameter, it says so on purpose; from a query, it
 * means that the query found nothing. The server passes variables of PL/pgSQL and arguments of SQL functions as
 * parameters, so the check belongs in the C function that the user calls, not in one that a wrapper calls.
 */
#ifndef QUEEN_SERVER_CALLS_CALL_SITE_H
#define QUEEN_SERVER_CALLS_CALL_SITE_H

#include "server/pg.h"

namespace queen
{

/* Is the argument null, and taken from a column, a subquery, an aggregate or a function that is not immutable? */
bool is_null_from_query(FunctionCallInfo fcinfo, int argno);

/* has_argument for a filter whose absence widens the call. Raises 22004 if a query left it null. */
bool has_filter(FunctionCallInfo fcinfo, int argno, const char *what);

/* Was this integer argument left out? A view or a computed constant that passes the default's value looks the same. */
bool is_defaulted(FunctionCallInfo fcinfo, int argno, int32 default_value);

/* Say that a function stopped at the default of its integer argument argno, called what, although there was more. */
void notice_default_limit(FunctionCallInfo fcinfo, int argno, const char *what, const char *hint);

} // namespace queen

#endif
