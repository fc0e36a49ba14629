/*
 * invoke.h: calling an SQL function without a query, with the rights of the current role. All of these raise.
 */
#ifndef QUEEN_CLUSTER_INVOKE_H
#define QUEEN_CLUSTER_INVOKE_H

#include "server/pg.h"

namespace queen::cluster
{

using Arguments = std::span<const NullableDatum>;

inline constexpr NullableDatum null_datum = {0, true};

inline NullableDatum
given(Datum value)
{
	return {value, false};
}

struct Function
{
	Oid oid;
	Oid result_type;
	bool returns_set;
	std::span<const Oid> argument_types;
};

/* No function of the two extensions is overloaded. */
Function function_find(const char *schema, const char *name);

/* A scalar counts as one column. */
TupleDesc function_columns(const Function &function);

NullableDatum function_call(const Function &function, Arguments arguments);

/* The same for a function of schema queen_proxy. */
NullableDatum proxy_function_call(const char *name, std::initializer_list<NullableDatum> arguments);

/* The result is in the current memory context. */
Tuplestorestate *function_rows(const Function &function, Arguments arguments, TupleDesc columns);

/* Call visit(values, nulls) for each row. What it allocates is freed after the row. */
template <typename Visit>
void
function_each_row(const Function &function, Arguments arguments, TupleDesc columns, Visit visit)
{
	if (!function.returns_set && columns->natts == 1)
	{
		NullableDatum result = function_call(function, arguments);

		visit(&result.value, &result.isnull);
		return;
	}

	Tuplestorestate *rows = function_rows(function, arguments, columns);
	TupleTableSlot *slot = MakeSingleTupleTableSlot(columns, &TTSOpsMinimalTuple);
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen_cluster row", ALLOCSET_DEFAULT_SIZES);

	while (tuplestore_gettupleslot(rows, true, false, slot))
	{
		MemoryContext caller = MemoryContextSwitchTo(per_row);

		CHECK_FOR_INTERRUPTS();
		slot_getallattrs(slot);
		visit(slot->tts_values, slot->tts_isnull);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_row);
	}
	MemoryContextDelete(per_row);
	ExecDropSingleTupleTableSlot(slot);
	tuplestore_end(rows);
}

/* Functions of queen's library that need no rights, and never return null. */
enum class QueenFunction
{
	bucket,
	hint_channel,
	tenant,
	enter,
	routed,
	hint_is_wanted,
};

Datum queen_call(QueenFunction function, std::initializer_list<NullableDatum> arguments);

} // namespace queen::cluster

#endif
