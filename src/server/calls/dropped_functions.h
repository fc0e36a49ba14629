/*
 * dropped_functions.h: the functions of version 1.4 that the update drops.
 */
#ifndef QUEEN_SERVER_CALLS_DROPPED_FUNCTIONS_H
#define QUEEN_SERVER_CALLS_DROPPED_FUNCTIONS_H

#include "server/pg.h"

namespace queen
{

/* The function to call instead of a dropped one, or null for other names. Never raises. */
const char *dropped_function_successor(const char *name);

/* Raise 42883 for a call of a dropped function before the update. */
[[noreturn]] void raise_dropped_function(FunctionCallInfo fcinfo);

} // namespace queen

#endif
