/*
 * fields.h: the fields of each type of line. A released name or meaning never changes; a new field is optional.
 */
#ifndef QUEEN_TRANSFER_FIELDS_H
#define QUEEN_TRANSFER_FIELDS_H

#include "transfer/lines.h"
#include "workqueue/rows/job_notes.h"

namespace queen
{

enum class FieldKind
{
	name,
	step, /* a stored name of workqueue/steps/step_names.h */
	text,
	message, /* any JSON, even null; the line has either this or a payload */
	payload,
	json,
	object,
	uuid,
	id,		  /* of a message: a uuid of version 7, since lookups refuse any other */
	time,	  /* from 1970 to 9999, so that adding a duration cannot overflow */
	far_time, /* any finite one, since a user has chosen it */
	smallint,
	integer,
	bigint,
	seconds, /* stored as microseconds */
	boolean,
	priority,
};

struct Field
{
	const char *name;
	int column;
	FieldKind kind;
	bool required = false;
	int64 least = 0;
	int64 most = 0;
};

struct LineFields
{
	const char *type;
	std::span<const Field> fields;
};

/* In the order of LineType. */
extern const LineFields line_fields[(int) LineType::end + 1];

inline constexpr JobNote job_notes[] = {JobNote::lost,	   JobNote::cancelled, JobNote::met,   JobNote::wanted,
										JobNote::replaced, JobNote::passed,	   JobNote::forced};
inline constexpr const char *job_note_words[] = {"lost", "cancelled", "met", "wanted", "replaced", "passed", "forced"};

} // namespace queen

#endif
