/*
 * filter.h: which messages a function lists, redrives or erases.
 *
 * All functions raise. No locks.
 */
#ifndef QUEEN_MESSAGE_FILTER_H
#define QUEEN_MESSAGE_FILTER_H

#include "core/segment.h"
#include "server/calls/errors.h"
#include "server/memory/containers.h"

namespace queen
{

struct ListedId
{
	core::Uuid key;
};
using IdSet = LocalHash<ListedId, core::Uuid>;

/* Null pointers are criteria that were not given. A message must meet all others. */
struct Filter
{
	bool is_given; /* there is a criterion */
	IdSet ids;
	const char *partition;
	const char *key;
	Jsonb *containing;
	Jsonb *headers; /* without the members that other criteria stand for */
	Name type;
	bool is_untyped;
	const char *id_suffix;
	Name cause; /* the caller tests these five */
	bool needs_cause;
	const text *error; /* a part of it, in any letter case */
	bool is_in_flow;
	TimestampTz as_of = DT_NOEND; /* only for jobs */
	struct varlena *matching;	  /* a jsonpath */
	Jsonb *vars;
	bool binds_type; /* the path has $queen_type or $queen_id, which vars leaves to us */
	bool binds_id;
	bool needs_plaintext; /* a change by content, which refuses an encrypted message (55000) */
	MemoryContext per_message;

	/* A message that cannot be tested is not selected. This is told; if it is null, the first few get a warning. */
	void (*untestable)(void *owner, int code, const char *message, const char *hint);
	void *owner;
	mutable int warnings;
};

inline constexpr int no_argument = -1;

/* Where a function has these arguments, from 0. For example: {.key = 2, .containing = 3}. */
struct FilterArguments
{
	int message_ids = no_argument;
	int partition = no_argument;
	int key = no_argument;
	int containing = no_argument;
	int headers = no_argument;
	int matching = no_argument;
	int vars = no_argument;

	/*
	 * For a function that deletes, moves or resends: the hint that says how to select everything. A passed null
	 * (22004) and an empty object (22023) are then refused. Whether no criterion at all is valid is up to the caller.
	 */
	const char *everything_hint = nullptr;

	bool has_errors = false; /* otherwise queen_cause, queen_error and queen_in_flow are headers like any other */
	bool has_states = false; /* the same for queen_as_of and queen_ids */
};

/* Check the arguments, and copy them into the current memory context. */
Filter filter_arguments(FunctionCallInfo fcinfo, const FilterArguments &at);

/* Does it select all jobs of a key? */
bool filter_is_whole_key(const Filter *filter);

inline constexpr int no_column = -1;

/* Where a table has the parts of a message, from 0. */
struct PartColumns
{
	int id;
	int partition;
	int message;
	int headers;
	int payload;
	int message_text = no_column; /* JSON text, in rows whose message is null */
};

/* These keep no memory, and read only the parts that a criterion needs. Toasted values need an active snapshot. */
bool filter_match_frame(const Filter *filter, const char *partition, const core::Frame *frame);
bool filter_match_row(const Filter *filter, const PartColumns *columns, const Datum *values, const bool *nulls);
bool filter_match_slot(const Filter *filter, const PartColumns *columns, TupleTableSlot *slot);

} // namespace queen

#endif
