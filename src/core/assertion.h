/*
 * assertion.h: the core's counterpart of PostgreSQL's Assert.
 *
 * The build defines QUEEN_ASSERTIONS for the unit tests, and for all files if the server has assertions. The macro does
 * not depend on the server's headers, so an inline function is the same in every file that includes it.
 */
#ifndef QUEEN_CORE_ASSERTION_H
#define QUEEN_CORE_ASSERTION_H

#ifdef QUEEN_ASSERTIONS
#include <cassert>
#define QUEEN_ASSERT(condition) assert(condition)
#else
#define QUEEN_ASSERT(condition) ((void) 0)
#endif

#endif
