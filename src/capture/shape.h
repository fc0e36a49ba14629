/*
 * shape.h: what a capture's events look like before and after a statement, and what follows from the difference.
 *
 * All functions raise.
 */
#ifndef QUEEN_CAPTURE_SHAPE_H
#define QUEEN_CAPTURE_SHAPE_H

#include "capture/obstacles.h"
#include "server/clock.h"

namespace queen
{

struct ColumnShape
{
	const char *name; /* null if it has been dropped */
	Oid type;		  /* below any domains */
	int32 modifier;
	uint64 structure; /* a hash of the labels and attributes within its type */
	bool is_sent;
	bool is_key;
	bool has_default;
};

struct CaptureShape
{
	Capture capture;
	const char *schema;
	const char *table;
	LocalArray<ColumnShape> columns; /* by their numbers; empty if the table is gone */
	Node *condition;				 /* for a statement that renames something; otherwise null */
	const char *condition_text;
	bool is_sound; /* capture_check_table finds nothing */
	bool uses_changed_type;
};

/* Briefly locks the table for reading. The caller sets the last four members. */
CaptureShape shape_of(const Capture &capture);

/* The tables that have a column of this type, or of one that contains it. */
List *tables_using_type(Oid type);

/* Store a capture with the names that the statement has changed. */
void shape_follow_names(const CaptureShape &before, Capture *capture);

/* Have the rows sent again, note a gap, or refuse the statement. It has computed some columns anew.
 * If a type has changed, this gives the groups until a monotonic time to complete the older events. */
void shape_follow_values(const CaptureShape &before, const Capture &capture, const Names &computed,
						 core::Micros wait_until);

inline constexpr CaptureObstacle key_changes = {
	ERRCODE_FEATURE_NOT_SUPPORTED, "the statement changes the values of its key, or which rows meet its condition",
	"Consumers know the rows by their old keys, and would have to rebuild their copies."};

} // namespace queen

#endif
