/*
 * session_memory.cpp: numbers that a session of a proxy remembers about the nodes. Unlike a table or a setting, they
 * survive a rollback. They are only a cache: the nodes check every call.
 *
 * Raises for bad arguments. No locks. Runs in backends and workers.
 */
#include "session_memory.h"

#include "core/bucket.h"
#include "server/calls/errors.h"
#include "shared_news.h"
#include "version_check.h"

namespace queen::cluster
{

namespace
{

/* sql/30_map.sql says what they mean */
constexpr const char *const topics[] = {"owner",	  "epoch",		 "away_until",	 "map_read_at", "next_node",
										"introduced", "least_epoch", "silent_until", "has_version", "skipped_in",
										"logged_at",  "streak",		 "taken_at",	 "refusal"};
static_assert(lengthof(topics) == (Size) Topic::count);

struct Cell
{
	int64 value;
	bool is_set;
};

constinit Cell cells[lengthof(topics)][core::bucket_count] = {};

Cell *
cell_argument(FunctionCallInfo fcinfo)
{
	const char *topic = name_to_cstring(name_argument(fcinfo, 0, "topic"));
	const int64 index = count_argument(fcinfo, 1, "index", 0, core::bucket_count - 1);

	for (Size i = 0; i < lengthof(topics); i++)
		if (strcmp(topic, topics[i]) == 0)
			return &cells[i][index];
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid topic \"%s\"", topic)));
	pg_unreachable();
}

} // namespace

int64
recall(Topic topic, int index, int64 otherwise)
{
	const Cell &cell = cells[(int) topic][index];

	Assert(index >= 0 && index < core::bucket_count);
	return cell.is_set ? cell.value : otherwise;
}

void
remember(Topic topic, int index, int64 value)
{
	Assert(index >= 0 && index < core::bucket_count);
	cells[(int) topic][index] = {value, true};
}

int64
milliseconds_now()
{
	return GetCurrentTimestamp() / 1000 + (int64) (POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE) * SECS_PER_DAY * 1000;
}

/* queen_proxy.remember(topic, index, value) returns void */
SQL_FUNCTION(queen_cluster_remember)
{
	check_version();

	Cell *cell = cell_argument(fcinfo);

	*cell = PG_ARGISNULL(2) ? Cell{} : Cell{PG_GETARG_INT64(2), true};
	if (const int index = PG_GETARG_INT32(1); cell == &cells[(int) Topic::owner][index])
		news_note_owner(index, cell->is_set ? (int) cell->value : -1);
	PG_RETURN_VOID();
}

/* queen_proxy.recall(topic, index) returns bigint */
SQL_FUNCTION(queen_cluster_recall)
{
	const Cell *cell;

	check_version();
	cell = cell_argument(fcinfo);
	if (!cell->is_set)
		PG_RETURN_NULL();
	PG_RETURN_INT64(cell->value);
}

} // namespace queen::cluster
