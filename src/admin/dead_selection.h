/*
 * dead_selection.h: which dead letters a function lists, counts, deletes or sends again. All functions raise.
 */
#ifndef QUEEN_ADMIN_DEAD_SELECTION_H
#define QUEEN_ADMIN_DEAD_SELECTION_H

#include "message/dead_letters.h"
#include "message/filter.h"

namespace queen
{

struct DeadSelection
{
	DeadChoice choice; /* what a DeadScan checks; its queue_id is left to the caller */
	Filter filter;
	TimestampTz since = DT_NOBEGIN;
	TimestampTz before = DT_NOEND;
	Name cause;					   /* null data: any */
	const text *error;			   /* a part of it; null: any */
	FunctionCallInfo limited_call; /* set if the caller may see only some groups */
};

/* The functions that select by cause share their first arguments, up to this one. */
inline constexpr int arg_after_selection = 12;

/*
 * Read those, and dead_ids. A function that changes letters needs at least one criterion (22023), and none that a query
 * left null.
 */
DeadSelection dead_selection_arguments(FunctionCallInfo fcinfo, int ids_arg, bool changes);

/* The max_rows of a function that changes letters. Without one, there is no limit. */
int64 limit_argument(FunctionCallInfo fcinfo, int argno);

/* For functions that only read: may the caller see the letter's group? */
bool dead_is_visible(const DeadSelection *selection, TupleTableSlot *slot);

/* Does the letter that a scan has found meet the other criteria, too? Needs an active snapshot; keeps no memory. */
bool dead_is_selected(const DeadSelection *selection, TupleTableSlot *slot);

/* 0 if the letter has none. */
Datum dead_error(TupleTableSlot *slot);

/* Say that nothing was selected, and how to find a criterion that matches. */
void notice_no_match(const DeadSelection *selection);

/* When nothing was found, point out a mistyped group. Letters outlive their group, so this is not an error. */
void notice_unknown_group(const DeadChoice *choice);

} // namespace queen

#endif
