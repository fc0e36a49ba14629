/*
 * causes.h: the cause of a stored error, and counting failures by their causes. All functions raise. No locks.
 */
#ifndef QUEEN_MESSAGE_CAUSES_H
#define QUEEN_MESSAGE_CAUSES_H

#include "core/error_cause.h"
#include "core/types.h"
#include "message/type_header.h"
#include "server/memory/containers.h"

namespace queen
{

/* The error is a text, which may be toasted or 0. The result is never empty. Keeps no memory. */
core::ErrorCause cause_of_error(Datum error);

bool error_has_cause(Datum error, Name cause);

/* True for a null part, and otherwise false for 0. These keep no memory. */
bool error_contains(Datum error, const text *part);
bool error_contains_in_any_case(Datum error, const text *part);

/* Both are padded with zeros. */
struct CauseKey
{
	char cause[core::ErrorCause::capacity + 1];
	char type[max_type_size + 1];
};

/* One failure, or several with the same key. */
struct CauseGroup
{
	CauseKey key; /* empty for all that have no row of their own */
	int64 count;
	TimestampTz first_at = DT_NOEND; /* these two are infinite while no time is known */
	TimestampTz last_at = DT_NOBEGIN;
	TimestampTz next_run_at = DT_NOEND;
	ItemPointerData example_row; /* the last failure; callers use one of these */
	core::Uuid example_id;
};

/* The type's data may be null, and the time DT_NOEND. */
CauseGroup single_failure(Datum error, Name type, TimestampTz at);

/* Starts as {}, and allocates a bounded amount in the current memory context. */
struct CauseCounts
{
	LocalHash<CauseGroup, CauseKey> by_key;
	LocalArray<const CauseGroup *> groups;
	CauseGroup others;

	void add(const CauseGroup &failure);

	/* The most frequent groups in order, and then one for all others, if there are any. Call it once. */
	const LocalArray<const CauseGroup *> &ranked(int64 max_rows);
};

} // namespace queen

#endif
