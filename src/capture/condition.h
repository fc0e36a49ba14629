/*
 * condition.h: the option where, which chooses the rows of a capture.
 *
 * It is stored as text in which no name or constant depends on a session's settings. All functions raise, and briefly
 * lock the table for reading.
 */
#ifndef QUEEN_CAPTURE_CONDITION_H
#define QUEEN_CAPTURE_CONDITION_H

#include "capture/capture.h"

namespace queen
{

/* The stored form of what the caller has written. */
const char *condition_as_stored(Oid table, const char *text);

/* The expression of a capture's condition for its table or a partition; null if it has none. */
Node *condition_parse(const Capture &capture, Oid table);

/* The stored form of such an expression, with the names that its objects have now. */
const char *condition_print(Oid table, Node *expression);

/* Why the condition no longer fits its table, or null. */
const char *condition_error(const Capture &capture);

bool condition_reads(const Capture &capture, const char *column);

/* Valid in the memory context in which it was opened. */
struct RowFilter
{
	ExprState *state; /* null: all rows pass */
	ExprContext *context;

	void open(const Capture &capture, Relation table);
	bool passes(TupleTableSlot *row) const;
};

} // namespace queen

#endif
