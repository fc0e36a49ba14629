/*
 * filters.cpp: the entry of routed functions in which a null argument means "all".
 *
 * Only a C function sees whether a query left an argument null: to SQL and to the nodes, it is a parameter. So this one
 * checks the arguments as queen's own function does, and then calls queen_proxy.route_NAME. Raises. No locks.
 */
#include "server/call_site.h"

namespace queen::cluster
{

namespace
{

constexpr int no_argument = -1;

struct Filter
{
	const char *routine;
	const char *name;
	int argno;
	int unless_given = no_argument; /* an argument that restricts the call by itself */
};

constexpr Filter filters[] = {
	{"ack", "up_to", 1},
	{"nack", "msg_offset", 1},
	{"purge_dead", "consumer_group", 1, 2},
	{"purge_dead", "dead_ids", 2},
	{"purge_dead", "before", 3},
	{"redrive", "consumer_group", 1, 2},
	{"redrive", "dead_ids", 2},
	{"seek", "partition", 3},
	{"seek_to_end", "partition", 2},
	{"seek_to_time", "partition", 3},
	{"skip", "msg_offset", 3},
	{"throughput", "queue", 0},
	{"throughput", "consumer_group", 1},
	{"throughput", "tenant", 5},
	{"unsubscribe", "queue", 0},
};

/* In these, all arguments but vars either are filters or must not be null. */
constexpr const char *selecting_routines[] = {"cancel_jobs", "delete_dead", "retry_dead"};

struct Route
{
	NameData routine;
	FmgrInfo function;
	char **names; /* of the arguments */
};

Route *
find_route(const FmgrInfo *entry)
{
	Route *route = (Route *) MemoryContextAlloc(entry->fn_mcxt, sizeof(Route));
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(entry->fn_oid));
	Form_pg_proc form;
	MemoryContext caller;
	Oid function;
	Oid *types;
	char *modes;

	if (!HeapTupleIsValid(tuple))
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("cache lookup failed for function %u", entry->fn_oid)));
	form = (Form_pg_proc) GETSTRUCT(tuple);
	route->routine = form->proname;
	function = GetSysCacheOid3(
		PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum(psprintf("route_%s", NameStr(form->proname))),
		PointerGetDatum(&form->proargtypes), ObjectIdGetDatum(get_namespace_oid("queen_proxy", false)));
	caller = MemoryContextSwitchTo(entry->fn_mcxt);
	(void) get_func_arg_info(tuple, &types, &route->names, &modes);
	MemoryContextSwitchTo(caller);
	ReleaseSysCache(tuple);
	if (!OidIsValid(function))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION),
						errmsg("function queen_proxy.route_%s does not exist", NameStr(route->routine))));
	fmgr_info_cxt(function, &route->function, entry->fn_mcxt);
	return route;
}

} // namespace

QUEEN_FUNCTION(queen_cluster_check_filters)

Datum
queen_cluster_check_filters(PG_FUNCTION_ARGS)
{
	FunctionCallInfo call = (FunctionCallInfo) palloc(SizeForFunctionCallInfo(PG_NARGS()));
	Route *route;
	Datum result;

	if (fcinfo->flinfo->fn_extra == nullptr)
		fcinfo->flinfo->fn_extra = find_route(fcinfo->flinfo);
	route = (Route *) fcinfo->flinfo->fn_extra;
	for (const Filter &filter : filters)
		if (strcmp(filter.routine, NameStr(route->routine)) == 0 &&
			(filter.unless_given == no_argument || PG_ARGISNULL(filter.unless_given)))
			(void) has_filter(fcinfo, filter.argno, filter.name);
	for (const char *routine : selecting_routines)
		if (strcmp(routine, NameStr(route->routine)) == 0)
			for (int argno = 1; argno < PG_NARGS(); argno++)
				if (strcmp(route->names[argno], "vars") != 0)
					(void) has_filter(fcinfo, argno, route->names[argno]);
	memcpy(call, fcinfo, SizeForFunctionCallInfo(PG_NARGS()));
	call->flinfo = &route->function;
	result = FunctionCallInvoke(call);
	fcinfo->isnull = call->isnull;
	return result;
}

} // namespace queen::cluster
