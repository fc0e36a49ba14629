/*
 * kept_plan.cpp: see kept_plan.h. The plan needs no invalidation: it names only the function, whose OID is a part of
 * the query, and the executor checks the right to call it.
 *
 * Raises as the planner does. No locks. Runs in backends that serve a proxy.
 */
#include "kept_plan.h"

namespace queen::cluster
{

namespace
{

constinit planner_hook_type next_planner = nullptr;
constinit Oid kept_function = InvalidOid;
constinit const void *kept_query = nullptr;
constinit const void *kept_plan = nullptr;
constinit int kept_options = 0;

bool
is_bare_call(const Query *query)
{
	if (query->commandType != CMD_SELECT || query->rtable != NIL || query->cteList != NIL ||
		query->jointree->quals != nullptr || query->havingQual != nullptr || query->limitCount != nullptr ||
		query->limitOffset != nullptr || list_length(query->targetList) != 1)
		return false;

	const auto *call = (const FuncExpr *) linitial_node(TargetEntry, query->targetList)->expr;

	return IsA(call, FuncExpr) && call->funcid == kept_function && IsA(linitial(call->args), Param);
}

/* Newer servers pass further arguments. */
template <typename... Further>
PlannedStmt *
plan(Query *query, const char *text, int options, ParamListInfo parameters, Further... further)
{
	if (kept_query == nullptr && is_bare_call(query))
	{
		const PlannedStmt *generic = next_planner((Query *) copyObjectImpl(query), text, options, nullptr, further...);
		MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

		kept_options = options;
		kept_plan = copyObjectImpl(generic);
		kept_query = copyObjectImpl(query);
		MemoryContextSwitchTo(caller);
	}
	if (options == kept_options && equal(query, kept_query))
		return (PlannedStmt *) copyObjectImpl(kept_plan);
	return next_planner(query, text, options, parameters, further...);
}

} // namespace

void
keep_plan_of(Oid function)
{
	kept_function = function;
	if (next_planner == nullptr)
	{
		next_planner = planner_hook != nullptr ? planner_hook : standard_planner;
		planner_hook = plan;
	}
}

} // namespace queen::cluster
