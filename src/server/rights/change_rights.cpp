/*
 * change_rights.cpp: the parts of granting and revoking that SQL cannot do. See sql/86_change_rights.sql.
 *
 * Raises. Locks: queen_internal.lock_grants() takes ShareRowExclusiveLock on queen.queue_grants. Runs in backends.
 */
#include "server/calls/call_site.h"
#include "server/calls/json_fields.h"
#include "server/calls/sql_call.h"
#include "server/rights/rights.h"

namespace queen
{

namespace
{

/* Pass a call of grant_RIGHT or revoke_RIGHT on to a function that takes the arguments of change_rights(). */
Datum
change_right(FunctionCallInfo fcinfo, const char *target)
{
	const char *name = get_func_name(fcinfo->flinfo->fn_oid);
	const char *right = strchr(name, '_');
	const bool has_queue = PG_NARGS() > 2;
	const bool has_group = PG_NARGS() == 4;
	const int prefix_arg = PG_NARGS() - 1;
	const auto argument = [&](bool exists, int argno) {
		return SqlArgument{TEXTOID, exists && !PG_ARGISNULL(argno) ? PG_GETARG_DATUM(argno) : 0};
	};

	Assert(right != nullptr && PG_NARGS() <= 4);
	if (!has_queue)
		check_no_options(fcinfo);
	/* the two exclude each other, so beside one of them, a null in the other widens nothing */
	if (has_queue && PG_ARGISNULL(1) && PG_ARGISNULL(prefix_arg))
	{
		(void) has_filter(fcinfo, 1, "queue");
		(void) has_filter(fcinfo, prefix_arg, "queue_prefix");
	}
	if (has_group)
		(void) has_filter(fcinfo, 2, "consumer_group");
	(void) sql_call(psprintf("SELECT %s($1, $2, %s, $3, $4, $5)", target, name[0] == 'g' ? "true" : "false"),
					{argument(true, 0),
					 {TEXTOID, CStringGetTextDatum(right + 1)},
					 argument(has_queue, 1),
					 argument(has_queue, prefix_arg),
					 argument(has_group, 2)});
	/* as a function in SQL does */
	PG_RETURN_NULL();
}

} // namespace

/* queen.grant_producer(role, queue, queue_prefix) returns void, and its siblings */
SQL_FUNCTION(queen_change_right)
{
	PreventCommandIfReadOnly("a change of rights");
	return change_right(fcinfo, psprintf("%s.change_rights",
										 get_namespace_name(get_func_namespace(find_own_function("change_rights")))));
}

/* The same in queen_cluster. */
SQL_FUNCTION(queen_change_right_everywhere)
{
	return change_right(fcinfo, "queen_proxy.change_rights_everywhere");
}

/* queen_internal.lock_grants() returns void */
SQL_FUNCTION(queen_lock_grants)
{
	const Oid schema = get_namespace_oid("queen", false);
	HeapTuple type;

	PreventCommandIfReadOnly("a change of rights");
	LockRelationOid(get_relname_relid("queue_grants", schema), ShareRowExclusiveLock);
	if (!IsolationUsesXactSnapshot())
		PG_RETURN_VOID();

	/* queries read the catalog with the old snapshot, and a list of grants written from that would undo a revoke */
	type = SearchSysCache2(TYPENAMENSP, CStringGetDatum("queue_grant"), ObjectIdGetDatum(schema));
	if (HeapTupleIsValid(type))
	{
		const TransactionId writer = HeapTupleHeaderGetXmin(type->t_data);

		ReleaseSysCache(type);
		if (TransactionIdIsNormal(writer) && !TransactionIdIsCurrentTransactionId(writer) &&
			XidInMVCCSnapshot(writer, GetActiveSnapshot()))
			ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
							errmsg("could not serialize access due to a concurrent change of rights")));
	}
	PG_RETURN_VOID();
}

/*
 * run_outside_extension(statement) returns void; strict. For install and update scripts: the server takes all that they
 * create or grant for a part of the extension, which pg_dump omits. The rights of roles are not.
 */
SQL_FUNCTION(queen_run_outside_extension)
{
	const bool was_creating = creating_extension;

	creating_extension = false;
	PG_TRY();
	{
		(void) sql_call(text_to_cstring(PG_GETARG_TEXT_PP(0)), {});
	}
	PG_FINALLY();
	{
		creating_extension = was_creating;
	}
	PG_END_TRY();
	PG_RETURN_VOID();
}

} // namespace queen
