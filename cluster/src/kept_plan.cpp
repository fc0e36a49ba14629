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

struct Kept
{
	Oid function;
	int options;
	const void *query;
	const void *plan;
};

constinit planner_hook_type next_planner = nullptr;
constinit Kept of_set = {};
constinit Kept of_value = {};

bool
is_bare_call(const Query *query, Oid function)
{
	if (query->commandType != CMD_SELECT || query->rtable != NIL || query->cteList != NIL ||
		query->jointree->quals != nullptr || query->havingQual != nullptr || query->limitCount != nullptr ||
		query->limitOffset != nullptr || list_length(query->targetList) != 1)
		return false;

	const auto *call = (const FuncExpr *) linitial_node(TargetEntry, query->targetList)->expr;

	return IsA(call, FuncExpr) && call->funcid == function && IsA(linitial(call->args), Param);
}

/* Newer servers pass further arguments. */
template <typename... Further>
PlannedStmt *
plan(Query *query, const char *text, int options, ParamListInfo parameters, Further... further)
{
	Kept &kept = query->hasTargetSRFs ? of_set : of_value;

	if (kept.query == nullptr && is_bare_call(query, kept.function))
	{
		const PlannedStmt *generic = next_planner((Query *) copyObjectImpl(query), text, options, nullptr, further...);
		MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

		kept.options = options;
		kept.plan = copyObjectImpl(generic);
		kept.query = copyObjectImpl(query);
		MemoryContextSwitchTo(caller);
	}
	if (options == kept.options && equal(query, kept.query))
		return (PlannedStmt *) copyObjectImpl(kept.plan);
	return next_planner(query, text, options, parameters, further...);
}

} // namespace

void
keep_plan_of(const FmgrInfo *function)
{
	(function->fn_retset ? of_set : of_value).function = function->fn_oid;
	if (next_planner == nullptr)
	{
		next_planner = planner_hook != nullptr ? planner_hook : standard_planner;
		planner_hook = plan;
	}
}

} // namespace queen::cluster
