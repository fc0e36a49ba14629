/*
 * leftovers.h: what an erasure could not test or erase. It goes on with the rest, and fails at its end, so that one odd
 * message neither protects the others nor lets an incomplete erasure pass for a complete one.
 */
#ifndef QUEEN_ERASE_LEFTOVERS_H
#define QUEEN_ERASE_LEFTOVERS_H

#include "server/pg.h"

namespace queen
{

struct Leftovers;

/* In the current memory context, which must outlive the erasure's commits. */
Leftovers *leftovers_create();

/* Remember an error for later. Copies message; hint must be a constant. */
void leftover_note(Leftovers *leftovers, int code, const char *message, const char *hint);

/* Raise the first error, if there is one, and name the next ones in its detail. */
void leftovers_raise(const Leftovers *leftovers, int64 erased);

} // namespace queen

#endif
