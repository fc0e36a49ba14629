/*
 * row_format.h: a captured row as JSON, and the text of its key. Neither depends on the session's settings.
 *
 * All functions raise, and take no locks.
 */
#ifndef QUEEN_CAPTURE_ROW_FORMAT_H
#define QUEEN_CAPTURE_ROW_FORMAT_H

#include "capture/capture.h"
#include "server/calls/json_writer.h"

namespace queen
{

struct CapturedColumn;

/* The captured columns of one table. Those of partition_by count as a part of its key. */
struct RowFormat
{
	LocalArray<CapturedColumn *> columns;
	LocalArray<CapturedColumn *> key;
	LocalArray<CapturedColumn *> partition_by;
	uint32 settings; /* on which their output depends */

	void open(const Capture &capture, Relation table);
};

/* Run the following functions between these two. */
int output_settings_fix(uint32 settings = PG_UINT32_MAX);
void output_settings_restore(int level);

/* Write some columns as an object, or null if there is no row. */
void row_write(JsonWriter *out, const char *name, const LocalArray<CapturedColumn *> &columns, TupleTableSlot *row);

/* The values of some columns as one text, which survives a change such as from integer to numeric or text. */
std::string_view row_key_text(const LocalArray<CapturedColumn *> &columns, TupleTableSlot *row);

/* A hash of that text. It chooses partitions, so no version may change it. */
uint64 row_key_hash(const LocalArray<CapturedColumn *> &columns, TupleTableSlot *row);

/* Are these columns the same, byte for byte? Needs no settings. */
bool rows_are_identical(const LocalArray<CapturedColumn *> &columns, TupleTableSlot *a, TupleTableSlot *b);

} // namespace queen

#endif
