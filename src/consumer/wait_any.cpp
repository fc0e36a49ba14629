/*
 * wait_any.cpp: CALL queen.wait_any(), and its single check for a proxy.
 *
 * Raises. Commits after its looks, and sleeps without a snapshot, a transaction id or a lock. Runs in backends.
 */
#include "consumer/wait_any.h"

#include "consumer/list_wait.h"
#include "consumer/queue_list.h"
#include "queue/node.h"
#include "server/calls/result_rows.h"
#include "server/rights/guards.h"

namespace queen
{

namespace
{

Cell
names_cell(const LocalArray<const SetMember *> &ready, Name SetMember::*name)
{
	auto *names = (Datum *) palloc(sizeof(Datum) * (Size) ready.count);

	for (int i = 0; i < ready.count; i++)
		names[i] = name_datum(ready.items[i]->*name);
	return datum_cell(PointerGetDatum(construct_array(names, ready.count, TEXTOID, -1, false, TYPALIGN_INT)));
}

/* Returns the row (ready_queues, ready_groups) for fcinfo. The list and the grants are those of call. */
Datum
wait_for_list(FunctionCallInfo fcinfo, FunctionCallInfo call, int64 timeout)
{
	/* the caller's memory context outlives the commits */
	TupleDesc type = result_row_type(fcinfo);
	QueueList *list = queue_list_open(call, ListUse::wait);
	const ListWait wait = {list->set, "queen.wait_any()", timeout, call != fcinfo};
	const LocalArray<const SetMember *> ready = list_wait(&wait);
	const Datum result = make_row(type, {names_cell(ready, &SetMember::queue), names_cell(ready, &SetMember::group)});

	queue_list_close(list);
	return result;
}

} // namespace

FunctionCallInfo
wait_any_for_proxy(FunctionCallInfo fcinfo)
{
	auto *call = (FunctionCallInfo) palloc0(SizeForFunctionCallInfo(2));
	auto *info = (FmgrInfo *) palloc0(sizeof(FmgrInfo));

	info->fn_oid = DatumGetObjectId(DirectFunctionCall1(regprocin, CStringGetDatum("queen.wait_any")));
	if (!may_execute(info->fn_oid))
		aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_PROCEDURE, "wait_any");
	guard_take("queen.wait_any()");
	InitFunctionCallInfoData(*call, info, 2, InvalidOid, nullptr, nullptr);
	call->args[0] = fcinfo->args[0];
	call->args[1] = fcinfo->args[1];
	if (!PG_ARGISNULL(0))
		(void) node_hint_is_wanted(PG_GETARG_DATUM(0), true, true);
	return call;
}

/* CALL queen.wait_any(queues, consumer_groups, timeout, INOUT ready_queues, INOUT ready_groups) */
SQL_FUNCTION(queen_wait_any)
{
	guard_procedure(fcinfo, "queen.wait_any()", "It commits before it sleeps: CALL it on its own.");
	guard_take("queen.wait_any()");
	return wait_for_list(fcinfo, fcinfo, interval_argument(fcinfo, 2, "timeout", 0, max_wait));
}

/* queen_node.which_have_work(queues, consumer_groups): one check of queen.wait_any(), under the caller's grants for that */
SQL_FUNCTION(queen_node_which_have_work)
{
	return wait_for_list(fcinfo, wait_any_for_proxy(fcinfo), 0);
}

} // namespace queen
