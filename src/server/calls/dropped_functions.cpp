/*
 * dropped_functions.cpp: the symbols that the catalog of 1.4 still names. See dropped_functions.h.
 *
 * pg_upgrade creates each function of the old catalog again, and fails if the library lacks its symbol.
 *
 * Raises. No locks. Runs in backends.
 */
#include "server/calls/dropped_functions.h"

namespace queen
{

const char *
dropped_function_successor(const char *name)
{
	constexpr const char *successors[][2] = {{"acknowledge", "complete"},
											 {"acknowledge_batch", "complete_batch"},
											 {"count_messages", "count_jobs"},
											 {"list_crons", "list_cron_rules"},
											 {"list_dead", "search_dead"},
											 {"list_queues", "describe_queues"},
											 {"purge_dead", "delete_dead"},
											 {"redrive", "retry_dead"},
											 {"reject", "retry"},
											 {"schedule_cron", "declare_cron"}};

	for (const auto &[dropped, successor] : successors)
		if (strcmp(dropped, name) == 0)
			return successor;
	return nullptr;
}

void
raise_dropped_function(FunctionCallInfo fcinfo)
{
	const char *name = get_func_name(fcinfo->flinfo->fn_oid);
	const char *successor = dropped_function_successor(name);

	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION), errmsg("function queen.%s() has been removed", name),
					successor != nullptr ? errhint("Call queen.%s() instead.", successor) : 0));
}

#define DROPPED_FUNCTION(name)          \
	SQL_FUNCTION(name)                  \
	{                                   \
		raise_dropped_function(fcinfo); \
	}

DROPPED_FUNCTION(queen_acknowledge)
DROPPED_FUNCTION(queen_acknowledge_batch)
DROPPED_FUNCTION(queen_count_messages)
DROPPED_FUNCTION(queen_list_dead)
DROPPED_FUNCTION(queen_list_queues)
DROPPED_FUNCTION(queen_purge_dead)
DROPPED_FUNCTION(queen_redrive)
DROPPED_FUNCTION(queen_reject)

} // namespace queen
