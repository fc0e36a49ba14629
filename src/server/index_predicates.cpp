/*
 * index_predicates.cpp: compiled predicates of partial indexes. See index_predicates.h.
 *
 * Compiling those of queen.messages takes a tenth of a single enqueue or dequeue. After any invalidation they are found
 * by their expressions, so no change of a table or index can make one stale.
 *
 * Raises. Locks: none. Runs in backends and workers.
 */
#include "server/index_predicates.h"

#include "server/relations.h"

namespace queen
{

namespace
{

struct Compiled
{
	List *predicate;
	ExprState *state;
	Oid index;		   /* the last that had it, which spares comparisons … */
	uint64 generation; /* … until any relation is invalidated */
};

/* The extension has six; users may have added more. */
constinit Compiled compiled[16] = {};
constinit size_t compiled_count = 0;

/* Any other condition may call a user's function, whose definition and privileges can change. */
bool
is_plain(const Node *condition)
{
	if (IsA(condition, NullTest))
		return IsA(((const NullTest *) condition)->arg, Var) && !((const NullTest *) condition)->argisrow;
	if (!IsA(condition, OpExpr))
		return false;

	const OpExpr *comparison = (const OpExpr *) condition;

	return comparison->opno == TextEqualOperator && IsA(linitial(comparison->args), Var) &&
		   IsA(lsecond(comparison->args), Const);
}

ExprState *
state_of(Oid index, List *predicate)
{
	const uint64 generation = relations_generation();

	for (size_t i = 0; i < compiled_count; i++)
		if (compiled[i].index == index && compiled[i].generation == generation)
		{
			Assert(equal(compiled[i].predicate, predicate));
			return compiled[i].state;
		}
	for (size_t i = 0; i < compiled_count; i++)
		if (equal(compiled[i].predicate, predicate))
		{
			compiled[i].index = index;
			compiled[i].generation = generation;
			return compiled[i].state;
		}
	if (compiled_count == lengthof(compiled))
		return nullptr;
	for (int i = 0; i < list_length(predicate); i++)
		if (!is_plain((const Node *) list_nth(predicate, i)))
			return nullptr;

	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	List *kept = (List *) copyObjectImpl(predicate);
	ExprState *state = ExecInitQual(kept, nullptr);

	MemoryContextSwitchTo(caller);
	compiled[compiled_count++] = {kept, state, index, generation};
	return state;
}

} // namespace

void
index_predicates_supply(ResultRelInfo *rri)
{
	for (int i = 0; i < rri->ri_NumIndices; i++)
	{
		IndexInfo *info = rri->ri_IndexRelationInfo[i];

		if (info->ii_Predicate != NIL)
			info->ii_PredicateState = state_of(RelationGetRelid(rri->ri_IndexRelationDescs[i]), info->ii_Predicate);
	}
}

} // namespace queen
