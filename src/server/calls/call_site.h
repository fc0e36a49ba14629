/*
 * call_site.h: how the caller wrote an argument, as far as the call's expression still shows it.
 *
 * An omitted filter means "all", but a null that was passed is usually a mistake. Once the planner has filled in the
 * defaults and folded constants and parameters, the two would look the same. So the default of such a filter is
 * queen.optional(NULL::its type), which is never folded, and which callers may also write.
 *
 * Only the C function that the user calls sees this. A wrapper in SQL must pass its filters on in queen.optional().
 */
#ifndef QUEEN_SERVER_CALLS_CALL_SITE_H
#define QUEEN_SERVER_CALLS_CALL_SITE_H

#include "server/pg.h"

namespace queen
{

/* Marks the expression of a call that a cluster's proxy has checked. The parser never gives it to our functions. */
constexpr CoercionForm call_with_checked_filters = COERCE_SQL_SYNTAX;

/* has_argument for a filter whose absence widens the call. Raises 22004 if a null was passed. */
bool has_filter(FunctionCallInfo fcinfo, int argno, const char *what);

/* Was this integer argument left out? A view or a computed constant that passes the default's value looks the same. */
bool is_defaulted(FunctionCallInfo fcinfo, int argno, int32 default_value);

/* Say that a function stopped at the default of its integer argument argno, called what, although there was more. */
void notice_default_limit(FunctionCallInfo fcinfo, int argno, const char *what, const char *hint);

} // namespace queen

#endif
