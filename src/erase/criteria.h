/*
 * criteria.h: which messages queen.erase selects.
 */
#ifndef QUEEN_ERASE_CRITERIA_H
#define QUEEN_ERASE_CRITERIA_H

#include "core/segment.h"
#include "erase/leftovers.h"
#include "server/containers.h"

namespace queen
{

struct ListedId
{
	core::Uuid key;
};
using IdSet = LocalHash<ListedId, core::Uuid>;

/* Null pointers are criteria that were not given. A message must meet all others. */
struct Criteria
{
	IdSet ids;
	const char *partition;
	Jsonb *key; /* as a header */
	Jsonb *containing;
	Jsonb *headers;
	struct varlena *matching; /* a jsonpath */
	Jsonb *vars;
	Leftovers *leftovers; /* gets the messages that cannot be tested */
	MemoryContext per_message;
};

inline constexpr int no_column = -1;

/* Where a table has the parts of a message, from 0. */
struct PartColumns
{
	int id;
	int partition;
	int message;
	int headers;
};

/* Check the arguments of queen.erase, and copy them into the current memory context. */
Criteria criteria_arguments(FunctionCallInfo fcinfo);

bool criteria_match_frame(const Criteria *criteria, const char *partition, const core::Frame *frame);
bool criteria_match_row(const Criteria *criteria, const PartColumns *columns, const Datum *values, const bool *nulls);

} // namespace queen

#endif
