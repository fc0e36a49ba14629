/*
 * row_format.h: a captured row as JSON, and the text of its key.
 *
 * All functions raise, and take no locks. Run those that print values within output_settings_fix.
 */
#ifndef QUEEN_CAPTURE_ROW_FORMAT_H
#define QUEEN_CAPTURE_ROW_FORMAT_H

#include "capture/capture.h"
#include "capture/event_writer.h"
#include "capture/output_settings.h"

namespace queen
{

struct CapturedColumn;
using CapturedColumns = LocalArray<CapturedColumn *>;

/* The captured columns of one table, once for each of their names. Those of partition_by count as a part of its key. */
struct RowFormat
{
	CapturedColumns columns;
	CapturedColumns key;
	CapturedColumns partition_by;
	uint32 settings; /* on which their output depends */

	void open(const Capture &capture, Relation table);
};

/* Does a capture with this key send the column? */
bool capture_sends(const Capture &capture, const Names &key, const FormData_pg_attribute *column);

/* An event's member before or after. */
struct EventRow
{
	const char *name;
	const CapturedColumns *columns;
	TupleTableSlot *row; /* may be null */
};

/* Write these members, and the member exact if their JSON loses anything. Skips values once the size is too large. */
void rows_write(EventWriter *out, std::initializer_list<EventRow> rows);

/* The values of some columns as one text, which survives a change such as from integer to numeric or text. */
std::string_view row_key_text(const CapturedColumns &columns, TupleTableSlot *row);

/* A hash of that text. It chooses partitions, so no version may change it. */
uint64 row_key_hash(const CapturedColumns &columns, TupleTableSlot *row);

/* As the server's errors have it: (a, b)=(1, x) */
const char *row_key_shown(const CapturedColumns &columns, TupleTableSlot *row);

/* Are these columns the same, byte for byte? */
bool rows_are_identical(const CapturedColumns &columns, TupleTableSlot *a, TupleTableSlot *b);

} // namespace queen

#endif
