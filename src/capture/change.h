/*
 * change.h: the captures that a statement may affect, from before it until after it. All functions raise.
 */
#ifndef QUEEN_CAPTURE_CHANGE_H
#define QUEEN_CAPTURE_CHANGE_H

#include "capture/shape.h"

namespace queen
{

struct KeySum
{
	Capture capture;
	uint64 sum;
};

struct EndedCapture
{
	Capture capture;
	const char *table;
};

/* Names are looked up before the statement, which may run code that changes what they mean. */
struct Change
{
	MemoryContext memory;
	bool renames;
	LocalArray<CaptureShape> shapes;
	LocalArray<EndedCapture> ended;
	List *emptied; /* partitions that have sent their deletions */

	/* ALTER TABLE */
	Oid table;
	Oid partition;
	bool was_attached;
	Oid new_parent;
	bool has_new_key;
	bool changes_owner;
	Names triggers_off; /* that are or were disabled */
	Names computed;
	LocalArray<KeySum> keys;
};

/* A statement's table, or InvalidOid. */
inline Oid
table_named(const RangeVar *name)
{
	return RangeVarGetRelid(name, NoLock, true);
}

void check_captures(const LocalArray<Capture> &captures);

/* Take the shapes of the captures that have a column of a type. */
void watch_users_of_type(Change *change, Oid type, bool is_cascade = false);

/* Call this before a statement locks a row type, since writers lock their table first, and the type later. */
void lock_users_of_row_type(Oid table);

/* Those of a table, which may also be a composite type, or serve as one. */
void watch_table(Change *change, Oid table);

/* Those that have a condition, which may name any type or function, and those in a schema. */
void watch_names(Change *change, const char *schema);

/* The server is about to drop an object, which the statement need not have named. */
void watch_dropped(Change *change, Oid class_id, Oid object);

/* Of the rows that meet the condition. */
uint64 sum_of_keys(Capture capture);

/* After the statement: refuse it, or store what the copies lack. */
void follow_change(const Change &change);

} // namespace queen

#endif
