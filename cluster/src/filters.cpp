/*
 * filters.cpp: see filters.h. Raises. No locks. Runs in backends.
 */
#include "filters.h"

#include "server/calls/call_site.h"

namespace queen::cluster
{

namespace
{

struct Filter
{
	const char *routine;
	const char *name;
	int argno;
};

constexpr Filter filters[] = {
	{"ack", "up_to", 1},
	{"dismiss_problem", "consumer_group", 2},
	{"dismiss_problem", "subject", 3},
	{"nack", "msg_offset", 1},
	{"pause", "consumer_group", 1},
	{"resume", "consumer_group", 1},
	{"run_job", "delay", 2},
	{"seek", "partition", 3},
	{"seek_to_end", "partition", 2},
	{"seek_to_time", "partition", 3},
	{"skip", "msg_offset", 3},
	{"unsubscribe", "queue", 0},
};

/* In these, all arguments but vars and erased either are filters or must not be null. */
constexpr const char *selecting_routines[] = {"cancel_jobs", "delete_dead", "erase", "retry_dead"};

} // namespace

void
check_filters(FunctionCallInfo fcinfo, const char *routine)
{
	for (const Filter &filter : filters)
		if (strcmp(filter.routine, routine) == 0)
			(void) has_filter(fcinfo, filter.argno, filter.name);
	for (const char *selecting : selecting_routines)
	{
		if (strcmp(selecting, routine) != 0)
			continue;

		HeapTuple tuple = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(fcinfo->flinfo->fn_oid));
		Oid *types;
		char **names;
		char *modes;

		if (!HeapTupleIsValid(tuple))
			ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION), errmsg("function %s does not exist", routine)));
		(void) get_func_arg_info(tuple, &types, &names, &modes);
		for (int argno = 1; argno < PG_NARGS(); argno++)
			if (strcmp(names[argno], "vars") != 0 && strcmp(names[argno], "erased") != 0)
				(void) has_filter(fcinfo, argno, names[argno]);
	}
}

} // namespace queen::cluster
